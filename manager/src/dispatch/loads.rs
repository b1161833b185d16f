//! Load measurements: received in workers' sessions, read by clients, and kept only by the leader.

use futures_util::future::BoxFuture;
use skep_proto::Result;
use skep_proto::access::ANSWER_BYTES_MAX;
use skep_proto::clock::now_ns;
use skep_proto::v1::{LoadBatch, LoadRequest, LoadResponse};

use super::Dispatcher;
use super::leader_forwarding::{LeaderLocation, await_leader_response};
use super::leadership_term::LeadershipTerm;
use crate::control::LoadMetricsProvider;
use crate::metrics::{Store, query_load};
use crate::seam::new_forwarded_request;

/// Maximum load readings of a worker in one message; it keeps fewer.
const READINGS_MAX: usize = 128;

impl LeadershipTerm {
    /// Keeps a worker's measurements of its host and its own tasks.
    pub fn record_load_metrics(&self, node_id: &str, batch: &LoadBatch) {
        let world = self.world();
        let service_of = |task_id: &str| {
            let task = world.task(task_id).filter(|task| task.node_id == node_id)?;
            Some(task.service_id.clone())
        };
        let is_service = |service_id: &str| world.service(service_id).is_some();
        let now_ns = self.now_ns();
        let left_out = |loads: &Store| loads.host_metrics(node_id).map_or(0, |host| host.left_out);
        let mut loads = self.loads.lock();
        let before = left_out(&loads);
        for reading in batch.readings.iter().take(READINGS_MAX) {
            loads.add_load_reading(node_id, reading, now_ns, service_of, is_service);
        }
        let ports = left_out(&loads);
        drop(loads);
        if before == 0 && ports > 0 {
            tracing::warn!(
                node_id,
                ports,
                "a node has too many published ports: connection metrics are not collected for \
                 some of them"
            );
        }
    }

    fn read_load_metrics(&self, request: &LoadRequest) -> Result<LoadResponse> {
        let world = self.world();
        let loads = self.loads.lock();
        query_load(&loads, &world, request, self.now_ns(), now_ns())
    }
}

impl LoadMetricsProvider for Dispatcher {
    fn load(&self, request: LoadRequest, forwarded: bool) -> BoxFuture<'_, Result<LoadResponse>> {
        let call = move |leader| fetch_load_metrics(leader, request.clone());
        Box::pin(self.call_leader(forwarded, call))
    }
}

async fn fetch_load_metrics(leader: LeaderLocation, request: LoadRequest) -> Result<LoadResponse> {
    let client = match leader {
        LeaderLocation::Us(term) => return term.read_load_metrics(&request),
        LeaderLocation::Other(client) => client,
    };
    let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
    await_leader_response(client.load(new_forwarded_request(request))).await
}
