//! `skep volume recover`

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap_complete::ArgValueCandidates;
use hyper::body::Bytes;
use skep_client::{
    Client, ContainerMessage, ContainerStream, CopyHooks, VolumeCopyGuard, filter_term,
};
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::reach::What;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::{
    BeginRecovery, NodeState, ReadBackup, SwarmVolume, Task, TaskState, UseCopy, VolumeBackupFile,
    VolumeKind,
};
use skep_proto::{Code, Error, Result};
use tokio::runtime::Handle;

use super::restore::{RestoreTarget, upload_backup};
use crate::backup::{BackupInput, DecryptedContent, VOLUME, VolumeBackupMetadata};
use crate::cli::swarm::backup::secret::DecryptionFlags;
use crate::cli::{CommandResult, Session, completion, none_if_not_found};
use crate::ui::Ui;

/// Maximum time without data from the manager that has the backup.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for a task to run with the recovered volume.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// Number of failed tasks after which the wait ends.
const FAILURES_MAX: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Restore a volume whose node is lost on another node, and start its task there
///
/// Without FILE the newest backup that the swarm knows of is used. What was written since is lost.
/// If the old node comes back, its copy is outdated: it is neither used nor deleted.
///
/// A recovery that was interrupted can be repeated.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    decryption: DecryptionFlags,
    /// Node to restore the volume on [default: one that may run its tasks]
    #[arg(long, value_name = "NODE", add = ArgValueCandidates::new(completion::complete_node_names))]
    to: Option<String>,
    /// Use the copy that this node has, instead of a backup
    #[arg(long, value_name = "NODE", add = ArgValueCandidates::new(completion::complete_node_names),
          conflicts_with_all = ["file", "to", "force", "identity", "passphrase_file"])]
    from: Option<String>,
    /// Accept the backup of a volume with another name
    #[arg(long, short)]
    force: bool,
    /// Exit without waiting for the task to run
    #[arg(long, short)]
    detach: bool,
    /// Print nothing but errors and warnings
    #[arg(long, short)]
    quiet: bool,
    /// Name of the volume
    #[arg(value_name = "VOLUME", add = ArgValueCandidates::new(completion::complete_volume_names))]
    volume: String,
    /// Backup; - for stdin [default: the newest]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

impl Args {
    fn print_status(&self, ui: &mut Ui, text: &str) {
        if !self.quiet {
            ui.status(text);
        }
    }
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let name = &args.volume;
    let record = client.volume_record(name).await?.ok_or_else(|| {
        Error::new(Code::NotFound, format!("the swarm has no record of volume {name}")).hint(
            "skep volume ls lists the volumes; skep volume restore NODE/NAME FILE creates one from a \
             backup",
        )
    })?;
    let node = match &args.from {
        Some(node) => find_node_with_copy(&client, &record, node).await?,
        None => restore_backup_to_node(&args, ui, &client, &record).await?,
    };
    let used = client.update_volume_record(name, Action::UseCopy(UseCopy { node }));
    ui.print_warnings(&used.await?.warnings);
    let record = client.volume_record(name).await?.unwrap_or(record);
    let host = record.current_copy().map_or("", |copy| &copy.hostname);
    args.print_status(ui, &format!("Recovered volume {name} on {host}."));
    let tasks = list_tasks_using_volume(&client, &record).await?;
    let lost = find_lost_volumes(&client, &tasks).await?;
    for other in &lost {
        ui.warning(&format!(
            "the task that mounts this volume also needs volume {other}, which is lost"
        ));
        ui.hint(&format!(
            "restore it with skep volume recover {other}, or start with an empty volume: skep \
             volume abandon {other}"
        ));
    }
    if lost.is_empty() && !args.detach {
        let text = match wait_for_running_task(&client, &record, &tasks).await? {
            Some(task) => format!("{task} runs on {host}."),
            None => "No task currently mounts the volume.".to_owned(),
        };
        args.print_status(ui, &text);
    }
    Ok(())
}

/// Returns the id of a node whose copy is to be used. Fails if that copy was never completed.
async fn find_node_with_copy(
    client: &Client,
    record: &SwarmVolume,
    reference: &str,
) -> Result<String> {
    let (node, name) = (client.node(reference).await?, &record.name);
    if record
        .copy_on_node(node.id())
        .is_some_and(|copy| copy.state() == State::Incoming)
    {
        let text = format!(
            "the copy of volume {name} on {} is incomplete",
            node.hostname()
        );
        let hint = format!(
            "wait for the move to finish, or retry the recovery: skep volume recover {name}"
        );
        return Err(Error::precondition(text).hint(hint));
    }
    Ok(node.id().to_owned())
}

