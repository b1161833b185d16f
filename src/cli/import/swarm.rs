//! Client of a Docker Swarm, through the engine of one of its managers.

use std::collections::BTreeSet;
use std::path::Path;

use hyper::Method;
use hyper::body::Bytes;
use serde_json::{Map, Value, json};
use skep_client::engine::Engine;
use skep_docker::import::plan::{DockerObjects, str_at_pointer};
use skep_docker::import::takeover::array_at_pointer;
use skep_docker::import::takeover::old::SourceSwarm;
use skep_proto::{Code, Error, Result};

/// Attempts to update a service that changes in between; Docker's own status updates count as changes.
const UPDATE_ATTEMPTS: usize = 10;

#[derive(Debug)]
pub struct DockerSwarmClient {
    engine: Engine,
    /// Value of `--from-docker`, for error messages.
    socket: String,
}

impl DockerSwarmClient {
    pub fn from_socket(socket: &str) -> Result<Self> {
        let path = match socket.split_once("://") {
            Some(("unix", path)) => path,
            None if socket.starts_with('/') => socket,
            _ => {
                return Err(Error::invalid(
                    "--from-docker",
                    format!("{socket} is not a local socket"),
                )
                .hint(
                    "forward a remote socket with ssh -L /tmp/docker.sock:/var/run/docker.sock \
                     HOST, then use --from-docker unix:///tmp/docker.sock",
                ));
            }
        };
        Ok(Self {
            engine: Engine::from_socket(Path::new(path)),
            socket: socket.to_owned(),
        })
    }

    /// Sends a request, with a body unless that is null. Returns the body of a successful response.
    pub async fn send(&self, method: Method, target: &str, body: &Value) -> Result<Bytes> {
        let response = match body {
            Value::Null => self.engine.send_without_body(method, target).await?,
            body => {
                self.engine
                    .send_long_running(method, target, body.to_string().into())
                    .await?
            }
        };
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let status = response.status();
        let message = body
            .get("message")
            .and_then(Value::as_str)
            .unwrap_or(status.as_str());
        let code = match status {
            hyper::StatusCode::NOT_FOUND => Code::NotFound,
            _ if message.contains("out of sequence") => Code::OutOfSequence,
            _ => Code::Precondition,
        };
        Err(Error::new(code, format!("{}: {message}", self.socket)))
    }

    pub async fn get(&self, target: &str) -> Result<Value> {
        self.parse_response(&self.send(Method::GET, target, &Value::Null).await?)
    }

    pub async fn post(&self, target: &str, body: &Value) -> Result<Value> {
        self.parse_response(&self.send(Method::POST, target, body).await?)
    }

    fn parse_response(&self, body: &[u8]) -> Result<Value> {
        let invalid = |_| {
            Error::precondition(format!(
                "{}: Docker's response is not valid JSON",
                self.socket
            ))
        };
        serde_json::from_slice(body).map_err(invalid)
    }

    async fn list(&self, target: &str) -> Result<Vec<Value>> {
        match self.get(target).await? {
            Value::Array(items) => Ok(items),
            _ => Err(Error::precondition(format!(
                "{}: the response to GET {target} is not a list",
                self.socket
            ))),
        }
    }

    async fn list_tasks_filtered(&self, key: &str, values: &[&str]) -> Result<Vec<Value>> {
        let values = values
            .iter()
            .map(|value| ((*value).to_owned(), true.into()));
        let filters = json!({ key: values.collect::<Map<_, _>>() }).to_string();
        let filters: String = form_urlencoded::byte_serialize(filters.as_bytes()).collect();
        self.list(&format!("/tasks?filters={filters}")).await
    }

    /// Lists the tasks of the services with these ids.
    pub async fn list_service_tasks(&self, services: &[&str]) -> Result<Vec<Value>> {
        self.list_tasks_filtered("service", services).await
    }

    /// Reads all objects of the swarm, and its tasks.
    pub async fn fetch_objects_and_tasks(&self) -> Result<(DockerObjects, Vec<Value>)> {
        let services = self.list("/services").await?;
        let mut networks = self.list("/networks").await?;
        // Services may use networks of the engine itself, which are listed under other ids.
        for id in attached_network_ids(&services) {
            if networks
                .iter()
                .any(|network| str_at_pointer(network, "/Id") == id)
            {
                continue;
            }
            match self.get(&format!("/networks/{id}?scope=swarm")).await {
                Ok(network) => networks.push(network),
                Err(error) if error.code() == Code::Unavailable => return Err(error),
                Err(_) => {}
            }
        }
        let objects = DockerObjects {
            services,
            configs: self.list("/configs").await?,
            secrets: self.list("/secrets").await?,
            networks,
            nodes: self.list("/nodes").await?,
        };
        Ok((objects, self.list("/tasks").await?))
    }

    /// Reads all that a takeover needs to know.
    pub async fn fetch_snapshot(&self) -> Result<SourceSwarm> {
        let (objects, tasks) = self.fetch_objects_and_tasks().await?;
        Ok(SourceSwarm {
            settings: self.get("/swarm").await?,
            attachments: self.list_tasks_filtered("runtime", &["attachment"]).await?,
            ..SourceSwarm::new(objects, tasks)?
        })
    }

    /// Replaces the spec of a service by what `edit` makes of it.
    pub async fn update_service(&self, id: &str, edit: impl Fn(&Value) -> Value) -> Result<()> {
        let mut attempts = 0;
        loop {
            let service = self.get(&format!("/services/{id}")).await?;
            let version = service
                .pointer("/Version/Index")
                .and_then(Value::as_u64)
                .unwrap_or(0);
            let spec = service.get("Spec").unwrap_or(&Value::Null);
            let edited = edit(spec);
            if edited == *spec {
                return Ok(());
            }
            attempts += 1;
            match self
                .post(&format!("/services/{id}/update?version={version}"), &edited)
                .await
            {
                Err(error) if error.code() == Code::OutOfSequence && attempts < UPDATE_ATTEMPTS => {
                }
                result => return result.map(drop),
            }
        }
    }
}

/// Returns the ids of the networks that services use.
fn attached_network_ids(services: &[Value]) -> BTreeSet<String> {
    let networks = services
        .iter()
        .flat_map(|s| array_at_pointer(s, "/Spec/TaskTemplate/Networks"));
    networks
        .filter_map(|network| network.get("Target")?.as_str())
        .filter(|id| id.chars().all(|c| c.is_ascii_alphanumeric()))
        .map(str::to_owned)
        .collect()
}
