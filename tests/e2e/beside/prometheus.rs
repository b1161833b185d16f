//! Prometheus' service discovery finds the tasks, services and nodes of Skep with the same
//! labels as those of Docker Swarm.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::plain::Plain;
use super::{Beside, Side};
use crate::docker::at;
use crate::lab::IMAGE;
use crate::view::CONVERGE;
use crate::wait::eventually;

const PORT: u16 = 9090;
const ROLES: &[&str] = &["tasks", "services", "nodes"];

/// A Prometheus that discovers both swarms, until dropped.
struct Prometheus {
    child: Child,
    address: String,
    folder: tempfile::TempDir,
}

impl Prometheus {
    fn over(beside: &Beside) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let jobs = [Side::Swarm, Side::Skep].into_iter().flat_map(|side| {
            let host = format!("unix://{}", beside.socket(side, 1));
            ROLES.iter().map(move |role| {
                let found = json!({ "host": host, "role": role, "refresh_interval": "1s" });
                json!({ "job_name": job(side, role), "dockerswarm_sd_configs": [found] })
            })
        });
        let config = json!({ "scrape_configs": jobs.collect::<Vec<_>>() });
        let file = folder.path().join("prometheus.yml");
        std::fs::write(&file, config.to_string()).unwrap();
        let address = format!("{}:{PORT}", beside.lab.gateway());
        let log = std::fs::File::create(folder.path().join("log")).unwrap();
        let child = Command::new("prometheus")
            .arg(format!("--config.file={}", file.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                folder.path().join("data").display()
            ))
            .arg(format!("--web.listen-address={address}"))
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("deploy/prepare --tests installs prometheus");
        Self {
            child,
            address,
            folder,
        }
    }

    /// Returns the labels of each discovered target, by job.
    fn targets(&self) -> Result<BTreeMap<String, Vec<Value>>, String> {
        let said = get(&self.address, "/api/v1/targets").map_err(|e| {
            let log = std::fs::read_to_string(self.folder.path().join("log"));
            format!("{e}: {}", log.unwrap_or_default())
        })?;
        let said: Value = serde_json::from_str(&said).map_err(|e| format!("{e}: {said}"))?;
        let mut found: BTreeMap<String, Vec<Value>> = BTreeMap::new();
        for target in said["data"]["activeTargets"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let job = target["scrapePool"].as_str().unwrap_or_default();
            let labels = target["discoveredLabels"].clone();
            found.entry(job.to_owned()).or_default().push(labels);
        }
        Ok(found)
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn job(side: Side, role: &str) -> String {
    format!("{side:?} {role}")
}

fn get(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
    Ok(body.to_owned())
}

/// Creates the same services in both swarms.
fn fill(socket: &str) {
    let create = |name: &str, flags: &[&str]| {
        let begin = [
            "service",
            "create",
            "--detach",
            "--no-resolve-image",
            "--name",
            name,
        ];
        at(socket, &[&begin[..], flags, &[IMAGE]].concat());
    };
    at(
        socket,
        &[
            "network", "create", "--driver", "overlay", "--label", "a=b", "back",
        ],
    );
    let web = [
        "--replicas=2",
        "--network=back",
        "--publish=8080:80",
        "--label=tier=front",
    ];
    create(
        "web",
        &[&web[..], &["--container-label=made.by=us"]].concat(),
    );
    create(
        "open",
        &[
            "--mode=global",
            "--publish=published=8081,target=81,mode=host",
        ],
    );
    create(
        "closed",
        &["--network=back", "--constraint=node.role==manager"],
    );
    create("alone", &[]);
}

#[test]
fn prometheus_discovery_matches_docker_swarm() {
    let Some(beside) = Beside::new() else { return };
    beside.form();
    for side in [Side::Swarm, Side::Skep] {
        fill(&beside.socket(side, 1));
    }
    let prometheus = Prometheus::over(&beside);
    let plain = |side| Plain::new(&beside, side);
    let (swarm, skep) = (plain(Side::Swarm), plain(Side::Skep));
    eventually(CONVERGE * 3, "both are found by the same labels", || {
        let targets = prometheus.targets()?;
        for role in ROLES {
            let shown = |side: Side, plain: &Plain| {
                let found = targets.get(&job(side, role));
                // Both keep a task that a busy engine failed to start, beside its successor.
                let is_current = |labels: &&Value| {
                    let desired = labels.get("__meta_dockerswarm_task_desired_state");
                    desired.is_none_or(|desired| desired == "running")
                };
                let found = found.into_iter().flatten().filter(is_current);
                let mut found: Vec<String> = found
                    .map(|labels| {
                        let mut labels = labels.clone();
                        labels["job"] = Value::Null;
                        // The assignment of slots to nodes is random.
                        if let Some(slot) = labels.get_mut("__meta_dockerswarm_task_slot") {
                            *slot = json!(slot != "0");
                        }
                        plain.text(&serde_json::to_string_pretty(&labels).unwrap())
                    })
                    .collect();
                found.sort();
                found
            };
            let (swarm, skep) = (shown(Side::Swarm, &swarm), shown(Side::Skep, &skep));
            if swarm.is_empty() || swarm != skep {
                return Err(format!(
                    "{role}: Docker Swarm has\n{}\nand Skep\n{}",
                    swarm.join("\n"),
                    skep.join("\n")
                ));
            }
        }
        Ok(())
    });
}
