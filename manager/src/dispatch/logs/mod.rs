//! Relays log lines from the nodes to the reader.
//!
//! The leader's [`LogBroker`] finds the requested tasks, asks their nodes for lines over the sessions,
//! accepts the streams that the nodes then publish, and relays them. Nothing is stored: a slow
//! reader causes backpressure up to the nodes' streams. A node that cannot deliver is reported
//! once, with the reason. Other managers ask the leader ([`stream`]).
//!
//! Invariant: a line is relayed once, and only a bounded number of messages is buffered, because
//! each queue on the way is bounded.

mod broker;
mod publish;
mod stream;
mod subscription;
mod tracker;

pub(super) use broker::LogBroker;
pub(super) use publish::relay_node_logs;
pub use stream::LogStream;

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_core::state::World;
use skep_proto::companions;
use skep_proto::kube::label_form;
use skep_proto::objects::Identified;
use skep_proto::v1::{LogsRequest, Service, Task};
use skep_proto::{Error, Result};

/// Source of the requested log lines, by id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::dispatch) enum LogTarget {
    Service(String),
    Task(String),
    /// All services with these labels.
    Labels(BTreeMap<String, String>),
}

impl LogTarget {
    /// Resolves the request's reference, which is a full id, maybe with the name of a companion.
    fn resolve(world: &World, request: &LogsRequest) -> Result<Self> {
        if !request.stdout && !request.stderr {
            let error = Error::invalid("stdout", "neither stdout nor stderr was requested");
            return Err(error.hint("request at least one of them"));
        }
        if !request.labels.is_empty() {
            return Ok(Self::Labels(request.labels.clone()));
        }
        let id = companions::split_container_reference(&request.reference)
            .0
            .to_owned();
        if world.service(&id).is_some() {
            Ok(Self::Service(id))
        } else if world.task(&id).is_some() {
            Ok(Self::Task(id))
        } else {
            Err(Error::not_found("service", &id))
        }
    }

    /// Returns the matching task records that were placed on a node that still exists.
    fn tasks(&self, world: &World) -> Vec<Arc<Task>> {
        let placed = |task: &&Arc<Task>| world.node(&task.node_id).is_some();
        match self {
            Self::Labels(_) => {
                let services = self.matching_services(world);
                let tasks = services.flat_map(|s| world.tasks_of_service(s.id()));
                tasks.filter(placed).cloned().collect()
            }
            Self::Service(id) => world.tasks_of_service(id).filter(placed).cloned().collect(),
            Self::Task(id) => world.task(id).into_iter().filter(placed).cloned().collect(),
        }
    }

    /// Whether further tasks or log lines may come.
    fn may_produce_more_logs(&self, world: &World) -> bool {
        match self {
            Self::Labels(_) => self.matching_services(world).next().is_some(),
            Self::Service(id) => world.service(id).is_some(),
            Self::Task(id) => world.task(id).is_some_and(|task| !task.is_terminal()),
        }
    }

    /// Returns the service whose new tasks join while the logs are followed.
    fn service_id(&self) -> Option<&str> {
        match self {
            Self::Service(id) => Some(id),
            Self::Task(_) | Self::Labels(_) => None,
        }
    }

    /// Returns the services with the requested labels.
    fn matching_services<'a>(&'a self, world: &'a World) -> impl Iterator<Item = &'a Arc<Service>> {
        let has = move |service: &Arc<Service>| {
            let (Self::Labels(labels), Some(spec)) = (self, &service.spec) else {
                return false;
            };
            labels
                .iter()
                .all(|(key, value)| label_form::service_label(spec, key) == Some(value.as_str()))
        };
        world.services().filter(move |service| has(service))
    }
}
