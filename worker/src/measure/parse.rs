//! Parsers of the kernel's files on cgroups and hosts. Pure.

use skep_proto::v1::{HostLoad, Pressure};

/// Nanoseconds of the unit in which `/proc/stat` counts (USER_HZ is 100 on every architecture).
const TICK_NS: u64 = 10_000_000;
/// Lowest value that means "no limit", because cgroup v1 reports a very large number then.
const LIMIT_NONE: u64 = 1 << 60;

/// Returns the number after `key` in a file with lines of the form `key value`.
pub fn value_for_key(text: &str, key: &str) -> Option<u64> {
    text.lines()
        .find_map(|line| parse_single_number(line.strip_prefix(key)?.strip_prefix(' ')?))
}

/// Parses a file that contains a single number.
pub fn parse_single_number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// Returns a limit in bytes; 0 if there is none.
pub fn parse_byte_limit(text: &str) -> u64 {
    parse_single_number(text)
        .filter(|n| *n < LIMIT_NONE)
        .unwrap_or(0)
}

/// Returns the bytes read and written, over all devices, from `io.stat` of cgroup v2.
pub fn parse_io_bytes_v2(text: &str) -> (u64, u64) {
    let sum = |key: &str| {
        let words = text.split_ascii_whitespace();
        let bytes = words.filter_map(|word| word.strip_prefix(key)?.parse::<u64>().ok());
        bytes.fold(0, u64::saturating_add)
    };
    (sum("rbytes="), sum("wbytes="))
}

/// Returns the bytes read and written, over all devices, from `blkio.throttle.io_service_bytes` of
/// cgroup v1.
pub fn parse_io_bytes_v1(text: &str) -> (u64, u64) {
    let sum = |wanted: &str| {
        let bytes = text.lines().filter_map(|line| {
            let mut words = line.split(' ');
            let (_device, operation) = (words.next()?, words.next()?);
            (operation == wanted).then(|| words.next()?.parse::<u64>().ok())?
        });
        bytes.fold(0, u64::saturating_add)
    };
    (sum("Read"), sum("Write"))
}

/// Returns the bytes received and sent, over all devices but the loopback one, from
/// `/proc/PID/net/dev`.
pub fn parse_network_bytes(text: &str) -> (u64, u64) {
    let devices = text.lines().filter_map(|line| line.split_once(':'));
    let devices = devices.filter(|(name, _)| name.trim() != "lo");
    devices.fold((0, 0), |(received, sent), (_, numbers)| {
        let mut numbers = numbers.split_ascii_whitespace();
        let mut next = |skipped| numbers.nth(skipped).and_then(|n| n.parse::<u64>().ok());
        // Eight columns for received data, then eight for sent data.
        let (more_received, more_sent) = (next(0).unwrap_or(0), next(7).unwrap_or(0));
        (
            received.saturating_add(more_received),
            sent.saturating_add(more_sent),
        )
    })
}

/// Fills in the CPUs from `/proc/stat`.
pub fn fill_cpu_usage(text: &str, host: &mut HostLoad) {
    let mut lines = text.lines().take_while(|line| line.starts_with("cpu"));
    let all = lines.next().unwrap_or_default();
    host.cpus = u32::try_from(lines.count()).unwrap_or(u32::MAX);
    let ticks = all.split_ascii_whitespace().skip(1);
    let ticks: Vec<u64> = ticks.map_while(|number| number.parse().ok()).collect();
    // The columns: user, nice, system, idle, iowait, irq, softirq, steal. Guest time is included in
    // the first two.
    let busy = ticks.iter().take(8).enumerate();
    let busy = busy.filter(|(column, _)| !matches!(column, 3 | 4));
    let busy = busy.fold(0_u64, |sum, (_, ticks)| sum.saturating_add(*ticks));
    host.cpu_ns = busy.saturating_mul(TICK_NS);
}

/// Fills in the memory from `/proc/meminfo`.
pub fn fill_memory_usage(text: &str, host: &mut HostLoad) {
    let bytes = |key: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(key))?;
        let number = line.split_ascii_whitespace().next()?.parse::<u64>().ok()?;
        Some(number.saturating_mul(1024))
    };
    host.memory_total_bytes = bytes("MemTotal:").unwrap_or(0);
    host.memory_available_bytes = bytes("MemAvailable:").unwrap_or(0);
}

/// Fills in the load averages from `/proc/loadavg`.
pub fn fill_load_averages(text: &str, host: &mut HostLoad) {
    let averages = text.split(' ').map(|n| n.parse::<f64>().unwrap_or(0.0));
    let mut milli = averages.map(|average| (average * 1000.0).round() as u32);
    host.load1_milli = milli.next().unwrap_or(0);
    host.load5_milli = milli.next().unwrap_or(0);
    host.load15_milli = milli.next().unwrap_or(0);
}

