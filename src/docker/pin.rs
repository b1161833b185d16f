//! Pins a service's image to its digest. Since API version 1.30, clients resolve the digest
//! themselves, or leave it out on purpose. For older clients Docker resolves it, and so does Skep.

use skep_proto::image::make_tag_explicit;
use skep_proto::v1::{ResolveImageRequest, ServiceSpec, TaskSpec};

use super::router::ApiCall;
use super::version::Version;

/// First API version whose clients resolve the digest.
const CHOSEN_SINCE: Version = Version(1, 30);

/// Resolves the digest for an old client. Returns a warning if the image cannot be found.
///
/// `before` is the service's current spec.
pub(super) async fn pin_digest(
    call: &ApiCall<'_>,
    spec: &mut ServiceSpec,
    before: Option<&TaskSpec>,
) -> Option<String> {
    make_tag_explicit(spec);
    let task = spec.task.as_mut()?;
    let container = task.container.as_ref()?;
    if call.version >= CHOSEN_SINCE || container.image.is_empty() || container.image.contains('@') {
        return None;
    }
    let request = ResolveImageRequest {
        reference: container.image.clone(),
        registry_auth: container.registry_auth.clone(),
        local: false,
    };
    let client = call.client();
    let found = async {
        let mut images = client.images_client()?;
        client.call_with_timeout(images.resolve(request)).await
    };
    let found = found.await.unwrap_or_default();
    if !found.was_found() {
        return Some(format!(
            "image {} could not be accessed on a registry to record its digest, and this \
             manager's engine does not have it: nodes may run different versions of it",
            container.image
        ));
    }
    found.pin_task(task, before);
    None
}
