//! Protobuf descriptors, for the code that walks a message's fields by reflection.

use std::sync::LazyLock;

use prost_reflect::DescriptorPool;

/// Descriptors of all messages; `None` only if the embedded data is broken, which a test rules out.
pub(crate) static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(skep_proto::DESCRIPTORS).ok());
