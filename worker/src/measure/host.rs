//! Reads the host's own resource use.

use std::path::Path;

use nix::sys::statvfs::statvfs;
use skep_proto::v1::HostLoad;

use super::cgroup::FileReader;
use super::parse;

/// Reads the host's resource use; values that the kernel does not provide are 0. `folder` is on the
/// disk to measure.
pub fn read_host_load(folder: &Path, files: &mut FileReader) -> HostLoad {
    let mut host = HostLoad::default();
    let proc = Path::new("/proc");
    parse::fill_cpu_usage(files.read_or_empty(proc, "stat"), &mut host);
    parse::fill_memory_usage(files.read_or_empty(proc, "meminfo"), &mut host);
    parse::fill_load_averages(files.read_or_empty(proc, "loadavg"), &mut host);
    let stalled = proc.join("pressure");
    if let Some(cpu) = files.try_read(&stalled, "cpu").map(str::to_owned) {
        let memory = files.read_or_empty(&stalled, "memory").to_owned();
        host.pressure = Some(parse::parse_pressure_stalls(
            &cpu,
            &memory,
            files.read_or_empty(&stalled, "io"),
        ));
    }
    if let Ok(disk) = statvfs(folder) {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        host.disk_total_bytes = bytes(disk.blocks());
        host.disk_available_bytes = bytes(disk.blocks_available());
    }
    host
}