/// Writes the backup to a node. Returns the node's id.
async fn restore_backup_to_node(
    args: &Args,
    ui: &mut Ui,
    client: &Client,
    record: &SwarmVolume,
) -> Result<String> {
    let name = &record.name;
    let content = open_backup(args, ui, client, record).await?;
    let node = args.to.clone().unwrap_or_default();
    let begin = Action::BeginRecovery(BeginRecovery { node });
    let begun = client.update_volume_record(name, begin).await?;
    ui.print_warnings(&begun.warnings);
    let node_id = begun.related.into_iter().next();
    let node_id = node_id.ok_or_else(|| {
        Error::internal("the managers did not select a node for the recovered volume")
    })?;
    let target = RestoreTarget {
        node: client.node(&node_id).await?.hostname().to_owned(),
        node_id,
        name: name.clone(),
        held: None,
    };
    args.print_status(ui, &format!("Restoring the volume on {}.", target.node));
    let mut guard = VolumeCopyGuard::new(client, CopyHooks::default(), None);
    let written = tokio::select! {
        written = upload_backup(client, &target, &mut guard, content, ui, args.quiet) => written,
        _ = tokio::signal::ctrl_c() => Err(Error::precondition("interrupted")),
    };
    let hint = format!("volume {name} was not recovered; you can run the command again");
    written.map_err(|error| error.with_default_hint(hint))?;
    Ok(target.node_id)
}

/// Opens the backup, checks its kind, key and volume, and says how old it is.
async fn open_backup(
    args: &Args,
    ui: &mut Ui,
    client: &Client,
    record: &SwarmVolume,
) -> Result<DecryptedContent> {
    let name = &record.name;
    let (input, recorded_at) = match (&args.file, &record.backup) {
        (Some(path), _) => (BackupInput::open_with_kind(path, VOLUME)?, None),
        (None, Some(file)) => (
            open_latest_backup(client, name, file, ui.now_ns()).await?,
            Some(file.at_ns),
        ),
        (None, None) => {
            let error = Error::precondition(format!(
                "the swarm has no record of a backup of volume {name}"
            ));
            return Err(error.hint(format!(
                "specify a backup file: skep volume recover {name} FILE; or start with an empty \
                 volume: skep volume abandon {name}"
            )));
        }
    };
    let is_stdin = args.file.as_deref() == Some(Path::new("-"));
    let key = args
        .decryption
        .read_decryption_key(&input, is_stdin)
        .await?;
    let (origin, content) = run_blocking(move || {
        let mut content = input.decrypt(key.as_ref())?;
        Ok((VolumeBackupMetadata::from_content(&mut content)?, content))
    })
    .await?;
    let file = content.file_name();
    if origin.name != *name && !args.force {
        let text = format!(
            "{file} is a backup of volume {}, not of {name}",
            origin.name
        );
        return Err(
            Error::precondition(text).hint("nothing was changed; add --force to use it anyway")
        );
    }
    let created = (origin.created > 0).then(|| origin.created.saturating_mul(1_000_000_000));
    let age = created.or(recorded_at).map_or_else(
        || "of unknown age".to_owned(),
        |at_ns| format!("created {}", human::ago(ui.now_ns(), at_ns).to_lowercase()),
    );
    args.print_status(ui, &format!("Using {file}, {age}."));
    Ok(content)
}

/// Opens the newest recorded backup: from a manager that has it, or from this machine.
async fn open_latest_backup(
    client: &Client,
    name: &str,
    file: &VolumeBackupFile,
    now_ns: i64,
) -> Result<BackupInput> {
    let VolumeBackupFile { host, path, .. } = file;
    let reason = if !path.starts_with('/') {
        "the backup was sent to the backup command, not stored as a file".to_owned()
    } else if file.node_id.is_empty() {
        "no such file on this machine".to_owned()
    } else {
        let asked = What::ReadBackup(ReadBackup {
            volume: name.to_owned(),
            ..ReadBackup::default()
        });
        match client.open_node_stream(&file.node_id, asked).await {
            Ok(line) => {
                let shown = format!("{path} on {}", line.names.hostname);
                let remote = Box::new(RemoteFileReader {
                    runtime: Handle::current(),
                    line,
                    piece: Bytes::new(),
                    has_ended: false,
                });
                return run_blocking(move || BackupInput::from_reader(remote, shown, VOLUME)).await;
            }
            Err(error) => error.message,
        }
    };
    if path.starts_with('/') && Path::new(path).is_file() {
        return BackupInput::open_with_kind(Path::new(path), VOLUME);
    }
    let age = human::ago(now_ns, file.at_ns).to_lowercase();
    Err(Error::precondition(format!(
        "cannot fetch the latest backup of volume {name} ({path}, written on {host} {age}): \
         {reason}"
    ))
    .hint(format!(
        "obtain that backup file or an older one, then run: skep volume recover {name} FILE"
    )))
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Error::internal(format!("failed to read the backup: {error}")))?
}

