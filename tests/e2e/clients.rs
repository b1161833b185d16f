//! Third-party clients of Docker's API, installed from their package registries.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::lab::{IMAGE, Lab, Said};

/// Timeout of a package installation, in seconds.
pub const INSTALL_SECONDS: &str = "600";
/// Timeout of a client's run, in seconds.
const DEADLINE_SECONDS: &str = "900";

/// Returns the path of a file in `tests/e2e/clients`.
pub fn script(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/clients");
    folder.join(name)
}

/// Returns `program` with a timeout.
pub fn bounded(seconds: &str, program: &Path) -> Command {
    let mut command = Command::new("timeout");
    command.arg(seconds).arg(program);
    // Python would compile all modules at each start.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    command
}

/// Returns a folder filled by `install`. It is cached in the build folder.
#[track_caller]
pub fn installed(name: &str, from: &str, packages: &[&str], install: impl Fn(&Path)) -> PathBuf {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR"));
    // Serializes tests that install the same packages, also those of different runs.
    let turn = std::fs::File::create(cache.join(format!("{name}.lock"))).unwrap();
    turn.lock().unwrap();
    let home = cache.join(name);
    let made = home.join("made");
    if !made.exists() {
        eprintln!("installing {} from {from}", packages.join(", "));
        let _ = std::fs::remove_dir_all(&home);
        std::fs::create_dir_all(&home).unwrap();
        install(&home);
        std::fs::write(made, "").unwrap();
    }
    home
}

/// Runs an installer for `packages`. If it fails, the message names the registry as the
/// cause.
#[track_caller]
pub fn install(from: &str, packages: &[&str], mut command: Command) {
    command.args(packages);
    let said = Said::run(command);
    assert!(
        said.code == 0,
        "{} cannot be had from {from}, which this test needs to answer: {said}",
        packages.join(", ")
    );
}

/// Returns the `bin` folder of a virtual environment with `packages` from PyPI.
#[track_caller]
pub fn python(name: &str, packages: &[&str]) -> PathBuf {
    let home = installed(name, "PyPI", packages, |home| {
        let mut venv = Command::new("python3");
        venv.args(["-m", "venv", "--clear"]).arg(home);
        Said::run(venv).expect_ok("a Python of its own");
        let mut pip = bounded(INSTALL_SECONDS, &home.join("bin/python"));
        // Compiles only those modules that are used, and does so when they are.
        pip.args(["-m", "pip", "install", "--quiet", "--no-compile"]);
        pip.arg("--disable-pip-version-check");
        install("PyPI", packages, pip);
    });
    home.join("bin")
}

/// Returns a folder whose `node_modules` has `packages` from npm.
#[track_caller]
pub fn node(name: &str, packages: &[&str]) -> PathBuf {
    installed(name, "npm", packages, |home| {
        let mut npm = bounded(INSTALL_SECONDS, Path::new("npm"));
        npm.args(["install", "--no-fund", "--no-audit", "--loglevel=error"]);
        // Scripts would compile optional add-ons in C++, which no test uses.
        npm.arg("--ignore-scripts").arg("--prefix").arg(home);
        install("npm", packages, npm);
    })
}

/// Returns a folder with the files of a Debian package, without those that it depends on.
#[track_caller]
fn debian(package: &str) -> PathBuf {
    installed(package, "Debian", &[package], |home| {
        let mut apt = bounded(INSTALL_SECONDS, Path::new("apt-get"));
        apt.args(["download", "-qq"]).current_dir(home);
        install("Debian", &[package], apt);
        let mut unpack = Command::new("sh");
        unpack.args(["-c", "dpkg -x ./*.deb . && rm ./*.deb"]);
        unpack.current_dir(home);
        Said::run(unpack).expect_ok("unpacking a Debian package");
    })
}

/// Returns the path of Debian's kubectl, which has a package of its own from Debian 13 on.
#[track_caller]
pub fn debian_kubectl() -> PathBuf {
    let program = debian("kubernetes-client").join("usr/bin/kubectl");
    if program.exists() {
        return program;
    }
    debian("kubectl").join("usr/bin/kubectl")
}

pub fn dockerode_leads_a_service_through_its_life(lab: &Lab) {
    let home = node("dockerode-5.0.1", &["dockerode@5.0.1"]);
    let socket = lab.run(&["docker-sock", "1"]);
    let mut command = bounded(DEADLINE_SECONDS, Path::new("node"));
    command.arg(script("life.js")).arg(IMAGE);
    command.env("NODE_PATH", home.join("node_modules"));
    command.env("DOCKER_HOST", format!("unix://{socket}"));
    Said::run(command).expect_ok("dockerode");
}
