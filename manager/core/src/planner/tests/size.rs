//! Tests that no decision is too large for the log.

use skep_proto::v1::{EndpointSpec, PortConfig};

use crate::planner::testing::Lab;
use crate::state::TRANSACTION_BYTES_MAX;

#[test]
fn service_too_large_for_a_log_entry_is_left_unchanged() {
    let mut lab = Lab::new(1);
    for (name, bytes) in [("small", 1), ("large", TRANSACTION_BYTES_MAX)] {
        lab.add_service(name, 1, |spec| {
            spec.labels.insert("text".to_owned(), "x".repeat(bytes));
            spec.endpoint = Some(EndpointSpec {
                ports: vec![PortConfig {
                    target_port: 80,
                    ..PortConfig::default()
                }],
                ..EndpointSpec::default()
            });
        });
    }
    let said = lab.decide();
    let left_out: Vec<&str> = said.lines().filter(|l| l.contains("too large")).collect();
    assert_eq!(left_out.len(), 1, "{said}");
    assert!(left_out[0].starts_with("cannot change large:"), "{said}");
    let ports = |name: &str| lab.world.service(name).unwrap().ports.len();
    assert_eq!((ports("small"), ports("large")), (1, 0));
    assert_eq!(lab.task("large", 1).node_id, "n1", "the rest is decided");
}
