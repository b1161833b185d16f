//! Architecture tests: rules that can be checked on the source files alone.
//!
//! Rules that nobody checks decay. These tests check the map in `ARCHITECTURE.md`, the purity of
//! the pure modules, the direction of imports and the size of files, in milliseconds.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod tidy {
    pub mod cycles;
    mod links;
}

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Maximum lines per file. A longer one has more than one idea in it.
const LINES_MAX: usize = 600;

/// Pure modules: they get all input as arguments and do no I/O.
const PURE: &[&str] = &["manager/core/src/", "src/kube/"];
/// The part of a pure folder that does its I/O.
const EDGE: &str = "src/kube/api/";

/// Names that pure modules must not use.
const IMPURE: &[&str] = &[
    "std::time",
    "std::fs",
    "std::net::TcpStream",
    "std::net::TcpListener",
    "std::net::UdpSocket",
    "std::net::ToSocketAddrs",
    "std::thread",
    "std::env",
    "std::process",
    "HashMap",
    "HashSet",
];

/// Forbidden imports: (folder, names that its product code and manifest must not use).
const DIRECTIONS: &[(&str, &[&str])] = &[
    // With any of these crates, pure code could do I/O.
    (
        "manager/core/",
        &["tokio", "tonic", "openraft", "rocksdb", "transport"],
    ),
    ("src/compose/", &["tokio", "tonic", "skep_client"]),
    ("manager/", &["skep_worker"]),
    ("worker/", &["skep_core", "skep_manager"]),
    (
        "manager/core/src/state/",
        &[
            "crate::planner",
            "crate::verbs",
            "crate::read",
            "crate::dry_run",
        ],
    ),
    (
        "manager/core/src/planner/",
        &[
            "crate::explain",
            "crate::verbs",
            "crate::read",
            "crate::dry_run",
        ],
    ),
    ("src/docker/", &["skep_kube"]),
    ("src/kube/", &["skep_docker"]),
    ("src/docker/json/", &["skep_client"]),
];

/// Folders of `src` that may import the manager and the worker. All others are ordinary clients.
const HOSTS: &[&str] = &["src/daemon/", "src/backup/", "src/fuzzing"];

/// Root folders of the crates.
const CRATES: &[&str] = &[
    "proto/src",
    "manager/core/src",
    "manager/src",
    "worker/src",
    "src",
    "src/client",
    "src/compose",
    "src/docker",
    "src/kube",
    "tests/simulator/src",
];

/// Folders whose subfolders must be on the map in `ARCHITECTURE.md`.
const MAPPED: &[&str] = &[
    ".",
    "src",
    "manager/core/src",
    "manager/src",
    "worker/src",
    "proto/src",
];

/// This file, which is exempt because it contains the forbidden words.
const SELF: &str = "tests/tidy.rs";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns whether a folder is not part of the project but kept beside it by tools and
/// people. Proptest creates its own when a test fails, and one failure should not be reported
/// twice.
fn is_foreign(name: &str) -> bool {
    let hidden = name.starts_with('.') && name != ".ci";
    hidden || ["target", "__pycache__", "proptest-regressions"].contains(&name)
}

