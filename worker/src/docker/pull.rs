//! Image pulls: concurrent pulls of one image are deduplicated, progress is reported in
//! percent, and a pull that stalls is aborted.

use std::collections::HashMap;
use std::mem::replace;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::models::CreateImageInfo;
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures_util::StreamExt;
use skep_proto::image::with_default_tag;
use skep_proto::registry;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::engine::{Client, parse_credentials};
use crate::images::in_flight::{InFlightTransfers, Progress, wait_for_result};
use crate::runtime::{PullProgressCallback, Result, RuntimeError};

/// Longest time without progress, unless the pull waits for the engine's other downloads.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Maximum duration of a pull, whatever its progress.
const PULL_MAX: Duration = Duration::from_secs(3600);

/// Pulls in progress.
#[derive(Debug, Default)]
pub struct ActivePulls {
    /// Docker's configuration with this host's own registry credentials, which are the fallback.
    pub registry_config: Option<PathBuf>,
    /// Keyed by image name and credentials.
    under_way: InFlightTransfers<(String, String)>,
}

impl ActivePulls {
    /// Pulls `image`, or joins a pull of it that is in progress with the same credentials.
    /// `auth` is the base64 JSON of Docker's `X-Registry-Auth`. The pull is aborted once nobody
    /// waits for it.
    pub async fn pull(
        &self,
        client: &Arc<Client>,
        image: &str,
        auth: &str,
        progress: PullProgressCallback,
    ) -> Result<()> {
        let credentials = parse_credentials(auth)?;
        let key = (image.to_owned(), auth.to_owned());
        let (client, name) = (client.clone(), image.to_owned());
        let own = self.registry_config.clone();
        let pull = self.under_way.join_or_start(&key, |state| async move {
            pull_with_fallback_auth(&client, &name, credentials, own.as_deref(), &state).await
        });
        let tell = move |now: &Progress| progress(format!("pulling {image}{}", now.detail));
        wait_for_result(pull, tell).await
    }
}

/// Pulls with the service's credentials, and if the registry denies access (there are none, or
/// they have expired) with this host's own.
async fn pull_with_fallback_auth(
    client: &Client,
    image: &str,
    credentials: Option<DockerCredentials>,
    own: Option<&Path>,
    state: &watch::Sender<Progress>,
) -> Result<()> {
    let first = pull_once(client, image, credentials, state).await;
    let (Err(RuntimeError::Refused(why)), Some(path)) = (&first, own) else {
        return first;
    };
    if !is_access_denied(why) {
        return first;
    }
    match registry::credentials_for_image(path, image).await {
        Ok(Some(header)) => pull_once(client, image, parse_credentials(&header)?, state).await,
        Ok(None) => first,
        Err(error) => Err(RuntimeError::Refused(format!(
            "{why}; this host's own credentials cannot be used either: {error}"
        ))),
    }
}

/// Signs of denied access in an engine's error. Newer engines pass on the registry's own
/// message ("Your authorization token has expired"), or only the status of its response.
const DENIED: &[&str] = &[
    "authoriz",
    "authenticat",
    "denied",
    "forbidden",
    "no basic auth credentials",
    "http 401",
    "http 403",
];

fn is_access_denied(why: &str) -> bool {
    let why = why.to_lowercase();
    DENIED.iter().any(|sign| why.contains(sign))
}

