//! Manager addresses, and the gRPC metadata of forwarded calls and refused sessions.

use std::net::IpAddr;

/// Default port of managers, for the cluster and for operators.
pub const DEFAULT_PORT: u16 = 2377;

/// Metadata key of a call that a manager forwards to the leader for a
/// caller that it has authenticated. Trusted only if a manager sends it.
pub const FORWARDED_METADATA: &str = "skep-forwarded";

/// Metadata key of a refused session: `host:port` of the current leader.
pub const LEADER_METADATA: &str = "skep-leader";

/// Metadata key of a refused session: milliseconds to wait before reconnecting.
pub const BUSY_METADATA: &str = "skep-back-in-ms";

/// Adds [`DEFAULT_PORT`] to an address without a port: `host` becomes
/// `host:2377`, an IPv6 address gets its brackets, and `host:port` is unchanged.
pub fn with_default_port(addr: &str) -> String {
    match addr.parse::<IpAddr>() {
        Ok(IpAddr::V6(ip)) => format!("[{ip}]:{DEFAULT_PORT}"),
        Ok(IpAddr::V4(ip)) => format!("{ip}:{DEFAULT_PORT}"),
        Err(_) if addr.ends_with(']') || !addr.contains(':') => format!("{addr}:{DEFAULT_PORT}"),
        Err(_) => addr.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_gets_the_managers_port() {
        for (given, full) in [
            ("10.0.0.1", "10.0.0.1:2377"),
            ("10.0.0.1:99", "10.0.0.1:99"),
            ("m1.example", "m1.example:2377"),
            ("m1.example:99", "m1.example:99"),
            ("fd00::1", "[fd00::1]:2377"),
            ("[fd00::1]", "[fd00::1]:2377"),
            ("[fd00::1]:99", "[fd00::1]:99"),
        ] {
            assert_eq!(with_default_port(given), full);
        }
    }
}
