//! The resolv.conf of tasks on the swarm's networks that have an `ndots` option.
//!
//! An engine that sees this option, in a container's settings or in the host's resolv.conf, forwards no
//! name without a dot, so Skep's DNS server would never be asked for `db`. Such a task gets its options
//! in a file of ours, and the engine gets them without `ndots`.

use bollard::models::ContainerCreateBody;
use skep_proto::v1::{Assignment, DnsConfig};

use crate::network::namespace::ENGINE_RESOLVER;
use crate::runtime::{RESOLV_CONF, container_spec};

/// An option at its default value. With an empty list the engine would use the host's options.
const NEUTRAL: &str = "attempts:2";

/// Search domains and options of a resolver.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ResolverConfig {
    search: Vec<String>,
    options: Vec<String>,
}

impl ResolverConfig {
    /// Returns the configuration of a task; `None` if the engine can be left to apply it.
    pub fn for_task_with_ndots(assignment: &Assignment) -> Option<Self> {
        let container = container_spec(assignment)?;
        if assignment.addresses.is_empty() {
            return None;
        }
        let host = std::fs::read_to_string(RESOLV_CONF).unwrap_or_default();
        let config = Self::merge(&host, container.dns.as_ref());
        config
            .options
            .iter()
            .any(|o| is_ndots_option(o))
            .then_some(config)
    }

    /// Takes each list from the task if it has one, and else from the host's resolv.conf, as the engine
    /// does.
    fn merge(host: &str, own: Option<&DnsConfig>) -> Self {
        let mut config = Self::default();
        for line in host.lines() {
            let mut words = line.split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("search" | "domain") => config.search = words.collect(),
                Some("options") => config.options.extend(words),
                _ => {}
            }
        }
        let words = |list: &[String]| -> Vec<String> {
            let words = list.iter().flat_map(|entry| entry.split_whitespace());
            words.map(str::to_owned).collect()
        };
        if let Some(own) = own.filter(|own| !own.search.is_empty()) {
            config.search = words(&own.search);
        }
        if let Some(own) = own.filter(|own| !own.options.is_empty()) {
            config.options = words(&own.options);
        }
        config.search.retain(|domain| domain != ".");
        config
    }

    /// Returns the content of the task's resolv.conf.
    pub fn to_resolv_conf(&self) -> String {
        let search = match self.search.as_slice() {
            [] => String::new(),
            domains => format!("search {}\n", domains.join(" ")),
        };
        let (server, options) = (ENGINE_RESOLVER.ip(), self.options.join(" "));
        format!("nameserver {server}\n{search}options {options}\n")
    }

    /// Replaces the options that the engine gets.
    pub fn set_dns_options_without_ndots(mut self, body: &mut ContainerCreateBody) {
        self.options.retain(|option| !is_ndots_option(option));
        if self.options.is_empty() {
            self.options.push(NEUTRAL.to_owned());
        }
        body.host_config.get_or_insert_default().dns_options = Some(self.options);
    }
}

/// Whether a task mounts a resolv.conf of its own.
pub fn has_resolv_conf_mount(assignment: &Assignment) -> bool {
    let containers = assignment.spec.iter().flat_map(|spec| &spec.container);
    let mut targets = containers.flat_map(|container| {
        let mounts = container.mounts.iter().map(|mount| mount.target.clone());
        let secrets = container.secrets.iter().map(|file| file.secret_path());
        let configs = container.configs.iter().map(|file| file.config_path());
        mounts.chain(secrets).chain(configs)
    });
    targets.any(|target| std::path::Path::new(&target) == std::path::Path::new(RESOLV_CONF))
}

fn is_ndots_option(option: &str) -> bool {
    option.starts_with("ndots")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "# options ndots:9\nnameserver 192.0.2.53\ndomain old\nsearch a.lan b.lan\n\
                        options ndots:5\noptions edns0\n";

    fn engine_options(config: ResolverConfig) -> Vec<String> {
        let mut body = ContainerCreateBody::default();
        config.set_dns_options_without_ndots(&mut body);
        body.host_config.unwrap().dns_options.unwrap()
    }

    #[test]
    fn host_dns_settings_reach_task_but_ndots_not_the_engine() {
        let config = ResolverConfig::merge(HOST, None);
        assert_eq!(
            config.to_resolv_conf(),
            "nameserver 127.0.0.11\nsearch a.lan b.lan\noptions ndots:5 edns0\n"
        );
        assert_eq!(engine_options(config), ["edns0"]);
    }

    #[test]
    fn task_dns_lists_override_host_lists() {
        let own = DnsConfig {
            search: vec![".".to_owned()],
            options: vec!["ndots:0".to_owned()],
            ..DnsConfig::default()
        };
        let config = ResolverConfig::merge(HOST, Some(&own));
        assert_eq!(
            config.to_resolv_conf(),
            "nameserver 127.0.0.11\noptions ndots:0\n"
        );
        assert_eq!(engine_options(config), [NEUTRAL]);
    }
}
