//! Keeps services at the images that their tags refer to: looks the tags up while this manager
//! leads, and commits what [`LookupSchedule`] decides.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt};
use skep_core::planner::follow_image::{LookupResult, LookupSchedule, TagLookup, TrackedTag};
use skep_core::state::Nanos;
use skep_proto::clock::to_nanos;
use skep_proto::transport::RequestOrigin;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{AuditRecord, FollowImage, ResolveImageRequest, ResolvedImage};
use skep_proto::{Code, Result, registry};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::registry::{LookupError, RegistryClient, is_on_docker_hub};
use super::{ImagesService, LOOKUP_TIMEOUT};
use crate::audit::new_audit_record;
use crate::seam::{Leadership, StateWriter, write_request_in_term};

/// Pause between two passes over the services that follow a tag.
const PAUSE: Duration = Duration::from_secs(2);
/// Maximum concurrent look-ups, beyond which no pass begins.
const ASKED_MAX: usize = 16;
/// Timeout for committing an update.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

impl ImagesService {
    /// Follows tags whenever this manager leads, until `shutdown`.
    pub(crate) async fn poll_image_tags(
        self,
        write: Arc<dyn StateWriter>,
        shutdown: CancellationToken,
    ) {
        let mut leadership = self.follow.leadership();
        loop {
            let now = leadership.borrow_and_update().clone();
            let is_over = |next: &Leadership| (next.is_self, next.term) != (now.is_self, now.term);
            tokio::select! {
                () = shutdown.cancelled() => return,
                changed = leadership.wait_for(is_over) => if changed.is_err() { return },
                () = self.poll_image_tags_as_leader(&*write, now.term), if now.is_self => {}
            }
        }
    }

