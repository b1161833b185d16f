//! Keeps backups from being taken of a copy that lacks the volume's data.

use skep_proto::v1::VolumeKind;
use skep_proto::volumes::COPY_LABEL;
use skep_proto::{Error, Result};

use super::NodeVolume;

impl NodeVolume {
    /// Fails if the volume has a single copy with its data, and this is another one.
    pub fn require_current_copy(&self) -> Result<()> {
        let record = self.volume.record.as_ref();
        let Some(record) = record.filter(|record| record.kind() == VolumeKind::Single) else {
            return Ok(());
        };
        // The node may not have reported yet that its volume was replaced.
        let label = self.volume.labels.get(COPY_LABEL);
        let is_current = record.current_copy().is_some_and(|copy| {
            let is_same = copy.id.is_empty() || label.is_none_or(|id| *id == copy.id);
            copy.node_id == self.node_id && !copy.missing && is_same
        });
        is_current.then_some(()).ok_or_else(|| {
            let (name, node) = (&self.volume.name, &self.node);
            Error::precondition(format!(
                "the copy of volume {name} on node {node} is not the current copy"
            ))
            .hint("run skep explain to see where the volume's data is")
        })
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::volume_copy::State;
    use skep_proto::v1::{SwarmVolume, Volume, VolumeCopy};

    use super::*;

    #[test]
    fn only_the_intact_current_copy_of_a_single_volume_counts() {
        let counts = |kind: VolumeKind, edit: fn(&mut VolumeCopy)| {
            let mut copy = VolumeCopy {
                node_id: "n1".into(),
                id: "first".into(),
                ..VolumeCopy::default()
            };
            edit(&mut copy);
            let volume = Volume {
                labels: [(COPY_LABEL.to_owned(), "first".to_owned())].into(),
                record: Some(SwarmVolume {
                    kind: kind.into(),
                    copies: vec![copy],
                    ..SwarmVolume::default()
                }),
                ..Volume::default()
            };
            let (node_id, node) = ("n1".into(), "alpha".into());
            NodeVolume {
                node_id,
                node,
                volume,
            }
            .require_current_copy()
            .is_ok()
        };
        assert!(counts(VolumeKind::Single, |_| {}));
        assert!(counts(VolumeKind::PerNode, |copy| copy.node_id.clear()));
        assert!(!counts(VolumeKind::Single, |copy| copy.node_id.clear()));
        assert!(!counts(VolumeKind::Single, |copy| copy.missing = true));
        assert!(!counts(VolumeKind::Single, |copy| copy.id = "second".into()));
        assert!(!counts(VolumeKind::Single, |copy| copy.set_state(State::Outdated)));
    }
}
