//! Container spec of a task.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use skep_proto::v1;

use super::mount::Mount;
use super::privileges::Privileges;
use super::reference::{ConfigReference, SecretReference};
use super::{ConversionError, View, is_default};

/// Container spec, in the field order of Docker's API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase", remote = "Self")]
pub struct ContainerSpec {
    #[serde(skip_serializing_if = "is_default")]
    image: String,
    #[serde(skip_serializing_if = "is_default")]
    labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    command: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    hostname: String,
    #[serde(skip_serializing_if = "is_default")]
    env: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    dir: String,
    #[serde(skip_serializing_if = "is_default")]
    user: String,
    #[serde(skip_serializing_if = "is_default")]
    groups: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    privileges: Option<Privileges>,
    #[serde(skip_serializing_if = "Option::is_none")]
    init: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    stop_signal: String,
    #[serde(rename = "TTY", skip_serializing_if = "is_default")]
    tty: bool,
    #[serde(skip_serializing_if = "is_default")]
    open_stdin: bool,
    #[serde(skip_serializing_if = "is_default")]
    read_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) mounts: Vec<Mount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_grace_period: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    healthcheck: Option<HealthCheck>,
    #[serde(skip_serializing_if = "is_default")]
    hosts: Vec<String>,
    #[serde(rename = "DNSConfig", skip_serializing_if = "Option::is_none")]
    dns_config: Option<DnsConfig>,
    #[serde(skip_serializing_if = "is_default")]
    secrets: Vec<SecretReference>,
    #[serde(skip_serializing_if = "is_default")]
    configs: Vec<ConfigReference>,
    #[serde(skip_serializing_if = "is_default")]
    isolation: String,
    #[serde(skip_serializing_if = "is_default")]
    sysctls: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    capability_add: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    capability_drop: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    ulimits: Vec<Ulimit>,
    #[serde(skip_serializing_if = "is_default")]
    oom_score_adj: i64,
    #[serde(skip)]
    drain_period: i64,
    #[serde(skip)]
    image_id: String,
    #[serde(skip)]
    shm_size: Option<i64>,
    #[serde(skip)]
    privileged: bool,
    #[serde(skip)]
    devices: Vec<Device>,
    #[serde(skip)]
    view: View,
}

/// Container spec as `inspect` prints it, with Skep's own fields and another field order.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase", remote = "ContainerSpec")]
struct InspectedContainerSpec {
    image: String,
    #[serde(skip_serializing_if = "is_default")]
    labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    command: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    hostname: String,
    #[serde(skip_serializing_if = "is_default")]
    env: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    dir: String,
    #[serde(skip_serializing_if = "is_default")]
    user: String,
    #[serde(skip_serializing_if = "is_default")]
    groups: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    init: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    stop_signal: String,
    #[serde(rename = "TTY", skip_serializing_if = "is_default")]
    tty: bool,
    #[serde(skip_serializing_if = "is_default")]
    open_stdin: bool,
    #[serde(skip_serializing_if = "is_default")]
    read_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    mounts: Vec<Mount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stop_grace_period: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    drain_period: i64,
    #[serde(rename = "ImageID", skip_serializing_if = "is_default")]
    image_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    healthcheck: Option<HealthCheck>,
    #[serde(skip_serializing_if = "is_default")]
    hosts: Vec<String>,
    #[serde(rename = "DNSConfig", skip_serializing_if = "Option::is_none")]
    dns_config: Option<DnsConfig>,
    #[serde(skip_serializing_if = "is_default")]
    sysctls: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    capability_add: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    capability_drop: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    ulimits: Vec<Ulimit>,
    #[serde(skip_serializing_if = "Option::is_none")]
    privileges: Option<Privileges>,
    #[serde(skip_serializing_if = "is_default")]
    isolation: String,
    #[serde(skip_serializing_if = "is_default")]
    oom_score_adj: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    shm_size: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    privileged: bool,
    #[serde(skip_serializing_if = "is_default")]
    devices: Vec<Device>,
    #[serde(serialize_with = "sorted", skip_serializing_if = "is_default")]
    secrets: Vec<SecretReference>,
    #[serde(serialize_with = "sorted", skip_serializing_if = "is_default")]
    configs: Vec<ConfigReference>,
}

