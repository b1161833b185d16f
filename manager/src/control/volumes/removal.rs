//! Removal of a node's volume at a client's request. The record follows once the engine has removed it,
//! so that a refusal by the engine changes nothing.

use std::sync::Arc;

use futures_util::StreamExt;
use skep_core::read::volumes::slot_volumes_on_node;
use skep_core::resolve;
use skep_core::state::{Seed, World};
use skep_core::verbs::execute;
use skep_proto::clock::now_ns;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::reach_response::Item;
use skep_proto::v1::report_volume::Event;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ChangeVolume, DiscardVolume, Node, RemoveVolume, ReportVolume};
use skep_proto::{Error, Result};

use super::commit_write;
use crate::control::dependencies::ControlDependencies;
use crate::control::reach::ContainerResponses;
use crate::seam::new_write_request;

/// Fails if the copy is needed. One that is recorded is forgotten even if the engine has lost it.
pub(super) fn check_removable(world: &World, node: &Node, asked: &mut RemoveVolume) -> Result<()> {
    let name = &asked.name;
    let record = world.volume(name);
    if let Some(slot) = slot_volumes_on_node(world, node).get(name) {
        let (service, slot) = (&slot.service_name, slot.slot);
        let give_up = match record {
            Some(_) => format!("skep volume abandon {name}"),
            None => format!("skep service update --reset-home {slot} {service}"),
        };
        let host = resolve::node_name(node);
        let text = format!("volume {name} on {host} belongs to {service}.{slot}");
        let hint = format!("remove the service, or abandon the data first: {give_up}");
        return Err(Error::precondition(text)
            .on(format!("volume {name}"))
            .hint(hint));
    }
    let Some(record) = record else {
        return Ok(());
    };
    let discard = DiscardVolume {
        node: node.id().to_owned(),
        when_unused: false,
    };
    let request = new_write_request(Verb::ChangeVolume(ChangeVolume {
        name: name.clone(),
        action: Some(Action::Discard(discard)),
    }));
    execute(world, &request, now_ns(), Seed(0))?;
    asked.force |= record.copy_on_node(node.id()).is_some();
    Ok(())
}

/// Records that a node's engine no longer has the volume.
pub(super) async fn record_volume_copy_deleted(
    parts: &ControlDependencies,
    name: &str,
    node_id: &str,
) -> Result<()> {
    let report = ReportVolume {
        name: name.to_owned(),
        event: Event::Deleted.into(),
        node_id: node_id.to_owned(),
        ..ReportVolume::default()
    };
    commit_write(parts, Verb::ReportVolume(report)).await
}

/// Passes the node's responses on, and records the removal before the one that confirms it.
pub(super) fn record_removal_on_success(
    parts: Arc<ControlDependencies>,
    name: String,
    node_id: String,
    responses: ContainerResponses,
) -> ContainerResponses {
    let passed = responses.then(move |response| {
        let (parts, name, node_id) = (parts.clone(), name.clone(), node_id.clone());
        async move {
            let response = response?;
            if matches!(&response.item, Some(Item::End(end)) if end.error.is_empty()) {
                record_volume_copy_deleted(&parts, &name, &node_id).await?;
            }
            Ok(response)
        }
    });
    passed.boxed()
}
