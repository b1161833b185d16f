//! Tasks on this host: a pure state machine per container (`machine`), the rules between the
//! containers of one task (`group`), the newest status of each task for the leader ([`Board`]), and
//! the event loop that runs the machines on a container runtime ([`Tasks`]).

mod board;
mod group;
mod last_line;
mod lease;
mod machine;
mod perform;
mod set;
mod watch;

pub use board::Board;
pub use lease::Lease;
pub use set::{Tasks, TasksHandle};
