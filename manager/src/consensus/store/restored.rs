//! Creates a store from a given state without a log, as if the only manager of a Raft group had
//! installed a snapshot.

use std::io;

use openraft::vote::RaftLeaderId;
use skep_core::state::World;
use skep_proto::{Error, Result};

use super::meta::{put_last_applied, put_last_purged, put_vote};
use super::open::open_database;
use super::state::put_full_state;
use super::{Batch, Store, snapshot};
use crate::consensus::Config;
use crate::consensus::convert::single_member_membership;
use crate::consensus::types::{LeaderId, LogId, SnapshotMeta, StoredGroupMembership, Vote};

/// Creates the store in `config.dir`, which holds none, and closes it. Its log begins after `term`.
/// Blocks.
pub fn create_store(config: &Config, term: u64, world: &World) -> Result<()> {
    let store = open_database(&config.dir, config.keys.clone(), false)?;
    write_initial_state(&store, config, term, world).map_err(|error| {
        let dir = config.dir.display();
        Error::precondition(format!("cannot write the state to {dir}: {error}"))
            .hint("free up disk space, then try again")
    })
}

fn write_initial_state(store: &Store, config: &Config, term: u64, world: &World) -> io::Result<()> {
    let me = config.raft_id;
    store.load_or_init_raft_id(me)?;
    let at = LogId::new(LeaderId::new(term, me), 1);
    let group = single_member_membership(me, config.to_member())?;
    let meta = SnapshotMeta {
        last_log_id: Some(at),
        last_membership: StoredGroupMembership::new(Some(at), group),
    };
    let mut batch = Batch::default();
    put_full_state(&mut batch, world);
    put_last_applied(&mut batch, &meta);
    put_last_purged(&mut batch, &at);
    put_vote(&mut batch, &Vote::new(term, me));
    store.record_schema_level(world)?;
    store.write(batch)?;
    store.flush()?;
    // Managers that join need a snapshot, because no log leads to this state.
    snapshot::write_snapshot(store.location(), &meta, world).map(|_| ())
}
