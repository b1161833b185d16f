//! JSON of what was found about the tag that a service follows.

use serde::Serialize;
use skep_proto::v1;

use super::{format_time, is_default};

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct FollowedImage {
    /// Last digest that the service was updated to, and when.
    #[serde(skip_serializing_if = "is_default")]
    digest: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    /// Reason why it was taken back.
    #[serde(skip_serializing_if = "is_default")]
    failure: String,
    /// Reason why the tag cannot be looked up, and since when.
    #[serde(skip_serializing_if = "is_default")]
    error: String,
    #[serde(skip_serializing_if = "Option::is_none")]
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
