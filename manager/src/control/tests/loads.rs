//! Tests who may read load.

use super::*;

impl LoadMetricsProvider for Stubs {
    fn load(&self, request: LoadRequest, _: bool) -> BoxFuture<'_, Result<LoadResponse>> {
        let services = request.services.into_iter().map(|name| Load {
            name,
            ..Load::default()
        });
        let response = LoadResponse {
            services: services.collect(),
            ..LoadResponse::default()
        };
        Box::pin(async { Ok(response) })
    }
}

#[tokio::test]
async fn operators_and_managers_read_load_and_workers_do_not() {
    let lab = lab().await;
    let asked = LoadRequest {
        services: vec!["web".to_owned()],
        ..LoadRequest::default()
    };
    let load = lab.local().await.load(asked.clone()).await.unwrap();
    assert_eq!(load.into_inner().services[0].name, "web");
    lab.node("worker1", Role::Worker);
    let mut worker = lab.as_node("worker1", PeerRole::Worker).await;
    let refused = Error::from(worker.load(asked).await.unwrap_err());
    assert_eq!(refused.code(), Code::Permission);
}
