//! Simulated flood: one address connects and calls far more often than honest hosts do.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial};
use skep_proto::v1::identity_client::IdentityClient;
use skep_proto::v1::{RenewRequest, RootCertificateRequest};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Source address of the flood; all other clients use 127.0.0.1.
const SOURCE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 66);
/// Minimum time between two connections of a client, and number of calls on each connection.
const PAUSE: Duration = Duration::from_secs(1);
const CALLS: usize = 5;

/// Numbers of attempted connections, attempted calls and answered calls.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counts {
    pub connections: usize,
    pub calls: usize,
    pub answered: usize,
}

/// Floods the manager with `clients` clients for `time`. A third stall in the TLS handshake, a
/// third have no certificate, and a third share one worker's certificate.
pub async fn flood(
    manager: SocketAddr,
    worker: Credentials,
    clients: usize,
    time: Duration,
) -> Counts {
    let end = Instant::now() + time;
    let relay = relay(manager).await;
    let mut running = JoinSet::new();
    for n in 0..clients {
        let (relay, worker) = (relay.clone(), worker.clone());
        running.spawn(async move {
            let mut counts = Counts::default();
            // The clients start staggered, so that they do not all connect at once.
            sleep_until(Instant::now() + PAUSE / 100 * (n % 100) as u32).await;
            while Instant::now() < end {
                let next = Instant::now() + PAUSE;
                counts.connections += 1;
                let session = async {
                    match n % 3 {
                        0 => say_nothing(manager).await,
                        1 => call(&relay, &ClientTlsMode::Nobody, &mut counts).await,
                        _ => {
                            call(
                                &relay,
                                &ClientTlsMode::Credentials(worker.clone()),
                                &mut counts,
                            )
                            .await
                        }
                    }
                };
                let _ = timeout_at(end, session).await;
                sleep_until(next.min(end)).await;
            }
            counts
        });
    }
    let all = running.join_all().await;
    all.iter().fold(Counts::default(), |sum, one| Counts {
        connections: sum.connections + one.connections,
        calls: sum.calls + one.calls,
        answered: sum.answered + one.answered,
    })
}

async fn connect(manager: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((SOURCE, 0).into())?;
    socket.connect(manager).await
}

/// Starts a TCP proxy that connects to the manager from [`SOURCE`]; returns the proxy's address.
async fn relay(manager: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            tokio::spawn(async move {
                if let Ok(mut far) = connect(manager).await {
                    let _ = copy_bidirectional(&mut near, &mut far).await;
                }
            });
        }
    });
    addr
}

/// Sends the beginning of a TLS record, and waits until the manager closes the connection.
async fn say_nothing(manager: SocketAddr) {
    if let Ok(mut tcp) = connect(manager).await {
        let _ = tcp.write_all(&[22, 3, 1, 2, 0, 1]).await;
        let _ = tcp.read(&mut [0; 16]).await;
    }
}

async fn call(relay: &str, trust: &ClientTlsMode, counts: &mut Counts) {
    let Ok(channel) = dial(relay, trust, &DialOptions::default()).await else {
        return;
    };
    let mut client = IdentityClient::new(channel);
    for _ in 0..CALLS {
        counts.calls += 1;
        let answered = match trust {
            ClientTlsMode::Credentials(_) => client.renew(RenewRequest::default()).await.is_ok(),
            _ => client
                .root_certificate(RootCertificateRequest {})
                .await
                .is_ok(),
        };
        counts.answered += usize::from(answered);
    }
}
