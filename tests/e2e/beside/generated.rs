//! Sends the same generated requests to Docker Swarm and to Skep, and expects the same JSON back.
//!
//! Specs are made of the values in `settings.txt`; `intended.txt` lists what may differ. `SKEP_SEED`
//! selects other requests.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::api::{Api, text};
use super::differences::{Allowed, unlisted};
use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Number of generated services, and of updates for each.
const SERVICES: usize = 30;
const UPDATES: usize = 4;
/// Time for Docker Swarm to allocate what a request asks for.
const SETTLE: Duration = Duration::from_secs(30);
/// Path of the generated service.
const SERVICE: &str = "/services/made";
/// Host with Docker Swarm, and host with Skep.
const SWARM: usize = 1;
const SKEP: usize = 2;

/// Returns the lines of a file beside this one, without comments.
fn lines_of(name: &str) -> Vec<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/beside");
    let all = std::fs::read_to_string(folder.join(name)).unwrap();
    let lines = all.lines().filter(|l| !l.is_empty() && !l.starts_with('#'));
    lines.map(str::to_owned).collect()
}

/// Sets a value in a spec, as a line of `settings.txt` says.
fn set(spec: &mut Value, setting: &str) {
    let (path, value) = setting.split_once(' ').unwrap();
    let path = path.replace("C/", "T/ContainerSpec/");
    let path = path.replace("T/", "TaskTemplate/");
    let field = path.split('/').fold(spec, |value, key| &mut value[key]);
    *field = serde_json::from_str(value).unwrap();
}

/// Both swarms.
struct Pair {
    lab: Lab,
    swarm: Api,
    skep: Api,
    intended: Vec<Allowed>,
    /// Number of answers that differed in other ways.
    differences: Cell<usize>,
}

impl Pair {
    /// Creates both swarms through Docker's API, each with two networks, a secret and a config.
    fn new(lab: Lab) -> Self {
        let [swarm, skep] = [(SWARM, "engine"), (SKEP, "docker-sock")].map(|(host, socket)| {
            let mut api = Api::new(lab.named(socket, host));
            let init = json!({"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": lab.ip(host)});
            let node = text(&api.post("/swarm/init", &init));
            api.names.insert("node".into(), node);
            api.names.insert("host".into(), lab.name(host));
            let ingress = eventually(CONVERGE, "there is an ingress network", || {
                let found = api.get("/networks/ingress");
                found["Id"].as_str().map(str::to_owned).ok_or(found.clone())
            });
            api.names.insert("ingress".into(), ingress);
            let back = json!({"Name": "back", "Driver": "overlay", "IPAM": {"Driver": "default"}});
            let subnet = json!({"Subnet": "10.77.0.0/24", "Gateway": "10.77.0.1"});
            let front = json!({
                "Name": "front", "Driver": "overlay", "Attachable": true, "Labels": {"a": "b"},
                "IPAM": {"Driver": "default", "Config": [subnet]},
            });
            for (kind, id, spec) in [
                ("networks", "Id", back),
                ("networks", "Id", front),
                ("secrets", "ID", json!({"Name": "key", "Data": "YQ=="})),
                ("configs", "ID", json!({"Name": "motd", "Data": "YQ=="})),
            ] {
                let made = api.post(&format!("/{kind}/create"), &spec);
                api.names.insert(text(&spec["Name"]), text(&made[id]));
            }
            api
        });
        let intended = lines_of("intended.txt").into_iter();
        Self {
            lab,
            swarm,
            skep,
            intended: intended.map(|l| Allowed::parse(&l).unwrap()).collect(),
            differences: Cell::new(0),
        }
    }

    fn both(&self) -> [&Api; 2] {
        [&self.swarm, &self.skep]
    }

    /// Waits until `read` returns the same for both swarms, and records the differences if it does not.
    fn same(&self, what: &str, read: impl Fn(&Api) -> Value) {
        let intended: Vec<&Allowed> = self.intended.iter().collect();
        // Once the test has failed, it only collects further differences.
        let patience = if self.differences.get() == 0 {
            SETTLE
        } else {
            SETTLE / 30
        };
        let began = Instant::now();
        let found = eventually(CONVERGE, "the comparison ends", || {
            let [swarm, skep] = self.both().map(|api| api.lines(&read(api)));
            let found = unlisted(&swarm, &skep, &intended).join("\n");
            if found.is_empty() || began.elapsed() >= patience {
                Ok(found)
            } else {
                Err(found)
            }
        });
        if !found.is_empty() {
            self.differences.update(|count| count + 1);
            eprintln!("{what}\n{found}\n");
        }
    }

