//! Input that once cost a manager its memory, its leadership or its secrets is refused within a
//! second, and the daemon grows by less than 20 MiB. `--nocapture` shows the figures.
//!
//! The test itself plays the hosts that misbehave, with tokens and certificates of the lab's swarm.

mod images;
mod manager;
mod measure;
mod nodes;
mod sizes;
mod strangers;
mod texts;

use self::manager::Manager;
use crate::lab::Lab;

#[test]
fn bad_input_is_refused_within_a_second_and_20_mib() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    // The nodes that the test plays send no heartbeats.
    lab.ok(1, &["swarm", "update", "--dispatcher-heartbeat", "60s"]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let manager = Manager::new(&lab);
        let term = manager.term().await;
        strangers::large_messages_are_not_read(&manager).await;
        strangers::open_connections_keep_nobody_out(&manager).await;
        nodes::a_description_has_few_addresses(&manager).await;
        nodes::a_node_is_on_no_network_by_saying_so(&manager).await;
        nodes::a_demoted_manager_is_no_member(&manager).await;
        images::a_name_is_no_path_of_the_engine(&manager).await;
        images::a_worker_reads_no_image_by_its_id(&manager).await;
        images::a_part_has_the_size_that_its_manifest_says(&manager).await;
        sizes::a_service_has_a_size(&manager).await;
        sizes::a_status_has_a_size(&manager).await;
        texts::escape_sequences_stay_text(&manager).await;
        texts::copied_files_lose_their_setuid_bits(&manager).await;
        assert_eq!(manager.term().await, term, "the leader has started again");
    });
}

#[test]
fn daemon_leaves_no_core_dump_with_the_ca_key() {
    let unit = include_str!("../../deploy/skep.service");
    assert!(unit.lines().any(|line| line == "LimitCORE=0"));
}