/// Returns every file of the project, relative to its root.
fn files() -> Vec<String> {
    fn walk(folder: &Path, into: &mut Vec<String>) {
        let mut entries: Vec<PathBuf> = fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect();
        entries.sort();
        for path in entries {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_dir() {
                if !is_foreign(&name) {
                    walk(&path, into);
                }
            } else if name != ".git" {
                let path = path.strip_prefix(root()).unwrap();
                into.push(path.to_string_lossy().into_owned());
            }
        }
    }
    let mut all = Vec::new();
    walk(root(), &mut all);
    assert!(all.len() > 50, "the walk went astray: {all:?}");
    all
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// Returns whether the file is text written by people of this project.
fn is_written(path: &str) -> bool {
    let written = [
        ".rs", ".proto", ".md", ".toml", ".sh", ".py", ".yml", ".service", ".txt",
    ];
    path != "Cargo.lock"
        && (written.iter().any(|end| path.ends_with(end))
            || path.starts_with("deploy/")
            || path.starts_with("benches/")
            || path.starts_with(".ci/"))
}

/// Returns whether the file has tests only.
fn is_test(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("tests.rs")
}

/// Returns the code of a line, without its comment.
fn code(line: &str) -> &str {
    match line.find("//") {
        Some(at) if !line[..at].contains('"') => &line[..at],
        _ => line,
    }
}

/// Returns whether `line` contains `name` as a whole word.
fn names(line: &str, name: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(name).any(|(at, _)| {
        !line[..at].chars().next_back().is_some_and(is_part)
            && !line[at + name.len()..].chars().next().is_some_and(is_part)
    })
}

/// Fails with the list of all breaches.
fn assert_none(rule: &str, breaches: &[String]) {
    assert!(breaches.is_empty(), "{rule}:\n  {}", breaches.join("\n  "));
}

#[test]
fn pure_modules_do_no_io() {
    let mut breaches = Vec::new();
    for path in files() {
        // Tests may measure time and read scripts.
        let is_pure = PURE.iter().any(|folder| path.starts_with(folder)) && !path.starts_with(EDGE);
        if is_test(&path) || !path.ends_with(".rs") || !is_pure {
            continue;
        }
        for (index, line) in read(&path).lines().enumerate() {
            for word in IMPURE {
                if names(code(line), word) {
                    breaches.push(format!("{path}:{}: {word}", index + 1));
                }
            }
        }
    }
    assert_none("pure code is given what it needs as arguments", &breaches);
}

#[test]
fn pure_code_denies_the_required_lints() {
    let denied = "#![deny(clippy::disallowed_methods, clippy::disallowed_types)]";
    assert!(read("manager/core/src/lib.rs").contains(denied), "{denied}");
}

#[test]
fn imports_point_one_way() {
    let mut breaches = Vec::new();
    for path in files() {
        if is_test(&path) || !(path.ends_with(".rs") || path.ends_with("Cargo.toml")) {
            continue;
        }
        let rules = DIRECTIONS
            .iter()
            .filter(|(folder, _)| path.starts_with(folder));
        let mut banned: Vec<&str> = rules.flat_map(|(_, names)| *names).copied().collect();
        if path.starts_with("src/") && !HOSTS.iter().any(|host| path.starts_with(host)) {
            banned.extend(["skep_core", "skep_manager", "skep_worker"]);
        }
        let text = read(&path);
        let lines = text
            .lines()
            .take_while(|line| *line != "[dev-dependencies]");
        for (index, line) in lines.enumerate() {
            for name in &banned {
                if names(code(line), name) || line.starts_with(&name.replace('_', "-")) {
                    breaches.push(format!("{path}:{}: {name}", index + 1));
                }
            }
        }
    }
    assert_none("a module imports only those below it", &breaches);
}

#[test]
fn folders_have_no_import_cycles() {
    let cycles: Vec<String> = CRATES
        .iter()
        .flat_map(|root| tidy::cycles::find(root))
        .collect();
    assert_none("move what they share to a module below them", &cycles);
}

#[test]
fn modules_are_where_their_names_say() {
    let mut breaches = files();
    breaches.retain(|path| {
        let is_product = ["proto/", "manager/", "worker/", "src/"]
            .iter()
            .any(|top| path.starts_with(top));
        is_product && !is_test(path) && path.ends_with(".rs") && read(path).contains("#[path")
    });
    assert_none("use a folder instead of #[path]", &breaches);
}

#[test]
fn the_map_fits_on_three_screens() {
    assert!(read("ARCHITECTURE.md").lines().count() <= 120);
}

#[test]
fn the_top_level_stays_small() {
    let folders: BTreeSet<String> = files()
        .iter()
        .filter_map(|path| Some(path.split_once('/')?.0.to_owned()))
        .collect();
    let expected = ".ci benches deploy docs fuzz manager proto src tests worker";
    assert_eq!(Vec::from_iter(folders).join(" "), expected);
}

#[test]
fn no_file_is_too_long() {
    let long: Vec<String> = files()
        .iter()
        .filter(|path| is_written(path) && !path.starts_with("docs/reference/commands/"))
        .map(|path| (path, read(path).lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .map(|(path, lines)| format!("{path}: {lines} lines"))
        .collect();
    assert_none("split by idea", &long);
}

#[test]
fn nothing_is_left_unfinished() {
    let markers = [
        "todo!(",
        "unimplemented!(",
        "dbg!(",
        "FIXME",
        "TODO",
        "XXX",
        "#[ignore]",
    ];
    let mut breaches = Vec::new();
    for path in files()
        .iter()
        .filter(|path| is_written(path) && *path != SELF)
    {
        for (index, line) in read(path).lines().enumerate() {
            // Templates for random names, as for mktemp, are no markers.
            let line = line.replace(".XXXXXX", "");
            for marker in markers {
                if line.contains(marker) {
                    breaches.push(format!("{path}:{}: {marker}", index + 1));
                }
            }
        }
    }
    assert_none("finish it or leave it out", &breaches);
}

/// First words of a documentation comment that name nothing: who reads it in an editor's hover does
/// not see the code around it.
const VAGUE: &[&str] = &[
    "What ",
    "Who ",
    "The same",
    "Like the ",
    "As above",
    "See above",
];

#[test]
fn comments_begin_with_a_verb_or_a_term() {
    let mut breaches = Vec::new();
    for path in files().iter().filter(|path| path.ends_with(".rs")) {
        let text = read(path);
        let mut before = "";
        for (index, line) in text.lines().map(str::trim_start).enumerate() {
            let is_doc = |line: &str| line.starts_with("///") || line.starts_with("//!");
            let first = line.get(4..).filter(|_| is_doc(line) && !is_doc(before));
            if let Some(word) = first.and_then(|text| VAGUE.iter().find(|v| text.starts_with(*v))) {
                breaches.push(format!("{path}:{}: {word}", index + 1));
            }
            before = line;
        }
    }
    assert_none("say what it is, in the field's own terms", &breaches);
}

#[test]
fn every_module_is_declared() {
    let all = files();
    let mut dead = Vec::new();
    for path in all.iter().filter(|path| path.ends_with(".rs")) {
        let file = Path::new(path);
        let stem = file.file_stem().unwrap().to_str().unwrap();
        let folder = file.parent().unwrap();
        let top = [
            "tests",
            "manager/core/tests",
            "worker/tests",
            "proto/tests",
            "tests/simulator/tests",
        ]
        .iter()
        .any(|tests| folder == Path::new(tests));
        if top || ["lib", "main", "build"].contains(&stem) {
            continue;
        }
        let (name, place) = match stem {
            "mod" => (
                folder.file_name().unwrap().to_str().unwrap(),
                folder.parent().unwrap(),
            ),
            _ => (stem, folder),
        };
        let declares = |other: &str| {
            let other = Path::new(other);
            let beside = other.parent() == Some(place);
            let above = other.with_extension("") == place;
            (beside || above)
                && read(other.to_str().unwrap()).lines().any(|line| {
                    let line = code(line);
                    names(line, &format!("mod {name}")) || line.contains(&format!("{stem}.rs\""))
                })
        };
        let declared = all
            .iter()
            .any(|other| other.ends_with(".rs") && other != path && declares(other));
        if !declared {
            dead.push(path.clone());
        }
    }
    assert_none("no `mod` names it, so nothing compiles or tests it", &dead);
}

/// Returns the paths that a document has in backquotes: names with a slash or a file
/// extension.
fn paths_of(document: &str) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for (index, part) in read(document).split('`').enumerate() {
        let is_path = index % 2 == 1
            && !part.is_empty()
            && part
                .chars()
                .all(|c| c.is_alphanumeric() || "/._-".contains(c))
            && !part.starts_with('/')
            && (part.contains('/') || part.contains('.') || root().join(part).exists());
        if is_path {
            paths.insert(part.trim_end_matches('/').to_owned());
        }
    }
    paths
}

#[test]
fn every_path_in_the_architecture_doc_exists() {
    let mut lost = Vec::new();
    for document in [
        "ARCHITECTURE.md",
        "README.md",
        "CONTRIBUTING.md",
        "docs/contributing/code.md",
        "docs/contributing/fields.md",
        "docs/contributing/glossary.md",
        "docs/contributing/simulator.md",
    ] {
        for path in paths_of(document) {
            let first = path.split('/').next().unwrap();
            // Names like `skep/web` are images, not files.
            let ours = root().join(first).exists() || first.contains('.');
            if ours && !root().join(&path).exists() {
                lost.push(format!("{document}: {path}"));
            }
        }
    }
    assert_none("the map names what is not there", &lost);
}

#[test]
fn every_module_is_in_the_architecture_doc() {
    let on_map = paths_of("ARCHITECTURE.md");
    let mut missing = Vec::new();
    for floor in MAPPED {
        for entry in fs::read_dir(root().join(floor)).unwrap() {
            let entry = entry.unwrap();
            let name = entry.file_name().to_string_lossy().into_owned();
            if !entry.path().is_dir() || is_foreign(&name) {
                continue;
            }
            let path = match *floor {
                "." => name,
                floor => format!("{floor}/{name}"),
            };
            let below = format!("{path}/");
            if !on_map.contains(&path) && !on_map.iter().any(|on| on.starts_with(&below)) {
                missing.push(path);
            }
        }
    }
    assert_none("say on ARCHITECTURE.md what the folder is for", &missing);
}

#[test]
fn changelog_follows_its_format() {
    let text = read("CHANGELOG.md");
    let kinds = [
        "Added",
        "Changed",
        "Deprecated",
        "Removed",
        "Fixed",
        "Security",
    ];
    assert!(text.starts_with("# Changelog\n"), "begins with its title");
    let releases: Vec<&str> = text.lines().filter_map(|l| l.strip_prefix("## ")).collect();
    assert_eq!(
        releases.first(),
        Some(&"[Unreleased]"),
        "what is next comes first"
    );
    for release in releases.iter().skip(1) {
        let (version, date) = release.split_once(" - ").expect("## [x.y.z] - yyyy-mm-dd");
        assert!(
            version.starts_with('[') && version.ends_with(']'),
            "{release}"
        );
        assert!(date.len() == 10 && date.as_bytes()[4] == b'-', "{release}");
    }
    for kind in text.lines().filter_map(|line| line.strip_prefix("### ")) {
        assert!(kinds.contains(&kind), "'{kind}' is none of {kinds:?}");
    }
}

#[test]
fn documented_docker_flags_exist_and_are_tested() {
    let help = read("src/cli/tests/snapshots/skep__cli__tests__help__the_whole_help.snap");
    let document = read("docs/reference/parity.md");
    let (supported, rest) = document.split_once("\n## Refused\n").unwrap();
    let refused = flags_of(rest.split("\n## ").next().unwrap_or_default());
    let supported = flags_of(supported);
    assert!(supported.len() > 250, "tables went astray: {supported:?}");

    let mut wrong = Vec::new();
    for (command, flag) in &supported {
        let begin = format!("=== skep {command}\n");
        let section = help.split_once(begin.as_str()).map_or("", |(_, rest)| {
            rest.split_once("\n===").map_or(rest, |(own, _)| own)
        });
        if section.is_empty() || !names_flag(section, flag) {
            wrong.push(format!("{command} {flag}: not in the help"));
        }
    }
    let code: Vec<String> = files()
        .iter()
        .filter(|path| path.ends_with(".rs"))
        .map(|path| read(path))
        .collect();
    let mut tested = BTreeSet::new();
    for line in read("tests/parity.txt").lines() {
        let Some((flags, test)) = line.split_once(" = ") else {
            continue;
        };
        let definition = format!("fn {test}(");
        if !code.iter().any(|text| text.contains(&definition)) {
            wrong.push(format!("{flags}: there is no test {test}"));
        }
        let (command, flags) = flags.split_once(" --").unwrap_or((flags, ""));
        for flag in flags.split(" --") {
            let dashes = if flag.is_empty() { "" } else { "--" };
            tested.insert((command.to_owned(), format!("{dashes}{flag}")));
        }
    }
    for (command, flag) in supported.difference(&tested) {
        wrong.push(format!("{command} {flag}: no test in tests/parity.txt"));
    }
    for row in &tested {
        if !supported.contains(row) && !refused.contains(row) {
            wrong.push(format!("{} {}: tested, but not on the page", row.0, row.1));
        }
    }
    assert_none("docs/reference/parity.md is not true", &wrong);
}

/// Returns the flags in tables whose first column has commands and whose second has their flags,
/// in backquotes. A command without flags is listed with an empty one.
fn flags_of(tables: &str) -> BTreeSet<(String, String)> {
    let mut found = BTreeSet::new();
    for line in tables.lines() {
        let mut cells = line.split('|').skip(1);
        let (Some(commands), Some(flags)) = (cells.next(), cells.next()) else {
            continue;
        };
        for command in commands.split('`').skip(1).step_by(2) {
            if !flags.contains('`') {
                found.insert((command.to_owned(), String::new()));
            }
            for flag in flags.split('`').skip(1).step_by(2) {
                found.insert((command.to_owned(), flag.to_owned()));
            }
        }
    }
    found
}

/// Returns whether a command's help has exactly this flag, not only a longer one.
fn names_flag(help: &str, flag: &str) -> bool {
    help.match_indices(flag).any(|(at, _)| {
        let next = help[at + flag.len()..].chars().next();
        !next.is_some_and(|c| c.is_alphanumeric() || c == '-')
    })
}
