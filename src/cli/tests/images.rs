//! Tests of image name resolution by managers.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use skep_proto::v1::images_server::{Images, ImagesServer};
use skep_proto::v1::*;
use tokio::sync::Barrier;
use tonic::{Request, Response, Status};

use super::fake::Host;

/// Image resolver that responds only when a given number of requests is pending.
struct Together(Arc<Barrier>);

type Stream<T> = BoxStream<'static, Result<T, Status>>;

#[tonic::async_trait]
impl Images for Together {
    type ListStream = Stream<NodeImages>;
    type PushStream = Stream<PushedImage>;

    async fn resolve(
        &self,
        request: Request<ResolveImageRequest>,
    ) -> Result<Response<ResolvedImage>, Status> {
        self.0.wait().await;
        Ok(Response::new(ResolvedImage {
            pinned: format!("{}@sha256:1", request.get_ref().reference),
            ..ResolvedImage::default()
        }))
    }

    async fn list(
        &self,
        _: Request<ListImagesRequest>,
    ) -> Result<Response<Self::ListStream>, Status> {
        Err(Status::unimplemented("list"))
    }

    async fn push(
        &self,
        _: Request<PushImageRequest>,
    ) -> Result<Response<Self::PushStream>, Status> {
        Err(Status::unimplemented("push"))
    }

    async fn locate(
        &self,
        _: Request<LocateImageRequest>,
    ) -> Result<Response<ImageSources>, Status> {
        Err(Status::unimplemented("locate"))
    }

    async fn may_read(
        &self,
        _: Request<MayReadRequest>,
    ) -> Result<Response<MayReadResponse>, Status> {
        Err(Status::unimplemented("may_read"))
    }

    async fn needed(
        &self,
        _: Request<NeededImagesRequest>,
    ) -> Result<Response<NeededImages>, Status> {
        Err(Status::unimplemented("needed"))
    }
}

#[tokio::test]
async fn stack_resolves_all_its_images_at_once() {
    let together = Together(Arc::new(Barrier::new(3)));
    let host = Host::with(|server| server.add_service(ImagesServer::new(together))).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("compose.yaml");
    let text = "services: {a: {image: a}, b: {image: b}, c: {image: c}}";
    std::fs::write(&file, text).unwrap();
    let line = format!("stack deploy --detach -c {} shop", file.display());
    let said = host.skep(&line).await;
    let state = host.state();
    let mut images: Vec<&str> = state
        .services
        .iter()
        .filter_map(|service| service.spec.as_ref()?.container())
        .map(|container| container.image.as_str())
        .collect();
    images.sort_unstable();
    let pinned = ["a@sha256:1", "b@sha256:1", "c@sha256:1"];
    assert_eq!(images, pinned, "{said:?}");
}
