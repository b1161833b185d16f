//! Runs one operation of a task's state machine on the container runtime.

use std::sync::Arc;

use skep_proto::host;
use skep_proto::names::EPHEMERAL_LABEL;
use skep_proto::v1::{Assignment, TaskSpec};
use tokio::sync::mpsc;

use super::machine::{Operation, Outcome};
use super::set::Input;
use crate::files::Files;
use crate::runtime::{Created, Result as RuntimeResult, Runtime, RuntimeError};

/// Runs the operation on the container `reference`. The progress of a pull goes to `inputs`.
pub async fn perform<R: Runtime>(
    runtime: &R,
    files: Arc<Files>,
    operation: Operation,
    assignment: &Assignment,
    reference: &str,
    grace_ns: i64,
    inputs: mpsc::Sender<Input>,
) -> Outcome {
    let done = |result: RuntimeResult<()>| match result {
        Ok(()) => Outcome::Done,
        Err(error) => Outcome::Failed(error),
    };
    match operation {
        Operation::Inspect => match runtime.inspect(reference).await {
            Ok(seen) => Outcome::Seen(seen),
            Err(error) => Outcome::Failed(error),
        },
        Operation::Pull => {
            let task_id = assignment.task_id.clone();
            // Progress that finds the queue full is dropped; newer progress follows.
            let progress = Box::new(move |text| {
                let _ = inputs.try_send(Input::Progress(task_id.clone(), text));
            });
            done(runtime.pull(assignment, progress).await)
        }
        Operation::Create => match create(runtime, files, assignment).await {
            Ok(created) => Outcome::Created(created),
            Err(error) => Outcome::Failed(error),
        },
        Operation::Start => done(runtime.start(reference, assignment).await),
        Operation::Stop => done(runtime.stop(reference, grace_ns).await),
        Operation::Remove => done(remove(runtime, assignment, reference).await),
    }
}

/// Creates the container, after writing the secrets and configs that it mounts.
async fn create<R: Runtime>(
    runtime: &R,
    files: Arc<Files>,
    assignment: &Assignment,
) -> RuntimeResult<Created> {
    let has_files = assignment
        .spec
        .as_ref()
        .and_then(|s| s.container.as_ref())
        .is_some_and(|c| c.files().next().is_some());
    let resolv_conf = runtime.resolv_conf(assignment);
    if !has_files && resolv_conf.is_none() {
        return runtime.create(assignment, &[]).await;
    }
    let asked = assignment.clone();
    let place = move || {
        let mut mounts = files.write_task_files(&asked)?;
        if let Some(text) = resolv_conf {
            mounts.push(files.write_resolv_conf(&asked.task_id, &text)?);
        }
        RuntimeResult::Ok(mounts)
    };
    let mounts = host::spawn_blocking(place).await.map_err(|e| {
        RuntimeError::Unavailable(format!("failed to write secrets and configs: {e}"))
    })??;
    runtime.create(assignment, &mounts).await
}

/// Removes the container, and the volumes that the task's containers shared with the last of these.
async fn remove<R: Runtime>(
    runtime: &R,
    assignment: &Assignment,
    reference: &str,
) -> RuntimeResult<()> {
    runtime.remove(reference).await?;
    let mounts = assignment.spec.iter().flat_map(TaskSpec::containers);
    let mut mounts = mounts.flat_map(|container| &container.mounts);
    let has_own = mounts.any(|mount| mount.volume_labels.contains_key(EPHEMERAL_LABEL));
    // What an orphaned container mounted is unknown.
    if (has_own || assignment.spec.is_none())
        && let Err(error) = runtime.remove_ephemeral().await
    {
        tracing::debug!(%error, "cannot remove ephemeral volumes");
    }
    Ok(())
}
