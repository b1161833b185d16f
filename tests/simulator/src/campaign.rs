//! Runs many seeds, each in a process of its own, and sums up.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use tokio::process::Command;

use crate::Args;
use crate::run::Report;
use crate::story::{FAULT, PHASE, STATE, Violation};

/// Real time after which a run counts as stuck.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);
/// Lines at the end of a failed run's story that are shown beside its faults.
const TAIL_LINES: usize = 30;

/// Returns whether every seed has passed.
pub async fn run(args: &Args) -> io::Result<bool> {
    let began = Instant::now();
    let limit = args
        .minutes
        .map(|m| Duration::from_secs(m.saturating_mul(60)));
    let first = args.seed.unwrap_or(args.from);
    let seeds = first..first.saturating_add(args.seed.map_or(args.seeds, |_| 1));
    let seeds = seeds.take_while(|_| limit.is_none_or(|limit| began.elapsed() < limit));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut runs = stream::iter(seeds)
        .map(|seed| async move { (seed, run_and_compare(args, seed).await) })
        .buffer_unordered(args.jobs.map_or(cores, usize::from));
    let (mut done, mut simulated, mut failed) = (0u64, 0, Vec::new());
    let mut counts = BTreeMap::<String, u64>::new();
    while let Some((seed, report)) = runs.next().await {
        let report = report?;
        (done, simulated) = (done + 1, simulated + report.simulated);
        for (kind, count) in &report.counts {
            *counts.entry(kind.clone()).or_default() += count;
        }
        if args.seed.is_some() {
            report.story.iter().for_each(|line| println!("{line}"));
        } else if report.violation.is_some() && !args.keep_going {
            print_outline(&report.story);
        }
        if let Some(Violation { property, what }) = &report.violation {
            println!("\nseed {seed} violates \"{property}\": {what}");
            println!("to replay it: tests/simulator/run --seed {seed}");
            failed.push(seed);
            if !args.keep_going {
                return Ok(false);
            }
        }
        if io::stderr().is_terminal() {
            eprint!("{done} seeds, {} failed\r", failed.len());
        }
    }
    println!();
    for (kind, count) in counts {
        println!("{count:10} {kind}");
    }
    println!(
        "{done} seeds from {first}, {:.2} simulated hours in {} s: {}",
        simulated as f64 / 3_600_000.0,
        began.elapsed().as_secs(),
        match failed.len() {
            0 => "no violation".to_owned(),
            count => format!("{count} failed: {failed:?}"),
        }
    );
    Ok(failed.is_empty())
}

/// Prints the faults of a story, and its end.
fn print_outline(story: &[String]) {
    let story: Vec<_> = story.iter().filter(|line| !line.contains(STATE)).collect();
    let tail = story.len().saturating_sub(TAIL_LINES);
    for (index, line) in story.iter().enumerate() {
        if index == tail {
            println!("     ...");
        }
        if index >= tail || line.contains(FAULT) || line.contains(PHASE) {
            println!("{line}");
        }
    }
}

/// Runs a seed, and again if the traces are to be compared.
async fn run_and_compare(args: &Args, seed: u64) -> io::Result<Report> {
    let mut report = run_in_child(args, seed).await?;
    if args.twice && report.violation.is_none() {
        let again = run_in_child(args, seed).await?;
        if again.trace != report.trace {
            let mut lines = report.story.iter().zip(&again.story);
            let what = match lines.find(|(first, second)| first != second) {
                Some((first, second)) => format!("the two runs diverge at\n{first}\n{second}"),
                None => "the two runs sent different packets".to_owned(),
            };
            report.violation = Some(violation("a seed replays exactly", what));
        }
    }
    Ok(report)
}

async fn run_in_child(args: &Args, seed: u64) -> io::Result<Report> {
    // In memory if possible, as the stores are written all the time.
    let folder = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
    let output = Command::new(std::env::current_exe()?)
        .args(["--child", "--seed", &seed.to_string(), "--log", &args.log])
        .current_dir(folder.path())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let what = match tokio::time::timeout(RUN_TIMEOUT, output).await {
        Ok(output) => {
            let output = output?;
            if let Ok(report) = serde_json::from_slice(&output.stdout) {
                return Ok(report);
            }
            let errors = String::from_utf8_lossy(&output.stderr);
            format!("the child process exited with {}: {errors}", output.status)
        }
        Err(_) => format!("timed out after {RUN_TIMEOUT:?}: a task may be in a busy loop"),
    };
    Ok(Report {
        violation: Some(violation("every run terminates", what)),
        ..Report::default()
    })
}

fn violation(property: &str, what: String) -> Violation {
    let property = property.to_owned();
    Violation { property, what }
}
