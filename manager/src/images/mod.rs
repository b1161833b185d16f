//! Images on the nodes' engines: which node has an image, which image a name refers to, from which
//! nodes a worker can fetch one, pushing an image to all nodes, and following tags in registries.
//!
//! Managers query the nodes on demand: the images of a host are not part of the replicated state,
//! because they change outside the swarm's control and would be most of its size.

mod fetch_group;
mod follow;
mod grants;
mod nodes;
mod push;
mod registry;
mod sources;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::stream::{BoxStream, StreamExt};
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::transport::{Credentials, PeerRole, RequestOrigin, caller};
use skep_proto::v1::images_server::{Images, ImagesServer};
use skep_proto::v1::{
    AuditRecord, HeldRequest, ImageSources, ListImagesRequest, LocateImageRequest, MayReadRequest,
    MayReadResponse, NeededImages, NeededImagesRequest, Node, NodeImages, PushImageRequest,
    PushedImage, ResolveImageRequest, ResolvedImage,
};
use skep_proto::{Code, Error, Result};
use tonic::{Request, Response, Status};

use self::fetch_group::PullGroupCache;
use self::grants::ImageReadGrants;
pub(crate) use self::nodes::{node_timeout_error, peer_addr};

use crate::audit::{AuditLog, new_audit_record};
use crate::identity::{authorize, authorize_request};
use crate::seam::{RpcResult, StateReader};

/// Maximum nodes queried concurrently for their images.
const ASKED_MAX: usize = 32;
/// Timeout for a node's list of images.
const HELD_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a manager's engine to resolve an image name; shorter, because a task waits for it.
const LOCAL_LOOKUP_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Timeout for a linearizable read of the replicated state.
const NEEDED_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for resolving an image name, including the registry's answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(18);

/// Images service of one manager. Clones share all state.
#[derive(Clone)]
pub struct ImagesService {
    follow: Arc<dyn StateReader>,
    credentials: Credentials,
    /// Id of this manager's node.
    node_id: String,
    grants: ImageReadGrants,
    groups: PullGroupCache,
    audit: Option<AuditLog>,
}

crate::debug::debug_one_field!(ImagesService, "node_id", |this| this.node_id);

impl ImagesService {
    /// Creates the images service of node `node_id`, which shows its `credentials` to other nodes.
    pub fn new(follow: Arc<dyn StateReader>, credentials: Credentials, node_id: String) -> Self {
        Self {
            follow,
            credentials,
            node_id,
            grants: ImageReadGrants::default(),
            groups: PullGroupCache::default(),
            audit: None,
        }
    }

    /// Returns the gRPC server, to be added to a listener.
    pub fn server(&self) -> ImagesServer<Self> {
        ImagesServer::new(self.clone())
    }

    /// Records calls of people in the audit log of this manager.
    #[must_use]
    pub fn with_audit_log(mut self, audit: AuditLog) -> Self {
        self.audit = Some(audit);
        self
    }

    /// Authorizes a person's call about the image `reference`, which the command `action` makes.
    fn authorize_call<T>(
        &self,
        request: &Request<T>,
        method: &str,
        action: &str,
        reference: &str,
    ) -> Result<()> {
        let world = self.follow.world();
        let path = format!("/skep.v1.Images/{method}");
        let admitted = authorize_request(&world, request, &path, action);
        if let Err(error) = &admitted
            && error.code() == Code::Permission
        {
            let origin = RequestOrigin::from_request(request);
            self.audit_call(&origin, action, reference, Some(error));
        }
        admitted.map(|_| ())
    }

    /// Records a call in the audit log, with the error that refused it.
    fn audit_call(
        &self,
        origin: &RequestOrigin,
        action: &str,
        reference: &str,
        refused: Option<&Error>,
    ) {
        if let Some(audit) = &self.audit {
            let (world, object) = (self.follow.world(), reference.to_owned());
            audit.write(AuditRecord {
                refused: refused.map(Error::to_string).unwrap_or_default(),
                ..new_audit_record(origin, action, object, &world, &self.node_id)
            });
        }
    }

