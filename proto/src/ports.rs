//! Fixed ports that workers listen on, and that managers do not let a deployer publish.

/// UDP port at which hosts probe each other through the tunnel.
pub const PROBE_PORT: u16 = 24_789;
/// TCP port at which the daemon accepts connections to published ports with the PROXY protocol.
pub const PROXY_PORT: u16 = 24_790;
