//! JSON of an event.

use std::collections::BTreeMap;

use skep_proto::names::NamedEnum;
use skep_proto::v1;

json_objects! {
    /// An event in the format of the Engine API.
    pub struct Event from(event: &v1::Event) {
        #[serde(rename = "Type")]
        kind: &'static str = event.kind().word(),
        action: &'static str = action_name(event.action()),
        actor: Actor = event.into(),
        #[serde(rename = "scope")]
        scope: &'static str = "swarm",
        #[serde(rename = "time")]
        time: i64 = event.at_ns / 1_000_000_000,
        #[serde(rename = "timeNano")]
        time_nano: i64 = event.at_ns,
    }

    struct Actor from(event: &v1::Event) {
        #[serde(rename = "ID")]
        id: String,
        attributes: BTreeMap<String, String>,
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
