//! Compose files are read as Docker Compose reads them. Needs no hosts.
//!
//! Each seed generates a project. Skep converts it to a stack twice: from its files, and from the
//! output of `docker compose config`, in which nothing is left to interpolate, merge or resolve. Both
//! stacks have to be equal. `SKEP_COMPOSE_SEEDS=0..1000` chooses the seeds.

mod generate;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use skep_compose::{self as stack, FileSource, LocalFileSystem, Options};
use skep_proto::v1::ContainerSpec;

use crate::clients::bounded;
use crate::lab::Said;

const STACK: &str = "shop";
const SEEDS: &str = "0..12";

/// A project's folder, with the variables of the shell that it is read from.
#[derive(Debug)]
struct Shell {
    folder: PathBuf,
    variables: BTreeMap<&'static str, String>,
}

impl FileSource for Shell {
    fn read(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        LocalFileSystem.read(path)
    }

    fn exists(&self, path: &Path) -> bool {
        path.exists()
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.variables.get(name).cloned()
    }

    fn folder(&self) -> PathBuf {
        self.folder.clone()
    }
}

impl Shell {
    fn new(folder: &Path) -> Self {
        let root = folder.display();
        let variables = [
            ("SET", "shell".to_owned()),
            ("EMPTY", String::new()),
            ("ODD", "a} $SET {b".to_owned()),
            ("HOME", format!("{root}/home")),
            ("PATH", "/usr/bin:/bin".to_owned()),
            // `config` needs no engine, and must not find one.
            ("DOCKER_HOST", format!("unix://{root}/no-engine")),
        ];
        Self {
            folder: folder.to_owned(),
            variables: variables.into(),
        }
    }

    fn compose_config(&self, program: &Path) -> Said {
        let mut command = bounded("120", program);
        command
            .current_dir(&self.folder)
            .env_clear()
            .envs(&self.variables);
        command.args(["--project-name", STACK]);
        for file in generate::FILES {
            command.args(["--file", file]);
        }
        command.arg("config");
        Said::run(command)
    }

    /// Returns every object of the stack as text, by kind and name.
    fn objects(&self, files: &[&str]) -> skep_proto::Result<BTreeMap<String, String>> {
        let options = Options {
            files: files.iter().map(PathBuf::from).collect(),
            ..Options::default()
        };
        let stack = stack::convert(STACK, &stack::load(self, &options)?, self)?;
        let mut objects = BTreeMap::new();
        for mut service in stack.services {
            let task = service.spec.task.as_mut().unwrap();
            normalize(task.container.as_mut().unwrap());
            if let Some(build) = &mut service.build {
                build.args.retain(|(_, value)| !value.is_empty());
                if build.dockerfile == "Dockerfile" {
                    build.dockerfile.clear();
                }
            }
            objects.insert(
                format!("service {}", service.spec.name),
                format!("{service:#?}"),
            );
        }
        for network in stack.networks {
            objects.insert(format!("network {}", network.name), format!("{network:#?}"));
        }
        for file in stack.files {
            objects.insert(
                format!("{:?} {}", file.kind, file.spec.name),
                format!("{file:#?}"),
            );
        }
        Ok(objects)
    }
}

/// Spells out what Docker Compose spells out, where the meaning is the same.
fn normalize(container: &mut ContainerSpec) {
    container.hosts.sort();
    for mount in &mut container.mounts {
        let target: PathBuf = Path::new(&mount.target).components().collect();
        mount.target = target.display().to_string();
    }
    for secret in &mut container.secrets {
        let target = Path::new("/run/secrets").join(&secret.target);
        secret.target = target.display().to_string();
    }
    for device in &mut container.devices {
        if device.target.is_empty() {
            device.target.clone_from(&device.source);
        }
        if device.permissions.is_empty() {
            device.permissions = "rwm".to_owned();
        }
    }
}

/// Returns the differences between Skep's and Docker Compose's reading of the project in `shell`.
fn differences(shell: &Shell, program: &Path) -> Result<Vec<String>, String> {
    let said = shell.compose_config(program);
    if said.code != 0 {
        return Err(format!(
            "Docker Compose refuses it: {}",
            said.err.lines().last().unwrap_or("")
        ));
    }
    std::fs::write(shell.folder.join("expected.yaml"), &said.out).unwrap();
    let read = |files: &[&str]| {
        shell
            .objects(files)
            .map_err(|e| format!("Skep refuses it: {e}"))
    };
    let (actual, expected) = (read(&generate::FILES)?, read(&["expected.yaml"])?);
    if !actual.keys().eq(expected.keys()) {
        return Err(format!("{:?} are not {:?}", actual.keys(), expected.keys()));
    }
    let differences = actual.iter().filter_map(|(name, actual)| {
        let mut lines = actual.lines().zip(expected[name].lines());
        let (ours, theirs) = lines.find(|(ours, theirs)| ours != theirs)?;
        Some(format!(
            "{name}: Skep has `{}`, Docker Compose `{}`",
            ours.trim(),
            theirs.trim()
        ))
    });
    Ok(differences.collect())
}

#[test]
fn generated_projects_load_like_docker_compose() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut install = Command::new(root.join("deploy/dev/conda-forge"));
    install.arg("docker-compose");
    let installed = Said::run(install);
    installed.expect_ok("installing Docker Compose");
    let program = PathBuf::from(installed.out.trim());
    let table = std::fs::read_to_string(root.join("tests/e2e/compose/values.txt")).unwrap();

    let seeds = std::env::var("SKEP_COMPOSE_SEEDS").unwrap_or_else(|_| SEEDS.to_owned());
    let (first, end) = seeds
        .split_once("..")
        .expect("SKEP_COMPOSE_SEEDS is a range such as 0..100");
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    assert!(!seeds.is_empty(), "SKEP_COMPOSE_SEEDS is an empty range");
    let mut failures = Vec::new();
    for seed in seeds {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in generate::project(seed, &table) {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let shell = Shell::new(&folder.path().canonicalize().unwrap());
        let found = differences(&shell, &program).unwrap_or_else(|error| vec![error]);
        if !found.is_empty() {
            let kept = folder.keep();
            failures.push(format!(
                "seed {seed}, in {}:\n  {}",
                kept.display(),
                found.join("\n  ")
            ));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
