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
pub use moment::{point_in_time, until_filter};
pub(crate) use mount::set_bind_recursive;
pub use mount::{mount, volume_kind};
pub use network::{addresses, attachment};
pub use number::{cpus, duration, ratio, size};
pub use pairs::{
    HostEntry, HostRemoval, Pair, Ulimit, env, filter, host_entry, host_removal, key_value, ulimit,
    update_log_driver,
};
pub use port::{PortSpec, host_address, port, proxy_protocol};
pub use scaling::{percent, prometheus_query, scaling_from_labels, scheduled_peak};
pub use scheduling::{MODES, parse_affinity, parse_mode};
pub use words::{placement_strategy, shell_words, word};

/// Parsed value, or the error that clap shows beside the flag's name.
pub type Parsed<T> = Result<T, String>;
