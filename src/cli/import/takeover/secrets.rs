//! Copies secrets, which Docker shows to containers only. A temporary service mounts them on the
//! manager whose engine the command reaches, and `cat` reads them there, so that they get into no log.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use hyper::Method;
use serde_json::{Value, json};
use skep_docker::import::plan::str_at_pointer;
use skep_docker::import::takeover::READER;
use skep_docker::import::takeover::old::{SourceSwarm, has_ended, is_running};
use skep_docker::import::takeover::setup::{TakeoverPlan, create_secret_or_config};
use skep_proto::v1::{FileSpec, Kind};
use skep_proto::{Code, Error, Result};

use super::{InterruptSignals, POLL_INTERVAL, Takeover};
use crate::cli::none_if_not_found;
use crate::ui::Ui;

/// Longest wait for the exit status of `cat`, once its output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

impl Takeover<'_> {
    pub(super) async fn copy_secrets(
        &self,
        ui: &mut Ui,
        signals: &mut InterruptSignals,
        setup: &TakeoverPlan<'_>,
        old: &SourceSwarm,
    ) -> Result<()> {
        // An earlier run may have been killed.
        self.remove_secret_reader().await?;
        let is_missing = |secret: &&Value| {
            setup
                .secrets
                .iter()
                .any(|s| s.name == str_at_pointer(secret, "/Spec/Name"))
        };
        // A container sees only the result of a template or a driver, which differs between services.
        let is_plain = |secret: &&Value| {
            ["/Spec/Templating/Name", "/Spec/Driver/Name"]
                .iter()
                .all(|key| str_at_pointer(secret, key).is_empty())
        };
        let secrets: Vec<&Value> = old
            .objects
            .secrets
            .iter()
            .filter(is_missing)
            .filter(is_plain)
            .collect();
        let mut why = String::new();
        let mut copied = BTreeSet::new();
        for image in self.secret_reader_images(setup).await? {
            if copied.len() == secrets.len() {
                break;
            }
            let container = self.start_secret_reader(signals, &image, &secrets).await;
            let copy = async {
                match container? {
                    Ok(container) => {
                        for secret in &secrets {
                            let name = str_at_pointer(secret, "/Spec/Name");
                            ui.status(&format!("secret {name}: copy"));
                            self.copy_secret(&container, secret).await?;
                            copied.insert(name);
                        }
                    }
                    Err(error) => why = error,
                }
                Ok::<_, Error>(())
            };
            let result = copy.await;
            self.remove_secret_reader().await?;
            result?;
        }
        let rest = setup
            .secrets
            .iter()
            .filter(|secret| !copied.contains(secret.name.as_str()));
        let commands: Vec<&str> = rest.map(|secret| secret.command.as_str()).collect();
        if commands.is_empty() {
            return Ok(());
        }
        if copied.len() == secrets.len() {
            "they use a template or a driver".clone_into(&mut why);
        }
        Err(Error::precondition(format!("some secrets cannot be copied: {why}")).hint(format!(
            "create them from your own files, or copy them from a task that mounts them, then run \
             the command again:\n  {}",
            commands.join("\n  ")
        )))
    }

    /// Returns the images of the services, which are trusted with the secrets. Those that the engine has
    /// come first, by id, so that it asks no registry.
    async fn secret_reader_images(&self, setup: &TakeoverPlan<'_>) -> Result<Vec<String>> {
        let members = setup.members.iter().filter(|_| !setup.secrets.is_empty());
        let names =
            members.map(|m| str_at_pointer(&m.old.spec, "/TaskTemplate/ContainerSpec/Image"));
        let (mut local, mut remote) = (Vec::new(), Vec::new());
        for name in names.collect::<BTreeSet<_>>() {
            match self.docker.get(&format!("/images/{name}/json")).await {
                Ok(image) => local.push(str_at_pointer(&image, "/Id").to_owned()),
                Err(error) if error.code() == Code::Unavailable => return Err(error),
                Err(_) => remote.push(name.to_owned()),
            }
        }
        Ok([local, remote].concat())
    }

    /// Returns the id of a container that has the secrets, or why this image gives none.
    async fn start_secret_reader(
        &self,
        signals: &mut InterruptSignals,
        image: &str,
        secrets: &[&Value],
    ) -> Result<Result<String, String>> {
        let info = self.docker.get("/info").await?;
        let files = secrets.iter().map(|secret| {
            let id = str_at_pointer(secret, "/ID");
            json!({
                "SecretID": id, "SecretName": str_at_pointer(secret, "/Spec/Name"),
                "File": {"Name": id, "UID": "0", "GID": "0", "Mode": 0o400},
            })
        });
        let spec = json!({
            "Name": READER,
            "TaskTemplate": {
                // With a terminal, `cat` waits for input that never comes.
                "ContainerSpec": {
                    "Image": image, "Command": ["cat"], "TTY": true, "OpenStdin": true, "User": "0",
                    "Healthcheck": {"Test": ["NONE"]}, "StopSignal": "SIGKILL",
                    "Secrets": files.collect::<Vec<_>>(),
                },
                "RestartPolicy": {"Condition": "none"},
                "Placement": {"Constraints": [format!("node.id=={}", str_at_pointer(&info, "/Swarm/NodeID"))]},
            },
        });
        let created = self.docker.post("/services/create", &spec).await?;
        let began = Instant::now();
        loop {
            let tasks = self
                .docker
                .list_service_tasks(&[str_at_pointer(&created, "/ID")])
                .await?;
            if let Some(task) = tasks.first() {
                let error = str_at_pointer(task, "/Status/Err");
                if is_running(task) {
                    return Ok(Ok(str_at_pointer(
                        task,
                        "/Status/ContainerStatus/ContainerID",
                    )
                    .to_owned()));
                } else if has_ended(task) || !error.is_empty() {
                    return Ok(Err(format!(
                        "cannot start a helper container (running `cat`) to read the secrets on \
                         host {}: {error}",
                        str_at_pointer(&info, "/Name")
                    )));
                }
            }
            if began.elapsed() >= self.args.prepare_timeout {
                return Ok(Err(format!(
                    "the helper container that reads the secrets (image {image}) did not start in \
                     time"
                )));
            }
            signals.wait_for_next_poll().await?;
        }
    }

    async fn remove_secret_reader(&self) -> Result<()> {
        let target = format!("/services/{READER}");
        let removed = self.docker.send(Method::DELETE, &target, &Value::Null);
        none_if_not_found(removed.await).map(drop)
    }

    async fn copy_secret(&self, container: &str, secret: &Value) -> Result<()> {
        let name = str_at_pointer(secret, "/Spec/Name");
        let path = format!("/run/secrets/{}", str_at_pointer(secret, "/ID"));
        let command = json!({"Cmd": ["cat", path], "AttachStdout": true});
        let exec = self
            .docker
            .post(&format!("/containers/{container}/exec"), &command)
            .await?;
        let exec = format!("/exec/{}", str_at_pointer(&exec, "/Id"));
        let stream = self
            .docker
            .send(Method::POST, &format!("{exec}/start"), &json!({}))
            .await?;
        // The engine may close the stream before it has recorded the exit.
        let began = Instant::now();
        let ended = loop {
            let state = self.docker.get(&format!("{exec}/json")).await?;
            if state.get("Running") != Some(&json!(true)) || began.elapsed() >= EXIT_TIMEOUT {
                break state;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        let data = demux_stdout(&stream).filter(|_| ended.get("ExitCode") == Some(&json!(0)));
        let Some(data) = data else {
            return Err(Error::precondition(format!(
                "failed to read secret {name} from a container"
            ))
            .hint("run the command again"));
        };
        let labels = secret.pointer("/Spec/Labels").cloned().unwrap_or_default();
        let spec = FileSpec {
            name: name.to_owned(),
            labels: serde_json::from_value(labels).unwrap_or_default(),
            data,
            ..FileSpec::default()
        };
        self.client
            .write(create_secret_or_config(Kind::Secret, spec))
            .await
            .map(drop)
    }
}

/// Returns the standard output in a multiplexed stream of Docker's API; `None` if that is cut off.
fn demux_stdout(mut stream: &[u8]) -> Option<Vec<u8>> {
    let mut data = Vec::new();
    while !stream.is_empty() {
        let (&[kind, _, _, _, a, b, c, d], rest) = stream.split_first_chunk()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes([a, b, c, d]) as usize)?;
        if kind == 1 {
            data.extend_from_slice(frame);
        }
        stream = rest;
    }
    Some(data)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_output_is_accepted_as_a_secret() {
        let stream = b"\x01\0\0\0\0\0\0\x02a\xff\x02\0\0\0\0\0\0\x01!\x01\0\0\0\0\0\0\x01\n";
        assert_eq!(demux_stdout(stream), Some(b"a\xff\n".to_vec()));
        assert_eq!(demux_stdout(&stream[..9]), None);
        assert_eq!(demux_stdout(&stream[..13]), None);
    }
}
