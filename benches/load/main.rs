//! Load generator for Docker's API: concurrent clients on a host's socket, each with one
//! outstanding request. It works with any system that speaks the API; `benches/beside-swarm`
//! uses it to compare two.
//!
//! ```text
//! cargo run --example load -- --socket /run/skep/docker.sock --clients 16 create --count 200
//! ```
//!
//! Prints one line of JSON: answered requests, elapsed seconds, latencies, and failed
//! requests. Responses are read completely but not parsed. Services have no replicas, so no
//! container starts.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod http;

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use serde_json::{Value, json};

use http::{Client, request};

#[derive(Parser)]
#[command(about = "Puts load on Docker's API and says how it was answered.")]
struct Args {
    /// Path of the Docker API's socket.
    #[arg(long)]
    socket: PathBuf,
    /// Number of concurrent clients, each with its own connection.
    #[arg(long, default_value_t = 1)]
    clients: usize,
    /// Name prefix of the services that the benchmark uses.
    #[arg(long, default_value = "load")]
    prefix: String,
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Creates services.
    Create {
        #[arg(long, default_value_t = 200)]
        count: usize,
        #[arg(long, default_value = "localhost:1/bench/web:1")]
        image: String,
    },
    /// Changes a label of each service once.
    Update,
    /// Inspects each service once, by id.
    Inspect {
        #[arg(long, default_value_t = 2.0)]
        seconds: f64,
    },
    /// Lists all services repeatedly.
    List {
        #[arg(long, default_value_t = 2.0)]
        seconds: f64,
    },
    /// Removes each service.
    Remove,
}

/// Requests to send, and for how long to repeat them.
struct Plan {
    requests: Vec<Vec<u8>>,
    /// Duration for which the requests are repeated; `None`: each is sent once.
    lasts: Option<Duration>,
}

/// Measurements of one client.
#[derive(Default)]
struct Seen {
    took: Vec<Duration>,
    errors: usize,
    first_error: Option<String>,
}

fn main() -> ExitCode {
    let args = Args::parse();
    match plan(&args) {
        Ok(plan) => {
            println!("{}", run(&args, &plan));
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("load: {}: {error}", args.socket.display());
            ExitCode::FAILURE
        }
    }
}

fn plan(args: &Args) -> io::Result<Plan> {
    let each = |of: fn(&Value) -> Vec<u8>| -> io::Result<Vec<Vec<u8>>> {
        Ok(services(args)?.iter().map(of).collect())
    };
    let seconds = |seconds: &f64| Some(Duration::from_secs_f64(*seconds));
    Ok(match &args.what {
        What::Create { count, image } => Plan {
            requests: (0..*count)
                .map(|n| create(&format!("{}{n}", args.prefix), image))
                .collect(),
            lasts: None,
        },
        What::Update => Plan {
            requests: each(update)?,
            lasts: None,
        },
        What::Remove => Plan {
            requests: each(|service| request("DELETE", &path(service), ""))?,
            lasts: None,
        },
        What::Inspect { seconds: lasts } => Plan {
            requests: each(|service| request("GET", &path(service), ""))?,
            lasts: seconds(lasts),
        },
        What::List { seconds: lasts } => Plan {
            requests: vec![request("GET", "/services", "")],
            lasts: seconds(lasts),
        },
    })
}

/// Returns the benchmark's services, as Docker's API shows them.
fn services(args: &Args) -> io::Result<Vec<Value>> {
    let mut answer = Vec::new();
    let status = Client::new(&args.socket).call(&request("GET", "/services", ""), &mut answer)?;
    if status != 200 {
        let said = String::from_utf8_lossy(&answer).into_owned();
        return Err(io::Error::other(format!("{status}: {said}")));
    }
    let mut all: Vec<Value> = serde_json::from_slice(&answer)?;
    all.retain(|service| {
        let name = service.pointer("/Spec/Name").and_then(Value::as_str);
        name.is_some_and(|name| name.starts_with(&args.prefix))
    });
    if all.is_empty() {
        Err(io::Error::other("there is no service to ask about"))
    } else {
        Ok(all)
    }
}

fn create(name: &str, image: &str) -> Vec<u8> {
    let spec = json!({
        "Name": name,
        "Labels": {"team": "load", "round": "0"},
        "TaskTemplate": {
            "ContainerSpec": {
                "Image": image,
                "Command": ["sleep", "100000"],
                "Env": ["LEVEL=info", "PORT=8080"],
            },
            "RestartPolicy": {"Condition": "any", "Delay": 0},
            "Placement": {},
        },
        "Mode": {"Replicated": {"Replicas": 0}},
    });
    request("POST", "/services/create", &spec.to_string())
}

fn update(service: &Value) -> Vec<u8> {
    let mut spec = service.get("Spec").cloned().unwrap_or_default();
    let index = service.pointer("/Version/Index").cloned();
    let index = index.unwrap_or_default();
    if let Some(Value::Object(labels)) = spec.get_mut("Labels") {
        labels.insert("round".to_owned(), index.to_string().into());
    }
    let path = format!("{}/update?version={index}", path(service));
    request("POST", &path, &spec.to_string())
}

fn path(service: &Value) -> String {
    let id = service.get("ID").and_then(Value::as_str);
    format!("/services/{}", id.unwrap_or_default())
}

fn run(args: &Args, plan: &Plan) -> Value {
    let next = AtomicUsize::new(0);
    let started = Instant::now();
    let all: Vec<Seen> = std::thread::scope(|scope| {
        let clients: Vec<_> = (0..args.clients)
            .map(|_| scope.spawn(|| ask(args, plan, &next, started)))
            .collect();
        let seen = clients.into_iter().map(|client| client.join());
        seen.map(Result::unwrap_or_default).collect()
    });
    let seconds = started.elapsed().as_secs_f64();
    let mut took: Vec<f64> = all
        .iter()
        .flat_map(|seen| &seen.took)
        .map(|took| 1e3 * took.as_secs_f64())
        .collect();
    took.sort_by(f64::total_cmp);
    // Percentile of the latencies (nearest rank).
    let within = |percent: usize| took.get((took.len() * percent).div_ceil(100).max(1) - 1);
    json!({
        "answered": took.len(),
        "seconds": seconds,
        "per_s": took.len() as f64 / seconds,
        "p50_ms": within(50),
        "p99_ms": within(99),
        "max_ms": took.last(),
        "errors": all.iter().map(|seen| seen.errors).sum::<usize>(),
        "first_error": all.iter().find_map(|seen| seen.first_error.clone()),
    })
}

/// Runs one client until all requests are sent or the time is over.
fn ask(args: &Args, plan: &Plan, next: &AtomicUsize, started: Instant) -> Seen {
    let (mut client, mut answer) = (Client::new(&args.socket), Vec::new());
    let mut seen = Seen::default();
    loop {
        let at = next.fetch_add(1, Ordering::Relaxed);
        let request = match plan.lasts {
            Some(lasts) if started.elapsed() < lasts => plan.requests.get(at % plan.requests.len()),
            Some(_) => None,
            None => plan.requests.get(at),
        };
        let Some(request) = request else { return seen };
        let asked = Instant::now();
        let error = match client.call(request, &mut answer) {
            Ok(200..300) => {
                seen.took.push(asked.elapsed());
                continue;
            }
            Ok(status) => format!("{status}: {}", String::from_utf8_lossy(&answer)),
            Err(error) => error.to_string(),
        };
        seen.errors += 1;
        seen.first_error.get_or_insert(error);
    }
}
