//! The crates' public API as of release `e0314341`. Code that was written against it has to compile
//! against every later version, so most of this test is that it compiles.
//!
//! The lists come from rustdoc's JSON output. They name every module, item and variant, and the fields
//! and methods that have no type parameters. Add to them after a release; never remove a name.

#![allow(clippy::unwrap_used, deprecated)]

/// Names the `items` of a module or enum, or the `methods` or `fields` of a type. A struct with
/// `all_fields` can be built by other crates, so it must not gain a field.
macro_rules! paths {
    ($($kind:ident $($path:ident)::+: $($name:ident)+;)+) => {
        $(const _: () = { paths!(@$kind ($($path)::+) $($name)+); };)+
    };
    (@items ($($path:tt)+) $($name:ident)+) => {
        #[allow(unused_imports)]
        use $($path)+::{$($name as _),+};
    };
    (@methods ($type:ty) $($name:ident)+) => {
        $(let _ = <$type>::$name;)+
    };
    (@fields ($($path:tt)+) $($name:ident)+) => {
        let _ = |$($path)+ { $($name: _,)+ .. }| ();
    };
    (@all_fields ($($path:tt)+) $($name:ident)+) => {
        let _ = |$($path)+ { $($name: _),+ }| ();
    };
}

#[path = "public_api/binary.rs"]
mod binary;
#[path = "public_api/copy.rs"]
mod copy;
#[path = "public_api/fields.rs"]
mod fields;
#[path = "public_api/libraries.rs"]
mod libraries;
#[path = "public_api/node.rs"]
mod node;
#[path = "public_api/protocol.rs"]
mod protocol;
#[path = "public_api/servers.rs"]
mod servers;

use prost::Message as _;
use skep_proto::v1::worker_message::Message;
use skep_proto::v1::{StatusBatch, WorkerMessage};

/// Uses messages as the documentation of `skep_proto` says, so that they may grow.
#[test]
#[allow(clippy::needless_update)]
fn messages_are_built_with_defaults_and_matched_with_wildcards() {
    let batch = StatusBatch {
        sequence: 7,
        ..Default::default()
    };
    let sent = WorkerMessage {
        message: Some(Message::Statuses(batch)),
        ..Default::default()
    };
    let received = WorkerMessage::decode(sent.encode_to_vec().as_slice()).unwrap();
    let sequence = match received.message {
        Some(Message::Statuses(StatusBatch { sequence, .. })) => Some(sequence),
        _ => None,
    };
    assert_eq!(sequence, Some(7));
}
