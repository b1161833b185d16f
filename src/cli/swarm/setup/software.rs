//! Chooses what to install on a host: a package, or the running binary.

use std::io::Read;
use std::path::{Path, PathBuf};

use skep_proto::{Error, Result};

use super::facts::{HostFacts, Info, LocalNodeState, parse_json};
use super::ssh::Ssh;

const UNIT: &str = include_str!("../../../../deploy/skep.service");
const SETTINGS: &str = include_str!("../../../../deploy/skep.toml");
/// First bytes of a Debian package.
const PACKAGE_MAGIC: &[u8; 21] = b"!<arch>\ndebian-binary";
const PACKAGE_HINT: &str = "pass --package FILE.deb";

/// Source of an installation.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InstallSource<'a> {
    Package(&'a Path),
    OwnBinary,
}

/// Checks that a file is a Debian package.
pub(super) fn check_debian_package(path: &Path) -> Result<()> {
    let invalid = |why: &str| Error::invalid("--package", format!("{}: {why}", path.display()));
    let mut start = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(64).read_to_end(&mut start))
        .map_err(|e| invalid(&e.to_string()))?;
    if !start.starts_with(PACKAGE_MAGIC) {
        return Err(invalid("not a Debian package").hint("build a package with deploy/package"));
    }
    Ok(())
}

/// Returns what a host needs, if anything. A member of a swarm is never changed. `own` is the
/// operating system and architecture of this binary; the host tries it again before installing it.
pub(super) fn choose_install_source<'a>(
    facts: &HostFacts,
    packages: &'a [PathBuf],
    own: (&str, &str),
) -> Result<Option<InstallSource<'a>>> {
    if facts.info.swarm.state != LocalNodeState::Inactive {
        return Ok(None);
    }
    if facts.is_in_docker_swarm {
        return Err(Error::precondition("the host is in a Docker Swarm")
            .hint("migrate with skep import, or run docker swarm leave on the host"));
    }
    if facts.has_program("skep") && packages.is_empty() {
        return Ok(None);
    }
    if !facts.has_program("systemd") {
        return Err(Error::unsupported("the host does not run systemd")
            .hint("start skep daemon on the host manually, and omit --package"));
    }
    if !packages.is_empty() {
        return choose_package(facts, packages).map(|path| Some(InstallSource::Package(path)));
    }
    // Kernel and compiler have different names for other architectures.
    let is_comparable = matches!(facts.machine.as_str(), "x86_64" | "aarch64");
    let (system, architecture) = own;
    if system != "linux" || (is_comparable && facts.machine != architecture) {
        return Err(Error::unsupported(format!(
            "this {system}/{architecture} binary cannot run on linux/{}",
            facts.machine
        ))
        .hint(PACKAGE_HINT));
    }
    let mut missing = vec!["dockerd", "ip", "nft", "iptables"];
    missing.retain(|program| !facts.has_program(program));
    if !missing.is_empty() {
        return Err(
            Error::precondition(format!("the host is missing {}", missing.join(", "))).hint(
                format!(
                    "install Docker Engine, iproute2, nftables and iptables, or {PACKAGE_HINT}, \
                 which installs them"
                ),
            ),
        );
    }
    Ok(Some(InstallSource::OwnBinary))
}

fn choose_package<'a>(facts: &HostFacts, packages: &'a [PathBuf]) -> Result<&'a Path> {
    if !facts.has_program("apt-get") {
        return Err(Error::unsupported(
            "the host cannot install a Debian package: it has no apt-get",
        )
        .hint("omit --package to install the running skep binary instead"));
    }
    let ending = format!("_{}.deb", facts.architecture);
    let fits = |path: &&PathBuf| packages.len() == 1 || path.to_string_lossy().ends_with(&ending);
    let found = packages.iter().find(fits).map(PathBuf::as_path);
    found.ok_or_else(|| {
        Error::precondition(format!(
            "no package matches architecture {}",
            facts.architecture
        ))
        .hint(format!("add --package skep_VERSION{ending}"))
    })
}

impl InstallSource<'_> {
    /// Installs Skep and starts its daemon. Refuses another version than `version`, unless that is
    /// empty.
    pub(super) async fn install(&self, ssh: &Ssh, host: &str, version: &str) -> Result<Info> {
        let unreadable = |e| Error::precondition(format!("cannot read the file to install: {e}"));
        let (function, path, files): (_, _, &[&str]) = match self {
            Self::Package(path) => ("install_package", path.to_path_buf(), &[]),
            Self::OwnBinary => {
                let path = std::env::current_exe().map_err(unreadable)?;
                ("install_binary", path, &[UNIT, SETTINGS])
            }
        };
        let bytes = path.metadata().map_err(unreadable)?.len().to_string();
        let words = [&[function, bytes.as_str(), version][..], files].concat();
        parse_json(&ssh.upload(host, &words, &path).await?)
    }
}
