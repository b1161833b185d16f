//! Ansible's `community.docker`: playbooks that set up a swarm, its nodes, networks, secrets,
//! configs, services and a stack are idempotent.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::clients::{INSTALL_SECONDS, bounded, install, installed, python, script};
use crate::docker::ok;
use crate::lab::{IMAGE, Lab, Said};

/// Timeout of a run of `ansible-playbook`, in seconds.
const PLAY_SECONDS: &str = "1800";

/// Package that includes the collection among a hundred others.
const COLLECTIONS: &str = "ansible==12.3.0";

/// Unpacks `community.docker`, and the collection that it refers to, from a wheel.
const UNPACK: &str = "
import glob, zipfile
wanted = ('ansible_collections/community/docker/',
          'ansible_collections/community/library_inventory_filtering_v1/')
with zipfile.ZipFile(glob.glob('*.whl')[0]) as wheel:
    wheel.extractall(members=[name for name in wheel.namelist() if name.startswith(wanted)])
";

/// Python packages: Ansible without collections, and what the modules import.
const PACKAGES: &[&str] = &[
    "ansible-core==2.19.5",
    "docker==7.2.0",
    "jsondiff==2.2.1",
    "PyYAML==6.0.5",
];

/// Returns a folder with Docker's collection. Installing the whole package takes minutes.
#[track_caller]
fn collection(programs: &Path) -> PathBuf {
    installed("ansible-docker-12.3.0", "PyPI", &[COLLECTIONS], |home| {
        let python = programs.join("python");
        let mut pip = bounded(INSTALL_SECONDS, &python);
        pip.args(["-m", "pip", "download", "--quiet", "--no-deps"]);
        pip.arg("--disable-pip-version-check").current_dir(home);
        install("PyPI", &[COLLECTIONS], pip);
        let mut unpack = bounded(INSTALL_SECONDS, &python);
        unpack.args(["-c", UNPACK]).current_dir(home);
        Said::run(unpack).expect_ok("unpacking a collection of Ansible");
    })
}

/// Runs a playbook. Returns for each of its plays the number of tasks that reported a change.
#[track_caller]
fn play(lab: &Lab, programs: &Path, book: &str) -> Vec<usize> {
    let socket = |host: &str| format!("unix://{}", lab.run(&["docker-sock", host]));
    let variables = serde_json::json!({
        "ansible_python_interpreter": programs.join("python"),
        "manager_socket": socket("1"),
        "manager_address": lab.ip(1),
        "worker_socket": socket("2"),
        "worker_address": lab.ip(2),
        "worker_name": lab.name(2),
        "image": IMAGE,
    });
    let mut command: Command = bounded(PLAY_SECONDS, &programs.join("ansible-playbook"));
    command
        .args([
            "--diff",
            "--inventory",
            "localhost,",
            "--connection",
            "local",
        ])
        .args(["--extra-vars", &variables.to_string()])
        .arg(script(book))
        .env("ANSIBLE_NOCOLOR", "1")
        .env("ANSIBLE_COLLECTIONS_PATH", collection(programs))
        // Uses one process per module instead of five.
        .env("ANSIBLE_PIPELINING", "true")
        .env("ANSIBLE_LOCALHOST_WARNING", "false");
    let said = Said::run(command);
    said.expect_ok(book);
    println!("{}", said.out);
    let is_changed = |line: &&str| line.starts_with("changed: ");
    let plays = said.out.split("PLAY [").skip(1);
    plays
        .map(|play| play.lines().filter(is_changed).count())
        .collect()
}

#[test]
fn ansible_changes_what_differs_and_nothing_else() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    let programs = python("ansible-core-2.19.5", PACKAGES);
    let changes = play(&lab, &programs, "sites.yaml");
    let [made, changed, again] = changes[..] else {
        panic!("there are three plays: {changes:?}");
    };
    assert!(made > 0 && changed > 0, "{changes:?}");
    assert_eq!(again, 0, "what is as it should be was changed");
    let web = lab.until_containers(&[1, 2], "web", 2);
    assert_eq!(web.len(), 2);
    assert!(play(&lab, &programs, "undo.yaml")[0] > 0);
    for host in lab.hosts() {
        let state = ["info", "--format", "{{.Swarm.LocalNodeState}}"];
        assert_eq!(ok(&lab, host, &state), "inactive");
    }
}
