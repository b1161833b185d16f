//! The swarm's clients, which share a host that no fault strikes: operators, users of registers, a guest,
//! and one who keeps asking what is wrong.

mod features;
mod guest;
mod operator;
mod registers;
/// The random requests of the planner's own simulation.
#[path = "../../../../manager/core/tests/simulation/operator.rs"]
#[allow(clippy::unwrap_used)]
mod requests;
mod volumes;

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial_lazy};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ExplainRequest, WriteRequest, WriteResponse};
use skep_proto::{Code, Error, Result};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::dice::Dice;
use crate::shared_state::{DataLossWaiver, Phase, SharedHandle};
use crate::system::{Millis, now};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const OPERATORS: u64 = 2;
const REGISTER_USERS: u64 = 3;

/// Runs all clients until the process is killed.
pub async fn run(board: SharedHandle, mut dice: Dice) {
    let credentials = loop {
        if let Some(credentials) = board.lock().credentials.clone() {
            break credentials;
        }
        sleep(Duration::from_millis(100)).await;
    };
    let mut client = |name: String| Client {
        name,
        board: board.clone(),
        credentials: credentials.clone(),
        channels: BTreeMap::new(),
        dice: dice.fork(),
        requests: 0,
    };
    for number in 0..OPERATORS {
        tokio::spawn(operator::run(client(format!("o{number}")), number == 0));
    }
    for number in 0..REGISTER_USERS {
        tokio::spawn(registers::run(client(format!("r{number}"))));
    }
    tokio::spawn(guest::run(client("g".to_owned())));
    poll_explain(client("e".to_owned())).await;
}

async fn poll_explain(mut client: Client) {
    loop {
        client.pause(500, 1_000).await;
        let call =
            |mut control: ControlClient<_>, request| async move { control.explain(request).await };
        if let Ok(explanation) = client.call(ExplainRequest::default(), call).await {
            client.board.lock().explanations.push(explanation);
        }
    }
}

/// A client that sends each call to a random manager.
struct Client {
    name: String,
    board: SharedHandle,
    credentials: Credentials,
    channels: BTreeMap<String, Channel>,
    dice: Dice,
    requests: u64,
}

impl Client {
    fn phase(&self) -> Phase {
        self.board.lock().phase
    }

    async fn pause(&mut self, min: Millis, max: Millis) {
        sleep(Duration::from_millis(self.dice.between(min, max))).await;
    }

    /// Returns a name that no other request has.
    fn unique_name(&mut self) -> String {
        self.requests += 1;
        format!("{}-{}", self.name, self.requests)
    }

    async fn call<M, T, F>(
        &mut self,
        message: M,
        call: impl FnOnce(ControlClient<Channel>, Request<M>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let world = self.board.lock().world.clone();
        let managers: Vec<_> = world.managers().flat_map(|node| &node.manager).collect();
        let manager = self.dice.pick(&managers);
        let addr = &manager
            .ok_or_else(|| Error::unavailable("no manager available"))?
            .addr;
        let channel = self.channels.entry(addr.clone()).or_insert_with(|| {
            let trust = ClientTlsMode::Credentials(self.credentials.clone());
            dial_lazy(addr, &trust, &DialOptions::default())
        });
        let mut request = Request::new(message);
        request.set_timeout(CALL_TIMEOUT);
        let called = call(ControlClient::new(channel.clone()), request);
        match timeout(CALL_TIMEOUT, called).await {
            Ok(answer) => Ok(answer?.into_inner()),
            Err(_) => Err(Error::new(Code::Timeout, "request timed out")),
        }
    }

    /// Sends a request once, and records any data that it gives up.
    async fn send(&mut self, verb: Verb) -> Result<WriteResponse> {
        let request_id = self.unique_name();
        if let Some(volume) = volumes::abandoned_volume(&verb).map(str::to_owned) {
            let waiver = DataLossWaiver {
                volume,
                version: None,
            };
            self.board.lock().waivers.insert(request_id.clone(), waiver);
        }
        let request = WriteRequest {
            request_id: request_id.clone(),
            verb: Some(verb),
            ..WriteRequest::default()
        };
        let answer = self.write(request).await;
        let waivers = &mut self.board.lock().waivers;
        match (&answer, waivers.get_mut(&request_id)) {
            (Ok(response), Some(waiver)) => waiver.version = Some(response.version),
            (Err(error), _) if matches!(error.code(), Code::Precondition | Code::NotFound) => {
                waivers.remove(&request_id);
            }
            _ => {}
        }
        answer
    }

    async fn write(&mut self, request: WriteRequest) -> Result<WriteResponse> {
        let began = now();
        let call =
            |mut control: ControlClient<_>, request| async move { control.write(request).await };
        let response = self.call(request, call).await?;
        let mut board = self.board.lock();
        board.written_at = board.written_at.max(began);
        Ok(response)
    }
}
