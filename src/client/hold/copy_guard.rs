//! Prepares the tasks that use a volume for a copy of it: runs commands in one of them, and stops
//! them meanwhile.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use skep_proto::v1::reach::What;
use skep_proto::v1::{ExecCommand, Task, VolumeUse};
use skep_proto::{Error, Result};

use super::SlotHolds;
use crate::{Client, ContainerMessage, NodeVolume, filter_term};

/// Timeout for the end of the tasks, whose own grace period may be long.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);
/// Timeout for a task to run again, for the command after the copy.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for a command, because other scheduled backups wait for it.
const COMMAND_TIMEOUT: Duration = Duration::from_hours(6);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Actions on the tasks that use a volume, around a copy of it.
#[derive(Debug, Clone, Default)]
pub struct CopyHooks {
    /// Shell command in a task before the copy, which is not made if it fails.
    pub before: Option<String>,
    /// Shell command in a task after the copy, also if that failed.
    pub after: Option<String>,
    /// Whether the tasks stop, and start again afterwards.
    pub stop: bool,
    /// Id of the service whose task runs the commands; empty: any that uses the volume.
    pub service_id: String,
}

/// A copy of a volume, with what is done to its tasks before and after.
pub struct VolumeCopyGuard<'a> {
    client: &'a Client,
    hooks: CopyHooks,
    /// The volume, if it exists already.
    held: Option<NodeVolume>,
    /// Whether the command before the copy was begun, so that the one after it is needed.
    has_begun: bool,
    holds: SlotHolds<'a>,
}

impl<'a> VolumeCopyGuard<'a> {
    /// Prepares a copy; `held` is the volume, if it exists.
    pub fn new(client: &'a Client, hooks: CopyHooks, held: Option<NodeVolume>) -> Self {
        Self {
            client,
            hooks,
            held,
            has_begun: false,
            holds: SlotHolds::new(client),
        }
    }

    fn running_volume_users(&self) -> Vec<VolumeUse> {
        let uses = self.held.iter().flat_map(|held| &held.volume.uses);
        uses.filter(|used| used.running).cloned().collect()
    }

    /// Whether containers use the volume, and will not be stopped.
    pub fn container_not_to_be_stopped(&self) -> Option<String> {
        let running = self.running_volume_users();
        let first = running.first().filter(|_| !self.hooks.stop)?;
        Some(first.container_name.clone())
    }

