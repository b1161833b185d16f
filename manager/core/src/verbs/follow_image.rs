//! Updates a service to the image that its tag refers to now, and records when its registry does not
//! answer.

use std::sync::Arc;

use skep_proto::image::digest;
use skep_proto::v1::{FollowImage, FollowedImage, Platform, ResolvedImage, Service, ServiceSpec};
use skep_proto::{Error, Result};

use super::service::validate_spec;
use super::{Context, ExecutedWrite, update_service};
use crate::planner::follow_image::tracked_tag;
use crate::resolve;
use crate::state::service::canonical_service_spec;

pub(super) fn update_to_latest_image(
    context: &Context<'_>,
    verb: &FollowImage,
) -> Result<ExecutedWrite> {
    let found = resolve::service(context.world, &verb.service)?;
    let spec = found.spec.clone().unwrap_or_default();
    let image = spec.container().map_or("", |c| c.image.as_str());
    if tracked_tag(found).is_none() || image != verb.from {
        let message = format!("service {} was changed in the meantime", found.name());
        return Err(Error::precondition(message));
    }
    let service = match &verb.found {
        Some(image) => with_new_image(context, found, spec, image)?,
        None => with_lookup_error(context, found, &verb.error),
    };
    Ok(update_service::build_response(context, found, service))
}

/// Records why the tag cannot be looked up; with an empty error, that it can be again.
fn with_lookup_error(context: &Context<'_>, found: &Arc<Service>, error: &str) -> Service {
    let last = found.followed_image.clone().unwrap_or_default();
    let last = FollowedImage {
        error: error.to_owned(),
        error_at_ns: if error.is_empty() { 0 } else { context.now },
        ..last
    };
    Service {
        followed_image: (last != FollowedImage::default()).then_some(last),
        ..Service::clone(found)
    }
}

fn with_new_image(
    context: &Context<'_>,
    found: &Arc<Service>,
    old: ServiceSpec,
    image: &ResolvedImage,
) -> Result<Service> {
    let with_image = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        let task = spec.task.get_or_insert_default();
        let before = task.placement.clone().unwrap_or_default().platforms;
        image.clone().pin_task(task, None);
        if !task.companions.is_empty()
            && let Some(placement) = &mut task.placement
        {
            // The companions' images run on some of these only.
            let common = |platform: &&Platform| before.contains(platform);
            let common: Vec<_> = placement.platforms.iter().filter(common).cloned().collect();
            if !common.is_empty() {
                placement.platforms = common;
            }
        }
        spec
    };
    let new = canonical_service_spec(&with_image(&old));
    validate_spec(&new)?;
    let wording = found.wording.as_deref().map(with_image).map(Box::new);
    let mut service = update_service::replace_spec(context, found, old, new);
    service.wording = wording;
    service.followed_image = Some(FollowedImage {
        digest: digest(&image.pinned).unwrap_or_default().to_owned(),
        at_ns: context.now,
        template_version: service.template_version,
        ..FollowedImage::default()
    });
    Ok(service)
}