/// Returns the stall times from `/proc/pressure/cpu`, `memory` and `io`.
pub fn parse_pressure_stalls(cpu: &str, memory: &str, io: &str) -> Pressure {
    let total = |text: &str, who: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(who))?;
        let (_, microseconds) = line.split_once("total=")?;
        Some(parse_single_number(microseconds)?.saturating_mul(1000))
    };
    let total = |text, who| total(text, who).unwrap_or(0);
    Pressure {
        cpu_some_ns: total(cpu, "some "),
        memory_some_ns: total(memory, "some "),
        memory_full_ns: total(memory, "full "),
        io_some_ns: total(io, "some "),
        io_full_ns: total(io, "full "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_matched_as_a_whole() {
        let text = "anon 4096\nanon_thp 0\ninactive_file 8192\n";
        assert_eq!(value_for_key(text, "anon"), Some(4096));
        assert_eq!(value_for_key(text, "inactive_file"), Some(8192));
        assert_eq!(value_for_key(text, "inactive"), None);
        assert_eq!(value_for_key("usage_usec x\n", "usage_usec"), None);
    }

    #[test]
    fn unlimited_reads_as_zero_in_v1_and_v2() {
        assert_eq!(parse_byte_limit("max\n"), 0);
        assert_eq!(parse_byte_limit("9223372036854771712\n"), 0);
        assert_eq!(parse_byte_limit("67108864\n"), 64 << 20);
    }

    #[test]
    fn disks_are_summed() {
        let v2 = "8:16 rbytes=1459200 wbytes=314773504 rios=192 wios=353 dbytes=0 dios=0\n\
                  8:0 rbytes=800 wbytes=4 rios=1 wios=1 dbytes=5 dios=1\n";
        assert_eq!(parse_io_bytes_v2(v2), (1_460_000, 314_773_508));
        let v1 = "8:16 Read 4096\n8:16 Write 512\n8:16 Sync 512\n8:16 Async 4096\n\
                  8:16 Total 4608\n8:0 Read 4\nTotal 4612\n";
        assert_eq!(parse_io_bytes_v1(v1), (4100, 512));
        assert_eq!(
            (parse_io_bytes_v1(""), parse_io_bytes_v2("")),
            ((0, 0), (0, 0))
        );
    }

    #[test]
    fn devices_are_summed_without_loopback() {
        let text = "Inter-|   Receive                                                |  Transmit\n \
            face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs\n \
               lo: 9999999    1    0    0    0     0          0         0  9999999    1    0    0\n \
             eth0:1296    16    0    0    0     0          0         0      126    3    0    0\n \
             eth1: 4    16    0    0    0     0          0         0      6    3    0    0\n";
        assert_eq!(parse_network_bytes(text), (1300, 132));
    }

    #[test]
    fn a_host_is_read_from_its_files() {
        let mut host = HostLoad::default();
        fill_cpu_usage(
            "cpu  100 1 10 5000 700 2 3 4 50 0\ncpu0 50 0 5 2500 350 1 1 2 0 0\n\
             cpu1 50 1 5 2500 350 1 2 2 0 0\nintr 5 5\nctxt 7\n",
            &mut host,
        );
        assert_eq!((host.cpus, host.cpu_ns), (2, 120 * TICK_NS));
        fill_memory_usage(
            "MemTotal:       24683888 kB\nMemFree:         1 kB\nMemAvailable:   1024 kB\n",
            &mut host,
        );
        assert_eq!(host.memory_total_bytes, 24_683_888 << 10);
        assert_eq!(host.memory_available_bytes, 1 << 20);
        fill_load_averages("0.52 1.00 12.25 2/345 6789\n", &mut host);
        let loads = (host.load1_milli, host.load5_milli, host.load15_milli);
        assert_eq!(loads, (520, 1000, 12_250));
    }

    #[test]
    fn pressure_is_the_total_of_each_line() {
        let line = |total: u64| format!("avg10=91.44 avg60=92.80 avg300=85.23 total={total}\n");
        let cpu = format!("some {}", line(7));
        let memory = format!("some {}full {}", line(5), line(3));
        let read = parse_pressure_stalls(&cpu, &memory, "");
        assert_eq!((read.cpu_some_ns, read.io_full_ns), (7000, 0));
        assert_eq!((read.memory_some_ns, read.memory_full_ns), (5000, 3000));
    }

    #[test]
    fn malformed_files_read_as_zero() {
        let mut host = HostLoad::default();
        for text in ["", "cpu", "x y z", "\n\n", "cpu a b"] {
            fill_cpu_usage(text, &mut host);
            fill_memory_usage(text, &mut host);
            fill_load_averages(text, &mut host);
            assert_eq!(parse_network_bytes(text), (0, 0));
        }
        assert_eq!(host, HostLoad::default());
    }
}