/// File that a manager sends, for a thread that may wait.
struct RemoteFileReader {
    runtime: Handle,
    line: ContainerStream,
    /// Rest of the last chunk.
    piece: Bytes,
    has_ended: bool,
}

impl Read for RemoteFileReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() && !self.has_ended {
            let next = async { tokio::time::timeout(IDLE_TIMEOUT, self.line.from.next()).await };
            let silent = |_| io::Error::other("the manager stopped sending the backup file");
            match self.runtime.block_on(next).map_err(silent)? {
                Ok(ContainerMessage::Data(data)) => self.piece = data.data,
                Ok(ContainerMessage::End(_)) => self.has_ended = true,
                Err(error) => return Err(io::Error::other(error.message)),
            }
        }
        let piece = self.piece.split_to(into.len().min(self.piece.len()));
        piece.as_ref().read(into)
    }
}

/// Returns the tasks of the volume's owner that mount it, ended ones included.
async fn list_tasks_using_volume(client: &Client, record: &SwarmVolume) -> Result<Vec<Task>> {
    if record.service_id.is_empty() {
        return Ok(Vec::new());
    }
    let of_service = vec![filter_term("service", &record.service_id)];
    let mut tasks = none_if_not_found(client.tasks(of_service).await)?.unwrap_or_default();
    tasks.retain(|task| task.volumes.contains(&record.name));
    Ok(tasks)
}

/// Returns the volumes of waiting tasks whose current copy is missing, or on a node that is lost.
async fn find_lost_volumes(client: &Client, tasks: &[Task]) -> Result<Vec<String>> {
    let live = tasks.iter().filter(|task| task.is_live());
    let names: BTreeSet<&String> = live.flat_map(|task| &task.volumes).collect();
    let mut lost = Vec::new();
    for name in names {
        let record = client.volume_record(name).await?;
        let record = record.filter(|record| record.kind() == VolumeKind::Single);
        let Some(copy) = record.as_ref().and_then(SwarmVolume::current_copy) else {
            continue;
        };
        let node = none_if_not_found(client.node(&copy.node_id).await)?;
        if copy.missing || node.is_none_or(|node| node.state() == NodeState::Down) {
            lost.push(name.clone());
        }
    }
    Ok(lost)
}

/// Waits until a task runs with the current copy. Returns its name; `None` if no task is to run.
/// `before`: the tasks when the wait begins.
async fn wait_for_running_task(
    client: &Client,
    record: &SwarmVolume,
    before: &[Task],
) -> Result<Option<String>> {
    let node_id = record.current_copy().map_or("", |copy| &copy.node_id);
    let ended = before.iter().filter(|task| task.is_terminal());
    let ended: BTreeSet<&str> = ended.map(Identified::id).collect();
    let gave_up = |why: String| {
        Error::precondition(format!("volume {} was recovered, but {why}", record.name)).hint(
            format!("run skep explain {} to see why", record.service_name),
        )
    };
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        let tasks = match list_tasks_using_volume(client, record).await {
            Err(error) if error.is_retryable() => None,
            tasks => Some(tasks?),
        };
        if let Some(mut tasks) = tasks {
            let is_wanted = tasks.iter().any(Task::is_live);
            tasks.retain(|task| task.node_id == node_id && !ended.contains(task.id()));
            let runs = |task: &&Task| task.is_live() && task.state() == TaskState::Running;
            if let Some(task) = tasks.iter().find(runs) {
                return Ok(Some(task.short_name()));
            }
            tasks.retain(|task| matches!(task.state(), TaskState::Failed | TaskState::Rejected));
            if tasks.len() >= FAILURES_MAX || (!is_wanted && !tasks.is_empty()) {
                return Err(gave_up("its task is failing".to_owned()));
            }
            if !is_wanted {
                return Ok(None);
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let minutes = START_TIMEOUT.as_secs() / 60;
    Err(gave_up(format!(
        "its task is still not running after {minutes} minutes"
    )))
}
