//! Resource use of services, nodes and tasks.

use skep_proto::Result;
use skep_proto::v1::{LoadRequest, LoadResponse};

use super::Client;

impl Client {
    /// Returns the resource use of the selected services, nodes and tasks, or of the whole swarm.
    pub async fn load(&self, load: LoadRequest) -> Result<LoadResponse> {
        self.call_with_retry(|mut control, left| {
            let mut request = tonic::Request::new(load.clone());
            request.set_timeout(left);
            async move { control.load(request).await }
        })
        .await
    }
}
