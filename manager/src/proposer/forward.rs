//! Forwards writes to the leader over mutual TLS.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial_lazy};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::{WriteRequest, WriteResponse};
use skep_proto::{Error, Result};
use tonic::transport::Channel;

use crate::seam::{Leader, new_forwarded_request};

/// Maximum size of a request or response, in bytes; a proposal has a lower limit of its own.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;

/// Cached connection to the current leader.
pub(super) struct Forwarder {
    credentials: Credentials,
    connection: Mutex<Option<Arc<Connection>>>,
}

struct Connection {
    addr: String,
    channel: Channel,
}

impl Forwarder {
    pub fn new(credentials: Credentials) -> Self {
        Self {
            credentials,
            connection: Mutex::new(None),
        }
    }

    pub async fn write(
        &self,
        leader: &Leader,
        request: WriteRequest,
        deadline: Instant,
    ) -> Result<WriteResponse> {
        let used = self.connection(&leader.addr);
        let mut client = ControlClient::new(used.channel.clone())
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
                    let mut connection = self.connection.lock();
                    connection.take_if(|now| Arc::ptr_eq(now, &used));
                }
                Err(error)
            }
        }
    }

    fn connection(&self, addr: &str) -> Arc<Connection> {
        let mut connection = self.connection.lock();
        if let Some(now) = connection.as_ref().filter(|now| now.addr == addr) {
            return now.clone();
        }
        let options = DialOptions {
            connect_timeout: Duration::from_millis(500),
            ..DialOptions::default()
        };
        let trust = ClientTlsMode::Credentials(self.credentials.clone());
        let new = Arc::new(Connection {
            addr: addr.to_owned(),
            channel: dial_lazy(addr, &trust, &options),
        });
        connection.insert(new).clone()
    }
}
