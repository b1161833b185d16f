//! Delays marking silent nodes down while the fault is more likely the leader's own: most nodes fell
//! silent at once, or the leader was stalled. Pure, like [`super::liveness`].

use super::liveness::{HeartbeatTiming, NodeLiveness};

/// Grace periods of silence after which a node is down, whatever the others do.
const SILENT_GRACES_MAX: u64 = 15;
/// Grace periods that nodes get to reconnect after the leader was last in doubt.
const RETURN_GRACES: u64 = 3;

/// The leader's doubt in its own view of the nodes.
#[derive(Debug, Default)]
pub struct LeaderIsolationDetector {
    /// Time until which silent nodes are spared.
    until_ns: u64,
}

fn time_since_last_contact_ns(vital: &NodeLiveness, now_ns: u64) -> u64 {
    now_ns.saturating_sub(vital.heard_ns.unwrap_or(0).max(vital.expected_ns))
}

impl LeaderIsolationDetector {
    /// Updates the doubt when a node is due to be marked down. `vitals`: all nodes that are expected to
    /// be alive; `stalled_ns`: the end of the leader's last stall, or 0.
    pub fn update<'a>(
        &mut self,
        vitals: impl Iterator<Item = &'a NodeLiveness>,
        stalled_ns: u64,
        timing: HeartbeatTiming,
        now_ns: u64,
    ) {
        let (mut all, mut quiet) = (0_usize, 0_usize);
        for vital in vitals {
            all += 1;
            // Nodes that were cut off together reach the end of their grace periods one by one.
            quiet += usize::from(time_since_last_contact_ns(vital, now_ns) >= timing.grace_ns / 2);
        }
        let is_mass = quiet >= 2 && quiet * 2 > all;
        let last_ns = if is_mass { now_ns } else { stalled_ns };
        if last_ns > 0 {
            let until_ns = last_ns.saturating_add(timing.grace_ns.saturating_mul(RETURN_GRACES));
            self.until_ns = self.until_ns.max(until_ns);
        }
    }

    /// Whether a node that is due to be marked down is spared for now.
    pub fn should_delay_marking_down(
        &self,
        vital: &NodeLiveness,
        timing: HeartbeatTiming,
        now_ns: u64,
    ) -> bool {
        now_ns < self.until_ns
            && time_since_last_contact_ns(vital, now_ns)
                < timing.grace_ns.saturating_mul(SILENT_GRACES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: HeartbeatTiming = HeartbeatTiming {
        period_ns: 500,
        grace_ns: 2_000,
    };

    /// Whether the first of the nodes that were last heard at these times is spared.
    fn spares(
        doubt: &mut LeaderIsolationDetector,
        heard: &[u64],
        stalled_ns: u64,
        now_ns: u64,
    ) -> bool {
        let vital = |at: &u64| NodeLiveness {
            heard_ns: Some(*at),
            ..NodeLiveness::default()
        };
        let vitals: Vec<NodeLiveness> = heard.iter().map(vital).collect();
        doubt.update(vitals.iter(), stalled_ns, TIMING, now_ns);
        doubt.should_delay_marking_down(&vitals[0], TIMING, now_ns)
    }

    #[test]
    fn the_loss_of_one_node_or_of_half_is_not_delayed() {
        for heard in [&[1][..], &[1, 2_000], &[1, 1, 2_000, 2_000]] {
            assert!(
                !spares(&mut LeaderIsolationDetector::default(), heard, 0, 2_001),
                "{heard:?}"
            );
        }
    }

    #[test]
    fn the_loss_of_most_nodes_is_delayed_for_a_bounded_time() {
        let mut doubt = LeaderIsolationDetector::default();
        assert!(spares(&mut doubt, &[1, 400, 2_000], 0, 2_001));
        assert!(spares(&mut doubt, &[1, 400, 30_000], 0, 30_000));
        assert!(!spares(&mut doubt, &[1, 400, 30_000], 0, 30_001));
    }

    #[test]
    fn the_last_node_to_return_gets_time_to_reconnect() {
        let mut doubt = LeaderIsolationDetector::default();
        assert!(spares(&mut doubt, &[1, 1, 9_000], 0, 9_000));
        assert!(spares(&mut doubt, &[1, 14_999, 14_999], 0, 14_999));
        assert!(!spares(&mut doubt, &[1, 15_000, 15_000], 0, 15_000));
    }

    #[test]
    fn leader_stall_spares_even_a_single_node() {
        let mut doubt = LeaderIsolationDetector::default();
        assert!(spares(&mut doubt, &[1, 7_000], 5_000, 7_000));
        assert!(!spares(&mut doubt, &[1, 11_000], 5_000, 11_000));
    }
}
