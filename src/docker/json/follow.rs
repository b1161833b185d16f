//! JSON of what was found about the tag that a service follows.

use skep_proto::v1;

use super::{format_time, is_default};

json_objects! {
    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    pub(super) struct FollowedImage from(image: &v1::FollowedImage) {
        /// Last digest that the service was updated to, and when.
        digest: String,
        at: Option<String> = format_time(image.at_ns),
        /// Reason why it was taken back.
        failure: String,
        /// Reason why the tag cannot be looked up, and since when.
        error: String,
        error_at: Option<String> = format_time(image.error_at_ns),
    }
}
