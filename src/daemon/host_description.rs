//! Describes a host that runs no worker, because it is in no swarm yet or locked.

use std::time::Duration;

use skep_proto::v1::NodeDescription;
use skep_worker::docker::DockerRuntime;
use skep_worker::runtime::{ContainerOwner, Runtime};

/// Timeout for the engine's description; short because a client is waiting.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the host's description from its Docker Engine, and the engine's error, if any.
pub async fn describe_host(hostname: &str, engine: &str) -> (NodeDescription, String) {
    let runtime = DockerRuntime::new(engine, ContainerOwner::default(), 1);
    let error = match tokio::time::timeout(ASK_TIMEOUT, runtime.describe()).await {
        Ok(Ok(facts)) => {
            let description = NodeDescription {
                engine: Some(facts.engine),
                resources: Some(facts.resources),
                ..skep_worker::describe_without_engine(hostname, "")
            };
            return (description, String::new());
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("{engine} is not responding"),
    };
    (
        skep_worker::describe_without_engine(hostname, &error),
        error,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_without_an_engine_says_so() {
        let (description, error) = describe_host("alpha", "unix:///nowhere/docker.sock").await;
        assert_eq!(description.hostname, "alpha");
        assert_eq!(description.resources, None);
        assert!(!error.is_empty());
    }
}