    fn same_at(&self, path: &str) {
        self.same(path, |api| api.get(path));
    }

    /// Creates a service without tasks from `settings`, and updates it at random.
    fn create_and_update(&self, settings: &[String], all: &[String], rng: &mut StdRng) {
        let mut spec = json!({
            "Name": "made",
            "TaskTemplate": {"ContainerSpec": {"Image": "app:1"}},
            "Mode": {"Replicated": {"Replicas": 0}},
        });
        let plain = spec.clone();
        settings.iter().for_each(|line| set(&mut spec, line));
        let mut history = format!("API {}, create {spec}", self.skep.version);
        for api in self.both() {
            api.post("/services/create", &spec);
        }
        self.same(&history, |api| api.get(SERVICE));
        for _ in 0..UPDATES {
            let step = *Step::ALL.choose(rng).unwrap();
            let setting = all.choose(rng).unwrap();
            history += &format!("\n{step:?}, with {setting}");
            let edit = |spec: &mut Value| match step {
                Step::Change => set(spec, setting),
                Step::Replace => {
                    spec.clone_from(&plain);
                    set(spec, setting);
                }
                Step::Repeat | Step::Rollback => {}
                Step::OwnLabel => spec["Labels"]["own"] = json!("1"),
                Step::OwnRestart => {
                    let count = &mut spec["TaskTemplate"]["ForceUpdate"];
                    *count = json!(count.as_u64().unwrap() + 1);
                }
            };
            let query = match step {
                Step::Rollback => "&rollback=previous",
                _ => "",
            };
            // Only for Docker's clients does an update that changes nothing set the previous spec.
            let has_label = self.skep.get(SERVICE)["Spec"]["Labels"]["own"].is_string();
            if matches!(step, Step::OwnLabel) && has_label {
                continue;
            }
            let status = self.swarm.update(SERVICE, query, edit);
            // Docker Swarm cannot change `Spec.Networks`.
            if status == 501 {
                continue;
            }
            match step {
                Step::OwnLabel => self.own(&["update", "--label-add", "own=1"]),
                Step::OwnRestart => self.own(&["restart"]),
                _ => assert_eq!(self.skep.update(SERVICE, query, edit), status, "{history}"),
            }
            self.same(&history, |api| self.read_updated(api, SERVICE));
        }
        let with_defaults = format!("{SERVICE}?insertDefaults=true");
        self.same(&history, |api| self.read_updated(api, &with_defaults));
        for api in self.both() {
            assert_eq!(api.send("DELETE", SERVICE, &Value::Null).0, 200);
        }
    }

    /// Reads a service that has no tasks and was updated.
    fn read_updated(&self, api: &Api, path: &str) -> Value {
        let mut service = updated(api, path);
        // Only a rollback gives it an update status. If two of Docker Swarm's updaters complete that,
        // the second one finds no rollback in progress, and records an update.
        if std::ptr::eq(api, &self.swarm) && service["UpdateStatus"]["State"] == "completed" {
            service["UpdateStatus"]["State"] = json!("rollback_completed");
            service["UpdateStatus"]["Message"] = json!("rollback completed");
        }
        service
    }

    /// Changes the generated service with Skep's own client.
    fn own(&self, command: &[&str]) {
        let args = [&["service"], command, &["--detach", "made"]].concat();
        self.lab.ok(SKEP, &args);
    }

    /// Runs a task and a standalone container, and compares what a tool on their host reads.
    fn run_containers(&self) {
        let spec = json!({
            "Name": "web",
            "TaskTemplate": {
                "ContainerSpec": {"Image": IMAGE, "Env": ["B=1", "A=2"], "StopGracePeriod": 0},
                "RestartPolicy": {"Condition": "any"},
                "Networks": [{"Target": "front", "Aliases": ["site"]}, {"Target": "back"}],
            },
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8000}]},
        });
        // As tools write it that recreate a container.
        let standalone = json!({
            "Image": IMAGE,
            "HostConfig": {"NetworkMode": "front"},
            "NetworkingConfig": {"EndpointsConfig": {"front": {"NetworkID": "<front>"}}},
        });
        for api in self.both() {
            api.post("/services/create", &spec);
            eventually(CONVERGE, "the task runs", || {
                let tasks = api.get("/tasks");
                let runs = tasks[0]["Status"]["State"] == "running";
                runs.then_some(()).ok_or(tasks)
            });
            api.post("/containers/create?name=box", &standalone);
            api.post("/containers/box/start", &Value::Null);
        }
        for path in ["/tasks", "/services?status=true", "/networks/<back>"] {
            self.same_at(path);
        }
        for (filter, count) in [
            (json!({"is-task": ["true"]}), 1),
            (json!({"is-task": ["false"]}), 1),
            (json!({"network": ["ingress"]}), 1),
            (json!({"network": ["<front>"]}), 2),
        ] {
            self.same(&format!("containers with {filter}"), |api| {
                let filter = filter.to_string().replace("<front>", &api.names["front"]);
                let filter: String = form_urlencoded::byte_serialize(filter.as_bytes()).collect();
                let listed = api.get(&format!("/containers/json?limit={count}&filters={filter}"));
                let listed = listed.as_array().unwrap();
                assert_eq!(listed.len(), count, "{filter}");
                listed.iter().map(|found| networks(api, found)).collect()
            });
        }
    }
}

