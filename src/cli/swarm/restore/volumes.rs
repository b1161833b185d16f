//! Tells the swarm where the volumes of a restored service are, before its first task is placed.

use std::collections::{BTreeMap, BTreeSet};

use skep_client::Client;
use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    AdoptVolume, ChangeVolume, Node, Object, SwarmVolume, VolumeCopy, VolumeKind, object,
};

use super::only::RestoreStep;

/// Volumes with a single copy, as a backup records them.
#[derive(Default)]
pub(super) struct BackedUpVolumes {
    volumes: Vec<SwarmVolume>,
    /// Names of the volumes that each service's tasks mount, by the service's id.
    mounted: BTreeMap<String, BTreeSet<String>>,
}

impl BackedUpVolumes {
    /// Notes what an object of the backup says about volumes.
    pub fn add_object(&mut self, object: &Object) {
        match &object.object {
            Some(object::Object::Volume(volume)) if volume.kind() == VolumeKind::Single => {
                self.volumes.push(volume.clone());
            }
            Some(object::Object::Task(task)) if !task.volumes.is_empty() => {
                let mounted = self.mounted.entry(task.service_id.clone()).or_default();
                mounted.extend(task.volumes.iter().cloned());
            }
            _ => {}
        }
    }

    /// Returns a step for each volume of a service that had data.
    pub async fn plan_steps(&self, client: &Client, service_id: &str) -> Result<Vec<RestoreStep>> {
        let mounted = self.mounted.get(service_id);
        let is_its = |volume: &&SwarmVolume| {
            volume.service_id == service_id || mounted.is_some_and(|m| m.contains(&volume.name))
        };
        let own = self.volumes.iter().filter(is_its);
        let own: Vec<_> = own.filter_map(|v| Some((v, v.current_copy()?))).collect();
        let mut steps = Vec::new();
        if !own.is_empty() {
            let nodes = client.nodes(Vec::new()).await?;
            for (volume, copy) in own {
                let now = client.volume_record(&volume.name).await?;
                steps.push(plan_volume_step(volume, copy, now.as_ref(), &nodes));
            }
        }
        Ok(steps)
    }
}

/// Returns the step for a volume whose current copy was `copy`, and whose record is `now` today.
fn plan_volume_step(
    volume: &SwarmVolume,
    copy: &VolumeCopy,
    now: Option<&SwarmVolume>,
    nodes: &[Node],
) -> RestoreStep {
    let name = &volume.name;
    let said = |what: String, verb| RestoreStep {
        what: format!("volume {name}: {what}"),
        verb,
    };
    // What the swarm has learned since is newer than the backup.
    match now.map(|now| (now.current_copy(), now.copies.is_empty())) {
        Some((Some(copy), _)) => return said(format!("stays on {}", copy.hostname), None),
        Some((None, false)) => {
            return said(
                "left unchanged; no node has an up-to-date copy".into(),
                None,
            );
        }
        Some((None, true)) | None => {}
    }
    let holders = || nodes.iter().filter(|node| !node.lacks_volume(name));
    let node = holders().find(|node| node.id() == copy.node_id);
    let node = node.or_else(|| holders().find(|node| node.hostname() == copy.hostname));
    let Some(node) = node else {
        let what = format!(
            "is no longer on node {} and starts empty unless another node has a copy (to restore \
             its data, first run skep volume restore NODE/{name} FILE)",
            copy.hostname
        );
        return said(what, None);
    };
    let adopt = ChangeVolume {
        name: name.clone(),
        action: Some(Action::Adopt(AdoptVolume {
            node: node.id().to_owned(),
            stack: volume.stack.clone(),
        })),
    };
    let what = format!("use the copy on {}", node.hostname());
    said(what, Some(Verb::ChangeVolume(adopt)))
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Meta, NodeDescription, ReportedVolume, ReportedVolumes};

    use super::*;

    fn node(id: &str, hostname: &str, volume: &str) -> Node {
        let volumes = vec![ReportedVolume {
            name: volume.into(),
            ..ReportedVolume::default()
        }];
        Node {
            meta: Some(Meta {
                id: id.into(),
                ..Meta::default()
            }),
            description: Some(NodeDescription {
                hostname: hostname.into(),
                volumes: Some(ReportedVolumes {
                    volumes,
                    truncated: false,
                }),
                ..NodeDescription::default()
            }),
            ..Node::default()
        }
    }

    #[test]
    fn volume_is_adopted_from_backup_unless_already_known() {
        let copy = VolumeCopy {
            node_id: "n1".into(),
            hostname: "alpha".into(),
            ..VolumeCopy::default()
        };
        let volume = SwarmVolume {
            name: "data".into(),
            copies: vec![copy.clone()],
            ..SwarmVolume::default()
        };
        let told = |now, first: Node| {
            let step = plan_volume_step(&volume, &copy, now, &[node("n2", "beta", "data"), first]);
            (step.what, step.verb.is_some())
        };
        for (id, hostname) in [("n1", "renamed"), ("rejoined", "alpha")] {
            let what = format!("volume data: use the copy on {hostname}");
            assert_eq!(told(None, node(id, hostname, "data")), (what, true));
        }
        let (what, adopts) = told(None, node("n1", "alpha", "other"));
        assert!(what.contains("starts empty") && !adopts, "{what}");
        let known = told(Some(&volume), node("n1", "alpha", "data"));
        assert_eq!(known, ("volume data: stays on alpha".to_owned(), false));
    }
}
