//! Accessors for the swarm's volumes.

use std::collections::BTreeMap;

use crate::v1::volume_copy::State;
use crate::v1::volume_move::Stage;
use crate::v1::{Node, ReportedVolume, SwarmVolume, VolumeCopy, VolumeMove};

/// Label of an engine's volume with the random id of this copy.
pub const COPY_LABEL: &str = "io.skep.copy";

/// Start of the id of a copy without [`COPY_LABEL`]; the engine's id follows.
pub const UNLABELLED_PREFIX: &str = "engine:";

/// Maximum number of volumes that a node reports.
pub const REPORTED_MAX: usize = 2_048;

/// Maximum encoded size of a node's reported volumes, in bytes.
pub const REPORTED_BYTES_MAX: usize = 160 << 10;

/// Maximum length of a volume's name, in bytes: that of a file name.
pub const NAME_BYTES_MAX: usize = 255;

/// Whether a volume with this driver and these options has its data elsewhere than on its node: one
/// of another driver, or a `local` one that mounts anything but a block device or memory. A bound
/// directory counts, because that is how a host's mount of a cluster file system is used.
pub fn is_shared_storage(driver: &str, options: &BTreeMap<String, String>) -> bool {
    if !driver.is_empty() && driver != "local" {
        return true;
    }
    let is_memory = options.get("type").is_some_and(|kind| kind == "tmpfs");
    let device = options.get("device");
    !is_memory && device.is_some_and(|device| !device.starts_with("/dev/"))
}

impl SwarmVolume {
    /// Returns the copy that has the data, if one is known.
    pub fn current_copy(&self) -> Option<&VolumeCopy> {
        self.copy_in_state(State::Current)
    }

    /// Returns the first copy in this state.
    pub fn copy_in_state(&self, state: State) -> Option<&VolumeCopy> {
        self.copies.iter().find(|copy| copy.state() == state)
    }

    /// Returns the node's copy, in whatever state.
    pub fn copy_on_node(&self, node_id: &str) -> Option<&VolumeCopy> {
        self.copies.iter().find(|copy| copy.node_id == node_id)
    }

    /// Returns the move that is under way, if any.
    pub fn active_move(&self) -> Option<&VolumeMove> {
        self.r#move.as_ref().filter(|moving| moving.is_active())
    }
}

impl VolumeMove {
    /// Whether the move is under way.
    pub fn is_active(&self) -> bool {
        self.stage() < Stage::Done
    }
}

impl Node {
    /// Returns the named volumes that the node last reported, sorted by name.
    pub fn volumes(&self) -> &[ReportedVolume] {
        let reported = self.description.as_ref().and_then(|d| d.volumes.as_ref());
        reported.map_or(&[], |reported| &reported.volumes)
    }

    /// Returns the node's volume of this name, if it has reported one.
    pub fn volume(&self, name: &str) -> Option<&ReportedVolume> {
        let volumes = self.volumes();
        let at = volumes.binary_search_by(|volume| volume.name.as_str().cmp(name));
        volumes.get(at.ok()?)
    }

    /// Whether the node has reported all its volumes, and none of this name.
    pub fn lacks_volume(&self, name: &str) -> bool {
        let reported = self.description.as_ref().and_then(|d| d.volumes.as_ref());
        reported.is_some_and(|reported| !reported.truncated) && self.volume(name).is_none()
    }
}
