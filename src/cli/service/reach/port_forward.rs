//! `skep service port-forward`

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use clap_complete::ArgValueCandidates;
use skep_client::{Client, ContainerMessage, ContainerStream};
use skep_proto::v1::ReachPort;
use skep_proto::v1::reach::What;
use skep_proto::{Error, Result};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};

use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Maximum concurrent connections; more wait.
const CONNECTIONS_MAX: usize = 256;
/// Maximum errors queued for display.
const FAILURES_MAX: usize = 16;

/// Forward local ports to a container of a service, until Ctrl-C
///
/// Needs no published port, and reaches what listens on the container's own localhost. For a
/// service, each connection goes to the first task that runs at that time.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Local address to listen on
    #[arg(long, value_name = "IP", default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    address: IpAddr,
    /// A service or a task: id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", add = ArgValueCandidates::new(completion::complete_service_names))]
    reference: String,
    /// Local port and container port, or one for both; local port 0 picks a free one
    #[arg(value_name = "[LOCAL:]PORT", required = true, value_parser = parse_port_mapping)]
    ports: Vec<PortMapping>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct PortMapping {
    here: u16,
    there: u16,
}

fn parse_port_mapping(text: &str) -> Result<PortMapping, String> {
    let (here, there) = text.split_once(':').unwrap_or((text, text));
    let port = |text: &str| text.parse::<u16>().ok();
    match (port(here), port(there)) {
        (Some(here), Some(there @ 1..)) => Ok(PortMapping { here, there }),
        _ => Err("expected PORT or LOCAL:PORT, such as 8080:80".into()),
    }
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = Arc::new(session.client().await?);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let (failures, mut failed) = mpsc::channel(FAILURES_MAX);
    for ports in &args.ports {
        let wanted = SocketAddr::new(args.address, ports.here);
        let listener = TcpListener::bind(wanted).await.map_err(|e| {
            Error::precondition(format!("cannot listen on {wanted}: {e}"))
                .hint("specify a different local port before the colon: 8081:80")
        })?;
        let bound = listener.local_addr()?;
        ui.write_line(&format!("{bound} -> {}:{}", args.reference, ports.there))?;
        let forward = PortForwarder {
            client: client.clone(),
            reference: args.reference.clone(),
            port: ports.there,
            slots: slots.clone(),
            failures: failures.clone(),
        };
        tokio::spawn(forward.serve(listener));
    }
    ui.flush()?;
    loop {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => return Ok(()),
            error = failed.recv() => match error {
                Some(error) => ui.error(&error),
                None => return Ok(()),
            },
        }
    }
}

#[derive(Clone)]
struct PortForwarder {
    client: Arc<Client>,
    reference: String,
    port: u16,
    slots: Arc<Semaphore>,
    failures: mpsc::Sender<Error>,
}

impl PortForwarder {
    async fn serve(self, listener: TcpListener) {
        while let Ok(slot) = self.slots.clone().acquire_owned().await {
            let Ok((stream, _)) = listener.accept().await else {
                continue;
            };
            let forward = self.clone();
            tokio::spawn(async move {
                let _slot = slot;
                if let Err(error) = forward.connect(stream).await {
                    // Drops errors beyond the queue, because many at once are alike.
                    let _ = forward.failures.try_send(error);
                }
            });
        }
    }

    async fn connect(&self, stream: TcpStream) -> Result<()> {
        let number = self.port.into();
        let what = What::Port(ReachPort { number });
        let line = self
            .client
            .open_container_stream(&self.reference, what)
            .await?;
        relay_stream(stream, line).await
    }
}

/// Forwards bytes in both directions until the container's side has ended.
pub(in crate::cli) async fn relay_stream(
    stream: impl AsyncRead + AsyncWrite,
    line: ContainerStream,
) -> Result<()> {
    let ContainerStream { to, mut from, .. } = line;
    let (read, mut write) = tokio::io::split(stream);
    let up = async move {
        if to.clone().forward_input(read).await {
            // Stays pending, because returning would end the other direction as well.
            std::future::pending::<()>().await;
        }
    };
    let down = async move {
        loop {
            match from.next().await? {
                // The local client has disconnected.
                ContainerMessage::Data(data) if write.write_all(&data.data).await.is_err() => {
                    return Ok(());
                }
                ContainerMessage::Data(_) => {}
                ContainerMessage::End(_) => {
                    let _ = write.shutdown().await;
                    return Ok(());
                }
            }
        }
    };
    tokio::select! {
        () = up => Ok(()),
        done = down => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_port_may_differ_from_remote_port() {
        let both = |here, there| Ok(PortMapping { here, there });
        assert_eq!(parse_port_mapping("80"), both(80, 80));
        assert_eq!(parse_port_mapping("8080:80"), both(8080, 80));
        assert_eq!(parse_port_mapping("0:80"), both(0, 80));
        for bad in ["", "0", "80:", ":80", "80:0", "1:2:3", "99999", "http"] {
            assert!(parse_port_mapping(bad).is_err(), "{bad}");
        }
    }
}
