//! Name of the machine that the command runs on.

/// Returns this machine's hostname, if it has one.
pub(super) fn local_hostname() -> Option<String> {
    #[cfg(unix)]
    let name = nix::unistd::gethostname().ok();
    #[cfg(windows)]
    let name = std::env::var_os("COMPUTERNAME");
    name?.into_string().ok()
}
