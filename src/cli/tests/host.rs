//! Command line in front of the fake manager.

use std::path::PathBuf;

use clap::Parser;
use skep_client::ConnectTarget;
use skep_proto::v1::local_server::LocalServer;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::server::Router;

use super::fake::{Fake, State};
use crate::cli::rows::tests::NOW;
use crate::cli::{Cli, Exit, report_result, run};
use crate::daemon::control_server;
use crate::ui::Ui;

/// Fake manager on a Unix socket of its own.
pub struct Host {
    pub fake: Fake,
    socket: PathBuf,
    _dir: tempfile::TempDir,
}

/// Exit status and output of a command.
#[derive(Debug)]
pub struct CommandOutput {
    pub exit: Exit,
    pub out: String,
    pub err: String,
}

impl Host {
    pub async fn start() -> Self {
        Self::with(|server| server).await
    }

    /// Starts a fake with additional gRPC services.
    pub async fn with(more: impl FnOnce(Router) -> Router) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("skep.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let fake = Fake::default();
        let server = tonic::transport::Server::builder()
            .add_service(control_server(fake.clone()))
            .add_service(LocalServer::new(fake.clone()));
        tokio::spawn(more(server).serve_with_incoming(UnixListenerStream::new(listener)));
        Self {
            fake,
            socket,
            _dir: dir,
        }
    }

    /// Runs a command line against the fake.
    pub async fn skep(&self, line: &str) -> CommandOutput {
        let socket = self.socket.display().to_string();
        let words = ["skep", "--socket", &socket]
            .into_iter()
            .chain(line.split_whitespace());
        let (mut ui, seen) = Ui::captured(None, NOW + 60_000_000_000);
        let exit = match Cli::try_parse_from(words) {
            Ok(cli) => {
                let result = Box::pin(run(cli, &mut ui)).await;
                report_result(&mut ui, result)
            }
            Err(error) => {
                ui.status(&error.to_string());
                Exit::Usage
            }
        };
        CommandOutput {
            exit,
            out: seen.stdout(),
            err: seen.stderr(),
        }
    }

    /// Returns the fake's socket, for a client to connect to.
    pub fn target(&self) -> ConnectTarget {
        ConnectTarget::Socket(self.socket.clone())
    }

    pub fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.fake.state.lock()
    }
}
