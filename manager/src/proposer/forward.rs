//! Forwards writes to the leader over mutual TLS.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial_lazy};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::{WriteRequest, WriteResponse};
use skep_proto::{Error, Result};
use tokio::sync::Mutex;
use tonic::transport::Channel;

use crate::seam::{Leader, new_forwarded_request};

/// Maximum size of a request or response, in bytes; a proposal has a lower limit of its own.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;

/// Cached connection to the current leader.
pub(super) struct Forwarder {
    credentials: Credentials,
    connection: Mutex<Option<Connection>>,
    dialled: AtomicU64,
}

#[derive(Clone)]
struct Connection {
    /// Number that distinguishes this connection from earlier and later ones.
    number: u64,
    addr: String,
    channel: Channel,
}

impl Forwarder {
    pub fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            connection: Mutex::new(None),
            dialled: AtomicU64::new(0),
        }
    }

    pub async fn write(
        &self,
        leader: &Leader,
        request: WriteRequest,
        deadline: Instant,
    ) -> Result<WriteResponse> {
        let used = self.connection(&leader.addr).await;
        let mut client = ControlClient::new(used.channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        // The leader must not forward again, because two managers that take each other for the
        // leader would send a request back and forth.
        let mut request = new_forwarded_request(request);
        // The leader's timeout is slightly shorter, so that its error still reaches the
        // caller.
        let left = deadline.saturating_duration_since(Instant::now());
        request.set_timeout(left.saturating_sub(Duration::from_millis(20)));
        match client.write(request).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => {
                // An error with details comes from the manager itself, so the connection
                // works; keep it, as that manager may be about to lead.
                let broken = status.details().is_empty();
                let error = Error::from(status);
                if broken && error.is_retryable() {
                    let mut connection = self.connection.lock().await;
                    connection.take_if(|now| now.number == used.number);
                }
                Err(error)
            }
        }
    }

    async fn connection(&self, addr: &str) -> Connection {
        let mut connection = self.connection.lock().await;
        if let Some(now) = connection.as_ref().filter(|now| now.addr == addr) {
            return now.clone();
        }
        let options = DialOptions {
            connect_timeout: Duration::from_millis(500),
            ..DialOptions::default()
        };
        let trust = ClientTlsMode::Credentials(self.credentials.clone());
        let channel = dial_lazy(addr, &trust, &options);
        let new = Connection {
            number: self.dialled.fetch_add(1, Ordering::Relaxed),
            addr: addr.to_owned(),
            channel,
        };
        connection.insert(new).clone()
    }
}
