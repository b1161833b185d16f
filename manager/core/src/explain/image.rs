//! Explains what became of the tag that a service follows.

use skep_proto::image::tracked_tag;
use skep_proto::v1::{Service, update_status::State};

use crate::planner::follow_image::{current_digest, has_image_failed};
use crate::state::Nanos;
use crate::text::format_duration;

/// Length of a shortened digest: `sha256:` and 12 digits, as engines shorten ids.
const DIGEST_LEN: usize = 19;

/// Returns sentences on the image that a service follows; none if it follows none.
pub(super) fn image_auto_update_notes(service: &Service, now: Nanos) -> Vec<String> {
    let spec = service.spec.as_ref().filter(|s| s.follow_image_ns > 0);
    let Some((spec, container)) = spec.and_then(|spec| Some((spec, spec.container()?))) else {
        return Vec::new();
    };
    let Some(tag) = tracked_tag(container) else {
        let (image, name) = (&container.image, service.name());
        return vec![format!(
            "image {image} came from a manager's engine, so there is no tag to follow; to resolve \
             it from the registry: skep service update --image {image} {name}"
        )];
    };
    let every = format_duration(spec.follow_image_ns);
    let mut notes = vec![format!(
        "follows image {tag}: the registry is polled every {every}"
    )];
    let last = service.followed_image.clone().unwrap_or_default();
    if !last.error.is_empty() {
        let since = format_duration(now.saturating_sub(last.error_at_ns));
        notes.push(format!(
            "lookups of {tag} have been failing for {since}: {}; the current image is kept, and \
             the lookup will be retried",
            last.error
        ));
    }
    if last.digest.is_empty() {
        return notes;
    }
    let ago = format_duration(now.saturating_sub(last.at_ns));
    let digest = last.digest.get(..DIGEST_LEN).unwrap_or(&last.digest);
    if current_digest(service) == Some(last.digest.as_str()) {
        notes.push(format!("{tag} moved to {digest} {ago} ago"));
        return notes;
    }
    // The note on the update has the reason as long as there is one.
    let status = service.update_status.as_ref();
    let has_own_note = status.is_some_and(|s| s.state() == State::RollbackCompleted);
    let why = match last.failure.as_str() {
        why if !has_own_note && !why.is_empty() => format!(" ({why})"),
        _ => String::new(),
    };
    let what = match last.template_version {
        0 => format!("an update to {digest} was rolled back {ago} ago{why}"),
        _ => format!("{tag} moved to {digest} {ago} ago, but the update was rolled back{why}"),
    };
    let or = if has_image_failed(&last) {
        " or the tasks' settings change"
    } else {
        ""
    };
    notes.push(format!(
        "{what}: that image will not be retried until the tag moves again{or}; to deploy it \
         anyway: skep service update --image {tag} {}",
        service.name()
    ));
    notes
}
