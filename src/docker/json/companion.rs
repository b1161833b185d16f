//! JSON of a task's further containers, which Docker's API does not have.

use serde::Serialize;
use skep_proto::names::NamedEnum;
use skep_proto::v1;

use super::container::ContainerSpec;
use super::placement::Resources;
use super::task::Container;
use super::{View, is_default};

/// Further container in a task template.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Companion {
    name: String,
    kind: &'static str,
    container_spec: ContainerSpec,
    #[serde(skip_serializing_if = "Option::is_none")]
    resources: Option<Resources>,
}

impl From<&v1::Companion> for Companion {
    fn from(companion: &v1::Companion) -> Self {
        let container = companion.container.clone().unwrap_or_default();
        let alone = v1::TaskSpec {
            resources: companion.resources,
            ..v1::TaskSpec::default()
        };
        Self {
            name: companion.name.clone(),
            kind: companion.kind().word(),
            container_spec: ContainerSpec::new(&container, View::Inspect),
            resources: Resources::new(&alone, View::Inspect),
        }
    }
}

json_objects! {
    /// Status of a further container.
    pub(super) struct CompanionStatus from(status: &v1::CompanionStatus) {
        name: String,
        state: &'static str = status.state().word(),
        #[serde(skip_serializing_if = "is_default")]
        message: String,
        #[serde(skip_serializing_if = "is_default")]
        err: String = status.error.clone(),
        #[serde(skip_serializing_if = "Option::is_none")]
        container_status: Option<Container> =
            status.container.as_ref().map(|c| Container::new(c, View::Inspect)),
        #[serde(skip_serializing_if = "is_default")]
        restarts: u32,
    }
}
