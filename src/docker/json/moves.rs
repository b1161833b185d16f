//! Rescheduling policies, and the home nodes of slots.

use skep_proto::names::NamedEnum;
use skep_proto::v1;

json_objects! {
    /// Policy for tasks on an unreachable node.
    pub(super) struct DisconnectPolicy from(policy: &v1::DisconnectPolicy) {
        action: &'static str = if policy.never_replace { "keep" } else { "replace" },
        #[serde(skip_serializing_if = "Option::is_none")]
        replace_after: Option<i64> = policy.replace_after_ns,
        when_back: &'static str = policy.when_back().word(),
    }

    /// Node that has the volume of a slot.
    pub(super) struct SlotHome from(home: &v1::SlotHome) {
        slot: u64,
        #[serde(rename = "NodeID")]
        node_id: String,
    }

    /// Settings of automatic rebalancing.
    pub(super) struct Rebalance from(rebalance: &v1::Rebalance) {
        enabled: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        cool_down: Option<i64> = rebalance.cool_down_ns,
        max_moves: u64 = rebalance.max_moves.max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::super::to_json_value;
    use super::*;

    #[test]
    fn policy_is_shown_with_its_flag_values() {
        let json = to_json_value(&DisconnectPolicy::from(&v1::DisconnectPolicy {
            never_replace: true,
            ..v1::DisconnectPolicy::default()
        }))
        .unwrap();
        let expected = serde_json::json!({"Action": "keep", "WhenBack": "keep-old"});
        assert_eq!(json, expected);
    }
}
