//! Keeps slots without tasks while their volumes are copied.

mod copy_guard;

use std::time::{Duration, Instant};

use skep_proto::clock::to_nanos;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{HoldSlot, VolumeUse};
use skep_proto::{Error, Result};

use super::{Client, filter_term, new_request_id};

pub use copy_guard::{CopyHooks, VolumeCopyGuard};

/// Duration of a hold: how long the tasks stay away if this process dies.
const HOLD: Duration = Duration::from_secs(60);
/// How often holds are renewed.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// Held slots. They have to be [released](Self::release); otherwise the holds end by themselves.
#[derive(Debug)]
pub struct SlotHolds<'a> {
    client: &'a Client,
    holder: String,
    slots: Vec<HoldSlot>,
}

impl<'a> SlotHolds<'a> {
    /// Creates an empty set.
    pub fn new(client: &'a Client) -> Self {
        Self {
            client,
            holder: new_request_id(),
            slots: Vec::new(),
        }
    }

    /// Whether no slot is held.
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Holds the slot whose task uses a volume on this node.
    pub async fn acquire_hold(&mut self, used: &VolumeUse, node_id: &str) -> Result<()> {
        let slot = HoldSlot {
            service: used.service_id.clone(),
            slot: used.slot,
            // Only the slots of a global service are told apart by their node.
            node_id: match used.slot {
                0 => node_id.to_owned(),
                _ => String::new(),
            },
            holder: self.holder.clone(),
            ..HoldSlot::default()
        };
        self.send_hold_request(&slot, HOLD, false).await?;
        self.slots.push(slot);
        Ok(())
    }

    async fn send_hold_request(&self, slot: &HoldSlot, hold: Duration, renew: bool) -> Result<()> {
        let hold = HoldSlot {
            for_ns: to_nanos(hold),
            renew,
            ..slot.clone()
        };
        self.client.write(Verb::HoldSlot(hold)).await.map(|_| ())
    }

    /// Whether the node has reported the end of all its tasks in the held slots. Until then, a container
    /// that does not run may be one that the engine is starting.
    async fn tasks_have_ended(&self, node_id: &str) -> Result<bool> {
        for slot in &self.slots {
            let here = vec![
                filter_term("service", &slot.service),
                filter_term("node", node_id),
            ];
            let tasks = match self.client.tasks(here).await {
                Ok(tasks) => tasks,
                // The manager or its leader is being replaced.
                Err(error) if error.is_retryable() => return Ok(false),
                Err(error) => return Err(error),
            };
            if tasks
                .iter()
                .any(|t| t.slot == slot.slot && !t.is_terminal())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Renews the holds; returns when one is lost, and never if there is none.
    pub async fn renew_until_lost(&self) -> Error {
        if self.is_empty() {
            return std::future::pending().await;
        }
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;
            let now = Instant::now();
            let mut failed = None;
            for slot in &self.slots {
                failed = failed.or(self.send_hold_request(slot, HOLD, true).await.err());
            }
            match failed {
                None => renewed = now,
                Some(error) if error.is_retryable() && renewed.elapsed() < HOLD / 2 => {}
                Some(error) => return error,
            }
        }
    }

    /// Lets the tasks start again.
    pub async fn release(&mut self) -> Result<()> {
        let mut failed = None;
        for slot in std::mem::take(&mut self.slots) {
            let released = self.send_hold_request(&slot, Duration::ZERO, false).await;
            failed = failed.or(released.err());
        }
        failed.map_or(Ok(()), Err)
    }
}
