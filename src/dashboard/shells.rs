//! Shells in tasks' containers: output as a stream, input by separate requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::{Stream, StreamExt, stream};
use hyper::body::Bytes;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use skep_client::{Client, ContainerMessage, ContainerReceiver, ContainerSender};
use skep_proto::v1::reach::What;
use skep_proto::v1::{ExecCommand, TerminalSize};
use skep_proto::{Code, Error, Result};

use super::response;

/// Maximum open shells.
const SHELLS_MAX: usize = 32;
/// Maximum size of a terminal, in rows or columns.
const SIZE_MAX: u32 = 1000;
/// Starts the best shell that the image has.
const START: &str = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";

/// The open shells, by their ids.
#[derive(Debug, Clone, Default)]
pub(super) struct ShellRegistry(Arc<Mutex<BTreeMap<String, ContainerSender>>>);

/// A request for a shell.
#[derive(Debug, Deserialize)]
pub(super) struct ShellRequest {
    task: String,
    #[serde(flatten)]
    size: ShellWindowSize,
}

/// Input of a shell: keys, a new size, or both.
#[derive(Debug, Deserialize)]
pub(super) struct ShellInput {
    id: String,
    #[serde(default)]
    input: String,
    size: Option<ShellWindowSize>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
struct ShellWindowSize {
    columns: u32,
    rows: u32,
}

impl From<ShellWindowSize> for TerminalSize {
    fn from(size: ShellWindowSize) -> Self {
        Self {
            rows: size.rows.clamp(1, SIZE_MAX),
            columns: size.columns.clamp(1, SIZE_MAX),
        }
    }
}

/// An open shell. Dropping it ends its connection.
struct Shell {
    id: String,
    all: ShellRegistry,
    from: ContainerReceiver,
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.all.0.lock().remove(&self.id);
    }
}

impl ShellRegistry {
    /// Starts a shell and streams its output until it ends or the viewer leaves.
    pub async fn open(
        &self,
        client: &Client,
        request: ShellRequest,
    ) -> Result<impl Stream<Item = Bytes> + Send + use<>> {
        if self.0.lock().len() >= SHELLS_MAX {
            return Err(Error::new(
                Code::Exhausted,
                format!("too many open shells (limit {SHELLS_MAX})"),
            )
            .hint("close an open shell and try again"));
        }
        let exec = ExecCommand {
            command: ["/bin/sh", "-c", START].map(str::to_owned).to_vec(),
            env: vec!["TERM=xterm-256color".to_owned()],
            stdin: true,
            tty: true,
            size: Some(request.size.into()),
            ..ExecCommand::default()
        };
        let connection = client
            .open_container_stream(&request.task, What::Exec(exec))
            .await?;
        let id = format!("{:032x}", rand::random::<u128>());
        self.0.lock().insert(id.clone(), connection.to);
        let first = response::encode_json_line(&json!({ "id": id }));
        let shell = Shell {
            id,
            all: self.clone(),
            from: connection.from,
        };
        let output = stream::unfold(Some(shell), |shell| async move {
            let mut shell = shell?;
            let (part, is_over) = to_browser_message(shell.from.next().await);
            let rest = (!is_over).then_some(shell);
            Some((response::encode_json_line(&part), rest))
        });
        Ok(stream::iter([first]).chain(output))
    }

    /// Passes input to a shell.
    pub async fn send_input(&self, typed: ShellInput) -> Result<Value> {
        let sender = self.0.lock().get(&typed.id).cloned();
        let sender = sender.ok_or_else(|| Error::precondition("this shell has exited"))?;
        if let Some(size) = typed.size {
            sender.resize_terminal(size.into()).await?;
        }
        if !typed.input.is_empty() {
            sender.send_data(typed.input.into_bytes()).await?;
        }
        Ok(json!({}))
    }
}

/// Returns a message for the page, and whether it is the last one.
fn to_browser_message(message: Result<ContainerMessage>) -> (Value, bool) {
    match message {
        Ok(ContainerMessage::Data(data)) => {
            (json!({ "data": BASE64_STANDARD.encode(&data.data) }), false)
        }
        Ok(ContainerMessage::End(code)) => (json!({ "exit": code }), true),
        Err(error) => (json!({ "error": error.to_string() }), true),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::ReachData;

    use super::*;

    #[test]
    fn output_may_be_any_bytes() {
        let data = ReachData {
            stderr: false,
            data: vec![0, 255, 27].into(),
        };
        assert_eq!(
            to_browser_message(Ok(ContainerMessage::Data(data))),
            (json!({"data": "AP8b"}), false)
        );
        assert_eq!(
            to_browser_message(Ok(ContainerMessage::End(3))),
            (json!({"exit": 3}), true)
        );
    }

    #[tokio::test]
    async fn input_for_an_unknown_shell_is_refused() {
        let typed = serde_json::from_str(r#"{"id":"x","input":"ls\r"}"#).unwrap();
        let error = ShellRegistry::default()
            .send_input(typed)
            .await
            .unwrap_err();
        assert!(error.message.contains("exited"), "{error}");
    }
}
