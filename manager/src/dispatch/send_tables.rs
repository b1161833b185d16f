//! Sends a session's network tables, and picks the state version they are built from.

use std::sync::Arc;

use skep_core::state::World;
use skep_proto::v1::Task;
use skep_proto::v1::leader_message::Message;

use super::close_reason::CloseReason;
use super::mailbox::PendingMessages;
use super::networks::tables::{
    HostNetworkTables, SentNetworkEntries, build_delta_tables, build_full_tables, required_networks,
};
use super::session::WorkerSession;

impl WorkerSession<'_> {
    /// Sends the full network tables. The returned state is read after the host's subscriptions
    /// were recorded, so that the host misses no change.
    pub(super) async fn send_full_network_tables(
        &self,
        mut world: Arc<World>,
        sent: &mut SentNetworkEntries,
    ) -> Result<Arc<World>, CloseReason> {
        loop {
            let needed = required_networks(&world, self.node_id, world.tasks_on_node(self.node_id));
            let (networks, peers) = &needed;
            self.term
                .interests
                .subscribe(self.node_id, networks, *peers);
            world = self.term.world();
            if required_networks(&world, self.node_id, world.tasks_on_node(self.node_id)) == needed
            {
                break;
            }
        }
        let tables = build_full_tables(&world, self.node_id, sent);
        self.send_network_tables(&world, tables).await?;
        Ok(world)
    }

    /// Sends the recorded changes, and full tables of networks where the host has its first task.
    pub(super) async fn send_network_table_changes(
        &self,
        mut world: Arc<World>,
        due: &PendingMessages,
        revision: u64,
        sent: &mut SentNetworkEntries,
    ) -> Result<Arc<World>, CloseReason> {
        let ids = due.dirty.iter();
        let own: Vec<Arc<Task>> = ids
            .filter_map(|id| world.task(id))
            .filter(|task| task.node_id == self.node_id && !task.allocated_addresses().is_empty())
            .cloned()
            .collect();
        if due.networks.is_empty() && own.is_empty() {
            return Ok(world);
        }
        let (networks, peers) = required_networks(&world, self.node_id, &own);
        let new: Vec<&String> = networks.difference(&sent.networks).collect();
        if !new.is_empty() || (peers && !sent.peers) {
            self.term.interests.subscribe(self.node_id, new, peers);
            world = self.term.world();
        }
        let mut tables =
            build_delta_tables(&world, self.node_id, sent, revision, &due.networks, &own);
        if tables.is_none() && due.networks.iter().any(|c| !c.leaving.is_empty()) {
            // Sends even empty tables, because leaving tasks wait for this host to confirm the
            // revision.
            tables.insert(HostNetworkTables::default()).own.revision = revision;
        }
        if let Some(tables) = tables {
            for id in &tables.own.remove_networks {
                self.term
                    .interests
                    .unsubscribe_from_network(self.node_id, id);
            }
            self.send_network_tables(&world, tables).await?;
        }
        Ok(world)
    }

    /// Sends tables that were built from `world`. What they share with those of other hosts may be
    /// newer; the host is sent the changes since `world` in any case.
    async fn send_network_tables(
        &self,
        world: &World,
        tables: HostNetworkTables,
    ) -> Result<(), CloseReason> {
        let HostNetworkTables { own, shared } = tables;
        let newest = || self.term.world();
        let parts = &self.term.parts;
        let (shared, turn) = parts
            .get_sections_with_send_permit(&shared, world.version(), newest)
            .await;
        self.session.record_network_tables_sent(own.revision);
        let queued = self.queue_message(Message::Networks(own), None, shared);
        tokio::join!(queued, turn.release()).0
    }
}
