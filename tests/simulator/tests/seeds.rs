//! Runs fixed seeds twice each, so that neither a fixed fault nor nondeterminism comes back unnoticed.

#![allow(clippy::unwrap_used)]

use std::process::Command;

/// Add the seed of a violation once that is fixed. It replays that history for as long as the code takes
/// the same steps, so the fault needs a test of its own as well.
const SEEDS: [u64; 6] = [1, 2, 360, 1724, 1849, 2438];

#[test]
fn fixed_seeds_pass_and_replay_exactly() {
    for seed in SEEDS {
        let output = Command::new(env!("CARGO_BIN_EXE_skep-simulator"))
            .args(["--from", &seed.to_string(), "--seeds", "1", "--twice"])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{said}{errors}");
        for evidence in ["fault: ", "calls checked", "containers started"] {
            assert!(said.contains(evidence), "no {evidence:?} in\n{said}");
        }
    }
}
