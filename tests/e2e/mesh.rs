//! Ingress load balancing: external clients lose no request while a service is replaced
//! repeatedly, and tasks see their real addresses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::lab::Lab;
use crate::view::CONVERGE;
use crate::wait::eventually;
use crate::zero_loss::{ANSWERED, PATIENCE, PAUSE};

/// Client that connects again for each request, or keeps the connection as long as the server
/// does.
struct Client {
    server: SocketAddr,
    keeps: bool,
    open: Option<BufReader<TcpStream>>,
}

impl Client {
    /// Requests the page. An error is a lost request.
    fn ask(&mut self) -> Result<String, String> {
        let is_open = self.open.is_some();
        let told = |what: &str, e: std::io::Error| format!("{what} (was open: {is_open}): {e}");
        let mut stream = match self.open.take() {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect_timeout(&self.server, PATIENCE);
                let stream = stream.map_err(|e| told("connect", e))?;
                stream.set_read_timeout(Some(ANSWERED)).unwrap();
                stream.set_nodelay(true).unwrap();
                BufReader::new(stream)
            }
        };
        let request = b"GET / HTTP/1.1\r\nHost: mesh\r\n\r\n";
        stream
            .get_mut()
            .write_all(request)
            .map_err(|e| told("write", e))?;
        let (mut length, mut is_last) = (0, false);
        loop {
            let mut line = String::new();
            let read = stream.read_line(&mut line).map_err(|e| told("read", e))?;
            if read == 0 {
                return Err(format!("closed without an answer (was open: {is_open})"));
            }
            match line.trim().split_once(": ") {
                Some(("Content-Length", value)) => length = value.parse().unwrap(),
                Some(("Connection", value)) => is_last = value == "close",
                _ if line == "\r\n" => break,
                _ => {}
            }
        }
        let mut page = vec![0; length];
        stream
            .read_exact(&mut page)
            .map_err(|e| told("read the page", e))?;
        if self.keeps && !is_last {
            self.open = Some(stream);
        }
        Ok(String::from_utf8_lossy(&page).trim().to_owned())
    }
}

/// Continuous requests to a service from several clients.
struct Load {
    answered: Arc<AtomicU64>,
    lost: Arc<Mutex<Vec<String>>>,
    end: Arc<AtomicBool>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts the requests. Every answer has to end with `seen`.
    fn start(server: SocketAddr, seen: &str) -> Self {
        let mut load = Self {
            answered: Arc::default(),
            lost: Arc::default(),
            end: Arc::default(),
            clients: Vec::new(),
        };
        let start = Instant::now();
        for keeps in [false, true, false, true] {
            let (answered, lost) = (load.answered.clone(), load.lost.clone());
            let (end, seen) = (load.end.clone(), seen.to_owned());
            let mut client = Client {
                server,
                keeps,
                open: None,
            };
            load.clients.push(std::thread::spawn(move || {
                while !end.load(Ordering::Relaxed) {
                    let at = start.elapsed();
                    match client.ask() {
                        Ok(page) if page.ends_with(&seen) => {
                            answered.fetch_add(1, Ordering::Relaxed);
                        }
                        other => lost.lock().push(format!("{at:?}: {other:?}")),
                    }
                    std::thread::sleep(PAUSE);
                }
            }));
        }
        load
    }

    fn lost(&self) -> usize {
        self.lost.lock().len()
    }

    /// Returns the number of answered requests. Panics if one was lost.
    #[track_caller]
    fn end(self) -> u64 {
        self.end.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.join().unwrap();
        }
        let lost = self.lost.lock().clone();
        let answered = self.answered.load(Ordering::Relaxed);
        assert!(lost.is_empty(), "{} of {answered}: {lost:#?}", lost.len());
        answered
    }
}

#[test]
fn routing_mesh_works_on_every_host_through_changes() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    datagrams_to_a_published_port_show_their_sender_through_every_host(&lab);
    lab.ok(1, &["service", "rm", "echo"]);
    ten_updates_and_a_drain_lose_no_request_behind_a_published_port(&lab);
}

fn ten_updates_and_a_drain_lose_no_request_behind_a_published_port(lab: &Lab) {
    // No task runs on the host that the clients connect to.
    let flags = ["--publish", "8080:80", "--constraint", "node.role==worker"];
    lab.create_talkers("web", 2, &[], &flags);
    let server: SocketAddr = format!("{}:8080", lab.ip(1)).parse().unwrap();
    let seen = format!("sees {}", lab.gateway());
    let mut first = Client {
        server,
        keeps: false,
        open: None,
    };
    eventually(CONVERGE, "it is published", || first.ask());
    let load = Load::start(server, &seen);
    for n in 0..10 {
        let order = ["start-first", "stop-first"][n % 2];
        let update = [
            "service",
            "update",
            "--force",
            "--update-order",
            order,
            "web",
        ];
        let start = Instant::now();
        lab.ok(1, &update);
        eprintln!("{order}: {:?}, {} lost", start.elapsed(), load.lost());
    }
    let on = lab.until_running(1, "web", 2).remove(0).node;
    lab.ok(
        1,
        &["node", "update", "--availability", "drain", "--wait", &on],
    );
    eventually(CONVERGE, "both run elsewhere", || {
        let running = lab.running(1, "web")?;
        let is_so = running.len() == 2 && running.iter().all(|task| task.node != on);
        is_so.then_some(()).ok_or(format!("{running:?}"))
    });
    let answered = load.end();
    assert!(answered > 1000, "only {answered} requests were made");
    eprintln!("{answered} requests answered, none lost");
}

fn datagrams_to_a_published_port_show_their_sender_through_every_host(lab: &Lab) {
    lab.create_talkers("echo", 1, &[], &["--publish", "5353:80/udp"]);
    for host in lab.hosts() {
        let server = format!("{}:5353", lab.ip(host));
        let ask = || -> std::io::Result<(String, SocketAddr)> {
            // From a new port each time, as another client.
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            socket.set_read_timeout(Some(Duration::from_secs(1)))?;
            socket.send_to(b"?", &server)?;
            let mut answer = [0; 100];
            let (length, from) = socket.recv_from(&mut answer)?;
            Ok((
                String::from_utf8_lossy(&answer[..length]).into_owned(),
                from,
            ))
        };
        let (answer, from) = eventually(CONVERGE, &format!("{server} answers"), ask);
        assert_eq!(answer, format!("echo-1 sees {}", lab.gateway()));
        assert_eq!(from.to_string(), server, "it answers as who was asked");
    }
}
