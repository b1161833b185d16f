//! Scheduling rules of pods, converted to constraints and preferences.

use skep_proto::v1::{Affinity, Placement};

use super::Importer;
use super::types::{Expression, Pod, Selector, StringMap};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// Whether the label marks a control-plane node, which is a manager here.
fn is_control_plane_label(key: &str) -> bool {
    let role = key.strip_prefix("node-role.kubernetes.io/");
    role.is_some_and(|role| ["control-plane", "master"].contains(&role))
}

/// Returns a label's key without its domain.
fn strip_label_prefix(key: &str) -> &str {
    key.rsplit('/').next().unwrap_or(key)
}

impl Selector {
    /// Whether the selector matches these labels.
    pub fn selects(&self, labels: &StringMap) -> bool {
        let has = |(key, value): (&String, _)| labels.get(key) == Some(value);
        let meets = |expression: &Expression| {
            let value = labels.get(&*expression.key);
            let is_one = value.is_some_and(|value| expression.values.contains(value));
            match &*expression.operator {
                "In" => is_one,
                "NotIn" => !is_one,
                "Exists" => value.is_some(),
                _ => value.is_none(),
            }
        };
        !(self.match_labels.is_empty() && self.match_expressions.is_empty())
            && self.match_labels.iter().all(has)
            && self.match_expressions.iter().all(meets)
    }
}

impl Importer {
    /// Converts the scheduling rules of a pod, whose service has the key `service`.
    pub(super) fn convert_placement(&mut self, who: &str, pod: &Pod, service: &str) -> Placement {
        let spec = &pod.spec;
        let mut placement = Placement::default();
        if !spec.node_name.is_empty() {
            let constraint = format!("node.hostname=={}", spec.node_name);
            placement.constraints.push(constraint);
        }
        for (key, value) in &spec.node_selector {
            let constraint = self.node_constraint(who, key, "==", value);
            placement.constraints.push(constraint);
        }
        let required = &spec.affinity.node_affinity.required.node_selector_terms;
        match required.as_slice() {
            [] => {}
            [term] => {
                for expression in &term.match_expressions {
                    let constraints = self.convert_node_expression(who, expression);
                    placement.constraints.extend(constraints);
                }
            }
            _ => {
                let text = "the node affinity is ignored: constraints cannot express alternatives (OR); \
                     give the nodes a common label instead";
                self.remarks.add(who, text);
            }
        }
        for term in &spec.affinity.pod_anti_affinity.required {
            let is_own = term.label_selector.selects(&pod.metadata.labels);
            // Omits the selector from the report, because a remark covers those of other workloads.
            term.label_selector.mark_handled();
            if !is_own {
                let text = "anti-affinity to other workloads is ignored: list their services in \
                     x-skep.anti_affinity";
                self.remarks.add(who, text);
            } else if *term.topology_key == *HOSTNAME {
                placement.max_replicas = 1;
            } else {
                let label = self.require_node_label(who, &term.topology_key, "VALUE");
                placement.affinities.push(Affinity {
                    service: service.to_owned(),
                    away: true,
                    preferred: false,
                    topology: format!("node.labels.{label}"),
                });
            }
        }
        for spread in &spec.topology_spread_constraints {
            // The scheduler spreads tasks over nodes by default.
            if *spread.topology_key != *HOSTNAME {
                let label = self.require_node_label(who, &spread.topology_key, "VALUE");
                placement.spread_over.push(format!("node.labels.{label}"));
            }
            if *spread.when_unsatisfiable == *"DoNotSchedule" {
                let text = "tasks are spread as evenly as possible, but still run if an even spread \
                     is impossible";
                self.remarks.add(who, text);
            }
        }
        placement
    }

    /// Converts an expression of a node affinity to constraints.
    fn convert_node_expression(&mut self, who: &str, expression: &Expression) -> Vec<String> {
        let key = &*expression.key;
        let mut constraint =
            |operator: &str, value: &str| self.node_constraint(who, key, operator, value);
        match (&*expression.operator, expression.values.as_slice()) {
            ("In", [value]) => vec![constraint("==", value)],
            ("NotIn", values) => values.iter().map(|value| constraint("!=", value)).collect(),
            ("Exists", _) => vec![constraint("==", "")],
            ("DoesNotExist", _) => vec![constraint("!=", "")],
            (operator, _) => {
                let text = format!(
                    "the node affinity on {key} ({operator}) is ignored: a constraint can only \
                     compare against one value"
                );
                self.remarks.add(who, text);
                Vec::new()
            }
        }
    }

    /// Returns the constraint that compares a label of Kubernetes' nodes with a value.
    fn node_constraint(&mut self, who: &str, key: &str, operator: &str, value: &str) -> String {
        // A constraint needs a value to compare with.
        let value = if value.is_empty() { "true" } else { value };
        match key.trim_start_matches("beta.") {
            HOSTNAME => format!("node.hostname{operator}{value}"),
            "kubernetes.io/os" => format!("node.platform.os{operator}{value}"),
            "kubernetes.io/arch" => format!("node.platform.arch{operator}{value}"),
            key if is_control_plane_label(key) => format!("node.role{operator}manager"),
            // Nodes without the label meet this as well, so nobody has to set it.
            key if operator == "!=" => format!("node.labels.{}!={value}", strip_label_prefix(key)),
            _ => {
                let label = self.require_node_label(who, key, value);
                format!("node.labels.{label}{operator}{value}")
            }
        }
    }

    /// Returns the label's key without its domain, which constraints do not allow.
    fn require_node_label(&mut self, who: &str, key: &str, value: &str) -> String {
        let short = strip_label_prefix(key);
        let text = format!(
            "requires the node label {short}={value}: skep node update --label-add \
             {short}={value} NODE"
        );
        self.remarks.add(who, text);
        short.to_owned()
    }
}
