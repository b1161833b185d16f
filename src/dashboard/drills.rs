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
const TELL_INTERVAL: Duration = Duration::from_millis(80);

/// Lets one drill run at a time.
#[derive(Debug, Clone, Default)]
pub(super) struct DrillRunner(Arc<Mutex<()>>);

/// A request for a drill.
#[derive(Debug, Deserialize)]
pub(super) struct DrillRequest {
    mode: FailureMode,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum FailureMode {
    Kill,
    Stop,
    Cut,
}

impl DrillRunner {
    /// Starts a drill and streams its progress. The drill goes on if the viewer leaves, because it
    /// has to clean up.
    pub async fn run(
        &self,
        client: &Client,
        wanted: &DrillRequest,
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
            mode: match wanted.mode {
                FailureMode::Kill => LeaderFailureMode::Kill,
                FailureMode::Stop => LeaderFailureMode::Stop,
                FailureMode::Cut => LeaderFailureMode::Cut,
            },
            ..Options::default()
        };
        let progress = Progress::default();
        let watched = progress.clone();
        let round = tokio::spawn(async move {
            let _turn = turn;
            drill::run_with_progress(&managers, &options, 1, &watched).await
        });
        let teller = Some(ProgressReporter {
            round,
            progress,
            began: Instant::now(),
            seen: 0,
            is_begun: false,
        });
        Ok(stream::unfold(teller, |teller| async move {
            let mut teller = teller?;
            tokio::time::sleep(TELL_INTERVAL).await;
            let is_over = teller.round.is_finished();
            let mut message = teller.next_update();
            if !is_over {
                return Some((response::encode_json_line(&message), Some(teller)));
            }
            let (name, value) = drill_result_message(teller.round.await);
            message.insert(name.to_owned(), value);
            Some((response::encode_json_line(&message), None))
        }))
    }
}

fn drill_result_message(
    round: Result<Result<Report>, tokio::task::JoinError>,
) -> (&'static str, Value) {
    match round {
        Ok(Ok(report)) => {
            let all = drill::format_json(&[report]);
            let first = all.get("rounds").and_then(|rounds| rounds.get(0));
            ("report", first.cloned().unwrap_or_default())
        }
        Ok(Err(error)) => ("error", error_json(&error)),
        Err(error) => {
            let error = Error::internal(format!("the drill was aborted: {error}"));
            ("error", error_json(&error))
        }
    }
}

/// Progress of a drill, as sent to the page. Times are in milliseconds since its start.
struct ProgressReporter {
    round: JoinHandle<Result<Report>>,
    progress: Progress,
    began: Instant,
    /// Number of calls that were already sent to the page.
    seen: usize,
    is_begun: bool,
}

impl ProgressReporter {
    fn elapsed_ms(&self, at: Instant) -> f64 {
        let ms = at.saturating_duration_since(self.began).as_secs_f64() * 1000.0;
        (ms * 10.0).round() / 10.0
    }

    /// Returns the progress since the last message.
    fn next_update(&mut self) -> Map<String, Value> {
        let mut message = Map::new();
        let mut tell = |name: &str, value: Value| drop(message.insert(name.to_owned(), value));
        tell("now", json!(self.elapsed_ms(Instant::now())));
        let clients = self.progress.clients();
        if !self.is_begun && !clients.is_empty() {
            self.is_begun = true;
            let clients = clients.iter();
            let clients = clients.map(|c| json!({"at": c.at, "call": drill::call_label(c.call)}));
            tell("clients", clients.collect());
            tell("step", json!("Test clients are sending reads and writes"));
        }
        if let Some(at) = self.progress.leader_failed_at() {
            tell("ended", json!(self.elapsed_ms(at)));
            tell(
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
        tell("calls", samples.iter().map(call).collect());
        message
    }
}
