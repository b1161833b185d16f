//! Writes that replace the spec of an object. They fail if the object has changed since it was read.

use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    CreateService, Node, NodeSpec, Service, ServiceSpec, UpdateNode, UpdateService,
};

/// Builds the write that creates a service, or updates the `existing` one.
pub fn build_service_upsert(spec: ServiceSpec, existing: Option<&Service>) -> Verb {
    match existing {
        None => Verb::CreateService(CreateService { spec: Some(spec) }),
        Some(service) => Verb::UpdateService(UpdateService {
            service: service.id().to_owned(),
            version: service.meta().version,
            spec: Some(spec),
            ..UpdateService::default()
        }),
    }
}

/// Builds the request that replaces a node's spec.
pub fn build_node_update(node: &Node, spec: NodeSpec) -> UpdateNode {
    UpdateNode {
        node: node.id().to_owned(),
        version: node.meta().version,
        spec: Some(spec),
    }
}
