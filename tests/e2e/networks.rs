//! Overlay networks and published ports: tasks reach each other on all hosts, and clients
//! reach a published port through any host.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::lab::Lab;
use crate::networks_ip6::published_ports_are_served_by_ipv6_to_hosts_too;
use crate::view::{CONVERGE, Container, PATIENT};
use crate::wait::eventually;

/// Answer of the tests' web server: its own name, and the client's address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Answer {
    pub task: String,
    pub client: String,
}

fn answer(page: &str) -> Result<Answer, String> {
    let line = page.lines().find(|line| line.starts_with("Hello from "));
    let mut words = line.ok_or_else(|| page.to_owned())?.split(' ');
    Ok(Answer {
        task: words.nth(2).unwrap_or_default().to_owned(),
        client: words.nth(1).unwrap_or_default().to_owned(),
    })
}

const PAGE: &str = "/cgi-bin/index.cgi";

/// Sends a request from this machine, as an external client.
pub fn ask(addr: &str) -> Result<Answer, String> {
    ask_within(addr, Duration::from_secs(2))
}

/// Sends a request from this machine, with the given timeout.
pub fn ask_within(addr: &str, timeout: Duration) -> Result<Answer, String> {
    let addr: SocketAddr = addr.parse().unwrap();
    let page = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&addr, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        write!(stream, "GET {PAGE} HTTP/1.0\r\n\r\n")?;
        let mut page = String::new();
        stream.read_to_string(&mut page)?;
        Ok(page)
    };
    answer(&page().map_err(|e| format!("{addr}: {e}"))?)
}

impl Lab {
    /// Sends a request from within a container.
    pub fn ask_from(&self, container: &Container, server: &str) -> Result<Answer, String> {
        self.ask_from_within(container, server, Duration::from_secs(2))
    }

    /// Sends a request from within a container, with the given timeout.
    pub fn ask_from_within(
        &self,
        container: &Container,
        server: &str,
        timeout: Duration,
    ) -> Result<Answer, String> {
        let seconds = timeout.as_secs();
        let ask = format!(
            "printf 'GET {PAGE} HTTP/1.0\\r\\n\\r\\n' | nc -w {seconds} {server} 80 2>&1; true"
        );
        answer(&self.docker(container.host, &["exec", &container.id, "sh", "-c", &ask]))
    }

    /// Returns a container's IPv4 address on a network, as the engine reports it.
    pub fn addr_on(&self, container: &Container, network: &str) -> String {
        self.said_of(container, network, "IPAddress")
    }

    /// Returns a container's IPv6 address on a network, as the engine reports it.
    pub fn addr6_on(&self, container: &Container, network: &str) -> String {
        self.said_of(container, network, "GlobalIPv6Address")
    }

    fn said_of(&self, container: &Container, network: &str, field: &str) -> String {
        let format = format!("{{{{(index .NetworkSettings.Networks \"{network}\").{field}}}}}");
        let args = ["inspect", "--format", &format, &container.id];
        self.docker(container.host, &args).trim().to_owned()
    }

    /// Creates a service on these networks, whose tasks answer with their names.
    pub fn create_web(&self, name: &str, replicas: usize, flags: &[&str]) -> Vec<Container> {
        let hostname = ["--hostname", "{{.Service.Name}}-{{.Task.Slot}}"];
        self.create(name, replicas, &[&hostname[..], flags].concat());
        let hosts: Vec<usize> = self.hosts().collect();
        self.until_containers(&hosts, name, replicas)
    }

    /// Waits until several consecutive requests to `addr` are answered by exactly `tasks`.
    #[track_caller]
    pub fn until_answered(&self, addr: &str, tasks: &[&str]) {
        let what = format!("{tasks:?} answer at {addr}");
        let client = if addr.starts_with('[') {
            self.gateway6().to_string()
        } else {
            self.gateway()
        };
        eventually(CONVERGE, &what, || {
            let mut seen = BTreeSet::new();
            for _ in 0..tasks.len() * 2 {
                let answer = ask(addr)?;
                if answer.client != client {
                    return Err(format!("the client is not who it is: {answer:?}"));
                }
                seen.insert(answer.task);
            }
            let all = tasks.iter().map(|task| (*task).to_owned()).collect();
            if seen == all {
                Ok(())
            } else {
                Err(format!("{seen:?}"))
            }
        });
    }
}

#[test]
fn networks_and_published_ports_reach_tasks_on_all_hosts() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    a_published_port_is_served_by_every_host_and_shows_the_client(&lab);
    tasks_on_several_hosts_reach_each_other_and_other_networks_do_not(&lab);
}

