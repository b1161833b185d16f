//! Commands that a build without the feature `daemon` accepts only to say that it cannot run them.

use skep_proto::Error;

fn no_daemon_error(command: &str) -> Error {
    Error::precondition(format!(
        "this skep is a client-only build and cannot run skep {command}"
    ))
    .hint("run it on a Linux host, with the Debian package or a build with default features")
}

pub(super) mod daemon {
    use std::ffi::OsString;

    /// Run this host's daemon (not in this client-only build)
    #[derive(Debug, clap::Args)]
    pub struct Args {
        #[arg(hide = true, allow_hyphen_values = true)]
        _ignored: Vec<OsString>,
    }

    pub async fn run(_: Args) -> skep_proto::Result<()> {
        Err(super::no_daemon_error("daemon"))
    }
}

pub(super) mod docker_socket {
    use crate::cli::{CommandResult, Session};
    use crate::ui::Ui;

    #[derive(Debug, clap::Subcommand)]
    pub enum Command {
        /// Not in this client-only build
        Link,
        /// Not in this client-only build
        Unlink,
        /// Not in this client-only build
        Status,
    }

    pub async fn run(_: Command, _: &mut Ui, _: &Session) -> CommandResult {
        Err(super::no_daemon_error("docker-socket").into())
    }
}
