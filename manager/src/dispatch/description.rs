//! Completes a node's partial self-description with known values.

use skep_core::state::World;
use skep_proto::v1::NodeDescription;

/// Fills fields that the node cannot report at the moment from its last known description. An agent
/// that has just started, or whose engine does not answer, does not know the host's resources, so
/// the known ones are kept, and only the engine's error is new. Otherwise every task with a
/// reservation would lose its place when an agent restarts.
pub fn fill_missing_fields(
    world: &World,
    node_id: &str,
    mut new: NodeDescription,
) -> NodeDescription {
    let Some(known) = world.node(node_id).and_then(|n| n.description.as_ref()) else {
        return new;
    };
    new.attached = new.attached.or_else(|| known.attached.clone());
    new.encryption = new.encryption.or_else(|| known.encryption.clone());
    new.volumes = new.volumes.or_else(|| known.volumes.clone());
    new.host_use = new.host_use.or_else(|| known.host_use.clone());
    if new.resources.is_some() {
        return new;
    }
    let mut completed = known.clone();
    completed.hostname = new.hostname;
    completed.peer_port = new.peer_port;
    completed.skep_version = new.skep_version;
    completed.attached = new.attached;
    completed.encryption = new.encryption;
    completed.volumes = new.volumes;
    completed.host_use = new.host_use;
    completed.platform = new.platform.or(completed.platform);
    let error = new.engine.map(|engine| engine.error).unwrap_or_default();
    // A known error stands until the engine has answered.
    if !error.is_empty() {
        completed.engine.get_or_insert_default().error = error;
    }
    completed
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Encryption, EngineDescription, Resources};

    use super::*;
    use crate::dispatch::testkit::{node, put_object, world_from_changes};

    #[test]
    fn description_is_kept_while_engine_is_unresponsive() {
        let mut known = node("n1");
        let full = NodeDescription {
            hostname: "old".to_owned(),
            resources: Some(Resources {
                nano_cpus: 4,
                memory_bytes: 8,
            }),
            engine: Some(EngineDescription {
                version: "27".to_owned(),
                ..EngineDescription::default()
            }),
            ..NodeDescription::default()
        };
        known.description = Some(full.clone());
        let world = world_from_changes([put_object(known.clone())]);
        let silent = NodeDescription {
            hostname: "new".to_owned(),
            skep_version: "0.2.0".to_owned(),
            engine: Some(EngineDescription {
                error: "no answer".to_owned(),
                ..EngineDescription::default()
            }),
            ..NodeDescription::default()
        };
        let told = fill_missing_fields(&world, "n1", silent.clone());
        assert_eq!(
            (told.hostname.as_str(), told.skep_version.as_str()),
            ("new", "0.2.0")
        );
        assert_eq!(told.resources, full.resources);
        known.description = Some(told.clone());
        let restarted = fill_missing_fields(
            &world_from_changes([put_object(known)]),
            "n1",
            NodeDescription::default(),
        );
        assert_eq!(restarted.engine, told.engine);
        let engine = told.engine.unwrap();
        assert_eq!(
            (engine.version.as_str(), engine.error.as_str()),
            ("27", "no answer")
        );
        assert_eq!(fill_missing_fields(&world, "n1", full.clone()), full);
        // The node's encryption keys are kept too, whatever state the engine is in.
        let encryption = Some(Encryption {
            key: vec![1; 32],
            ..Encryption::default()
        });
        let mut known = node("n1");
        known.description.get_or_insert_default().encryption = encryption.clone();
        let world = world_from_changes([put_object(known)]);
        for new in [silent.clone(), full] {
            assert_eq!(
                fill_missing_fields(&world, "n1", new).encryption,
                encryption
            );
        }
        assert_eq!(fill_missing_fields(&world, "n2", silent.clone()), silent);
    }
}