fn tasks_on_several_hosts_reach_each_other_and_other_networks_do_not(lab: &Lab) {
    lab.ok(1, &["network", "create", "front"]);
    lab.ok(1, &["network", "create", "back"]);
    let web = lab.create_web("inner", 3, &["--network", "front"]);
    let other = lab.create_web("other", 1, &["--network", "back"]);
    let addrs: Vec<String> = web.iter().map(|c| lab.addr_on(c, "front")).collect();
    for from in &web {
        for (to, addr) in web.iter().zip(&addrs) {
            let got = eventually(CONVERGE, "they reach each other", || {
                lab.ask_from(from, addr)
            });
            assert!(
                to.name.starts_with(&got.task.replace('-', ".")),
                "{to:?}: {got:?}"
            );
            assert_eq!(got.client, lab.addr_on(from, "front"));
        }
    }
    let format = "{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}";
    let virtual_addr = lab.ok(1, &["service", "inspect", "--format", format, "inner"]);
    let virtual_addr = virtual_addr.trim().split('/').next().unwrap();
    for from in &web {
        eventually(CONVERGE, "one address for all of them", || {
            let answers: Result<BTreeSet<String>, String> = (0..6)
                .map(|_| lab.ask_from(from, virtual_addr).map(|answer| answer.task))
                .collect();
            let answers = answers?;
            (answers.len() == 3)
                .then_some(())
                .ok_or(format!("{answers:?}"))
        });
    }

    for server in addrs.iter().map(String::as_str).chain([virtual_addr]) {
        let got = lab.ask_from(&other[0], server);
        assert!(got.is_err(), "{server} from another network: {got:?}");
    }
    // Names and addresses follow a replaced task.
    lab.docker(web[0].host, &["kill", &web[0].id]);
    let now = eventually(CONVERGE, "another one took its place", || {
        let now = lab.all_containers("inner");
        let is_new = now.len() == 3 && !now.contains(&web[0]);
        is_new.then_some(now.clone()).ok_or(format!("{now:?}"))
    });
    let new = now.iter().find(|c| !web.contains(c)).unwrap();
    let addr = lab.addr_on(new, "front");
    for from in now.iter() {
        eventually(CONVERGE, "the new one is reached", || {
            lab.ask_from(from, &addr)
        });
    }
}

/// Asks by both families of addresses.
fn a_published_port_is_served_by_every_host_and_shows_the_client(lab: &Lab) {
    // Creates a single task, so that two of the hosts have none.
    let flags = [&["--publish", "8080:80"][..], PATIENT].concat();
    let one = lab.create_web("web", 1, &flags);
    let servers = |host| [lab.ip(host), format!("[{}]", lab.ip6(host))].map(|ip| ip + ":8080");
    let until_all_serve = |tasks: &[&str]| {
        for server in lab.hosts().flat_map(servers) {
            lab.until_answered(&server, tasks);
        }
    };
    until_all_serve(&["web-1"]);

    // Moves the task to another host.
    let from = lab.name(one[0].host);
    lab.ok(1, &["node", "update", "--availability", "drain", &from]);
    eventually(CONVERGE, "it runs elsewhere", || {
        let now = lab.all_containers("web");
        let has_moved = now.len() == 1 && now[0].host != one[0].host;
        has_moved.then_some(()).ok_or(format!("{now:?}"))
    });
    until_all_serve(&["web-1"]);
    lab.ok(1, &["node", "update", "--availability", "active", &from]);
    lab.ok(1, &["service", "scale", "web=3"]);
    let all = ["web-1", "web-2", "web-3"];
    until_all_serve(&all);
    networks_outlast_a_flushed_kernel_and_a_restarted_agent(lab, &all);
    published_ports_are_served_by_ipv6_to_hosts_too(lab, &all);

    lab.ok(1, &["service", "rm", "web"]);
    for server in lab.hosts().flat_map(servers) {
        eventually(CONVERGE, "the port is closed", || match ask(&server) {
            Err(why) if why.contains("refused") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

/// Disturbs host 3, at whose port 8080 `all` tasks answer.
fn networks_outlast_a_flushed_kernel_and_a_restarted_agent(lab: &Lab, all: &[&str]) {
    let third = format!("{}:8080", lab.ip(3));
    let asked = || ask_within(&third, Duration::from_secs(5)).unwrap();
    lab.inside(3, &["nft", "delete", "table", "ip", "skep"]);
    lab.inside(3, &["ip", "link", "del", "skep0"]);
    lab.until_answered(&third, all);

    lab.run(&["kill-daemon", "3"]);
    for _ in 0..6 {
        asked();
    }
    lab.run(&["start-daemon", "3"]);
    for _ in 0..20 {
        asked();
        // Spreads the requests over the two seconds in which the agent takes over.
        std::thread::sleep(Duration::from_millis(100));
    }
    lab.until_answered(&third, all);
}
