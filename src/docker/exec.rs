//! `docker exec` in containers of any node, by Docker's own calls: create, start, resize, inspect.
//! Only the create call differs: it names a task.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;
use skep_client::{ContainerSender, ContainerStream};
use skep_proto::Code;
use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::{AttachStreams, ExecCommand, TerminalSize};

use super::body::{self, RequestBody};
use super::error::ApiError;
use super::response::{ApiResult, empty_response, json_response};
use super::router::ApiCall;
use super::stream::{AttachedStream, into_response};

/// Maximum exec instances that are kept; beyond it the oldest that is not running is evicted.
const EXECS_MAX: usize = 1_024;

/// Id prefix of exec instances in tasks' containers. It cannot clash with an engine's ids, which
/// are hexadecimal; the table of routes tells the two apart by it.
const ID_PREFIX: &str = "skep";

/// Generates an exec id, as long as an engine's.
fn generate_exec_id() -> String {
    let (a, b) = (rand::random::<u128>(), rand::random::<u128>() >> 16);
    format!("{ID_PREFIX}{a:032x}{b:028x}")
}

/// Exec instances that were created over this socket, oldest first.
#[derive(Debug, Default)]
pub(super) struct ExecRegistry(Mutex<Vec<Arc<ExecInstance>>>);

#[derive(Debug)]
struct ExecInstance {
    id: String,
    task_id: String,
    exec: ExecCommand,
    state: Mutex<ExecState>,
}

#[derive(Debug)]
enum ExecState {
    Created,
    Starting,
    Running(ContainerSender),
    Ended(i32),
}

/// Body of the create request.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct CreateExecBody {
    attach_stdin: bool,
    cmd: Vec<String>,
    console_size: Option<(u32, u32)>,
    env: Vec<String>,
    privileged: bool,
    tty: bool,
    user: String,
    working_dir: String,
}

/// Body of the start request.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct StartExecBody {
    detach: bool,
    console_size: Option<(u32, u32)>,
}

impl ExecRegistry {
    fn find(&self, id: &str) -> Result<Arc<ExecInstance>, ApiError> {
        let found = self.0.lock().iter().find(|exec| exec.id == id).cloned();
        found.ok_or_else(|| {
            let message = format!("No such exec instance: {id}");
            ApiError::new(StatusCode::NOT_FOUND, message)
        })
    }

    fn add(&self, task_id: &str, exec: ExecCommand) -> Result<String, ApiError> {
        let mut instances = self.0.lock();
        if instances.len() >= EXECS_MAX {
            let Some(oldest) = instances.iter().position(|exec| exec.is_idle()) else {
                let message = format!(
                    "too many exec commands are running through this API (limit {EXECS_MAX})"
                );
                return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, message));
            };
            instances.remove(oldest);
        }
        let id = generate_exec_id();
        instances.push(Arc::new(ExecInstance {
            id: id.clone(),
            task_id: task_id.to_owned(),
            exec,
            state: Mutex::new(ExecState::Created),
        }));
        Ok(id)
    }
}

impl ExecInstance {
    fn is_idle(&self) -> bool {
        matches!(*self.state.lock(), ExecState::Created | ExecState::Ended(_))
    }
}

/// Answers `POST /exec/{id}/resize`: sets the size of the command's terminal.
pub(super) async fn resize(call: &ApiCall<'_>) -> ApiResult {
    let id = call.path_param();
    let command = call.router.exec_registry().find(id)?;
    let side = |name: &str| {
        let text = call.query.get(name);
        let bad = |_| ApiError::bad_request(format!("invalid value for {name}: {text:?}"));
        text.parse::<u32>().map_err(bad)
    };
    let (rows, columns) = (side("h")?, side("w")?);
    let sender = match &*command.state.lock() {
        ExecState::Running(sender) => sender.clone(),
        ExecState::Created | ExecState::Starting | ExecState::Ended(_) => {
            let message = format!("exec command {id} is not running");
            return Err(ApiError::new(StatusCode::CONFLICT, message));
        }
    };
    let size = TerminalSize { rows, columns };
    sender.resize_terminal(size).await?;
    Ok(empty_response(StatusCode::OK))
}

/// Answers `GET /exec/{id}/json`.
pub(super) async fn inspect(call: &ApiCall<'_>) -> ApiResult {
    let command = call.router.exec_registry().find(call.path_param())?;
    json_response(StatusCode::OK, &inspect_json(&command))
}

/// Answers `POST /tasks/{task}/exec`: creates an exec instance, without starting it.
pub(super) async fn create(call: &ApiCall<'_>, sent: RequestBody) -> ApiResult {
    let wanted: CreateExecBody = body::read_json(sent).await?;
    if wanted.cmd.is_empty() {
        return Err(ApiError::bad_request("No exec command specified"));
    }
    let task = call.client().task(call.path_param()).await?;
    let exec = ExecCommand {
        command: wanted.cmd,
        env: wanted.env,
        user: wanted.user,
        dir: wanted.working_dir,
        privileged: wanted.privileged,
        stdin: wanted.attach_stdin,
        tty: wanted.tty,
        size: wanted.console_size.map(terminal_size),
    };
    let id = call.router.exec_registry().add(task.id(), exec)?;
    json_response(StatusCode::CREATED, &json!({ "Id": id }))
}