async fn pull_once(
    client: &Client,
    image: &str,
    credentials: Option<DockerCredentials>,
    state: &watch::Sender<Progress>,
) -> Result<()> {
    let docker = client.docker().await?;
    let options = CreateImageOptionsBuilder::default()
        // Without a tag, the engine would pull every tag.
        .from_image(&with_default_tag(image))
        .build();
    let given = credentials.is_some();
    let failed = |why: String| {
        let what = pull_failure_hint(image, given, &why);
        RuntimeError::Refused(format!(
            "image {image} is not on this host and cannot be pulled: {why}; {what}"
        ))
    };
    let end = Instant::now() + PULL_MAX;
    let mut stream = std::pin::pin!(docker.create_image(Some(options), None, credentials));
    let mut layers = LayerProgress::default();
    let mut moved_at = Instant::now();
    loop {
        let wait = if layers.is_queued() {
            end
        } else {
            (moved_at + STALL_MAX).min(end)
        };
        match tokio::time::timeout_at(wait, stream.next()).await {
            Ok(None) => return Ok(()),
            Ok(Some(Ok(info))) => {
                if layers.apply_update(info) {
                    moved_at = Instant::now();
                }
                let detail = match layers.percent() {
                    _ if layers.is_queued() => {
                        ": waiting for the engine's other downloads".to_owned()
                    }
                    Some(percent) => format!(": {percent} %"),
                    None => String::new(),
                };
                state.send_if_modified(|now| replace(&mut now.detail, detail) != now.detail);
            }
            Ok(Some(Err(error))) => match client.convert_error(error) {
                error @ RuntimeError::Unavailable(_) => return Err(error),
                other => return Err(failed(other.to_string())),
            },
            Err(_) if Instant::now() >= end => {
                return Err(failed(format!("timed out after {} s", PULL_MAX.as_secs())));
            }
            Err(_) => {
                let seconds = STALL_MAX.as_secs();
                return Err(failed(format!("no data received for {seconds} s")));
            }
        }
    }
}

/// Returns the remedy for a failed pull. `given`: whether credentials were sent to the registry.
fn pull_failure_hint(image: &str, given: bool, why: &str) -> String {
    if !is_access_denied(why) {
        return "check the image name and the registry, pass credentials with --with-registry-auth, \
             or load the image into this host's engine"
            .to_owned();
    }
    let registry = match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host,
        _ => "",
    };
    let what = if given {
        "the registry rejected the service's credentials"
    } else {
        "the registry requires credentials, or the image does not exist"
    };
    let login = format!("docker login {registry}");
    format!(
        "{what}: run {} on the client machine, then skep service update --with-registry-auth",
        login.trim_end()
    )
}

/// Progress of the layers of an image pull.
#[derive(Debug, Default)]
struct LayerProgress {
    /// The engine's status text by layer id.
    states: HashMap<String, String>,
    /// Downloaded and total bytes by layer id.
    bytes: HashMap<String, (i64, i64)>,
}

impl LayerProgress {
    /// Applies the engine's next message about a pull; returns whether it shows progress.
    fn apply_update(&mut self, info: CreateImageInfo) -> bool {
        let (Some(id), Some(status)) = (info.id, info.status) else {
            return true;
        };
        let mut news = false;
        if let Some(detail) = info.progress_detail
            && status == "Downloading"
            && let (Some(current), Some(total)) = (detail.current, detail.total)
            && total > 0
        {
            let now = (current.clamp(0, total), total);
            news = self.bytes.insert(id.clone(), now) != Some(now);
        } else if status == "Extracting" {
            news = true;
        }
        let before = self.states.insert(id, status.clone());
        news || before.is_none_or(|before| before != status)
    }

    /// Returns the progress of all layers in percent; `None` if nothing is known yet.
    fn percent(&self) -> Option<i64> {
        let done: i64 = self.bytes.values().map(|(done, _)| done).sum();
        let all: i64 = self.bytes.values().map(|(_, total)| total).sum();
        (all > 0).then(|| done.saturating_mul(100) / all)
    }

