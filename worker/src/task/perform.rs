//! Runs one operation of a task's state machine on the container runtime.

use std::sync::Arc;

use skep_proto::host;
use skep_proto::names::EPHEMERAL_LABEL;
use skep_proto::v1::{Assignment, TaskSpec};
use tokio::sync::mpsc;

use super::machine::{Operation, Outcome};
use super::set::TaskLoopInput;
use crate::files::SecretsAndConfigs;
use crate::runtime::{CreatedContainer, Result, Runtime, RuntimeError, container_spec};

/// Runs the operation on the container `reference`. The progress of a pull goes to `inputs`.
pub async fn perform_operation<R: Runtime>(
    runtime: &R,
    files: Arc<SecretsAndConfigs>,
    operation: Operation,
    assignment: &Assignment,
    reference: &str,
    grace_ns: i64,
    inputs: mpsc::Sender<TaskLoopInput>,
) -> Outcome {
    let done = |()| Outcome::Done;
    let outcome = match operation {
        Operation::Inspect => runtime.inspect(reference).await.map(Outcome::Seen),
        Operation::Pull => {
            let task_id = assignment.task_id.clone();
            // Progress that finds the queue full is dropped; newer progress follows.
            let progress = Box::new(move |text| {
                let _ = inputs.try_send(TaskLoopInput::Progress(task_id.clone(), text));
            });
            runtime.pull(assignment, progress).await.map(done)
        }
        Operation::Create => create_container(runtime, files, assignment)
            .await
            .map(Outcome::Created),
        Operation::Start => runtime.start(reference, assignment).await.map(done),
        Operation::Stop => runtime.stop(reference, grace_ns).await.map(done),
        Operation::Remove => remove_container(runtime, assignment, reference)
            .await
            .map(done),
    };
    outcome.unwrap_or_else(Outcome::Failed)
}

/// Creates the container, after writing the secrets and configs that it mounts.
async fn create_container<R: Runtime>(
    runtime: &R,
    files: Arc<SecretsAndConfigs>,
    assignment: &Assignment,
) -> Result<CreatedContainer> {
    let has_files = container_spec(assignment).is_some_and(|c| c.files().next().is_some());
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
        Result::Ok(mounts)
    };
    let mounts = host::spawn_blocking(place).await.map_err(|e| {
        RuntimeError::Unavailable(format!("failed to write secrets and configs: {e}"))
    })??;
    runtime.create(assignment, &mounts).await
}

/// Removes the container, and the volumes that the task's containers shared with the last of these.
async fn remove_container<R: Runtime>(
    runtime: &R,
    assignment: &Assignment,
    reference: &str,
) -> Result<()> {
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