fn terminal_size((rows, columns): (u32, u32)) -> TerminalSize {
    TerminalSize { rows, columns }
}

/// Answers `POST /exec/{id}/start`.
pub(super) async fn start(
    call: &ApiCall<'_>,
    sent: RequestBody,
    upgrade: Option<OnUpgrade>,
) -> ApiResult {
    let id = call.path_param();
    let command = call.router.exec_registry().find(id)?;
    let wanted: StartExecBody = body::read_json(sent).await?;
    {
        let mut state = command.state.lock();
        if !matches!(*state, ExecState::Created) {
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                format!("exec command {id} has already run"),
            ));
        }
        *state = ExecState::Starting;
    }
    let mut exec = command.exec.clone();
    exec.size = wanted.console_size.map(terminal_size).or(exec.size);
    let opened = open_task_stream(call, &command.task_id, What::Exec(exec)).await;
    let container = opened.inspect_err(|_| *command.state.lock() = ExecState::Created)?;
    *command.state.lock() = ExecState::Running(container.to.clone());
    let ended = move |code| *command.state.lock() = ExecState::Ended(code);
    let stream = AttachedStream::new(container, Some(Box::new(ended)));
    if wanted.detach {
        stream.discard_output();
        return Ok(empty_response(StatusCode::OK));
    }
    Ok(into_response(stream, call.version, upgrade))
}

/// Answers `POST /tasks/{task}/attach`: attaches to the task's main process.
pub(super) async fn attach(call: &ApiCall<'_>, upgrade: Option<OnUpgrade>) -> ApiResult {
    let task = call.client().task(call.path_param()).await?;
    let stdin = call.query.is_flag_set("stdin");
    let attach = What::Attach(AttachStreams { stdin });
    let container = open_task_stream(call, task.id(), attach).await?;
    let stream = AttachedStream::new(container, None);
    Ok(into_response(stream, call.version, upgrade))
}

async fn open_task_stream(
    call: &ApiCall<'_>,
    task_id: &str,
    what: What,
) -> Result<ContainerStream, ApiError> {
    let opened = call.client().open_container_stream(task_id, what).await;
    opened.map_err(|error| match error.code() {
        // Docker's status for a container that does not run.
        Code::Precondition => ApiError::new(StatusCode::CONFLICT, error.message),
        _ => error.into(),
    })
}

/// Returns an exec instance in Docker's inspect format.
fn inspect_json(command: &ExecInstance) -> serde_json::Value {
    let exec = &command.exec;
    let (running, code) = match *command.state.lock() {
        ExecState::Created => (false, None),
        ExecState::Starting | ExecState::Running(_) => (true, None),
        ExecState::Ended(code) => (false, Some(code)),
    };
    let program = exec.command.first().map_or("", String::as_str);
    let arguments = exec.command.get(1..).unwrap_or_default();
    json!({
        "ID": command.id,
        "Running": running,
        "ExitCode": code,
        "ProcessConfig": {
            "tty": exec.tty,
            "entrypoint": program,
            "arguments": arguments,
            "privileged": exec.privileged,
            "user": exec.user,
        },
        "OpenStdin": exec.stdin,
        "OpenStderr": true,
        "OpenStdout": true,
        "CanRemove": false,
        // The task's id stands in for the container's, which only its node knows.
        "ContainerID": command.task_id,
        "DetachKeys": "",
        "Pid": 0,
    })
}

#[cfg(test)]
mod tests {
    use super::super::router::MatchedRoute;
    use super::*;

    #[test]
    fn running_execs_are_kept_and_oldest_others_evicted() {
        let commands = ExecRegistry::default();
        let first = commands.add("t", ExecCommand::default()).unwrap();
        let second = commands.add("t", ExecCommand::default()).unwrap();
        *commands.find(&first).unwrap().state.lock() = ExecState::Starting;
        for _ in 2..=EXECS_MAX {
            commands.add("t", ExecCommand::default()).unwrap();
        }
        assert!(commands.find(&first).is_ok());
        let error = commands.find(&second).unwrap_err();
        assert_eq!(error.status, StatusCode::NOT_FOUND);
        for command in commands.0.lock().iter() {
            *command.state.lock() = ExecState::Starting;
        }
        let error = commands.add("t", ExecCommand::default()).unwrap_err();
        assert_eq!(error.status, StatusCode::TOO_MANY_REQUESTS);
    }

    #[test]
    fn exec_ids_are_unique_and_match_engine_length() {
        let id = generate_exec_id();
        assert_eq!(id.len(), 64);
        assert_ne!(id, generate_exec_id());
        assert!(MatchedRoute::find("POST", &format!("/v1.41/exec/{id}/start")).is_some());
    }

    #[test]
    fn exec_inspect_matches_docker_format() {
        let exec = ExecCommand {
            command: vec!["sh".into(), "-c".into()],
            ..ExecCommand::default()
        };
        let commands = ExecRegistry::default();
        let id = commands.add("t", exec).unwrap();
        let command = commands.find(&id).unwrap();
        let json = inspect_json(&command);
        assert_eq!(
            (&json["Running"], &json["ExitCode"]),
            (&false.into(), &json!(null))
        );
        assert_eq!(json["ProcessConfig"]["entrypoint"], "sh");
        *command.state.lock() = ExecState::Ended(3);
        assert_eq!(inspect_json(&command)["ExitCode"], 3);
    }
}
