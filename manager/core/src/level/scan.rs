//! Highest level in an encoded message, found without decoding it: nearly all writes have nothing new,
//! and a swarm may stay at an older level for long.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::encoding::decode_varint;
use prost_reflect::MessageDescriptor;

use super::{field_level, required_level_for_cron};
use crate::descriptors::POOL;

struct FieldLevelInfo {
    level: u32,
    is_cron: bool,
    /// Name of the message that the field holds.
    message: Option<String>,
}

/// Fields by number, by the full name of their message.
static MESSAGES: LazyLock<BTreeMap<String, BTreeMap<u64, FieldLevelInfo>>> = LazyLock::new(|| {
    let pool = POOL.as_ref();
    let messages = pool.into_iter().flat_map(|pool| pool.all_messages());
    messages
        .map(|message| (message.full_name().to_owned(), fields_by_number(&message)))
        .collect()
});

fn fields_by_number(message: &MessageDescriptor) -> BTreeMap<u64, FieldLevelInfo> {
    let field = |field: prost_reflect::FieldDescriptor| {
        let known = FieldLevelInfo {
            // The entries of a map are messages of their own, and as old as the map.
            level: if message.is_map_entry() {
                1
            } else {
                field_level(&field)
            },
            is_cron: field.name() == "cron",
            message: field.kind().as_message().map(|m| m.full_name().to_owned()),
        };
        (field.number().into(), known)
    };
    message.fields().map(field).collect()
}

/// Returns the highest level of all fields that a message has, at any depth; `None` if it is not
/// encoded as this version does.
pub fn highest_field_level(message: &str, mut bytes: &[u8]) -> Option<u32> {
    let fields = MESSAGES.get(message)?;
    let mut highest = 1;
    while !bytes.is_empty() {
        let key = decode_varint(&mut bytes).ok()?;
        let field = fields.get(&(key >> 3))?;
        highest = highest.max(field.level);
        let length = match key & 7 {
            0 => {
                decode_varint(&mut bytes).ok()?;
                continue;
            }
            1 => 8,
            2 => usize::try_from(decode_varint(&mut bytes).ok()?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (content, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        if field.is_cron {
            highest = highest.max(required_level_for_cron(content));
        }
        if let Some(inner) = &field.message {
            highest = highest.max(self::highest_field_level(inner, content)?);
        }
    }
    Some(highest)
}
