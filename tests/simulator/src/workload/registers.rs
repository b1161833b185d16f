//! Uses configs as registers: creates, removes, reads, and compares and sets them, and records every
//! call for the check of linearizability.

use skep_proto::Code;
use skep_proto::objects::Identified;
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    CreateFile, FileSpec, GetRequest, Kind, RemoveFile, UpdateFile, WriteRequest, object,
};

use super::Client;
use crate::history::{Operation, Outcome, Request};
use crate::story;
use crate::system::{SECOND, now};

/// Label that holds a register's value.
const VALUE: &str = "value";
/// Each register is used for this long, which keeps its history short enough to check.
const EPOCH: u64 = 8 * SECOND;
const ATTEMPTS_MAX: usize = 3;

pub(super) async fn run(mut client: Client) {
    // A write that was acknowledged, and the id in its answer.
    let mut earlier: Option<(WriteRequest, String)> = None;
    loop {
        client.pause(20, 600).await;
        let name = format!("register{}-{}", now() / EPOCH, client.dice.roll(2));
        let value = client.unique_name();
        let spec = Some(FileSpec {
            name: name.clone(),
            labels: [(VALUE.to_owned(), value.clone())].into(),
            data: b"x".to_vec(),
            ..FileSpec::default()
        });
        let (kind, reference) = (Kind::Config.into(), name.clone());
        let (request, verb) = match client.dice.roll(10) {
            0..3 => (
                Request::Create(value),
                Verb::CreateFile(CreateFile { kind, spec }),
            ),
            3..5 => (
                Request::Remove,
                Verb::RemoveFile(RemoveFile { kind, reference }),
            ),
            5 => {
                if let Some((request, id)) = earlier.take() {
                    resend_write(&mut client, request, &id).await;
                }
                continue;
            }
            _ => {
                let found = read(&mut client, &name).await;
                let Some((expected, version)) = found.filter(|_| client.dice.percent(60)) else {
                    continue;
                };
                let update = UpdateFile {
                    kind,
                    reference,
                    version,
                    spec,
                    keep_services: false,
                };
                (Request::Swap(expected, value), Verb::UpdateFile(update))
            }
        };
        earlier = write(&mut client, &name, request, verb).await.or(earlier);
    }
}

/// Returns a register's value and version.
async fn read(client: &mut Client, name: &str) -> Option<(String, u64)> {
    let began = client.board.lock().history.tick();
    let request = GetRequest {
        kind: Kind::Config.into(),
        reference: name.to_owned(),
        version: 0,
    };
    let call = |mut control: ControlClient<_>, request| async move { control.get(request).await };
    let found = match client.call(request, call).await.map(|found| found.object) {
        Ok(Some(object::Object::Config(config))) => {
            let value = config.spec.as_ref()?.labels.get(VALUE)?.clone();
            Some((value, config.meta().version))
        }
        Err(error) if error.code() == Code::NotFound => None,
        _ => return None,
    };
    let read = Operation::Read(found.as_ref().map(|(value, _)| value.clone()));
    client.board.lock().history.record(name, began, read);
    found
}

/// Writes, and tries again with the same id while the outcome is unknown. The attempts count as one
/// call, so the history is not linearizable if two of them take effect.
async fn write(
    client: &mut Client,
    name: &str,
    request: Request,
    verb: Verb,
) -> Option<(WriteRequest, String)> {
    let write = WriteRequest {
        request_id: client.unique_name(),
        verb: Some(verb),
        ..WriteRequest::default()
    };
    let shared = client.board.clone();
    let first = shared.lock().history.begin_write(name, request.clone());
    let record = |began, outcome| {
        let history = &mut shared.lock().history;
        history.end_write(first);
        history.record(name, began, Operation::Write(request.clone(), outcome));
    };
    for attempt in 0..ATTEMPTS_MAX {
        let began = shared.lock().history.tick();
        let refusal = match client.write(write.clone()).await {
            Ok(response) => {
                record(first, Outcome::Done);
                return Some((write, response.id));
            }
            Err(error) => match error.code() {
                Code::Exists => Outcome::Exists,
                Code::NotFound => Outcome::NotFound,
                Code::OutOfSequence => Outcome::Changed,
                _ => continue,
            },
        };
        record(began, refusal);
        if attempt > 0 {
            // An earlier attempt may still be on its way.
            record(began, Outcome::Unknown);
        }
        return None;
    }
    record(first, Outcome::Unknown);
    None
}

/// Sends an acknowledged write again, as a client does that has missed the answer. It is not recorded,
/// because it must have no effect.
async fn resend_write(client: &mut Client, request: WriteRequest, id: &str) {
    let request_id = request.request_id.clone();
    let answer = match client.write(request).await {
        Ok(response) if response.id == id => return story::count("requests repeated"),
        Ok(response) => format!("the id {}", response.id),
        Err(error) => match error.code() {
            Code::Exists | Code::NotFound | Code::OutOfSequence => error.to_string(),
            _ => return,
        },
    };
    let what =
        format!("request {request_id} returned the id {id}, but its retry returned {answer}");
    story::fail("a request takes effect once", what);
}
