//! JSON of a node, with its spec, description and status.

use std::collections::BTreeMap;

use serde::Deserialize;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1;

use super::cluster::TlsInfo;
use super::placement::{Platform, ResourceAmounts};
use super::{ConversionError, Head, View, is_default, none_if_default, parse_required_enum};

json_objects! {
    pub struct Node from(node: &v1::Node, tls: Option<TlsInfo>, view: View) {
        #[serde(flatten)]
        head: Head = Head::new(node.meta(), view),
        spec: NodeSpec = NodeSpec::new(&node.spec.clone().unwrap_or_default(), view),
        description: Description =
            Description::new(&node.description.clone().unwrap_or_default(), tls, view),
        status: Status = Status::new(&node.status.clone().unwrap_or_default(), view),
        #[serde(skip_serializing_if = "Option::is_none")]
        manager_status: Option<ManagerStatus> =
            node.manager.as_ref().map(|manager| ManagerStatus::new(manager, view)),
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    pub struct NodeSpec from(spec: &v1::NodeSpec, view: View): Deserialize {
        name: String,
        #[serde_with(skip_apply)]
        labels: BTreeMap<String, String>,
        role: String = spec.role().word().into(),
        availability: String = spec.availability().word().into(),
        #[serde(skip_deserializing)]
        allow: Option<AllowedPrivileges> =
            view.omit_in_api(spec.allow.as_ref().map(Into::into)),
    }

    /// Host privileges that tasks on this node may use.
    struct AllowedPrivileges from(allow: &v1::NodePermissions) {
        privileged: bool,
        devices: bool,
        #[serde(rename = "GPUs")]
        gpus: bool,
    }

    #[serde_with::skip_serializing_none]
    struct Description from(node: &v1::NodeDescription, tls: Option<TlsInfo>, view: View) {
        hostname: Option<String> = view.omit_default_in_api(node.hostname.clone()),
        platform: Platform = Platform::new(&node.platform.clone().unwrap_or_default(), view),
        resources: ResourceAmounts =
            ResourceAmounts::new(&node.resources.unwrap_or_default(), &node.generic),
        engine: Engine = Engine::new(&node.engine.clone().unwrap_or_default(), view),
        /// Root CA that the node trusts; only in Docker's API.
        #[serde(rename = "TLSInfo")]
        tls_info: Option<TlsInfo> = tls,
        skep_version: Option<String> = view.omit_in_api(none_if_default(node.skep_version.clone())),
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    struct Engine from(engine: &v1::EngineDescription, view: View) {
        engine_version: Option<String> = view.omit_default_in_api(engine.version.clone()),
        labels: BTreeMap<String, String>,
        plugins: Vec<Plugin> = engine.plugins.iter().map(Into::into).collect(),
        error: Option<String> = view.omit_in_api(none_if_default(engine.error.clone())),
    }

    struct Plugin from(plugin: &v1::Plugin) {
        #[serde(rename = "Type", skip_serializing_if = "is_default")]
        kind: String = plugin.r#type.clone(),
        #[serde(skip_serializing_if = "is_default")]
        name: String,
    }

    struct Status from(status: &v1::NodeStatus, view: View) {
        state: &'static str = status.state().word(),
        #[serde(skip_serializing_if = "is_default")]
        message: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        addr: Option<String> = view.omit_default_in_api(status.addr.clone()),
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    struct ManagerStatus from(manager: &v1::ManagerStatus, view: View) {
        leader: bool,
        #[serde_with(skip_apply)]
        reachability: &'static str = manager.reachability().word(),
        /// Reason why the manager is not healthy. Docker has no such field, and its clients ignore it.
        problem: String,
        addr: Option<String> = view.omit_default_in_api(manager.addr.clone()),
    }
}

impl NodeSpec {
    /// Converts to Skep's spec; `base` supplies the fields that Docker's API lacks.
    pub fn merge_onto(self, base: v1::NodeSpec) -> Result<v1::NodeSpec, ConversionError> {
        let role: v1::Role = parse_required_enum(&self.role, "Role")?;
        let availability: v1::Availability =
            parse_required_enum(&self.availability, "Availability")?;
        Ok(v1::NodeSpec {
            name: self.name,
            labels: self.labels,
            role: role.into(),
            availability: availability.into(),
            ..base
        })
    }
}

impl From<&v1::Node> for Node {
    /// Converts a node for `inspect`.
    fn from(node: &v1::Node) -> Self {
        Self::new(node, None, View::Inspect)
    }
}

impl Node {
    /// Converts a node for Docker's API; `root` is the swarm's root CA.
    pub fn for_api(node: &v1::Node, root: Option<&v1::RootCa>) -> Self {
        let tls_info = root.map(|root| TlsInfo::for_node(node, root));
        Self::new(node, Some(tls_info.unwrap_or_default()), View::Api)
    }
}

#[cfg(test)]
mod tests {
    use super::super::to_json_value;
    use super::*;

    #[test]
    fn a_worker_has_no_manager_status() {
        let mut node = v1::Node {
            spec: Some(v1::NodeSpec {
                availability: v1::Availability::Drain.into(),
                ..v1::NodeSpec::default()
            }),
            ..v1::Node::default()
        };
        let json = to_json_value(&Node::from(&node)).unwrap();
        assert_eq!(json["Spec"]["Availability"], "drain");
        assert_eq!(json["Spec"]["Role"], "worker");
        assert!(json.get("ManagerStatus").is_none());
        node.manager = Some(v1::ManagerStatus {
            leader: true,
            reachability: v1::Reachability::Reachable.into(),
            ..v1::ManagerStatus::default()
        });
        let json = to_json_value(&Node::from(&node)).unwrap();
        assert_eq!(json["ManagerStatus"]["Leader"], true);
        assert_eq!(json["ManagerStatus"]["Reachability"], "reachable");
    }
}
