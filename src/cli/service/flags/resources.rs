//! Flags for resource limits and reservations.

use skep_compose::parse;
use skep_proto::v1::TaskSpec;

use super::set_if_some;

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Resources and placement")]
pub struct Flags {
    /// Limit CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse::parse_nano_cpus)]
    limit_cpu: Option<i64>,
    /// Limit memory
    #[arg(long, value_name = "BYTES", value_parser = parse::parse_byte_size)]
    limit_memory: Option<i64>,
    /// Limit the number of processes; 0 for no limit
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    limit_pids: Option<i64>,
    /// Limit swap beside memory; needs a memory limit; -1 for no limit, default for the engine's
    #[arg(long, value_name = "BYTES", allow_negative_numbers = true, value_parser = parse::parse_swap_limit)]
    memory_swap: Option<parse::OptionalLimit>,
    /// Memory swappiness, 0 to 100; -1 for the engine's default
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = parse::parse_swappiness)]
    memory_swappiness: Option<parse::OptionalLimit>,
    /// Reserve CPUs
    #[arg(long, value_name = "CPUS", value_parser = parse::parse_nano_cpus)]
    reserve_cpu: Option<i64>,
    /// Reserve memory
    #[arg(long, value_name = "BYTES", value_parser = parse::parse_byte_size)]
    reserve_memory: Option<i64>,
    /// Maximum number of tasks per node; 0 for no limit
    #[arg(long, value_name = "N")]
    replicas_max_per_node: Option<u64>,
}

impl Flags {
    pub(super) fn apply(&self, task: &mut TaskSpec) {
        let any = self.limit_cpu.is_some()
            || self.limit_memory.is_some()
            || self.limit_pids.is_some()
            || self.memory_swap.is_some()
            || self.memory_swappiness.is_some();
        if any {
            let resources = task.resources.get_or_insert_default();
            let limits = resources.limits.get_or_insert_default();
            set_if_some(&mut limits.nano_cpus, self.limit_cpu);
            set_if_some(&mut limits.memory_bytes, self.limit_memory);
            set_if_some(&mut limits.pids, self.limit_pids);
            set_if_some(&mut limits.swap_bytes, self.memory_swap);
            set_if_some(&mut limits.swappiness, self.memory_swappiness);
        }
        if self.reserve_cpu.is_some() || self.reserve_memory.is_some() {
            let resources = task.resources.get_or_insert_default();
            let reservations = resources.reservations.get_or_insert_default();
            set_if_some(&mut reservations.nano_cpus, self.reserve_cpu);
            set_if_some(&mut reservations.memory_bytes, self.reserve_memory);
        }
        if let Some(max) = self.replicas_max_per_node {
            task.placement.get_or_insert_default().max_replicas = max;
        }
    }
}
