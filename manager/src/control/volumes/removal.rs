//! Removal of a node's volume at a client's request. The record follows once the engine has removed it,
//! so that a refusal by the engine changes nothing.

use std::sync::Arc;

use futures_util::StreamExt;
use skep_core::read::volumes::slot_volumes_on;
use skep_core::resolve;
use skep_core::state::{Seed, World};
use skep_core::verbs::execute;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::reach_response::Item;
use skep_proto::v1::report_volume::Event;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ChangeVolume, DiscardVolume, Node, RemoveVolume, ReportVolume, WriteRequest};
use skep_proto::{Error, Result};

use super::write;
use crate::clock::now_ns;
use crate::control::parts::Parts;
use crate::control::reach::Responses;

/// Fails if the copy is needed. One that is recorded is forgotten even if the engine has lost it.
pub(super) fn check_removable(world: &World, node: &Node, asked: &mut RemoveVolume) -> Result<()> {
    let name = &asked.name;
    let record = world.volume(name);
    if let Some(slot) = slot_volumes_on(world, node).get(name) {
        let (service, slot) = (&slot.service_name, slot.slot);
        let give_up = match record {
            Some(_) => format!("skep volume abandon {name}"),
            None => format!("skep service update --reset-home {slot} {service}"),
        };
        let host = resolve::node_name(node);
        return Err(Error::precondition(format!(
            "volume {name} on {host} belongs to {service}.{slot}"
        ))
        .on(format!("volume {name}"))
        .hint(format!(
            "remove the service, or abandon the data first: {give_up}"
        )));
    }
    let Some(record) = record else {
        return Ok(());
    };
    let discard = DiscardVolume {
        node: node.id().to_owned(),
        when_unused: false,
    };
    let request = WriteRequest {
        verb: Some(Verb::ChangeVolume(ChangeVolume {
            name: name.clone(),
            action: Some(Action::Discard(discard)),
        })),
        ..WriteRequest::default()
    };
    execute(world, &request, now_ns(), Seed(0))?;
    asked.force |= record.copy_on(node.id()).is_some();
    Ok(())
}

/// Records that a node's engine no longer has the volume.
pub(super) async fn record_deleted(parts: &Parts, name: &str, node_id: &str) -> Result<()> {
    let report = ReportVolume {
        name: name.to_owned(),
        event: Event::Deleted.into(),
        node_id: node_id.to_owned(),
        ..ReportVolume::default()
    };
    write(parts, Verb::ReportVolume(report)).await
}

/// Passes the node's responses on, and records the removal before the one that confirms it.
pub(super) fn record_on_success(
    parts: Arc<Parts>,
    name: String,
    node_id: String,
    responses: Responses,
) -> Responses {
    let passed = responses.then(move |response| {
        let (parts, name, node_id) = (parts.clone(), name.clone(), node_id.clone());
        async move {
            let response = response?;
            if matches!(&response.item, Some(Item::End(end)) if end.error.is_empty()) {
                record_deleted(&parts, &name, &node_id).await?;
            }
            Ok(response)
        }
    });
    passed.boxed()
}
