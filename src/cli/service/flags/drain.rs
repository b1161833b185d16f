//! Flag for connection draining.

use skep_compose::parse;
use skep_proto::v1::TaskSpec;

use super::set_if_some;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Container")]
pub struct Flags {
    /// Time for open connections to finish before the stop signal [default: 0s]
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    drain_period: Option<i64>,
}

impl Flags {
    pub(super) fn apply(&self, task: &mut TaskSpec) {
        let container = task.container.get_or_insert_default();
        set_if_some(&mut container.drain_period_ns, self.drain_period.as_ref());
    }
}
