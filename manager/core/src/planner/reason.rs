//! Reasons for the planner's decisions, one per change that an operator
//! could ask about. Written to the log and shown in transcripts.

use std::fmt;

use skep_proto::names::NamedEnum;
use skep_proto::v1::TaskState;

/// One decision, and its cause.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecisionReason {
    /// A task was created because its slot had none.
    Created {
        /// Name of the task, such as `web.3`.
        task: String,
        /// Cause of the creation.
        because: TaskActionCause,
    },
    /// A task got its node.
    Placed {
        /// Name of the task, such as `web.3`.
        task: String,
        /// The node's hostname, or its id where it has none.
        node: String,
    },
    /// Tasks fit on no node. One reason for all tasks of a template.
    Unplaced {
        /// The service's name.
        service: String,
        /// Number of tasks that wait for this reason.
        tasks: usize,
        /// Summary of why no node fits, on one line.
        verdict: String,
    },
    /// A prepared task was told to start.
    Started {
        /// Name of the task, such as `web.3`.
        task: String,
    },
    /// A task was told to stop.
    Stopped {
        /// Name of the task, such as `web.3`.
        task: String,
        /// Cause of the stop.
        because: TaskActionCause,
    },
    /// A task whose node came back keeps its slot, and its replacement is removed.
    Adopted {
        /// Name of the task, such as `web.3`.
        task: String,
        /// The node's hostname.
        node: String,
    },
    /// A task record was deleted.
    Forgotten {
        /// Name of the task, such as `web.3`.
        task: String,
        /// Last state of the task.
        state: TaskState,
    },
    /// A worker was removed because it is gone for good.
    NodeForgotten {
        /// The node's hostname.
        node: String,
        /// How long it was away, and after how long workers are forgotten.
        why: String,
    },
    /// Tasks wait for the dependencies of their service.
    Held {
        /// The service's name.
        service: String,
        /// Number of tasks that got this message.
        tasks: usize,
        /// Status message, such as `waiting for db (healthy)`.
        message: String,
    },
    /// A run of a job began, ended, or was skipped.
    Run {
        /// The job's name.
        service: String,
        /// The run's number.
        iteration: u64,
        /// Event, as worded in the log: `completed`.
        what: &'static str,
    },
    /// A change of a service was left out, because it fits into no log entry.
    TooLarge {
        /// The service's name.
        service: String,
        /// Size that the service would have.
        bytes: usize,
    },
    /// The status message of a rolling update changed.
    Update {
        /// The service's name.
        service: String,
        /// Status message of the update.
        message: String,
    },
}

/// Cause for creating or stopping a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskActionCause {
    /// The service needs more tasks.
    Scale,
    /// The service needs fewer tasks.
    ScaleDown,
    /// The service was removed.
    ServiceRemoved,
    /// The slot's last task ended by itself, in this state.
    Ended(TaskState),
    /// The task's node is down.
    NodeDown,
    /// The task's node was removed from the swarm.
    NodeGone,
    /// The task's node was drained.
    NodeDrained,
    /// The task's node no longer meets the service's constraints or reservations.
    NodeUnfit,
    /// A node became eligible for a global service.
    NodeJoined,
    /// The service's task template changed.
    Update,
    /// An update of the service is paused because its tasks fail.
    UpdatePaused,
    /// The task makes room for one of a higher priority.
    Preempted,
    /// Another task of the slot runs.
    Superseded,
    /// A run of a job began; holds its number.
    Run(u64),
    /// The job run that the task belongs to has ended.
    RunOver,
    /// The service was stopped.
    Stopped,
    /// Its volumes are copied.
    Held,
    /// The task was stopped first, as no node has room for its replacement while it runs.
    MakesRoom,
    /// The task's service is rebalanced.
    Rebalanced,
}

impl fmt::Display for TaskActionCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Scale => "the service needs more tasks",
            Self::ScaleDown => "the service needs fewer tasks",
            Self::ServiceRemoved => "its service was removed",
            Self::Ended(state) => return write!(f, "the previous task is {}", state.word()),
            Self::NodeDown => "its node is down",
            Self::NodeGone => "its node was removed",
            Self::NodeDrained => "its node is drained",
            Self::NodeUnfit => "its node no longer meets the constraints",
            Self::NodeJoined => "its node is eligible for the global service",
            Self::Update => "the service's template changed",
            Self::UpdatePaused => "the update failed, so the previous template is restored",
            Self::Preempted => "it was preempted by a higher-priority task",
            Self::Superseded => "another task is running in its slot",
            Self::Run(iteration) => return write!(f, "run {iteration} of the job"),
            Self::RunOver => "its job run has ended",
            Self::Stopped => "its service was stopped",
            Self::Held => "its volumes are being copied",
            Self::MakesRoom => "its replacement does not fit on any node until it stops",
            Self::Rebalanced => "its service is being rebalanced",
        })
    }
}

impl fmt::Display for DecisionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Created { task, because } => write!(f, "{task} created: {because}"),
            Self::Placed { task, node } => write!(f, "{task} placed on {node}"),
            Self::Unplaced {
                service,
                tasks,
                verdict,
            } => {
                write!(f, "{service}: {tasks} waiting: {verdict}")
            }
            Self::Started { task } => write!(f, "{task} may start"),
            Self::Stopped {
                task,
                because: TaskActionCause::Ended(state),
            } => {
                write!(f, "{task} ended: {}", state.word())
            }
            Self::Stopped { task, because } => write!(f, "{task} stopping: {because}"),
            Self::Adopted { task, node } => write!(f, "{task} stays on {node}, which came back"),
            Self::Forgotten { task, state } => write!(f, "{task} forgotten ({})", state.word()),
            Self::NodeForgotten { node, why } => write!(f, "{node} removed: {why}"),
            Self::Held {
                service,
                tasks,
                message,
            } => write!(f, "{service}: {tasks} {message}"),
            Self::Run {
                service,
                iteration,
                what,
            } => write!(f, "{service}: run {iteration} {what}"),
            Self::TooLarge { service, bytes } => write!(
                f,
                "cannot change {service}: it would grow to {bytes} bytes, too large for the Raft \
                 log; shrink its spec, or split its tasks across several services"
            ),
            Self::Update { service, message } => write!(f, "{service}: {message}"),
        }
    }
}
