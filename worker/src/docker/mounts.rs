//! Mounts of a container, in the three formats of the engine's API.

use std::collections::HashMap;

use bollard::models::{
    Mount, MountBindOptions, MountBindOptionsPropagationEnum as Propagation, MountTmpfsOptions,
    MountType as EngineMount, MountVolumeOptions, MountVolumeOptionsDriverConfig,
};
use skep_proto::v1::{ContainerSpec, Mount as MountSpec, MountType};

use super::engine::{API_1_42, API_1_44, TargetEngine};
use crate::runtime::template::{Context, expand};
use crate::runtime::{Result, RuntimeError};

/// All mounts of a container.
#[derive(Debug, Default)]
pub struct Mounts {
    /// Mounts in the structured format, which covers most of them.
    pub mounts: Vec<Mount>,
    /// `source:target:options`: bind mounts whose missing source is to be created. Older
    /// engines do that for this format only.
    pub binds: Vec<String>,
    /// Target and options of tmpfs mounts with options that [`Mount`] does not support.
    pub tmpfs: HashMap<String, String>,
}

/// Converts the container's mounts to the formats that this engine supports.
pub fn convert_mounts(
    context: Context<'_>,
    engine: TargetEngine<'_>,
    container: &ContainerSpec,
) -> Result<Mounts> {
    let mut all = Mounts::default();
    for (index, spec) in container.mounts.iter().enumerate() {
        let one = MountPaths::expand(context, index, spec)?;
        let at = format!("mounts[{index}]");
        match spec.r#type() {
            MountType::Bind if spec.create_mountpoint && !engine.supports(API_1_42) => {
                all.binds.push(one.into_legacy_bind(&at, engine, spec)?);
            }
            MountType::Bind => all.mounts.push(one.into_bind(&at, engine, spec)?),
            MountType::Volume => all.mounts.push(one.into_volume_mount(context, &at, spec)?),
            MountType::Tmpfs if spec.tmpfs_options.is_empty() => {
                all.mounts.push(one.into_tmpfs(spec))
            }
            MountType::Tmpfs => {
                all.tmpfs.insert(one.target, tmpfs_option_string(spec));
            }
        }
    }
    Ok(all)
}

/// Returns the volume, the path inside it and the target of each mount with a subpath.
pub fn subpath_mounts(
    context: Context<'_>,
    container: &ContainerSpec,
) -> Result<Vec<(String, String, String)>> {
    let all = container.mounts.iter().enumerate();
    all.filter(|(_, spec)| !spec.volume_subpath.is_empty())
        .map(|(index, spec)| {
            let MountPaths { source, target } = MountPaths::expand(context, index, spec)?;
            Ok((source, spec.volume_subpath.clone(), target))
        })
        .collect()
}

/// Source and target of a mount, with templates expanded.
struct MountPaths {
    source: String,
    target: String,
}