    async fn images_on_node(&self, node: &Node, reference: &str) -> Result<NodeImages> {
        let request = HeldRequest {
            reference: reference.to_owned(),
        };
        let mut peer = self.image_peer_client(node)?;
        nodes::call_with_timeout(HELD_TIMEOUT, peer.held(request)).await
    }

    /// Returns the image id that the managers' engines agree on for a name. Workers are not asked,
    /// because their answer is not trusted to decide what other nodes run.
    async fn resolve_image_id(&self, reference: &str) -> Option<String> {
        let world = self.follow.world();
        let request = ResolveImageRequest {
            reference: reference.to_owned(),
            local: true,
            ..ResolveImageRequest::default()
        };
        let asked = world.managers().filter(|node| nodes::is_up(node));
        let asked =
            asked.map(|node| self.look_up_image(node, request.clone(), LOCAL_LOOKUP_TIMEOUT));
        let found = join_all(asked).await;
        common_image_id(found.into_iter().flatten().collect())
    }
}

/// Returns the ids by which the managers' engines know the image `id`.
async fn image_id_aliases(service: &ImagesService, world: &World, id: &str) -> Vec<String> {
    let asked = world.managers().filter(|node| nodes::is_up(node));
    let asked = asked.map(|node| service.images_on_node(node, id));
    let known = join_all(asked).await;
    let images = known.into_iter().flatten().flat_map(|node| node.images);
    let mut ids = Vec::new();
    for image in images {
        ids.push(image.image_id);
        ids.extend(image.other_ids);
        let digests = image.digests.iter().filter_map(|d| d.rsplit_once('@'));
        ids.extend(digests.map(|(_, digest)| digest.to_owned()));
    }
    ids
}

/// Returns the image id, if all engines that know the name mean the same image. Engines may have
/// different ids for the same image.
fn common_image_id(found: Vec<ResolvedImage>) -> Option<String> {
    let mut known = found.into_iter().filter(|image| !image.image_id.is_empty());
    let first = known.next()?;
    let ids = |image: &ResolvedImage| -> BTreeSet<String> {
        let other_ids = image.other_ids.iter().cloned();
        other_ids.chain([image.image_id.clone()]).collect()
    };
    let of_first = ids(&first);
    known
        .all(|image| !ids(&image).is_disjoint(&of_first))
        .then_some(first.image_id)
}

#[tonic::async_trait]
impl Images for ImagesService {
    type ListStream = BoxStream<'static, Result<NodeImages, Status>>;
    type PushStream = BoxStream<'static, Result<PushedImage, Status>>;

    async fn list(&self, request: Request<ListImagesRequest>) -> RpcResult<Self::ListStream> {
        self.authorize_call(&request, "List", "image ls", &request.get_ref().reference)?;
        let reference = request.into_inner().reference;
        let world = self.follow.world();
        let all: Vec<_> = world.nodes().cloned().collect();
        let service = self.clone();
        let answers = futures_util::stream::iter(all)
            .map(move |node| {
                let (service, reference) = (service.clone(), reference.clone());
                async move {
                    let answer = if nodes::is_up(&node) {
                        service.images_on_node(&node, &reference).await
                    } else {
                        Err(Error::unavailable("the node is not up"))
                    };
                    let mut images = answer.unwrap_or_else(|error| NodeImages {
                        error: error.message,
                        ..NodeImages::default()
                    });
                    images.node_id = node.id().to_owned();
                    images.hostname = node.hostname().to_owned();
                    Ok(images)
                }
            })
            .buffer_unordered(ASKED_MAX);
        Ok(Response::new(answers.boxed()))
    }

    async fn resolve(&self, request: Request<ResolveImageRequest>) -> RpcResult<ResolvedImage> {
        let reference = &request.get_ref().reference;
        self.authorize_call(&request, "Resolve", "looking up an image", reference)?;
        let node = self.local_node().await?;
        let asked = request.into_inner();
        let found = self.look_up_image(&node, asked, LOOKUP_TIMEOUT).await?;
        Ok(Response::new(found))
    }

