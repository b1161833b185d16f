//! `skep service stats`

use std::collections::BTreeMap;

use clap_complete::ArgValueCandidates;
use serde::Deserialize;
use skep_client::{Client, ContainerMessage};
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::{ShowUsage, Task};
use skep_proto::{Error, Result};
use tokio::sync::mpsc;

use super::fetch_running_tasks;
use crate::cli::{CommandResult, Session, completion, exit_if_failed};
use crate::format::{Column, Listing};
use crate::ui::Ui;

/// Maximum length of one line of usage data, in bytes.
const LINE_BYTES_MAX: usize = 1 << 20;
/// Maximum measurements queued for display.
const WAITING_MAX: usize = 64;

/// Display resource usage statistics of a service's running tasks
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Disable streaming and show the first result only; the default streams until Ctrl-C
    #[arg(long)]
    no_stream: bool,
    /// table, json, or a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Services or tasks: id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", required = true,
          add = ArgValueCandidates::new(completion::complete_service_names))]
    references: Vec<String>,
}

const COLUMNS: &[Column] = &[
    Column::visible("Name", "NAME"),
    Column::visible("Node", "NODE"),
    Column::visible("CPUPerc", "CPU %"),
    Column::visible("MemUsage", "MEM USAGE / LIMIT"),
    Column::visible("MemPerc", "MEM %"),
    Column::visible("NetIO", "NET I/O"),
    Column::visible("BlockIO", "BLOCK I/O"),
    Column::visible("PIDs", "PIDS"),
];

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut tasks = Vec::new();
    for reference in &args.references {
        tasks.extend(fetch_running_tasks(&client, reference).await?);
    }
    let order: Vec<String> = tasks.iter().map(|task| task.id().to_owned()).collect();
    let (out, mut measured) = mpsc::channel(WAITING_MAX);
    let client = std::sync::Arc::new(client);
    for task in tasks {
        let (client, out, once) = (client.clone(), out.clone(), args.no_stream);
        tokio::spawn(async move {
            if let Err(error) = stream_stats(&client, &task, once, &out).await {
                let error = error.on(format!("task {}", task.short_name()));
                let _ = out.send((task.id().to_owned(), Err(error))).await;
            }
        });
    }
    drop(out);
    let (mut rows, mut failed) = (BTreeMap::new(), false);
    loop {
        let next = tokio::select! {
            next = measured.recv() => next,
            _ = tokio::signal::ctrl_c() => return Ok(()),
        };
        match next {
            Some((id, Ok(row))) => rows.insert(id, row),
            // The task has ended or its node is gone, but the others continue.
            Some((id, Err(error))) => {
                failed = true;
                ui.error(&error);
                rows.remove(&id)
            }
            None => break,
        };
        if !args.no_stream && measured.is_empty() {
            print_table(ui, &args, &order, &rows)?;
        }
    }
    if args.no_stream {
        print_table(ui, &args, &order, &rows)?;
    }
    exit_if_failed(failed)
}

fn print_table(
    ui: &mut Ui,
    args: &Args,
    order: &[String],
    rows: &BTreeMap<String, Vec<String>>,
) -> CommandResult {
    let mut listing = Listing::new(COLUMNS);
    for row in order.iter().filter_map(|id| rows.get(id)) {
        listing.push(row.clone());
    }
    let text = listing.render(args.format.as_deref())?;
    ui.write_frame(&text, !args.no_stream)?;
    Ok(())
}

type TaskStatsRow = (String, Result<Vec<String>>);

/// Sends a row for each measurement of one task's container.
async fn stream_stats(
    client: &Client,
    task: &Task,
    once: bool,
    out: &mpsc::Sender<TaskStatsRow>,
) -> Result<()> {
    let what = What::Usage(ShowUsage { once });
    let line = client.open_container_stream(task.id(), what).await?;
    let (names, mut from, _to) = (line.names, line.from, line.to);
    let mut read = Vec::new();
    loop {
        match from.next().await? {
            ContainerMessage::End(_) => return Ok(()),
            ContainerMessage::Data(data) => read.extend_from_slice(&data.data),
        }
        while let Some(end) = read.iter().position(|byte| *byte == b'\n') {
            let rest = read.split_off(end + 1);
            let usage: ContainerUsage = serde_json::from_slice(&read).map_err(|e| {
                Error::internal(format!(
                    "invalid stats response from the Docker Engine: {e}"
                ))
            })?;
            read = rest;
            let row = usage.to_row(&task.short_name(), &names.hostname);
            if out.send((task.id().to_owned(), Ok(row))).await.is_err() {
                return Ok(());
            }
        }
        if read.len() > LINE_BYTES_MAX {
            return Err(Error::internal(
                "the Docker Engine's stats response is too large",
            ));
        }
    }
}

