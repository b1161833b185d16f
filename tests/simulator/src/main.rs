//! Runs a whole swarm in one process: real managers and workers, on simulated networks, clocks, disks and
//! engines. A seed determines the run, so that a failure can be replayed. `docs/contributing/simulator.md` has the limits.

// Hosts are looked up by their number everywhere, and a panic is reported like any other violation.
#![allow(clippy::indexing_slicing)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod campaign;
mod check;
mod daemon;
mod dice;
mod engine;
mod faults;
mod history;
mod host;
mod outline;
mod registry;
mod run;
mod shared_state;
mod story;
mod swarm;
mod system;
mod workload;

use std::io;
use std::num::NonZeroUsize;
use std::process::ExitCode;

use clap::Parser;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Stack of the simulation's thread, bytes. Unoptimised futures are large.
const STACK_BYTES: usize = 64 << 20;

/// Runs swarms under random faults, and checks them.
#[derive(Debug, Parser)]
#[command(name = "tests/simulator/run", bin_name = "tests/simulator/run")]
struct Args {
    /// Run only this seed, and print its whole story
    #[arg(long, conflicts_with_all = ["seeds", "from"])]
    seed: Option<u64>,
    /// Number of seeds to run
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// First seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Start no more seeds after this many minutes
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: Option<u64>,
    /// Seeds at a time [default: one for each processor]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Run each seed twice, and compare the traces
    #[arg(long)]
    twice: bool,
    /// Go on after a violation, and print no stories
    #[arg(long)]
    keep_going: bool,
    /// Log lines in the story, such as skep=info,skep_manager=debug,openraft=info
    #[arg(long, default_value = "skep=info", value_parser = log_filter)]
    log: String,
    /// Run the seed in this process, and print the report as JSON
    #[arg(long, hide = true, requires = "seed")]
    child: bool,
}

fn log_filter(text: &str) -> Result<String, tracing_subscriber::filter::ParseError> {
    let parsed = text.parse::<tracing_subscriber::filter::Targets>();
    parsed.map(|_| text.to_owned())
}

fn main() -> ExitCode {
    // Ends quietly when its output is cut off, as by `head`. Safety: no other thread exists yet.
    #[allow(unsafe_code)]
    unsafe {
        libc::signal(libc::SIGPIPE, libc::SIG_DFL);
    }
    let args = Args::parse();
    let passed = match args.seed.filter(|_| args.child) {
        Some(seed) => run_as_child(seed, &args.log),
        None => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .and_then(|runtime| runtime.block_on(campaign::run(&args))),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("simulator: {error}");
            ExitCode::from(2)
        }
    }
}

fn run_as_child(seed: u64, log: &str) -> io::Result<bool> {
    let log = log.parse().map_err(io::Error::other)?;
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    let simulation = thread.spawn(move || {
        let report = run::run(seed, log)?;
        println!("{}", serde_json::to_string(&report)?);
        // Without destructors, which would pull RocksDB's statics from under its threads.
        #[allow(unsafe_code)]
        unsafe {
            libc::_exit(0)
        }
    })?;
    simulation.join().unwrap_or_else(|_| {
        let panic = story::end().violation.map(|violation| violation.what);
        Err(io::Error::other(panic.unwrap_or_default()))
    })
}
