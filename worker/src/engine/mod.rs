//! Client of the Docker Engine on this host, and the labels and paths that Skep gives its containers.
//! Containers, images, volumes and networks all reach the engine through it.

mod client;
pub mod raw_api;
mod settings;

use std::collections::HashMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use bollard::auth::DockerCredentials;
use bollard::query_parameters::{
    EventsOptions, EventsOptionsBuilder, ListContainersOptions, ListContainersOptionsBuilder,
};
use skep_proto::{Code, Error};

pub use self::client::Client;
use crate::runtime::{Result, RuntimeError};

/// Timeout for a query to the engine.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for creating, starting or removing a container.
pub const ACT_TIMEOUT: Duration = Duration::from_secs(90);

/// Label with the id of the container's cluster.
pub const LABEL_CLUSTER: &str = "io.skep.cluster";
/// Label with the assignment's generation at the container's creation.
pub const LABEL_GENERATION: &str = "io.skep.generation";
/// Label with the task's id.
pub const LABEL_TASK: &str = "com.docker.swarm.task.id";
/// Label with the name of a companion within its task.
pub const LABEL_COMPANION: &str = "io.skep.companion";
/// Label with the node's id.
pub const LABEL_NODE: &str = "com.docker.swarm.node.id";

/// Masked folder in a container below which its whole volumes are mounted, each at `N/TARGET`.
pub const HIDDEN: &str = "/.skep";

/// Returns the target at which a container sees a volume that is mounted at `destination`.
pub fn mount_target_in_container(destination: &str) -> &str {
    let below = destination.strip_prefix(HIDDEN);
    let below = below.and_then(|rest| rest.strip_prefix('/'));
    let target = below.and_then(|rest| rest.get(rest.find('/')?..));
    target.unwrap_or(destination)
}

/// Selects the events that match `filters`, from a second ago. The subscription is sent only when
/// its stream is first polled, and no event before that may be missed.
pub fn event_stream_options(
    filters: &HashMap<&str, Vec<impl Into<String> + Clone>>,
) -> EventsOptions {
    let since_s = skep_proto::clock::now_ns() / 1_000_000_000 - 1;
    let options = EventsOptionsBuilder::default().since(&since_s.to_string());
    options.filters(filters).build()
}

/// Returns the options to list the containers that match `filters`, including stopped ones.
pub fn all_containers_options(
    filters: &HashMap<&str, Vec<impl Into<String> + Clone>>,
) -> ListContainersOptions {
    let options = ListContainersOptionsBuilder::default().all(true);
    options.filters(filters).build()
}

/// Parses the registry credentials of a service.
pub fn parse_credentials(auth: &str) -> Result<Option<DockerCredentials>> {
    if auth.is_empty() {
        return Ok(None);
    }
    let refused = || {
        RuntimeError::Refused(
            "registry_auth is not a valid X-Registry-Auth value (base64-encoded JSON); log in and \
             update the service with --with-registry-auth"
                .to_owned(),
        )
    };
    let json = [STANDARD, URL_SAFE, STANDARD_NO_PAD, URL_SAFE_NO_PAD]
        .iter()
        .find_map(|alphabet| alphabet.decode(auth).ok())
        .ok_or_else(refused)?;
    serde_json::from_slice(&json)
        .map(Some)
        .map_err(|_| refused())
}

/// Converts an engine error to the one that other nodes receive.
pub fn to_peer_error(error: RuntimeError) -> Error {
    match error {
        RuntimeError::NoSuchImage(why) => Error::new(Code::NotFound, why),
        RuntimeError::Unavailable(why) => Error::unavailable(why),
        other => Error::precondition(other.to_string()),
    }
}
