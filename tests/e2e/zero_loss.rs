//! A load balancer that discovers a service's tasks through the swarm's API loses no request
//! during a rolling update and the drain of a host.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::lab::{IMAGE, Lab};
use crate::view::{CONVERGE, TaskRow};
use crate::wait::eventually;

const PORT: u16 = 8080;
const CLIENTS: usize = 4;
/// Timeout of a connection; a slower one counts as lost.
pub const PATIENCE: Duration = Duration::from_secs(3);
/// Timeout of an answer on an open connection. A busy machine may keep a server waiting for its
/// processor, but not the kernel that connects.
pub const ANSWERED: Duration = Duration::from_secs(10);
/// Pause between two requests of a client. More of them would take the processor from the hosts.
pub const PAUSE: Duration = Duration::from_millis(15);
/// Pause between two looks at the swarm's tasks. Old ones serve for much longer.
const LOOK: Duration = Duration::from_millis(100);

/// Continuous requests to the current list of backends.
struct Load {
    hosts: Arc<Mutex<Vec<SocketAddr>>>,
    answered: Arc<AtomicU64>,
    lost: Arc<Mutex<Vec<String>>>,
    end: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(hosts: Vec<SocketAddr>) -> Self {
        let mut load = Self {
            hosts: Arc::new(Mutex::new(hosts)),
            answered: Arc::default(),
            lost: Arc::default(),
            end: Arc::default(),
            clients: Vec::new(),
        };
        for first in 0..CLIENTS {
            let (hosts, answered) = (load.hosts.clone(), load.answered.clone());
            let (lost, end) = (load.lost.clone(), load.end.clone());
            load.clients.push(std::thread::spawn(move || {
                let mut turn = first;
                while !end.load(Ordering::Relaxed) {
                    turn += 1;
                    let host = {
                        let hosts = hosts.lock();
                        hosts[turn % hosts.len()]
                    };
                    match get(host) {
                        Ok(()) => drop(answered.fetch_add(1, Ordering::Relaxed)),
                        Err(why) => lost.lock().push(format!("{host}: {why}")),
                    }
                    std::thread::sleep(PAUSE);
                }
            }));
        }
        load
    }

    /// Replaces the list of backends.
    fn point_at(&self, hosts: Vec<SocketAddr>) {
        // Like a load balancer, keeps the last backends if the new list is empty.
        if !hosts.is_empty() {
            *self.hosts.lock() = hosts;
        }
    }

    fn end(self) -> (u64, Vec<String>) {
        self.end.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().unwrap();
        }
        let lost = self.lost.lock().clone();
        (self.answered.load(Ordering::Relaxed), lost)
    }
}

fn get(host: SocketAddr) -> Result<(), String> {
    let told = |what: &str, e: std::io::Error| format!("{what}: {e}");
    let mut stream = TcpStream::connect_timeout(&host, PATIENCE).map_err(|e| told("connect", e))?;
    stream
        .set_read_timeout(Some(ANSWERED))
        .map_err(|e| told("timeout", e))?;
    stream
        .write_all(b"GET / HTTP/1.0\r\n\r\n")
        .map_err(|e| told("write", e))?;
    let mut answer = Vec::new();
    stream
        .read_to_end(&mut answer)
        .map_err(|e| told("read", e))?;
    let text = String::from_utf8_lossy(&answer);
    match text.split_whitespace().nth(1) {
        Some("200") => Ok(()),
        _ => Err(format!("{text:?}")),
    }
}

/// Returns the addresses of tasks that run and are desired to run.
fn backends(lab: &Lab, running: &[TaskRow]) -> Vec<SocketAddr> {
    lab.hosts()
        .filter(|h| running.iter().any(|t| t.node == lab.name(*h)))
        .map(|h| SocketAddr::new(lab.ip(h).parse().unwrap(), PORT))
        .collect()
}

/// Runs `skep` on host 1 while the load follows the swarm, until the command has ended and
/// the running tasks are `settled`.
fn during(lab: &Lab, load: &Load, args: &[&str], settled: impl Fn(&[TaskRow]) -> bool) {
    std::thread::scope(|scope| {
        let command = scope.spawn(|| lab.skep(1, args));
        let start = Instant::now();
        loop {
            let is_over = command.is_finished();
            let running = lab.running(1, "web").unwrap_or_default();
            load.point_at(backends(lab, &running));
            if is_over && settled(&running) {
                break;
            }
            assert!(start.elapsed() < 3 * CONVERGE, "{args:?} takes too long");
            std::thread::sleep(LOOK);
        }
        command.join().unwrap().expect_ok("it is done");
    });
}

#[test]
fn an_update_and_a_drain_lose_no_request() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    let port = format!("published={PORT},target=80,mode=host");
    lab.create(
        "web",
        2,
        &[
            "--publish",
            &port,
            "--update-order",
            "start-first",
            "--update-monitor",
            "1s",
            "--drain-period",
            "6s",
            "--health-http",
            "80",
            "--health-interval",
            "500ms",
            "--health-start-period",
            "30s",
        ],
    );
    let first = eventually(CONVERGE, "two hosts answer", || {
        let hosts = backends(&lab, &lab.running(1, "web")?);
        if hosts.len() != 2 {
            return Err(format!("{hosts:?}"));
        }
        hosts.iter().try_for_each(|h| get(*h)).map(|()| hosts)
    });
    let load = Load::start(first);
    let two_run = |running: &[TaskRow]| running.len() == 2;
    let update = ["service", "update", "--force", "web"];
    during(&lab, &load, &update, two_run);

    let on = lab.until_running(1, "web", 2).remove(0).node;
    let drain = ["node", "update", "--availability", "drain", "--wait", &on];
    let gone = |running: &[TaskRow]| running.len() == 2 && running.iter().all(|t| t.node != on);
    during(&lab, &load, &drain, gone);
    let (answered, lost) = load.end();
    assert!(lost.is_empty(), "{} of {answered}: {lost:#?}", lost.len());
    assert!(answered > 500, "only {answered} requests were made");
    eprintln!("{answered} requests answered, none lost, of {IMAGE}");
}