/// Change of the generated service.
#[derive(Debug, Clone, Copy)]
enum Step {
    /// Changes one setting of the spec that was read.
    Change,
    /// Writes a new spec with one setting.
    Replace,
    /// Writes back what was read.
    Repeat,
    Rollback,
    /// Adds a label; in Skep with its own client.
    OwnLabel,
    /// Forces an update; in Skep with its own client.
    OwnRestart,
}

impl Step {
    const ALL: [Self; 7] = [
        Self::Change,
        Self::Change,
        Self::Replace,
        Self::Repeat,
        Self::Rollback,
        Self::OwnLabel,
        Self::OwnRestart,
    ];
}

/// Reads a service that was updated. In Docker Swarm, its endpoint then depends on its past: it keeps
/// the last mode, and ports and addresses are in the order of their allocation.
fn updated(api: &Api, path: &str) -> Value {
    let mut service = api.get(path);
    let endpoint = service["Endpoint"].take();
    for list in ["Ports", "VirtualIPs"] {
        let items = endpoint[list].as_array().into_iter().flatten();
        let mut items: Vec<String> = items.map(|item| api.lines(item).join(", ")).collect();
        items.sort();
        service["Endpoint"][list] = json!(items);
    }
    service
}

/// Returns a listed container's networks as the list has them, and as a tool finds them that inspects
/// the container and then each of its networks.
fn networks(api: &Api, listed: &Value) -> Value {
    let inspected = api.get(&format!("/containers/{}/json", text(&listed["Id"])));
    let endpoints = inspected["NetworkSettings"]["Networks"].as_object();
    let found = endpoints.unwrap().iter().map(|(name, endpoint)| {
        let network = api.get(&format!("/networks/{}", text(&endpoint["NetworkID"])));
        let fields = ["Id", "Name", "Driver", "Scope", "Ingress", "Attachable"];
        json!({
            "Key": name,
            "Listed": listed["NetworkSettings"]["Networks"][name]["NetworkID"],
            "Network": fields.map(|field| &network[field]),
        })
    });
    json!({"Names": listed["Names"], "Networks": found.collect::<Value>()})
}

#[test]
fn generated_requests_match_docker_swarm_responses() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    let mut pair = Pair::new(lab);
    for path in [
        "/swarm",
        "/nodes",
        "/secrets",
        "/configs/motd",
        "/networks/front",
    ] {
        pair.same_at(path);
    }

    let seed = std::env::var("SKEP_SEED").map_or(38, |seed| seed.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed);
    let mut all = lines_of("settings.txt");
    all.shuffle(&mut rng);
    // Before 1.30, the daemons would ask a registry about each image.
    let newest = pair.swarm.version.clone();
    let versions = ["1.30", "1.40", &newest, &newest];
    for number in 0..SERVICES {
        let version = (*versions.choose(&mut rng).unwrap()).to_owned();
        pair.swarm.version.clone_from(&version);
        pair.skep.version = version;
        // Every setting has its turn, beside some others.
        let mut settings: Vec<String> = (0..rng.random_range(0..8))
            .map(|_| all.choose(&mut rng).unwrap().clone())
            .collect();
        settings.extend(all.iter().skip(number).step_by(SERVICES).cloned());
        pair.create_and_update(&settings, &all, &mut rng);
    }

    pair.swarm.version.clone_from(&newest);
    pair.skep.version = newest;
    pair.run_containers();
    assert_eq!(
        pair.differences.get(),
        0,
        "answers differ, as printed above"
    );
    for allowed in &pair.intended {
        assert!(!allowed.is_idle(), "listed, but nothing differs: {allowed}");
    }
}
