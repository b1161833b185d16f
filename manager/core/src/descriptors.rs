//! Protobuf descriptors, for the code that walks a message's fields by reflection.

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};

/// Descriptors of all messages; `None` only if the embedded data is broken, which a test rules out.
pub(crate) static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(skep_proto::DESCRIPTORS).ok());

/// Returns a copy of a message for reflection. `name` is the full name of its type.
pub(crate) fn to_dynamic(name: &str, message: &impl Message) -> Option<DynamicMessage> {
    let descriptor = POOL.as_ref()?.get_message_by_name(name)?;
    DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice()).ok()
}