    /// Returns whether every missing layer waits for one of the engine's download slots, which
    /// are taken by other pulls.
    fn is_queued(&self) -> bool {
        let is_any = |state: &str| self.states.values().any(|s| s == state);
        // A layer that is about to start takes up one of the engine's concurrent downloads.
        let moves = ["Pulling fs layer", "Downloading", "Extracting"];
        is_any("Waiting") && !moves.into_iter().any(is_any)
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::{STANDARD, URL_SAFE};

    use super::*;

    #[test]
    fn an_image_without_a_tag_means_latest() {
        for (image, pulled) in [
            ("nginx", "nginx:latest"),
            ("r:5000/nginx", "r:5000/nginx:latest"),
            ("nginx:1.27", "nginx:1.27"),
            ("nginx@sha256:ab", "nginx@sha256:ab"),
        ] {
            assert_eq!(with_default_tag(image), pulled);
        }
    }

    #[test]
    fn denied_pull_suggests_where_to_log_in() {
        let refused = "Get \"http://r:5000/v2/\": unauthorized: authentication required";
        let text = pull_failure_hint("r:5000/web", true, refused);
        assert!(text.contains("rejected") && text.contains("docker login r:5000 "));
        let text = pull_failure_hint("r:5000/web", false, "no basic auth credentials");
        assert!(text.contains("requires credentials"), "{text}");
        let text = pull_failure_hint("team/web", false, "denied: requested access");
        assert!(text.contains("docker login on the client"), "{text}");
        assert!(pull_failure_hint("web", true, "no such host").contains("check the image name"));
    }

    #[test]
    fn progress_is_one_percentage_of_all_layers() {
        let part = |id: &str, current, total| {
            serde_json::from_value(serde_json::json!({
                "id": id, "status": "Downloading",
                "progressDetail": {"current": current, "total": total}
            }))
            .unwrap()
        };
        let mut layers = LayerProgress::default();
        assert_eq!(layers.percent(), None);
        assert!(layers.apply_update(part("a", 50, 100)));
        assert_eq!(layers.percent(), Some(50));
        assert!(layers.apply_update(part("b", 0, 100)));
        assert_eq!(layers.percent(), Some(25));
        assert!(!layers.apply_update(part("b", 0, 100)), "nothing moved");
    }

    #[test]
    fn a_pull_may_wait_for_the_engines_other_downloads() {
        let mut layers = LayerProgress::default();
        let mut then = |id: &str, status: &str| {
            layers.apply_update(CreateImageInfo {
                id: Some(id.to_owned()),
                status: Some(status.to_owned()),
                ..CreateImageInfo::default()
            });
            layers.is_queued()
        };
        assert!(!then("a", "Pulling fs layer"));
        assert!(then("a", "Waiting"));
        assert!(then("b", "Waiting"));
        assert!(!then("a", "Downloading"), "it has a slot, and must use it");
        assert!(then("a", "Download complete"));
        assert!(!then("b", "Download complete"));
    }

    #[test]
    fn expired_credentials_are_detected_for_every_engine() {
        for why in [
            "unauthorized: authentication required",
            "pull access denied for r:5000/x, repository does not exist or may require 'docker \
             login'",
            "error from registry: Your authorization token has expired. Reauthenticate and try \
             again.",
            "unexpected status from HEAD request to http://r:5000/v2/x/manifests/1: 403 Forbidden",
            "error parsing HTTP 403 response body: unexpected end of JSON input: \"\"",
        ] {
            assert!(is_access_denied(why), "{why}");
        }
        for why in [
            "manifest unknown",
            "tls: failed to verify certificate: x509: certificate signed by unknown authority",
        ] {
            assert!(!is_access_denied(why), "{why}");
        }
    }

    #[test]
    fn credentials_accept_both_base64_alphabets_or_give_hint() {
        let json = r#"{"username":"u?","password":"p>"}"#;
        for auth in [STANDARD.encode(json), URL_SAFE.encode(json)] {
            let read = parse_credentials(&auth).unwrap().unwrap();
            assert_eq!(read.username.as_deref(), Some("u?"));
        }
        assert_eq!(parse_credentials("").unwrap(), None);
        let error = parse_credentials("!!").unwrap_err().to_string();
        assert!(error.contains("--with-registry-auth"), "{error}");
    }
}
