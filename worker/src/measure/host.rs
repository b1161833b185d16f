//! Reads the host's own resource use.

use std::path::Path;

use nix::sys::statvfs::statvfs;
use skep_proto::v1::HostLoad;

use super::cgroup::FileReader;
use super::parse;

/// Reads the host's resource use; values that the kernel does not provide are 0. `folder` is on the
/// disk to measure.
pub fn read(folder: &Path, files: &mut FileReader) -> HostLoad {
    let mut host = HostLoad::default();
    let proc = Path::new("/proc");
    parse::stat(files.read(proc, "stat"), &mut host);
    parse::meminfo(files.read(proc, "meminfo"), &mut host);
    parse::loadavg(files.read(proc, "loadavg"), &mut host);
    let stalled = proc.join("pressure");
    if let Some(cpu) = files.text(&stalled, "cpu").map(str::to_owned) {
        let memory = files.read(&stalled, "memory").to_owned();
        host.pressure = Some(parse::pressure(&cpu, &memory, files.read(&stalled, "io")));
    }
    if let Ok(disk) = statvfs(folder) {
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        host.disk_total_bytes = bytes(disk.blocks());
        host.disk_available_bytes = bytes(disk.blocks_available());
    }
    host
}
