//! Connections to the manager under test, as a stranger, a node or the manager itself.

use std::time::Instant;

use skep_proto::Result;
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::dispatch_client::DispatchClient;
use skep_proto::v1::{
    Availability, GetRequest, Hello, Kind, LeaderMessage, NodeDescription, Resources, StatusBatch,
    TaskReport, TaskStatus, WorkerMessage, leader_message, object, worker_message,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::measure::Daemon;
use crate::lab::Lab;
use crate::view::{CONVERGE, PATIENT};

/// Manager on host 1 of a lab.
pub struct Manager<'a> {
    pub lab: &'a Lab,
    pub daemon: Daemon,
    pub addr: String,
    /// Its own certificate, which may do everything.
    pub credentials: Credentials,
    worker_token: String,
}

/// Returns options with timeouts that a busy machine does not reach.
pub fn patient() -> DialOptions {
    DialOptions {
        connect_timeout: CONVERGE,
        keepalive_interval: CONVERGE,
        keepalive_timeout: CONVERGE,
        user_timeout: CONVERGE,
        ..DialOptions::default()
    }
}

/// Returns the description of a host with this name.
pub fn host(name: &str) -> NodeDescription {
    NodeDescription {
        hostname: name.to_owned(),
        // Without resources, the leader would keep the description that it has.
        resources: Some(Resources::default()),
        ..NodeDescription::default()
    }
}

impl<'a> Manager<'a> {
    pub fn new(lab: &'a Lab) -> Self {
        Self {
            lab,
            daemon: Daemon(lab.run(&["pid", "1", "daemon"]).parse().unwrap()),
            addr: format!("{}:2377", lab.ip(1)),
            credentials: crate::identity::credentials(lab, 1),
            worker_token: lab.token("worker"),
        }
    }

    /// Connects to the cluster's port.
    pub async fn connect(&self, credentials: &Credentials) -> Channel {
        let trust = ClientTlsMode::Credentials(credentials.clone());
        dial(&self.addr, &trust, &patient()).await.unwrap()
    }

    /// Connects to the port for images and volumes.
    pub async fn connect_as_peer(&self, credentials: &Credentials) -> Channel {
        let trust = ClientTlsMode::Credentials(credentials.clone());
        let addr = format!("{}:7946", self.lab.ip(1));
        dial(&addr, &trust, &patient()).await.unwrap()
    }

    /// Returns an object as the manager has stored it.
    pub async fn get(&self, kind: Kind, reference: &str) -> object::Object {
        let request = GetRequest {
            kind: kind.into(),
            reference: reference.to_owned(),
            version: 0,
        };
        let mut control = ControlClient::new(self.connect(&self.credentials).await);
        let answer = control.get(request).await.unwrap();
        answer.into_inner().object.unwrap()
    }

    /// Joins with `token`. Returns the new node's certificate.
    pub async fn join_with(&self, token: &str, said: NodeDescription) -> Result<Credentials> {
        let (addrs, deadline) = ([self.addr.clone()], Instant::now() + CONVERGE);
        let joined =
            skep_worker::identity::join(&addrs, token, Availability::Active, said, deadline);
        Ok(joined.await?.files.credentials().unwrap())
    }

    /// Joins as a worker.
    pub async fn join(&self, said: NodeDescription) -> Result<Credentials> {
        self.join_with(&self.worker_token, said).await
    }

    /// Begins a node's session, and waits for the leader's welcome.
    pub async fn session(&self, node: &Credentials, said: NodeDescription) -> Result<Session> {
        let (up, waiting) = mpsc::channel(1);
        let hello = Hello {
            description: Some(said),
            ..Hello::default()
        };
        let message = Some(worker_message::Message::Hello(hello));
        up.send(WorkerMessage { message }).await.unwrap();
        let mut client = DispatchClient::new(self.connect(node).await);
        let down = client.session(ReceiverStream::new(waiting)).await?;
        let mut down = down.into_inner();
        let term = down.message().await?.unwrap().term;
        Ok(Session {
            up,
            down,
            term,
            sequence: 0,
        })
    }

    /// Joins as a worker, and gets the one task of a new service with the worker's host name. Returns
    /// the session, and the task's id.
    pub async fn worker_with_task(&self, said: NodeDescription) -> (Session, String) {
        let node = self.join(said.clone()).await.unwrap();
        let mut session = self.session(&node, said.clone()).await.unwrap();
        let there = format!("node.hostname=={}", said.hostname);
        let flags = ["--detach", "--no-resolve-image", "--constraint", &there];
        self.lab
            .create(&said.hostname, 1, &[&flags, PATIENT].concat());
        let task_id = session.until(|message| match message {
            leader_message::Message::Assignments(mut new) => Some(new.put.pop()?.task_id),
            _ => None,
        });
        let task_id = task_id.await;
        (session, task_id)
    }

    /// Returns the leader's term, as it tells a new worker.
    pub async fn term(&self) -> u64 {
        let node = self.join(host("witness")).await.unwrap();
        self.session(&node, host("witness")).await.unwrap().term
    }
}

/// Session of a worker that the test plays.
#[derive(Debug)]
pub struct Session {
    up: mpsc::Sender<WorkerMessage>,
    down: Streaming<LeaderMessage>,
    term: u64,
    sequence: u64,
}

impl Session {
    /// Reads the leader's messages until `wanted` takes one.
    async fn until<T>(&mut self, wanted: impl Fn(leader_message::Message) -> Option<T>) -> T {
        let deadline = tokio::time::Instant::now() + CONVERGE;
        loop {
            let next = tokio::time::timeout_at(deadline, self.down.message()).await;
            if let Some(found) = next.unwrap().unwrap().unwrap().message.and_then(&wanted) {
                return found;
            }
        }
    }

    /// Reports a task's status, and waits until the leader has acknowledged it.
    pub async fn report(&mut self, task_id: &str, status: TaskStatus) {
        self.sequence += 1;
        let sequence = self.sequence;
        let reports = vec![TaskReport {
            task_id: task_id.to_owned(),
            status: Some(status),
            place: None,
        }];
        let batch = StatusBatch { sequence, reports };
        let message = Some(worker_message::Message::Statuses(batch));
        self.up.send(WorkerMessage { message }).await.unwrap();
        let acknowledged = self.until(|message| match message {
            leader_message::Message::StatusAck(ack) => (ack.sequence == sequence).then_some(()),
            _ => None,
        });
        acknowledged.await;
    }
}