impl MountPaths {
    fn expand(context: Context<'_>, index: usize, spec: &MountSpec) -> Result<Self> {
        let source = expand(context, &format!("mounts[{index}].source"), &spec.source)?;
        let target = expand(context, &format!("mounts[{index}].target"), &spec.target)?;
        let (what, path) = match spec.r#type() {
            _ if !target.starts_with('/') => ("mount target, must be an absolute path", target),
            MountType::Bind if !source.starts_with('/') => {
                ("bind mount source, must be an absolute path", source)
            }
            MountType::Volume if source.starts_with('/') => {
                ("volume mount source, must not be an absolute path", source)
            }
            MountType::Tmpfs if !source.is_empty() => {
                ("tmpfs source, source must be empty", source)
            }
            _ => return Ok(Self { source, target }),
        };
        Err(RuntimeError::Refused(format!(
            "mounts[{index}]: invalid {what}: {path}"
        )))
    }

    fn into_mount(self, kind: EngineMount, spec: &MountSpec) -> Mount {
        Mount {
            target: Some(self.target),
            source: (!self.source.is_empty()).then_some(self.source),
            typ: Some(kind),
            read_only: Some(spec.read_only),
            consistency: (!spec.consistency.is_empty()).then(|| spec.consistency.clone()),
            ..Mount::default()
        }
    }

    fn into_bind(self, at: &str, engine: TargetEngine<'_>, spec: &MountSpec) -> Result<Mount> {
        require_recursion_support(at, engine, spec)?;
        let propagation = spec.propagation.parse::<Propagation>().ok();
        let some = |set: bool| set.then_some(true);
        let options = MountBindOptions {
            propagation: propagation.filter(|mode| *mode != Propagation::EMPTY),
            non_recursive: some(spec.non_recursive),
            create_mountpoint: some(spec.create_mountpoint),
            read_only_non_recursive: some(spec.read_only_non_recursive),
            read_only_force_recursive: some(spec.read_only_force_recursive),
        };
        Ok(Mount {
            bind_options: (options != MountBindOptions::default()).then_some(options),
            ..self.into_mount(EngineMount::BIND, spec)
        })
    }

    fn into_legacy_bind(
        self,
        at: &str,
        engine: TargetEngine<'_>,
        spec: &MountSpec,
    ) -> Result<String> {
        if spec.non_recursive || self.source.contains(':') || self.target.contains(':') {
            engine.require_version(API_1_42, &format!("{at}: bind-create-src"))?;
        }
        require_recursion_support(at, engine, spec)?;
        let access = if spec.read_only { "ro" } else { "rw" };
        let bind = format!("{}:{}:{access}", self.source, self.target);
        Ok(match spec.propagation.as_str() {
            "" => bind,
            propagation => format!("{bind},{propagation}"),
        })
    }

    fn into_volume_mount(self, context: Context<'_>, at: &str, spec: &MountSpec) -> Result<Mount> {
        let filled = |what: &str, values: &std::collections::BTreeMap<String, String>| {
            let mut all = HashMap::new();
            for (key, value) in values {
                let value = expand(context, &format!("{at}.{what}[{key:?}]"), value)?;
                all.insert(key.clone(), value);
            }
            Ok::<_, RuntimeError>((!all.is_empty()).then_some(all))
        };
        let driver = MountVolumeOptionsDriverConfig {
            name: (!spec.volume_driver.is_empty()).then(|| spec.volume_driver.clone()),
            options: filled("volume_options", &spec.volume_options)?,
        };
        let options = MountVolumeOptions {
            no_copy: spec.volume_no_copy.then_some(true),
            labels: filled("volume_labels", &spec.volume_labels)?,
            driver_config: (driver != MountVolumeOptionsDriverConfig::default()).then_some(driver),
            subpath: (!spec.volume_subpath.is_empty()).then(|| spec.volume_subpath.clone()),
        };
        Ok(Mount {
            volume_options: (options != MountVolumeOptions::default()).then_some(options),
            ..self.into_mount(EngineMount::VOLUME, spec)
        })
    }

    fn into_tmpfs(self, spec: &MountSpec) -> Mount {
        let options = spec.tmpfs_size_bytes != 0 || spec.tmpfs_mode != 0;
        Mount {
            tmpfs_options: options.then(|| MountTmpfsOptions {
                size_bytes: (spec.tmpfs_size_bytes != 0).then_some(spec.tmpfs_size_bytes),
                mode: (spec.tmpfs_mode != 0).then_some(i64::from(spec.tmpfs_mode)),
                options: None,
            }),
            ..self.into_mount(EngineMount::TMPFS, spec)
        }
    }
}

/// Fails if a bind mount sets how its submounts are protected, and the engine is too old for that.
fn require_recursion_support(at: &str, engine: TargetEngine<'_>, spec: &MountSpec) -> Result<()> {
    if spec.read_only_non_recursive {
        engine.require_version(API_1_44, &format!("{at}: bind-recursive=writable"))?;
    }
    if spec.read_only_force_recursive {
        engine.require_version(API_1_44, &format!("{at}: bind-recursive=readonly"))?;
    }
    Ok(())
}

fn tmpfs_option_string(spec: &MountSpec) -> String {
    let mut words = Vec::new();
    if spec.read_only {
        words.push("ro".to_owned());
    }
    if spec.tmpfs_size_bytes != 0 {
        words.push(format!("size={}", spec.tmpfs_size_bytes));
    }
    if spec.tmpfs_mode != 0 {
        words.push(format!("mode={:o}", spec.tmpfs_mode));
    }
    words.push(spec.tmpfs_options.clone());
    words.join(",")
}
