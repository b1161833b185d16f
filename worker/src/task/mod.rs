//! Tasks on this host: a pure state machine per container (`machine`), the rules between the
//! containers of one task (`group`), the newest status of each task for the leader ([`TaskStatusTracker`]), and
//! the event loop that runs the machines on a container runtime ([`TaskLoop`]).

mod board;
mod group;
mod last_line;
mod lease;
mod machine;
mod perform;
mod set;
mod watch;

pub use board::TaskStatusTracker;
pub use lease::Lease;
pub use set::{TaskLoop, TasksHandle};