    async fn push(&self, request: Request<PushImageRequest>) -> RpcResult<Self::PushStream> {
        let (action, reference) = ("image push", request.get_ref().reference.clone());
        self.authorize_call(&request, "Push", action, &reference)?;
        let origin = RequestOrigin::from_request(&request);
        let pushed = self.push_local_image(request.into_inner()).await;
        self.audit_call(&origin, action, &reference, pushed.as_ref().err());
        Ok(Response::new(pushed?))
    }

    async fn locate(&self, request: Request<LocateImageRequest>) -> RpcResult<ImageSources> {
        let caller = caller(&request)?;
        let mut world = self.follow.world();
        let roles = [PeerRole::Worker, PeerRole::Manager];
        let node_id = authorize(&world, &caller, &roles)?.node_id.clone();
        let task_id = &request.get_ref().task_id;
        let mut needed = sources::task_image(&world, &node_id, task_id);
        if needed.is_none() {
            // This manager's state may not include the task yet.
            let deadline = Instant::now() + NEEDED_TIMEOUT;
            world = self.follow.fresh_world(deadline).await?;
            needed = sources::task_image(&world, &node_id, task_id);
        }
        let (name, pinned) = needed.ok_or_else(|| {
            Error::permission(format!("node {node_id} has no task {task_id}"))
                .on(format!("task {task_id}"))
        })?;
        let image_id = if pinned.is_empty() {
            let image_id = self.resolve_image_id(&name).await.unwrap_or_default();
            self.grants.grant(&node_id, &image_id, Instant::now());
            image_id
        } else {
            pinned
        };
        let sources = if image_id.is_empty() {
            Vec::new()
        } else {
            let now = Instant::now();
            let group = self.groups.group_for_task(&world, &node_id, task_id, now);
            sources::choose_image_sources(&world, &node_id, &group)
        };
        Ok(Response::new(ImageSources { image_id, sources }))
    }

    async fn needed(&self, request: Request<NeededImagesRequest>) -> RpcResult<NeededImages> {
        let caller = caller(&request)?;
        let deadline = Instant::now() + NEEDED_TIMEOUT;
        // Linearizable read, so that a service that was just created is not missing.
        let world = self.follow.fresh_world(deadline).await?;
        authorize(&world, &caller, &[PeerRole::Worker, PeerRole::Manager])?;
        Ok(Response::new(sources::images_in_use(&world)))
    }

    async fn may_read(&self, request: Request<MayReadRequest>) -> RpcResult<MayReadResponse> {
        let caller = caller(&request)?;
        let world = self.follow.world();
        authorize(&world, &caller, &[PeerRole::Worker, PeerRole::Manager])?;
        let MayReadRequest { node_id, image_ids } = request.into_inner();
        let may = |ids: &[String]| {
            self.grants.allows(&node_id, ids, Instant::now())
                || sources::node_needs_image(&world, &node_id, ids)
        };
        if may(&image_ids) {
            return Ok(Response::new(MayReadResponse {}));
        }
        // A service is pinned to one manager's image id; the node may know the image by another.
        if let Some(id) = image_ids.first()
            && may(&image_id_aliases(self, &world, id).await)
        {
            return Ok(Response::new(MayReadResponse {}));
        }
        let refused = format!("node {node_id} has no task that needs to fetch this image");
        Err(Error::permission(refused).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_agree_on_image_despite_different_engine_ids() {
        let image = |id: &str, other_ids: &[&str]| ResolvedImage {
            image_id: id.to_owned(),
            other_ids: other_ids.iter().map(|&id| id.to_owned()).collect(),
            ..ResolvedImage::default()
        };
        let known = image("config", &["manifest"]);
        let lacks = ResolvedImage::default();
        let all = vec![lacks.clone(), known.clone(), image("manifest", &[])];
        assert_eq!(common_image_id(all).as_deref(), Some("config"));
        assert_eq!(common_image_id(vec![known, image("another", &[])]), None);
        assert_eq!(common_image_id(vec![lacks]), None);
    }
}
