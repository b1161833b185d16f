//! Health checks that this host makes itself: connections to a port of a container, which needs no
//! program for them. The engine only knows checks that run in the container.
//!
//! The check is a label of its container, so it goes on when this daemon is restarted.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skep_proto::clock::to_duration;
use skep_proto::v1::HealthCheck;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy, sink};
use tokio::net::TcpStream;
use tokio::sync::broadcast;
use tokio_util::task::AbortOnDropHandle;

use super::port;
use crate::runtime::{ContainerDetails, ContainerPhase, Health};

/// Label of a container with its check.
pub const LABEL_CHECK: &str = "io.skep.health";
/// Defaults, which are the engine's own.
const INTERVAL_NS: i64 = 30_000_000_000;
const TIMEOUT_NS: i64 = 30_000_000_000;
const RETRIES: i64 = 3;
/// Shortest and longest pause before a container has passed for the first time.
const FIRST_PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));
/// Maximum length of the first line of an HTTP response, and of the rest that is read.
const LINE_BYTES_MAX: u64 = 1 << 10;
const REST_BYTES_MAX: u64 = 16 << 10;
/// Longest wait for the end of a response, so that the server is not interrupted.
const REST_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum results that the task controllers have not read yet.
const CHANGES_MAX: usize = 1024;

/// A check by a connection to a port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortCheck {
    port: u16,
    /// Path of an HTTP request; empty: a TCP connection is enough.
    path: String,
    interval_ns: i64,
    timeout_ns: i64,
    retries: i64,
    start_period_ns: i64,
}

impl PortCheck {
    /// Returns the check of a spec; `None` if it is a command that the engine runs.
    pub fn from_spec(check: &HealthCheck) -> Option<Self> {
        let words: Vec<&str> = check.test.iter().map(String::as_str).collect();
        let (port, path) = match words.as_slice() {
            ["HTTP", port, path] => (port, *path),
            ["TCP", port] => (port, ""),
            _ => return None,
        };
        let or = |value: i64, default: i64| if value > 0 { value } else { default };
        Some(Self {
            port: port.parse().ok()?,
            path: path.to_owned(),
            interval_ns: or(check.interval_ns, INTERVAL_NS),
            timeout_ns: or(check.timeout_ns, TIMEOUT_NS),
            retries: or(check.retries, RETRIES),
            start_period_ns: check.start_period_ns.max(0),
        })
    }

