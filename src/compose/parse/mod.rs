//! Parsers for the values of flags: durations, sizes, mounts, ports. Each error names the
//! expected form and an example; clap adds the flag's name.

mod backup;
pub mod capabilities;
mod file;
mod host;
mod moment;
mod mount;
mod network;
mod number;
mod pairs;
mod port;
mod scaling;
mod scheduling;
mod words;

pub use backup::volume_backup;
pub use file::file_reference;
pub use host::{OptionalLimit, SecurityOption, device, security_option, swap, swappiness};
pub use moment::{parse_timestamp_or_duration, parse_until_filter};
pub(crate) use mount::set_bind_recursive;
pub use mount::{mount, parse_volume_kind};
pub use network::{addresses, attachment};
pub use number::{cpus, duration, ratio, size};
pub use pairs::{
    HostEntry, HostRemoval, Pair, Ulimit, env, filter, host_entry, host_removal, key_value, ulimit,
    update_log_driver,
};
pub use port::{PortSpec, host_address, port, proxy_protocol};
pub use scaling::{parse_prometheus_query, parse_scheduled_minimum, percent, scaling_from_labels};
pub use scheduling::{MODES, parse_affinity, parse_mode};
pub use words::{parse_placement_strategy, split_shell_words, word};

/// Parsed value, or the error that clap shows beside the flag's name.
pub type Parsed<T> = Result<T, String>;
