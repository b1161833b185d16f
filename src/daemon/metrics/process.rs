//! Metrics of the daemon's own process, under the names that Prometheus' client libraries use.

use std::path::Path;

use super::text::MetricsWriter;

/// Clock ticks per second (USER_HZ), the unit of CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Writes the metrics of this process.
pub fn write_process_metrics(page: &mut MetricsWriter) {
    let read = |name: &str| std::fs::read_to_string(Path::new("/proc").join(name));
    let (Ok(own), Ok(host)) = (read("self/stat"), read("stat")) else {
        return;
    };
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    let page_bytes = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE);
    let page_bytes = page_bytes.ok().flatten().unwrap_or(4096) as f64;
    let Some(cost) = ProcessStats::parse(&own, &host, page_bytes) else {
        return;
    };
    page.write_counter(
        "process_cpu_seconds",
        "Total user and system CPU time spent in seconds.",
        cost.cpu_s,
    );
    page.write_gauge(
        "process_resident_memory_bytes",
        "Resident memory size in bytes.",
        cost.resident_bytes,
    );
    page.write_gauge(
        "process_virtual_memory_bytes",
        "Virtual memory size in bytes.",
        cost.virtual_bytes,
    );
    page.write_gauge(
        "process_start_time_seconds",
        "Start time of the process since unix epoch in seconds.",
        cost.start_s,
    );
    page.write_gauge(
        "process_open_fds",
        "Number of open file descriptors.",
        open as f64,
    );
}

#[derive(Debug, PartialEq)]
struct ProcessStats {
    cpu_s: f64,
    resident_bytes: f64,
    virtual_bytes: f64,
    start_s: f64,
}

impl ProcessStats {
    /// Parses `/proc/self/stat`, and the time of the boot from `/proc/stat`.
    fn parse(own: &str, host: &str, page_bytes: f64) -> Option<Self> {
        // The name in parentheses may have spaces. The first field after it is the third.
        let (_, fields) = own.rsplit_once(") ")?;
        let fields: Vec<&str> = fields.split(' ').collect();
        let field = |number: usize| fields.get(number - 3)?.trim().parse::<f64>().ok();
        let booted = host.lines().find_map(|line| line.strip_prefix("btime "))?;
        Some(Self {
            cpu_s: (field(14)? + field(15)?) / TICKS_PER_SECOND,
            virtual_bytes: field(23)?,
            resident_bytes: field(24)? * page_bytes,
            start_s: booted.parse::<f64>().ok()? + field(22)? / TICKS_PER_SECOND,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_stats_parse_with_any_process_name() {
        let own = "7 (a) b) S 1 7 7 0 -1 4194560 1 2 3 4 150 50 0 0 20 0 9 0 1000 8192 3 \
                   18446744073709551615 1 1\n";
        let cost = ProcessStats::parse(own, "cpu 1\nbtime 1700000000\n", 4096.0);
        let wanted = ProcessStats {
            cpu_s: 2.0,
            resident_bytes: 12_288.0,
            virtual_bytes: 8192.0,
            start_s: 1_700_000_010.0,
        };
        assert_eq!(cost, Some(wanted));
        assert_eq!(ProcessStats::parse("7 (x", "", 1.0), None);
    }
}
