//! Rescheduling policies, and the home nodes of slots.

use serde::Serialize;
use skep_proto::names::Words;
use skep_proto::v1;

/// Policy for tasks on an unreachable node.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DisconnectPolicy {
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    replace_after: Option<i64>,
    when_back: &'static str,
}

impl From<&v1::DisconnectPolicy> for DisconnectPolicy {
    fn from(policy: &v1::DisconnectPolicy) -> Self {
        Self {
            action: if policy.never_replace {
                "keep"
            } else {
                "replace"
            },
            replace_after: policy.replace_after_ns,
            when_back: policy.when_back().word(),
        }
    }
}

/// Node that has the volume of a slot.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SlotHome {
    slot: u64,
    #[serde(rename = "NodeID")]
    node_id: String,
}

impl From<&v1::SlotHome> for SlotHome {
    fn from(home: &v1::SlotHome) -> Self {
        Self {
            slot: home.slot,
            node_id: home.node_id.clone(),
        }
    }
}

/// Settings of automatic rebalancing.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Rebalance {
    enabled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    cool_down: Option<i64>,
    max_moves: u64,
}

impl From<&v1::Rebalance> for Rebalance {
    fn from(rebalance: &v1::Rebalance) -> Self {
        Self {
            enabled: rebalance.enabled,
            cool_down: rebalance.cool_down_ns,
            max_moves: rebalance.max_moves.max(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::value;
    use super::*;

    #[test]
    fn policy_is_shown_with_its_flag_values() {
        let json = value(&DisconnectPolicy::from(&v1::DisconnectPolicy {
            never_replace: true,
            ..v1::DisconnectPolicy::default()
        }))
        .unwrap();
        let expected = serde_json::json!({"Action": "keep", "WhenBack": "keep-old"});
        assert_eq!(json, expected);
    }
}