    /// Returns the value of the container's label.
    pub fn to_label_value(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Makes the check once. An error says what was wrong.
    async fn run_once(&self, pid: i64) -> Result<(), String> {
        let timeout = to_duration(self.timeout_ns);
        let checked = async {
            let stream = port::connect(pid, self.port).await;
            let stream = stream.map_err(|error| error.to_string())?;
            match self.path.as_str() {
                "" => Ok(()),
                path => http_get(stream, self.port, path).await,
            }
        };
        let checked = tokio::time::timeout(timeout, checked).await;
        checked.unwrap_or_else(|_| Err(format!("port {}: timed out after {timeout:?}", self.port)))
    }
}

/// Requests a path, and fails on an error status.
async fn http_get(stream: TcpStream, port: u16, path: &str) -> Result<(), String> {
    let what = format!("GET {path} on port {port}");
    let broken = |error: std::io::Error| format!("{what}: {error}");
    let mut stream = BufReader::new(stream);
    let head = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost:{port}\r\nUser-Agent: skep-probe\r\n\
         Accept: */*\r\nConnection: close\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.map_err(broken)?;
    let mut line = Vec::new();
    let mut first = (&mut stream).take(LINE_BYTES_MAX);
    first.read_until(b'\n', &mut line).await.map_err(broken)?;
    let line = String::from_utf8_lossy(&line);
    let mut words = line.split_ascii_whitespace();
    let is_http = words.next().is_some_and(|word| word.starts_with("HTTP/"));
    let status = words.next().and_then(|word| word.parse::<u16>().ok());
    let status = status
        .filter(|_| is_http)
        .ok_or_else(|| format!("{what}: the response is not HTTP"))?;
    let mut rest = stream.take(REST_BYTES_MAX);
    let _ = tokio::time::timeout(REST_TIMEOUT, copy(&mut rest, &mut sink())).await;
    match status {
        200..400 => Ok(()),
        status => Err(format!("{what}: status {status}")),
    }
}

/// Results of a container's checks so far.
#[derive(Debug, Default)]
struct CheckHistory {
    has_passed: bool,
    /// Consecutive failures since it passed.
    failures: i64,
}

impl CheckHistory {
    /// Adds a result. Until the first success, time decides, because the checks are more frequent
    /// then.
    fn record_result(&mut self, check: &PortCheck, has_passed: bool, age: Duration) -> Health {
        let patience = check.interval_ns.saturating_mul(check.retries);
        let patience = to_duration(check.start_period_ns.saturating_add(patience));
        self.failures = if has_passed { 0 } else { self.failures + 1 };
        self.has_passed |= has_passed;
        if self.has_passed && self.failures < check.retries {
            Health::Healthy
        } else if !self.has_passed && age < patience {
            Health::Starting
        } else {
            Health::Unhealthy
        }
    }

    fn next_delay(&self, check: &PortCheck, age: Duration) -> Duration {
        let interval = to_duration(check.interval_ns);
        if self.has_passed {
            interval
        } else {
            interval.min((age / 4).clamp(FIRST_PAUSES.0, FIRST_PAUSES.1))
        }
    }
}

/// Newest result with the output of a failure.
type LatestProbeResult = Arc<Mutex<(Health, String)>>;

#[derive(Debug)]
struct Probe {
    pid: i64,
    latest: LatestProbeResult,
    work: AbortOnDropHandle<()>,
}

/// Running checks by the ids of their containers.
#[derive(Debug)]
pub struct HealthProbes {
    running: Mutex<HashMap<String, Probe>>,
    changes: broadcast::Sender<String>,
}

impl Default for HealthProbes {
    fn default() -> Self {
        Self {
            running: Mutex::default(),
            changes: broadcast::Sender::new(CHANGES_MAX),
        }
    }
}

impl HealthProbes {
    /// Subscribes to the ids of tasks whose health changes.
    pub fn subscribe_to_changes(&self) -> broadcast::Receiver<String> {
        self.changes.subscribe()
    }

    /// Adds the result of the check in `label` to the view of its container. Begins the check if
    /// the container runs, and ends it if it has exited.
    pub fn update_container_health(
        &self,
        view: &mut ContainerDetails,
        label: Option<&str>,
        is_paused: bool,
    ) {
        let Some(check) = label.and_then(|label| serde_json::from_str::<PortCheck>(label).ok())
        else {
            return;
        };
        let mut running = self.running.lock();
        // A container that was started again has another process, and gets a new check.
        running.retain(|id, probe| {
            !probe.work.is_finished() && (*id != view.id || probe.pid == view.pid)
        });
        if view.phase != ContainerPhase::Running {
            running.remove(&view.id);
            return;
        }
        let probe = running.entry(view.id.clone()).or_insert_with(|| {
            let latest = LatestProbeResult::new(Mutex::new((Health::Starting, String::new())));
            let (task_id, changes) = (view.task_id.clone(), self.changes.clone());
            let work =
                run_port_checks_until_exit(check, view.pid, latest.clone(), task_id, changes);
            Probe {
                pid: view.pid,
                latest,
                work: AbortOnDropHandle::new(tokio::spawn(work)),
            }
        });
        (view.health, view.health_output) = probe.latest.lock().clone();
        if is_paused && view.health == Health::Unhealthy {
            // It cannot answer, for example while its volumes are copied.
            view.health = Health::Healthy;
        }
    }
}

/// Checks a container until its process has ended.
async fn run_port_checks_until_exit(
    check: PortCheck,
    pid: i64,
    latest: LatestProbeResult,
    task_id: String,
    changes: broadcast::Sender<String>,
) {
    let process = format!("/proc/{pid}");
    let (start, mut record) = (Instant::now(), CheckHistory::default());
    while Path::new(&process).exists() {
        let result = check.run_once(pid).await;
        let health = record.record_result(&check, result.is_ok(), start.elapsed());
        let now = (health, result.err().unwrap_or_default());
        let old = std::mem::replace(&mut *latest.lock(), now);
        // An unhealthy one is told again, because it may have been paused.
        if old.0 != health || health == Health::Unhealthy {
            // Without a subscriber, the containers are inspected once there is one.
            let _ = changes.send(task_id.clone());
        }
        tokio::time::sleep(record.next_delay(&check, start.elapsed())).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn check(test: &[&str]) -> Option<PortCheck> {
        PortCheck::from_spec(&HealthCheck {
            test: test.iter().map(|&word| word.to_owned()).collect(),
            interval_ns: 10_000_000_000,
            start_period_ns: 5_000_000_000,
            ..HealthCheck::default()
        })
    }

    #[test]
    fn commands_are_left_to_the_engine() {
        assert_eq!(check(&["CMD", "true"]), None);
        assert_eq!(check(&["CMD-SHELL", "true"]), None);
        assert_eq!(check(&["NONE"]), None);
        assert_eq!(check(&["HTTP", "http", "/"]), None);
        let http = check(&["HTTP", "80", "/health"]).unwrap();
        assert_eq!((http.port, http.retries), (80, 3));
        assert_eq!(
            serde_json::from_str::<PortCheck>(&http.to_label_value()).unwrap(),
            http,
            "after a restart"
        );
    }

    #[test]
    fn probe_allows_a_start_period_and_retries() {
        let check = check(&["TCP", "80"]).unwrap();
        let at = Duration::from_secs;
        let mut record = CheckHistory::default();
        assert_eq!(record.record_result(&check, false, at(1)), Health::Starting);
        assert_eq!(
            record.record_result(&check, false, at(34)),
            Health::Starting
        );
        assert_eq!(
            record.record_result(&check, false, at(35)),
            Health::Unhealthy
        );
        let mut record = CheckHistory::default();
        assert!(
            record.next_delay(&check, at(0)) < at(1) && record.next_delay(&check, at(9)) == at(1)
        );
        assert_eq!(record.record_result(&check, true, at(2)), Health::Healthy);
        assert_eq!(record.next_delay(&check, at(2)), at(10));
        assert_eq!(record.record_result(&check, false, at(99)), Health::Healthy);
        assert_eq!(record.record_result(&check, false, at(99)), Health::Healthy);
        assert_eq!(
            record.record_result(&check, false, at(99)),
            Health::Unhealthy
        );
    }

    /// Returns the result of a request to a server that answers with `answer`.
    async fn asked(answer: &'static str) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = vec![0; 512];
            let length = stream.read(&mut asked).await.unwrap();
            assert!(asked[..length].starts_with(b"GET /ready?x=1 HTTP/1.1\r\n"));
            stream.write_all(answer.as_bytes()).await.unwrap();
        };
        let ask = async {
            let stream = TcpStream::connect(addr).await.unwrap();
            http_get(stream, 80, "/ready?x=1").await
        };
        tokio::join!(serve, ask).1
    }

    #[tokio::test]
    async fn http_status_decides_probe_result() {
        assert_eq!(asked("HTTP/1.1 204 No Content\r\n\r\n").await, Ok(()));
        assert_eq!(asked("HTTP/1.0 302 Found\r\n\r\n").await, Ok(()));
        let failed = asked("HTTP/1.1 503 Service Unavailable\r\n\r\nwait").await;
        assert!(failed.unwrap_err().ends_with("status 503"));
        for odd in ["", "SSH-2.0-x 200\r\n", "HTTP/1.1 \r\n"] {
            assert!(asked(odd).await.unwrap_err().contains("not HTTP"), "{odd}");
        }
    }
}
