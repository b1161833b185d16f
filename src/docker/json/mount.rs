//! Mounts of a container.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skep_proto::names::NamedEnum;
use skep_proto::v1::{self, MountType};

use super::{ConversionError, View, is_default, none_if_default};

json_objects! {
    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    pub struct Mount from(mount: &v1::Mount, view: View): Deserialize {
        #[serde(rename = "Type")]
        kind: String = mount.r#type().word().into(),
        source: String,
        pub(super) target: String,
        read_only: bool,
        consistency: String,
        bind_options: Option<BindOptions> = none_if_default(BindOptions::from(mount)),
        volume_options: Option<VolumeOptions> = none_if_default(VolumeOptions::new(mount, view)),
        tmpfs_options: Option<TmpfsOptions> = none_if_default(TmpfsOptions::from(mount)),
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    struct BindOptions from(mount: &v1::Mount): Deserialize {
        propagation: String,
        non_recursive: bool,
        create_mountpoint: bool,
        read_only_non_recursive: bool,
        read_only_force_recursive: bool,
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    struct VolumeOptions from(mount: &v1::Mount, view: View): Deserialize {
        no_copy: bool = mount.volume_no_copy,
        labels: BTreeMap<String, String> = mount.volume_labels.clone(),
        subpath: String = mount.volume_subpath.clone(),
        driver_config: Option<Driver> = none_if_default(Driver {
            name: mount.volume_driver.clone(),
            options: mount.volume_options.clone(),
        }),
        #[serde(skip_deserializing)]
        kind: Option<&'static str> =
            view.omit_in_api(none_if_default(mount.volume_kind()).map(NamedEnum::word)),
    }

    /// Driver for a volume or for logs, with its options.
    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    pub(super) struct Driver from(driver: &v1::LogDriver): Deserialize {
        pub name: String,
        pub options: BTreeMap<String, String>,
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    struct TmpfsOptions from(mount: &v1::Mount): Deserialize {
        size_bytes: i64 = mount.tmpfs_size_bytes,
        mode: u32 = mount.tmpfs_mode,
        /// Mount options, each a flag or a name with its value.
        options: Vec<Vec<String>> = split_tmpfs_options(&mount.tmpfs_options),
    }
}

fn split_tmpfs_options(options: &str) -> Vec<Vec<String>> {
    let words = |option: &str| option.splitn(2, '=').map(str::to_owned).collect();
    let options = options.split(',').filter(|option| !option.is_empty());
    options.map(words).collect()
}

impl From<Driver> for v1::LogDriver {
    fn from(Driver { name, options }: Driver) -> Self {
        Self { name, options }
    }
}

/// Object of a mount that Docker keeps even if it is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MountOptionsKind {
    Volume,
    Driver,
    Tmpfs,
}

impl Mount {
    /// Returns the objects that are present, but empty.
    pub(super) fn present_but_empty_options(&self) -> impl Iterator<Item = MountOptionsKind> {
        let volume = self.volume_options.as_ref();
        let driver = volume.and_then(|volume| volume.driver_config.as_ref());
        let tmpfs = self.tmpfs_options.as_ref();
        let all = [
            (MountOptionsKind::Volume, volume.is_some_and(is_default)),
            (MountOptionsKind::Driver, driver.is_some_and(is_default)),
            (MountOptionsKind::Tmpfs, tmpfs.is_some_and(is_default)),
        ];
        all.into_iter()
            .filter_map(|(options, is_empty)| is_empty.then_some(options))
    }

    /// Adds an empty object, unless the mount has one.
    pub(super) fn add_empty_options(&mut self, options: MountOptionsKind) {
        match options {
            MountOptionsKind::Volume => {
                self.volume_options.get_or_insert_default();
            }
            MountOptionsKind::Driver => {
                let volume = self.volume_options.get_or_insert_default();
                volume.driver_config.get_or_insert_default();
            }
            MountOptionsKind::Tmpfs => {
                self.tmpfs_options.get_or_insert_default();
            }
        }
    }

    /// Converts to Skep's mount. A volume keeps the kind that it has in `base`, the mounts so far.
    pub(super) fn merge_onto(self, base: &[v1::Mount]) -> Result<v1::Mount, ConversionError> {
        let mut mount = v1::Mount::try_from(self)?;
        let same = |old: &&v1::Mount| old.r#type == mount.r#type && old.source == mount.source;
        let same: Vec<&v1::Mount> = base.iter().filter(same).collect();
        let at_target = same.iter().find(|old| old.target == mount.target);
        mount.volume_kind = at_target.or(same.first()).map_or(0, |old| old.volume_kind);
        Ok(mount)
    }
}

impl TryFrom<Mount> for v1::Mount {
    type Error = ConversionError;

    fn try_from(mount: Mount) -> Result<Self, ConversionError> {
        let kind = match mount.kind.to_ascii_lowercase().as_str() {
            "" | "bind" => MountType::Bind,
            "volume" => MountType::Volume,
            "tmpfs" => MountType::Tmpfs,
            _ => {
                let message = format!("invalid MountType: {:?}", mount.kind);
                return Err(ConversionError::Invalid(message));
            }
        };
        let bind = mount.bind_options.unwrap_or_default();
        let volume = mount.volume_options.unwrap_or_default();
        let driver = volume.driver_config.unwrap_or_default();
        let tmpfs = mount.tmpfs_options.unwrap_or_default();
        let options: Vec<String> = tmpfs.options.iter().map(|words| words.join("=")).collect();
        Ok(Self {
            r#type: kind.into(),
            volume_kind: 0,
            source: mount.source,
            target: mount.target,
            read_only: mount.read_only,
            tmpfs_size_bytes: tmpfs.size_bytes,
            tmpfs_mode: tmpfs.mode,
            tmpfs_options: options.join(","),
            propagation: bind.propagation,
            non_recursive: bind.non_recursive,
            create_mountpoint: bind.create_mountpoint,
            read_only_non_recursive: bind.read_only_non_recursive,
            read_only_force_recursive: bind.read_only_force_recursive,
            volume_no_copy: volume.no_copy,
            volume_labels: volume.labels,
            volume_driver: driver.name,
            volume_options: driver.options,
            volume_subpath: volume.subpath,
            consistency: mount.consistency,
        })
    }
}

#[cfg(test)]
mod tests {
    use skep_compose::parse;

    use super::*;

    #[test]
    fn a_volume_keeps_its_kind_when_a_docker_client_writes_it_back() {
        let base = [parse::parse_mount("source=data,target=/data,volume-kind=per-node").unwrap()];
        let json = |view| serde_json::to_value(Mount::new(&base[0], view)).unwrap();
        assert_eq!(json(View::Inspect)["VolumeOptions"]["Kind"], "per-node");
        assert_eq!(json(View::Api).get("VolumeOptions"), None);
        let kind_after = |field: &str, value: &str| {
            let mut sent = json(View::Api);
            sent[field] = value.into();
            let mount: Mount = serde_json::from_value(sent).unwrap();
            mount.merge_onto(&base).unwrap().volume_kind()
        };
        assert_eq!(kind_after("Target", "/data"), v1::VolumeKind::PerNode);
        assert_eq!(kind_after("Target", "/moved"), v1::VolumeKind::PerNode);
        assert_eq!(kind_after("Source", "other"), v1::VolumeKind::Unspecified);
    }
}
