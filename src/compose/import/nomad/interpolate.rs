//! Interpolation in a job's texts: `${NOMAD_PORT_http}`, `${node.unique.name}`.

use std::collections::BTreeMap;

use super::types::{Group, Job};
use crate::import::units;

/// First port number that is assigned to ports without one.
const FREE_PORT: u16 = 20_000;

/// Values for interpolation that are known before the task group runs.
pub struct GroupVariables {
    words: BTreeMap<String, String>,
    /// Container ports by label.
    ports: BTreeMap<String, u16>,
    /// Static host ports by label.
    reserved: BTreeMap<String, u16>,
    auto_assigned: Vec<String>,
}

impl GroupVariables {
    /// Collects the values for a task group of a job.
    pub fn new(job: &Job, group: &Group) -> Self {
        let words = [
            ("NOMAD_JOB_NAME", &*job.id),
            ("NOMAD_JOB_ID", &*job.id),
            ("NOMAD_GROUP_NAME", &*group.name),
            ("NOMAD_TASK_DIR", "/local"),
            ("NOMAD_SECRETS_DIR", "/secrets"),
            ("NOMAD_ALLOC_DIR", "/alloc"),
        ];
        let mut vars = Self {
            words: words.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            ports: BTreeMap::new(),
            reserved: BTreeMap::new(),
            auto_assigned: Vec::new(),
        };
        let mut free = FREE_PORT;
        let tasks = || group.tasks.iter();
        let mapped: BTreeMap<&str, u16> = tasks()
            .flat_map(|task| task.config.port_map.0.iter().flatten())
            .filter(|(_, port)| (1.0..=65_535.0).contains(*port))
            .map(|(label, port)| (label.as_str(), *port as u16))
            .collect();
        let old = tasks().flat_map(|task| &task.resources.networks);
        for network in group.networks.iter().chain(old) {
            for port in network.reserved_ports.iter().chain(&network.dynamic_ports) {
                let known = u16::try_from(*port.to).ok().filter(|to| *to > 0);
                let known = mapped.get(&*port.label).copied().or(known);
                let reserved = Some(*port.value).filter(|value| *value > 0);
                let number = known.or(reserved).unwrap_or_else(|| {
                    vars.auto_assigned.push(port.label.to_string());
                    free = free.saturating_add(1);
                    free - 1
                });
                vars.ports.insert(port.label.to_string(), number);
                let reserved = reserved.map(|number| (port.label.to_string(), number));
                vars.reserved.extend(reserved);
            }
        }
        vars
    }

    /// Returns the container port for a label or a number.
    pub fn resolve_port(&self, label: &str) -> Option<u16> {
        self.ports
            .get(label)
            .copied()
            .or_else(|| label.parse().ok())
    }

    /// Returns the labels of ports that were assigned a number here.
    pub fn auto_assigned_ports(&self) -> &[String] {
        &self.auto_assigned
    }

    /// Interpolates a text; also returns the names that are unknown. With `templates`, values known
    /// only at runtime become templates that the worker expands.
    pub fn interpolate(&self, text: &str, templates: bool) -> (String, Vec<String>) {
        let plain = |text: &str| {
            if templates {
                units::escape_template(text)
            } else {
                text.to_owned()
            }
        };
        let mut expanded = String::new();
        let mut unknown = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            let Some((name, after)) = after.split_once('}') else {
                break;
            };
            expanded += &plain(before);
            let template = go_template_for_variable(name).filter(|_| templates);
            let value = match (self.lookup(name), template) {
                (Some(word), _) => plain(&word),
                (None, Some(template)) => template.into(),
                (None, None) => {
                    unknown.push(name.to_owned());
                    plain(&format!("${{{name}}}"))
                }
            };
            expanded += &value;
            rest = after;
        }
        (expanded + plain(rest).as_str(), unknown)
    }

    fn lookup(&self, name: &str) -> Option<String> {
        let inside = |label| self.ports.get(label);
        let port = match name.strip_prefix("NOMAD_HOST_PORT_") {
            // Without a static host port, the port is the container's own.
            Some(label) => self.reserved.get(label).or_else(|| inside(label)),
            None => name.strip_prefix("NOMAD_PORT_").and_then(inside),
        };
        match port {
            Some(port) => Some(port.to_string()),
            None => self.words.get(name).cloned(),
        }
    }
}

fn go_template_for_variable(name: &str) -> Option<&'static str> {
    Some(match name {
        "NOMAD_ALLOC_ID" => "{{.Task.ID}}",
        "NOMAD_ALLOC_NAME" => "{{.Task.Name}}",
        "NOMAD_ALLOC_INDEX" => "{{.Task.Index}}",
        "node.unique.name" | "attr.unique.hostname" => "{{.Node.Hostname}}",
        "node.unique.id" => "{{.Node.ID}}",
        _ => return None,
    })
}
