//! JSON of an event.

use std::collections::BTreeMap;

use serde::Serialize;
use skep_proto::names::NamedEnum;
use skep_proto::v1;

/// An event in the format of the Engine API.
#[derive(Debug, Clone, Serialize)]
pub struct Event {
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(rename = "Action")]
    action: &'static str,
    #[serde(rename = "Actor")]
    actor: Actor,
    scope: &'static str,
    time: i64,
    #[serde(rename = "timeNano")]
    time_nano: i64,
}

json_objects! {
    struct Actor from(event: &v1::Event) {
        #[serde(rename = "ID")]
        id: String,
        attributes: BTreeMap<String, String>,
    }
}

impl From<&v1::Event> for Event {
    fn from(event: &v1::Event) -> Self {
        Self {
            kind: event.kind().word(),
            action: action_name(event.action()),
            actor: event.into(),
            scope: "swarm",
            time: event.at_ns / 1_000_000_000,
            time_nano: event.at_ns,
        }
    }
}

/// Returns the name of an action.
pub fn action_name(action: v1::event::Action) -> &'static str {
    match action {
        v1::event::Action::Create => "create",
        v1::event::Action::Update => "update",
        v1::event::Action::Remove => "remove",
    }
}