    async fn poll_image_tags_as_leader(&self, write: &dyn StateWriter, term: u64) {
        let begun = Instant::now();
        let now = || to_nanos(begun.elapsed());
        let mut tags = LookupSchedule::default();
        let mut asked = FuturesUnordered::new();
        let mut pause = tokio::time::interval(PAUSE);
        pause.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = pause.tick(), if asked.len() < ASKED_MAX => {
                    let due = tags.take_due_lookups(&self.follow.world(), now());
                    asked.extend(due.into_iter().map(|inquiry| self.look_up_tag(inquiry)));
                }
                Some((tag, answer)) = asked.next() => {
                    let world = self.follow.world();
                    for verb in tags.handle_result(&world, &tag, &answer, now()) {
                        self.commit_image_update(write, term, &tag, verb).await;
                    }
                }
            }
        }
    }

    /// Commits an update or a record, and tells operators about it.
    async fn commit_image_update(
        &self,
        write: &dyn StateWriter,
        term: u64,
        tag: &TrackedTag,
        verb: FollowImage,
    ) {
        let world = self.follow.world();
        let name = world.service(&verb.service).map_or("", |s| s.name());
        let request = write_request_in_term(term, Verb::FollowImage(verb.clone()));
        let written = write.write(request, Instant::now() + WRITE_TIMEOUT).await;
        let image = &tag.image;
        match (written, &verb.found) {
            (Ok(_), Some(found)) => {
                let cause = format!("{image} is now {}", found.pinned);
                tracing::info!(service = name, %cause, "updating a service to the latest image for its tag");
                self.audit_image_update(name, cause);
            }
            (Ok(_), None) if verb.error.is_empty() => {
                tracing::info!(service = name, image, "image tag lookup is working again");
            }
            (Ok(_), None) => {
                let error = &verb.error;
                tracing::warn!(
                    service = name,
                    image,
                    error,
                    "cannot look up the service's image tag"
                );
            }
            // The service has changed, or this manager no longer leads. The next look-up decides again.
            (Err(error), _) if matches!(error.code(), Code::Precondition | Code::Unavailable) => {
                tracing::debug!(service = name, image, %error, "skipped updating the service to the latest image for its tag");
            }
            (Err(error), _) => {
                tracing::warn!(service = name, image, %error, "cannot update the service to the latest image for its tag");
            }
        }
    }

    /// Records an update in the audit log, where no person has made it.
    fn audit_image_update(&self, service: &str, cause: String) {
        let Some(audit) = &self.audit else { return };
        let origin = RequestOrigin {
            user: "skep".to_owned(),
            via: "follow-image".to_owned(),
            ..RequestOrigin::default()
        };
        let (service, world) = (service.to_owned(), self.follow.world());
        audit.write(AuditRecord {
            detail: cause,
            ..new_audit_record(&origin, "service update", service, &world, &self.node_id)
        });
    }

    async fn look_up_tag(&self, inquiry: TagLookup) -> (TrackedTag, LookupResult) {
        let image = &inquiry.tag.image;
        let answer = match self.resolve_tag(&inquiry).await {
            Ok(LookupResult::Found(found)) if found.pinned.is_empty() => {
                LookupResult::Failed(match (&*found.registry_error, &*found.image_id) {
                    ("", "") => "the registry returned no digest".to_owned(),
                    ("", _) => format!(
                        "the engine on {} has a local-only image with that name (remove it there \
                         with docker rmi {image})",
                        found.hostname
                    ),
                    (error, _) => error.to_owned(),
                })
            }
            Ok(answer) => answer,
            Err(error) => LookupResult::Failed(error.message),
        };
        (inquiry.tag, answer)
    }

    /// Returns the image that the tag refers to. Its platforms are read only if its digest is new.
    async fn resolve_tag(&self, inquiry: &TagLookup) -> Result<LookupResult> {
        let image = &inquiry.tag.image;
        let mut auth = inquiry.tag.registry_auth.clone();
        let registries = RegistryClient::default();
        let mut found = registries.look_up_digest(image, &auth).await;
        if let Err(LookupError::Denied(_)) = found
            && let Some(own) = host_registry_credentials(image).await
        {
            // Those of this host may be renewed by a helper, while the service's have expired.
            auth = own;
            found = registries.look_up_digest(image, &auth).await;
        }
        let reference = match found {
            Ok(digest) => {
                let pinned = format!("{image}@{digest}");
                if inquiry.known.contains(&digest) {
                    return Ok(LookupResult::Found(ResolvedImage {
                        pinned,
                        ..ResolvedImage::default()
                    }));
                }
                pinned
            }
            Err(LookupError::Limited(wait)) => {
                let wait = wait.and_then(|wait| Nanos::try_from(wait.as_nanos()).ok());
                let why = "the registry is rate limiting requests (429)".to_owned();
                return Ok(LookupResult::Limited(why, wait));
            }
            // Docker Hub would count each of the engine's requests as a pull.
            Err(LookupError::Unreachable(why) | LookupError::Denied(why))
                if is_on_docker_hub(image) =>
            {
                return Ok(LookupResult::Failed(format!("Docker Hub {why}")));
            }
            // The engine knows registries without TLS or with a CA of their own, and proxies.
            Err(LookupError::Unreachable(_) | LookupError::Denied(_)) => image.clone(),
        };
        let node = self.local_node().await?;
        let request = ResolveImageRequest {
            reference,
            local: false,
            registry_auth: auth,
        };
        let found = self.look_up_image(&node, request, LOOKUP_TIMEOUT).await?;
        Ok(if is_rate_limit_error(&found.registry_error) {
            LookupResult::Limited(found.registry_error, None)
        } else {
            LookupResult::Found(found)
        })
    }
}

/// Whether an engine's error is about a registry's rate limit.
fn is_rate_limit_error(error: &str) -> bool {
    let error = error.to_lowercase();
    error.contains("toomanyrequests") || error.contains("too many requests")
}

/// Returns this host's own credentials for the image's registry.
async fn host_registry_credentials(image: &str) -> Option<String> {
    // Without `HOME`, as in a systemd service, they are root's.
    let path = registry::config_path();
    let path = path.unwrap_or_else(|| Path::new("/root").join(".docker/config.json"));
    let own = registry::credentials_for_image(&path, image).await;
    own.ok().flatten()
}
