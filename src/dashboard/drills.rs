//! A failover drill that the page draws while it runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{Stream, stream};
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use skep_client::Client;
use skep_proto::{Error, Result};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::response::{self, error_json};
use crate::drill::{self, CallSample, LeaderFailureMode, Manager, Options, Progress, Report};

/// Validity period of the drill's certificate.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(3600);
/// Interval of messages to the page.
const UPDATE_INTERVAL: Duration = Duration::from_millis(80);

/// Lets one drill run at a time.
#[derive(Debug, Clone, Default)]
pub(super) struct DrillRunner(Arc<Mutex<()>>);

/// A request for a drill.
#[derive(Debug, Deserialize)]
pub(super) struct DrillRequest {
    mode: LeaderFailureMode,
}

impl DrillRunner {
    /// Starts a drill and streams its progress. The drill goes on if the viewer leaves, because it
    /// has to clean up.
    pub async fn run(
        &self,
        client: &Client,
        request: &DrillRequest,
    ) -> Result<impl Stream<Item = Bytes> + Send + use<>> {
        let turn = self.0.clone().try_lock_owned();
        let turn = turn.map_err(|_| Error::precondition("another drill is running"))?;
        let credentials = client
            .operator_credentials("drill", CERTIFICATE_LIFE)
            .await?;
        let nodes = client.nodes(Vec::new()).await?;
        drill::plan_failover(&nodes)?;
        let managers = Manager::connect_all(&nodes, credentials);
        let options = Options {
            mode: request.mode,
            ..Options::default()
        };
        let progress = Progress::default();
        let watched = progress.clone();
        let round = tokio::spawn(async move {
            let _turn = turn;
            drill::run_with_progress(&managers, &options, 1, &watched).await
        });
        let reporter = Some(ProgressReporter {
            round,
            progress,
            began: Instant::now(),
            seen: 0,
            has_sent_clients: false,
        });
        Ok(stream::unfold(reporter, |reporter| async move {
            let mut reporter = reporter?;
            tokio::time::sleep(UPDATE_INTERVAL).await;
            let is_over = reporter.round.is_finished();
            let mut message = reporter.next_update();
            if !is_over {
                return Some((response::encode_json_line(&message), Some(reporter)));
            }
            let aborted = |error| Err(Error::internal(format!("the drill was aborted: {error}")));
            let (name, value) = match reporter.round.await.unwrap_or_else(aborted) {
                Ok(report) => {
                    let all = drill::format_json(&[report]);
                    let round = all.pointer("/rounds/0").cloned();
                    ("report", round.unwrap_or_default())
                }
                Err(error) => ("error", error_json(&error)),
            };
            message.insert(name.to_owned(), value);
            Some((response::encode_json_line(&message), None))
        }))
    }
}

/// Progress of a drill, as sent to the page. Times are in milliseconds since its start.
struct ProgressReporter {
    round: JoinHandle<Result<Report>>,
    progress: Progress,
    began: Instant,
    /// Number of calls that were already sent to the page.
    seen: usize,
    has_sent_clients: bool,
}

impl ProgressReporter {
    fn elapsed_ms(&self, at: Instant) -> f64 {
        let ms = at.saturating_duration_since(self.began).as_secs_f64() * 1000.0;
        (ms * 10.0).round() / 10.0
    }

    /// Returns the progress since the last message.
    fn next_update(&mut self) -> Map<String, Value> {
        let mut message = Map::new();
        let mut add = |name: &str, value: Value| drop(message.insert(name.to_owned(), value));
        add("now", json!(self.elapsed_ms(Instant::now())));
        let clients = self.progress.clients();
        if !self.has_sent_clients && !clients.is_empty() {
            self.has_sent_clients = true;
            let clients = clients.iter();
            let clients = clients.map(|c| json!({"at": c.at, "call": drill::call_label(c.call)}));
            add("clients", clients.collect());
            add("step", json!("Test clients are sending reads and writes"));
        }
        if let Some(at) = self.progress.leader_failed_at() {
            add("ended", json!(self.elapsed_ms(at)));
            add(
                "step",
                json!("The leader is down; checking for lost writes"),
            );
        }
        let samples = self.progress.samples(self.seen);
        self.seen += samples.len();
        let call = |s: &CallSample| {
            let (started, ended) = (self.elapsed_ms(s.started), self.elapsed_ms(s.ended));
            json!([s.client, started, ended, s.result.is_ok()])
        };
        add("calls", samples.iter().map(call).collect());
        message
    }
}
