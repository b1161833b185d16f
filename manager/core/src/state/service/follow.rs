//! Rules for following the tag of an image.

use skep_proto::image::tracked_tag;
use skep_proto::v1::ServiceSpec;
use skep_proto::{Error, Result};

use crate::state::{Nanos, SECOND_NS, check};

/// Minimum interval between two look-ups of a tag. Registries limit pulls, but not requests at this
/// rate that read a tag's digest only.
const INTERVAL_NS_MIN: Nanos = 30 * SECOND_NS;

pub(super) fn validate(spec: &ServiceSpec, warnings: &mut Vec<String>) -> Result<()> {
    let field = "follow_image_ns";
    check::check_duration(field, spec.follow_image_ns)?;
    if spec.follow_image_ns == 0 {
        return Ok(());
    }
    if spec.follow_image_ns < INTERVAL_NS_MIN {
        let message = "must be at least 30 s, or registries may refuse the requests";
        return Err(Error::invalid(field, message)
            .hint("use, for example, 10m to check every ten minutes, or 0 to disable checking"));
    }
    if spec.is_job() && spec.schedule.is_none() {
        let message = "cannot be set for a job: every new image would trigger a run";
        let hint = "add a schedule instead: the next run then uses the new image";
        return Err(Error::invalid(field, message).hint(hint));
    }
    let Some(container) = spec.container() else {
        return Ok(());
    };
    if tracked_tag(container).is_some() {
        return Ok(());
    }
    let image = &container.image;
    if let Some((name, _)) = image.split_once('@') {
        let message = format!("has no tag to follow: the image is pinned by digest ({image})");
        let hint = format!("include the tag: set task.container.image to {name}:latest");
        return Err(Error::invalid(field, message).hint(hint));
    }
    warnings.push(format!(
        "image {image} comes from a manager's engine, not from a registry: its tag cannot be \
         followed until a service update finds it in the registry"
    ));
    Ok(())
}