/// Serializes with field names in alphabetical order.
fn sorted<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    let value = serde_json::to_value(value).map_err(serde::ser::Error::custom)?;
    value.serialize(serializer)
}

impl Serialize for ContainerSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.view {
            View::Api => Self::serialize(self, serializer),
            View::Inspect => InspectedContainerSpec::serialize(self, serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ContainerSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

impl ContainerSpec {
    pub fn new(c: &v1::ContainerSpec, view: View) -> Self {
        Self {
            image: c.image.clone(),
            labels: c.labels.clone(),
            command: c.command.clone(),
            args: c.args.clone(),
            hostname: c.hostname.clone(),
            env: c.env.clone(),
            dir: c.dir.clone(),
            user: c.user.clone(),
            groups: c.groups.clone(),
            privileges: c.privileges.as_ref().map(Into::into),
            init: c.init,
            stop_signal: c.stop_signal.clone(),
            tty: c.tty,
            open_stdin: c.open_stdin,
            read_only: c.read_only,
            mounts: c.mounts.iter().map(|m| Mount::new(m, view)).collect(),
            stop_grace_period: c.stop_grace_period_ns,
            healthcheck: c.health.as_ref().map(Into::into),
            hosts: c.hosts.clone(),
            dns_config: c.dns.as_ref().map(|dns| DnsConfig {
                nameservers: dns.nameservers.clone(),
                search: dns.search.clone(),
                options: dns.options.clone(),
            }),
            secrets: c.secrets.iter().map(Into::into).collect(),
            configs: c.configs.iter().map(Into::into).collect(),
            isolation: match (c.isolation.as_str(), view) {
                ("", View::Api) => "default".into(),
                (other, _) => other.into(),
            },
            sysctls: c.sysctls.clone(),
            capability_add: c.cap_add.clone(),
            capability_drop: c.cap_drop.clone(),
            ulimits: c
                .ulimits
                .iter()
                .map(|limit| Ulimit {
                    name: limit.name.clone(),
                    hard: limit.hard,
                    soft: limit.soft,
                })
                .collect(),
            oom_score_adj: c.oom_score_adj,
            drain_period: c.drain_period_ns,
            image_id: c.image_id.clone(),
            shm_size: c.shm_size_bytes,
            privileged: c.privileged,
            devices: c.devices.iter().map(Into::into).collect(),
            view,
        }
    }

    /// Converts to Skep's spec; `base` supplies the fields that Docker's API lacks, and the
    /// registry credentials, which are sent outside the spec.
    pub fn merge_onto(self, base: v1::ContainerSpec) -> Result<v1::ContainerSpec, ConversionError> {
        let mounts = self.mounts.into_iter().map(|m| m.merge_onto(&base.mounts));
        let configs = self.configs.into_iter().map(TryInto::try_into);
        Ok(v1::ContainerSpec {
            image_id: if self.image == base.image {
                base.image_id.clone()
            } else {
                String::new()
            },
            image: self.image,
            labels: self.labels,
            command: self.command,
            args: self.args,
            hostname: self.hostname,
            env: self.env,
            dir: self.dir,
            user: self.user,
            groups: self.groups,
            privileges: self.privileges.map(TryInto::try_into).transpose()?,
            init: self.init,
            stop_signal: self.stop_signal,
            tty: self.tty,
            open_stdin: self.open_stdin,
            read_only: self.read_only,
            mounts: mounts.collect::<Result<_, _>>()?,
            stop_grace_period_ns: self.stop_grace_period,
            health: self.healthcheck.map(Into::into),
            hosts: self.hosts,
            dns: self.dns_config.map(|dns| v1::DnsConfig {
                nameservers: dns.nameservers,
                search: dns.search,
                options: dns.options,
            }),
            secrets: self.secrets.into_iter().map(Into::into).collect(),
            configs: configs.collect::<Result<_, _>>()?,
            isolation: match self.isolation.as_str() {
                "default" => String::new(),
                _ => self.isolation,
            },
            sysctls: self.sysctls,
            cap_add: self.capability_add,
            cap_drop: self.capability_drop,
            ulimits: self
                .ulimits
                .into_iter()
                .map(|limit| v1::Ulimit {
                    name: limit.name,
                    soft: limit.soft,
                    hard: limit.hard,
                })
                .collect(),
            oom_score_adj: self.oom_score_adj,
            ..base
        })
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct HealthCheck {
    #[serde(skip_serializing_if = "is_default")]
    test: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    interval: i64,
    #[serde(skip_serializing_if = "is_default")]
    timeout: i64,
    #[serde(skip_serializing_if = "is_default")]
    start_period: i64,
    #[serde(skip_serializing_if = "is_default")]
    start_interval: i64,
    #[serde(skip_serializing_if = "is_default")]
    retries: i64,
}

impl From<&v1::HealthCheck> for HealthCheck {
    fn from(health: &v1::HealthCheck) -> Self {
        Self {
            test: health.test.clone(),
            interval: health.interval_ns,
            timeout: health.timeout_ns,
            start_period: health.start_period_ns,
            start_interval: health.start_interval_ns,
            retries: health.retries,
        }
    }
}

impl From<HealthCheck> for v1::HealthCheck {
    fn from(health: HealthCheck) -> Self {
        Self {
            test: health.test,
            interval_ns: health.interval,
            timeout_ns: health.timeout,
            retries: health.retries,
            start_period_ns: health.start_period,
            start_interval_ns: health.start_interval,
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DnsConfig {
    #[serde(skip_serializing_if = "is_default")]
    nameservers: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    search: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    options: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Ulimit {
    name: String,
    hard: i64,
    soft: i64,
}

/// A host device, with the field names that Docker uses for containers.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Device {
    path_on_host: String,
    #[serde(skip_serializing_if = "is_default")]
    path_in_container: String,
    #[serde(skip_serializing_if = "is_default")]
    cgroup_permissions: String,
}

impl From<&v1::Device> for Device {
    fn from(d: &v1::Device) -> Self {
        Self {
            path_on_host: d.source.clone(),
            path_in_container: d.target.clone(),
            cgroup_permissions: d.permissions.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{MountType, app_armor, seccomp};

    use super::super::{ServiceSpec, pretty};
    use super::*;

    #[test]
    fn every_part_has_swarms_name() {
        let spec = v1::ServiceSpec {
            task: Some(v1::TaskSpec {
                container: Some(v1::ContainerSpec {
                    image: "web:1".into(),
                    isolation: "default".into(),
                    oom_score_adj: -5,
                    shm_size_bytes: Some(1024),
                    privileged: true,
                    privileges: Some(v1::Privileges {
                        no_new_privileges: true,
                        seccomp: Some(v1::Seccomp {
                            mode: seccomp::Mode::Custom.into(),
                            profile: b"{}".to_vec(),
                        }),
                        apparmor: Some(v1::AppArmor {
                            mode: app_armor::Mode::Disabled.into(),
                        }),
                        selinux: Some(v1::SeLinuxContext {
                            r#type: "svirt_t".into(),
                            ..v1::SeLinuxContext::default()
                        }),
                    }),
                    devices: vec![v1::Device {
                        source: "/dev/a".into(),
                        target: "/dev/b".into(),
                        permissions: "rw".into(),
                    }],
                    mounts: vec![
                        v1::Mount {
                            source: "/a".into(),
                            target: "/1".into(),
                            propagation: "rshared".into(),
                            create_mountpoint: true,
                            ..v1::Mount::default()
                        },
                        v1::Mount {
                            r#type: MountType::Volume.into(),
                            source: "v".into(),
                            target: "/2".into(),
                            volume_no_copy: true,
                            volume_subpath: "x".into(),
                            volume_driver: "local".into(),
                            volume_options: [("o".to_owned(), "rw".to_owned())].into(),
                            ..v1::Mount::default()
                        },
                        v1::Mount {
                            r#type: MountType::Tmpfs.into(),
                            target: "/3".into(),
                            tmpfs_options: "exec,uid=7".into(),
                            ..v1::Mount::default()
                        },
                    ],
                    ..v1::ContainerSpec::default()
                }),
                resources: Some(v1::ResourceRequirements {
                    limits: Some(v1::ResourceLimits {
                        memory_bytes: 8 << 20,
                        swap_bytes: Some(-1),
                        swappiness: Some(0),
                        ..v1::ResourceLimits::default()
                    }),
                    reservations: None,
                }),
                ..v1::TaskSpec::default()
            }),
            ..v1::ServiceSpec::default()
        };
        let text = pretty(&ServiceSpec::from(&spec)).unwrap();
        insta::assert_snapshot!(text);
    }
}
