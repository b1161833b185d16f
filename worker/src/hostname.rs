//! Host name in the swarm: the configured one, or else the system's, which may change while the
//! daemon runs.

/// Returns `given`, or the system's host name if `given` is empty.
pub fn configured_or_system(given: &str) -> String {
    if !given.is_empty() {
        return given.to_owned();
    }
    let own = nix::unistd::gethostname().ok();
    own.and_then(|name| name.into_string().ok())
        .unwrap_or_else(|| "localhost".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_name_stays_and_the_hosts_own_is_asked_for() {
        assert_eq!(configured_or_system("web-1"), "web-1");
        let own = nix::unistd::gethostname().unwrap();
        assert_eq!(configured_or_system(""), own.to_str().unwrap());
    }
}