/// Docker Engine's usage statistics, reduced to the fields that are shown.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ContainerUsage {
    cpu_stats: CpuStats,
    precpu_stats: CpuStats,
    memory_stats: MemoryStats,
    pids_stats: PidStats,
    blkio_stats: BlockIoStats,
    networks: Option<BTreeMap<String, NetworkStats>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CpuStats {
    cpu_usage: CpuUsage,
    system_cpu_usage: f64,
    online_cpus: f64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CpuUsage {
    total_usage: f64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct MemoryStats {
    usage: i64,
    limit: i64,
    stats: Option<BTreeMap<String, i64>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PidStats {
    current: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BlockIoStats {
    io_service_bytes_recursive: Option<Vec<BlockIoEntry>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct BlockIoEntry {
    op: String,
    value: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NetworkStats {
    rx_bytes: i64,
    tx_bytes: i64,
}

impl ContainerUsage {
    /// Formats a row by the rules of `docker stats`: memory excludes the inactive page cache, and
    /// one fully used CPU is 100 %.
    fn to_row(&self, name: &str, node: &str) -> Vec<String> {
        let used = self.cpu_stats.cpu_usage.total_usage - self.precpu_stats.cpu_usage.total_usage;
        let passed = self.cpu_stats.system_cpu_usage - self.precpu_stats.system_cpu_usage;
        let cpu = if used > 0.0 && passed > 0.0 {
            used / passed * self.cpu_stats.online_cpus.max(1.0) * 100.0
        } else {
            0.0
        };
        let memory = &self.memory_stats;
        let cached = memory.stats.as_ref().and_then(|stats| {
            let found = stats
                .get("inactive_file")
                .or(stats.get("total_inactive_file"));
            found.filter(|cached| **cached < memory.usage)
        });
        let usage = memory.usage - cached.copied().unwrap_or_default();
        #[allow(clippy::cast_precision_loss)]
        let share = match memory.limit {
            0 => 0.0,
            limit => usage as f64 / limit as f64 * 100.0,
        };
        let networks = self.networks.iter().flat_map(BTreeMap::values);
        let (received, sent) = networks.fold((0_i64, 0_i64), |(rx, tx), network| {
            let rx = rx.saturating_add(network.rx_bytes);
            (rx, tx.saturating_add(network.tx_bytes))
        });
        let disk = |op: &str| {
            let disks = self.blkio_stats.io_service_bytes_recursive.iter().flatten();
            let bytes = disks.filter(|disk| disk.op.eq_ignore_ascii_case(op));
            bytes
                .map(|disk| disk.value)
                .fold(0_i64, i64::saturating_add)
        };
        let pair = |a, b| format!("{} / {}", human::bytes(a), human::bytes(b));
        vec![
            name.to_owned(),
            node.to_owned(),
            format!("{cpu:.2}%"),
            pair(usage, memory.limit),
            format!("{share:.2}%"),
            pair(received, sent),
            pair(disk("read"), disk("write")),
            self.pids_stats.current.to_string(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_calculated_like_docker() {
        let json = r#"{
            "cpu_stats":{"cpu_usage":{"total_usage":3000},"system_cpu_usage":20000,"online_cpus":2},
            "precpu_stats":{"cpu_usage":{"total_usage":1000},"system_cpu_usage":10000},
            "memory_stats":{"usage":3145728,"limit":4194304,"stats":{"inactive_file":1048576}},
            "pids_stats":{"current":4},
            "blkio_stats":{"io_service_bytes_recursive":[{"op":"Read","value":1024}]},
            "networks":{"eth0":{"rx_bytes":2048,"tx_bytes":1}}
        }"#;
        let usage: ContainerUsage = serde_json::from_str(json).unwrap();
        let shown = usage.to_row("web.1", "alpha");
        let wanted = [
            "web.1",
            "alpha",
            "40.00%",
            "2MiB / 4MiB",
            "50.00%",
            "2KiB / 1B",
            "1KiB / 0B",
            "4",
        ];
        assert_eq!(shown, wanted);
    }

    #[test]
    fn host_network_container_has_no_network_stats() {
        let json = r#"{"networks":null,"blkio_stats":{"io_service_bytes_recursive":null}}"#;
        let usage: ContainerUsage = serde_json::from_str(json).unwrap();
        let shown = usage.to_row("web.1", "alpha");
        assert_eq!((shown[2].as_str(), shown[5].as_str()), ("0.00%", "0B / 0B"));
    }
}
