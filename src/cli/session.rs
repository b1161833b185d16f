//! Resolves the manager or daemon that a command connects to.

use std::path::PathBuf;
use std::time::Duration;

use skep_client::{Client, ConnectTarget, Contexts, DEFAULT_CONTEXT, DEFAULT_SOCKET};
use skep_proto::clock::to_duration;
use skep_proto::{Error, Result};

use super::parse;

/// Connection flags. Flags override the environment, and the environment overrides
/// the context in use.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Socket of a daemon on this host [env: SKEP_SOCKET] [default: /run/skep/skep.sock]
    #[arg(long, value_name = "PATH", conflicts_with_all = ["host", "context"])]
    pub socket: Option<PathBuf>,
    /// Manager to connect to, with the context's certificate (can be repeated) [env: SKEP_HOST]
    #[arg(long, short = 'H', value_name = "HOST[:PORT]", value_delimiter = ',')]
    pub host: Vec<String>,
    /// Context to use [env: SKEP_CONTEXT]
    #[arg(long, short = 'c', value_name = "NAME")]
    pub context: Option<String>,
    /// Timeout of a request, including a leader election
    #[arg(long, value_name = "DURATION", default_value = "20s", env = "SKEP_TIMEOUT",
          hide_env = true, value_parser = parse::parse_duration_ns)]
    pub timeout: i64,
}

/// Connection of one command line to the swarm.
#[derive(Debug)]
pub struct Session {
    connection: Connection,
}

impl Session {
    /// Creates a session from the connection flags.
    pub fn new(connection: Connection) -> Self {
        Self { connection }
    }

    /// Returns the request timeout.
    pub fn timeout(&self) -> Duration {
        to_duration(self.connection.timeout)
    }

    /// Whether the command line has `--context`.
    pub(super) fn has_context_flag(&self) -> bool {
        self.connection.context.is_some()
    }

    /// Connects to a manager or to this host's daemon.
    pub async fn client(&self) -> Result<Client> {
        Client::connect(&self.connection_target()?, self.timeout()).await
    }

    /// Connects to this host's daemon, if that is what the command line would use; `None` after
    /// `timeout`. For additions to what a command shows without it.
    pub async fn local_client(&self, timeout: Duration) -> Option<Client> {
        let target = self.connection_target().ok()?;
        let is_local = matches!(target, ConnectTarget::Socket(_));
        let client = Client::connect(&target, timeout.min(self.timeout()));
        if is_local { client.await.ok() } else { None }
    }

    /// Returns the daemon or the managers that the command line names.
    pub(super) fn connection_target(&self) -> Result<ConnectTarget> {
        let env = |name: &str| std::env::var(name).ok().filter(|v| !v.is_empty());
        resolve_target(&self.connection, env, Contexts::for_user)
    }
}

fn resolve_target(
    flags: &Connection,
    env: impl Fn(&str) -> Option<String>,
    contexts: impl FnOnce() -> Result<Contexts>,
) -> Result<ConnectTarget> {
    if let Some(path) = &flags.socket {
        return Ok(ConnectTarget::Socket(path.clone()));
    }
    let by_flag = !flags.host.is_empty() || flags.context.is_some();
    if !by_flag && let Some(path) = env("SKEP_SOCKET") {
        return Ok(ConnectTarget::Socket(path.into()));
    }
    let mut hosts = flags.host.clone();
    if !by_flag && let Some(list) = env("SKEP_HOST") {
        hosts.extend(list.split(',').map(str::to_owned));
    }
    if let [only] = hosts.as_slice()
        && let Some(path) = only.strip_prefix("unix://")
    {
        return Ok(ConnectTarget::Socket(path.into()));
    }
    let named = flags.context.clone().or_else(|| env("SKEP_CONTEXT"));
    let local = || Ok(ConnectTarget::Socket(DEFAULT_SOCKET.into()));
    let (name, contexts) = match named {
        Some(name) => (name, contexts()),
        // Contexts need a home directory; the local daemon works without one.
        None => match contexts() {
            Ok(contexts) => (contexts.current(), Ok(contexts)),
            Err(_) if hosts.is_empty() => return local(),
            Err(error) => return Err(error),
        },
    };
    if name == DEFAULT_CONTEXT {
        return if hosts.is_empty() {
            local()
        } else {
            Err(Error::invalid(
                "--host",
                "a remote manager requires a client certificate, but no context with one is in use",
            )
            .hint(
                "run skep context create NAME and skep context export NAME FILE on a manager, \
                 then skep context import NAME FILE on this machine",
            ))
        };
    }
    let bundle = contexts?.load(&name)?;
    let addrs = if hosts.is_empty() {
        bundle.managers.clone()
    } else {
        hosts
    };
    Ok(ConnectTarget::Managers {
        addrs,
        bundle: Box::new(bundle),
    })
}

#[cfg(test)]
mod tests {
    use skep_client::Bundle;

    use super::*;

    fn contexts() -> (tempfile::TempDir, Contexts) {
        let dir = tempfile::tempdir().unwrap();
        let contexts = Contexts::in_dir(dir.path());
        let pem = "-----BEGIN X-----\n".to_owned();
        contexts
            .save(&Bundle {
                name: "prod".into(),
                cluster_id: "c".into(),
                managers: vec!["m1:2377".into()],
                root_pem: pem.clone(),
                cert_pem: pem.clone(),
                key_pem: pem,
            })
            .unwrap();
        (dir, contexts)
    }

    fn found(flags: &Connection, env: &[(&str, &str)], contexts: &Contexts) -> String {
        let env = |name: &str| {
            env.iter()
                .find(|(n, _)| *n == name)
                .map(|(_, v)| (*v).to_owned())
        };
        match resolve_target(flags, env, || Ok(contexts.clone())) {
            Ok(ConnectTarget::Socket(path)) => path.display().to_string(),
            Ok(ConnectTarget::Managers { addrs, bundle }) => {
                format!("{}: {}", bundle.name, addrs.join(","))
            }
            Err(error) => format!("error {}", error.field),
        }
    }

    #[test]
    fn flags_override_environment_which_overrides_context() {
        let (_dir, contexts) = contexts();
        let none = Connection::default();
        assert_eq!(found(&none, &[], &contexts), DEFAULT_SOCKET);
        let env = [("SKEP_SOCKET", "/e.sock")];
        assert_eq!(found(&none, &env, &contexts), "/e.sock");
        let flags = Connection {
            context: Some("prod".into()),
            ..Connection::default()
        };
        assert_eq!(found(&flags, &env, &contexts), "prod: m1:2377");
        let env = [("SKEP_CONTEXT", "prod"), ("SKEP_HOST", "m2,m3")];
        assert_eq!(found(&none, &env, &contexts), "prod: m2,m3");
        contexts.set_current("prod").unwrap();
        assert_eq!(found(&none, &[], &contexts), "prod: m1:2377");
        let env = [("SKEP_HOST", "unix:///h.sock")];
        assert_eq!(found(&none, &env, &contexts), "/h.sock");
    }

    #[test]
    fn a_host_without_a_certificate_is_refused() {
        let (_dir, contexts) = contexts();
        let flags = Connection {
            host: vec!["m1".into()],
            ..Connection::default()
        };
        assert_eq!(found(&flags, &[], &contexts), "error --host");
    }
}
