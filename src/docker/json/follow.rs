//! JSON of what was found about the tag that a service follows.

use serde::Serialize;
use skep_proto::v1;

use super::{format_time, is_default};

#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct FollowedImage {
    /// Last digest that the service was updated to, and when.
    digest: String,
    at: Option<String>,
    /// Reason why it was taken back.
    failure: String,
    /// Reason why the tag cannot be looked up, and since when.
    error: String,
    error_at: Option<String>,
}

impl From<&v1::FollowedImage> for FollowedImage {
    fn from(image: &v1::FollowedImage) -> Self {
        Self {
            digest: image.digest.clone(),
            at: format_time(image.at_ns),
            failure: image.failure.clone(),
            error: image.error.clone(),
            error_at: format_time(image.error_at_ns),
        }
    }
}
