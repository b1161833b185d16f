//! Comparison tests: real Docker Swarm and Skep on hosts of one lab get the same requests,
//! and their results are compared.

mod api;
mod differences;
mod generated;
mod plain;
mod prometheus;
mod session;

use std::path::Path;

use crate::clients::bounded;
use crate::docker::at;
use crate::lab::{Lab, Said};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Timeout for a host to join a swarm, in seconds.
const JOIN_SECONDS: &str = "120";

/// System under comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Swarm,
    Skep,
}

/// Two hosts per system, without a swarm yet.
struct Beside {
    lab: Lab,
}

impl Beside {
    fn new() -> Option<Self> {
        let lab = Lab::without_swarm(4)?;
        Some(Self { lab })
    }

    /// Creates a swarm on the hosts of each side. The first host is the manager.
    fn form(&self) {
        for side in [Side::Swarm, Side::Skep] {
            let say = |node, args: &[&str]| at(&self.socket(side, node), args);
            let ip = |node| self.lab.ip(Self::host(side, node));
            say(1, &["swarm", "init", "--advertise-addr", &ip(1)]);
            let token = say(1, &["swarm", "join-token", "-q", "worker"]);
            let mut join = bounded(JOIN_SECONDS, Path::new("docker"));
            join.args(["-H", &format!("unix://{}", self.socket(side, 2))]);
            join.args(["swarm", "join", "--token", &token]);
            join.args(["--advertise-addr", &ip(2), &format!("{}:2377", ip(1))]);
            let said = Said::run(join);
            // A busy engine answers before it has joined.
            let goes_on = said.err.contains("will continue in the background");
            assert!(said.code == 0 || goes_on, "{side:?}: {said}");
            eventually(CONVERGE, "both nodes are ready", || {
                let nodes = say(1, &["node", "ls", "--format", "{{.Status}}"]);
                if nodes == "Ready\nReady" {
                    Ok(())
                } else {
                    Err(nodes)
                }
            });
        }
    }

    /// Returns the lab's number of the first or second host of a side.
    fn host(side: Side, node: usize) -> usize {
        match side {
            Side::Swarm => node,
            Side::Skep => node + 2,
        }
    }

    /// Returns the Docker socket of a node.
    fn socket(&self, side: Side, node: usize) -> String {
        let host = Self::host(side, node);
        let what = match side {
            Side::Swarm => "engine",
            Side::Skep => "docker-sock",
        };
        self.lab.named(what, host)
    }
}