    /// Runs the command before the copy, then stops the tasks. The command's output goes to `on_output`.
    pub async fn before_copy(&mut self, on_output: impl FnMut(&[u8])) -> Result<()> {
        if let Some(command) = self.hooks.before.clone() {
            let task = self.running_task_id()?;
            self.has_begun = true;
            exec_in_task(self.client, on_output, &task, &command).await?;
        }
        self.has_begun = true;
        let Some(held) = self.held.clone().filter(|_| self.hooks.stop) else {
            return Ok(());
        };
        // Tasks may have come and gone during the command, or a prompt for the passphrase.
        let uses = self.fetch_volume_users().await?;
        let mut slots = BTreeSet::new();
        for used in &uses {
            if used.service_id.is_empty() {
                if used.running {
                    return Err(Error::precondition(format!(
                        "container {} is using the volume and is not a swarm task",
                        used.container_name
                    ))
                    .hint("stop that container manually"));
                }
                continue;
            }
            if !slots.insert((used.service_id.clone(), used.slot)) {
                continue;
            }
            // Also slots whose task does not run yet, because it may start at any moment.
            let runs = |other: &VolumeUse| {
                other.running && (&other.service_id, other.slot) == (&used.service_id, used.slot)
            };
            let is_running = uses.iter().any(runs);
            if !is_running && self.has_slot_left_node(used, &held.node_id).await {
                continue;
            }
            let added = self.holds.acquire_hold(used, &held.node_id).await;
            if is_running {
                added?;
            }
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        let stopped = async {
            loop {
                let have_ended = self.holds.tasks_have_ended(&held.node_id).await?;
                let uses = self.fetch_volume_users().await?;
                if have_ended && !uses.iter().any(|used| used.running) {
                    return Ok(());
                }
                if Instant::now() > deadline {
                    return Err(Error::timeout(
                        "timed out waiting for the tasks that use the volume to stop",
                    ));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            stopped = stopped => stopped,
            lost = self.holds.renew_until_lost() => Err(lost),
        }
    }

    /// Whether the slot runs on another node, and has left only containers of ended tasks on this one.
    /// In doubt it has not, because a slot that is stopped needlessly costs less than a torn copy.
    async fn has_slot_left_node(&self, used: &VolumeUse, node_id: &str) -> bool {
        // A hold on a global service is for one node only.
        if used.slot == 0 {
            return false;
        }
        let tasks = self
            .client
            .tasks(vec![filter_term("service", &used.service_id)]);
        let mut tasks = tasks.await.unwrap_or_default();
        tasks.retain(|task| task.slot == used.slot && !task.is_terminal());
        let is_elsewhere = |task: &Task| task.is_placed() && task.node_id != node_id;
        !tasks.is_empty() && tasks.iter().all(is_elsewhere)
    }

    /// Returns what uses the volume now.
    async fn fetch_volume_users(&self) -> Result<Vec<VolumeUse>> {
        let Some(held) = &self.held else {
            return Ok(Vec::new());
        };
        let reference = format!("{}/{}", held.node_id, held.volume.name);
        match self.client.volume(&reference, false).await {
            Ok(held) => Ok(held.volume.uses),
            // The manager or its leader is being replaced.
            Err(error) if error.is_retryable() => Ok(held.volume.uses.clone()),
            Err(error) => Err(error),
        }
    }

    /// Returns the id of a running task that uses the volume.
    fn running_task_id(&self) -> Result<String> {
        let running = self.running_volume_users();
        let of = self.hooks.service_id.as_str();
        let is_its = |used: &VolumeUse| of.is_empty() || used.service_id == of;
        let mut tasks = running.into_iter().filter(is_its);
        let task = tasks.find(|used| !used.service_id.is_empty());
        task.map(|used| used.task_id).ok_or_else(|| {
            Error::precondition("cannot run the command: no running task uses the volume")
                .hint("omit --before and --after, or start the volume's service")
        })
    }

    /// Returns when the tasks may run again although the copy is not complete.
    pub async fn wait_until_hold_lost(&self) -> Error {
        self.holds.renew_until_lost().await
    }

    /// Starts the tasks again and runs the command after the copy, with its output to `on_output`.
    pub async fn after_copy(&mut self, on_output: impl FnMut(&[u8])) -> Result<()> {
        let was_held = !self.holds.is_empty();
        let released = self.holds.release().await;
        if let Some(command) = self.hooks.after.clone().filter(|_| self.has_begun) {
            if was_held {
                self.wait_until_running().await?;
            }
            let task = self.running_task_id()?;
            exec_in_task(self.client, on_output, &task, &command).await?;
        }
        released.map_err(|error| error.hint("the tasks will restart automatically within a minute"))
    }

    async fn wait_until_running(&mut self) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let uses = self.fetch_volume_users().await?;
            if let Some(held) = &mut self.held {
                held.volume.uses = uses;
            }
            if self.running_task_id().is_ok() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(Error::timeout(
                    "timed out waiting for a task to restart, so the post-copy command was not run",
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Runs a command in a task.
async fn exec_in_task(
    client: &Client,
    mut on_output: impl FnMut(&[u8]),
    task: &str,
    command: &str,
) -> Result<()> {
    let exec = ExecCommand {
        command: ["sh", "-c", command].map(str::to_owned).to_vec(),
        ..ExecCommand::default()
    };
    let mut stream = client.open_container_stream(task, What::Exec(exec)).await?;
    let deadline = tokio::time::Instant::now() + COMMAND_TIMEOUT;
    loop {
        let next = tokio::time::timeout_at(deadline, stream.from.next()).await;
        let late = |_| {
            let text = format!("the command timed out after {COMMAND_TIMEOUT:?}: {command}");
            Error::timeout(text)
        };
        match next.map_err(late)?? {
            ContainerMessage::Data(data) => on_output(&data.data),
            ContainerMessage::End(0) => return Ok(()),
            ContainerMessage::End(code) => {
                return Err(Error::precondition(format!(
                    "the command in task {} failed with exit status {code}: {command}",
                    stream.names.task_name
                )));
            }
        }
    }
}
