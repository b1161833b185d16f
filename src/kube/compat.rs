//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod by_label {
    use serde_json::Value;

    use crate::by_label::LabelIndex;
    use crate::selector::LabelSelector;

    impl<T> LabelIndex<T> {
        #[deprecated = "use `candidates`"]
        pub fn near<'a>(
            &'a self,
            selector: &LabelSelector,
        ) -> impl Iterator<Item = &'a T> + use<'a, T> {
            Self::candidates(self, selector)
        }
    }

    skep_proto::renamed! {
        use ByLabel = crate::by_label::LabelIndex;
        fn pairs(labels: Option<&Value>) -> impl Iterator<Item = (&str, &str)>
            = crate::by_label::label_pairs;
    }
}

pub mod discovery {
    use serde_json::Value;

    skep_proto::renamed! {
        fn groups() -> Value = crate::discovery::api_group_list;
        fn one_group(name: &str) -> Option<Value> = crate::discovery::api_group;
        fn resources(group: &str, version: &str) -> Option<Value>
            = crate::discovery::api_resource_list;
        fn versions() -> Value = crate::discovery::api_versions;
    }
}

pub mod failure {
    use serde_json::Value;

    use crate::failure::StatusError;
    use crate::kinds::Kind;

    impl StatusError {
        skep_proto::renamed! {
            fn bad(message: impl Into<String>) -> Self = Self::bad_request;
            fn no_page() -> Self = Self::path_not_found;
            fn no_method(what: &str) -> Self = Self::method_not_allowed;
            fn exists(kind: &Kind, name: &str) -> Self = Self::already_exists;
            fn precondition(kind: &Kind, name: &str, why: &str) -> Self = Self::precondition_failed;
            fn expired(version: u64) -> Self = Self::resource_version_expired;
            fn status(&self) -> Value = to_status_object;
        }
    }

    skep_proto::renamed! { type Failure = crate::failure::StatusError; }
}

pub mod kinds {
    use crate::kinds::Kind;

    skep_proto::renamed! {
        fn named(kind: &str) -> Option<&'static Kind> = crate::kinds::find_by_kind;
        type Part = crate::kinds::Subresource;
        fn find(group: &str, version: &str, plural: &str) -> Option<&'static Kind>
            = crate::kinds::find_by_resource;
        fn groups() -> Vec<(&'static str, &'static str)> = crate::kinds::served_group_versions;
    }

    impl Kind {
        skep_proto::renamed! {
            fn resource(&self) -> String = group_resource;
            fn qualified(&self) -> String = qualified_name;
        }
    }
}

pub mod list {
    use crate::kinds::Kind;
    use crate::list::ListEncoder;
    use crate::table::IncludeObject;

    impl ListEncoder {
        skep_proto::renamed! {
            fn of_objects(kind: &Kind, version: u64) -> Self = Self::for_objects;
            fn of_rows(kind: &Kind, version: u64, include: IncludeObject, now: i64) -> Self
                = Self::for_table;
        }
    }

    skep_proto::renamed! { type List = crate::list::ListEncoder; }
}

pub mod root {
    use serde_json::Value;

    skep_proto::renamed! {
        fn is_within(value: &Value, levels: usize) -> bool = crate::is_within_depth;
    }

    #[deprecated = "use `lookup_pointer`"]
    pub fn at<'a>(value: &'a Value, pointer: &str) -> Option<&'a Value> {
        crate::lookup_pointer(value, pointer)
    }

    #[deprecated = "use `str_at`"]
    pub fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
        crate::str_at(value, pointer)
    }
}

pub mod openapi {
    use serde_json::Value;

    skep_proto::renamed! {
        fn document(wanted: &str) -> Option<Value> = crate::openapi::group_version_document;
        fn index(hash: &str) -> Value = crate::openapi::openapi_v3_index;
    }
}

pub mod patch {
    use serde_json::Value;

    use crate::patch::PatchError;

    skep_proto::renamed! {
        use Refused = crate::patch::PatchError;
        fn apply(message: &str, target: &mut Value, before: &Value, wanted: &Value)
            -> Result<(), PatchError> = crate::patch::server_side_apply;
        fn merge(target: &mut Value, patch: &Value) = crate::patch::json_merge_patch;
        fn strategic(message: &str, target: &mut Value, patch: &Value) -> Result<(), PatchError>
            = crate::patch::strategic_merge;
    }
}

pub mod schema {
    use crate::schema::Field;

    skep_proto::renamed! {
        use Shape = crate::schema::Cardinality;
        fn field(message: &str, name: &str) -> Option<&'static Field> = crate::schema::find_field;
        fn fields(message: &str) -> &'static [Field] = crate::schema::message_fields;
        fn messages() -> impl Iterator<Item = (&'static str, &'static [Field])>
            = crate::schema::all_messages;
    }
}

pub mod selector {
    use serde_json::Value;

    use crate::selector::{FieldSelector, LabelSelector};

    impl FieldSelector {
        skep_proto::renamed! {
            fn wanted(&self, path: &str) -> Option<&str> = required_value;
            fn unknown(&self, message: &str) -> Option<&str> = first_unknown_field;
            fn fit(&self, object: &Value) -> bool = matches;
        }
    }

    impl LabelSelector {
        skep_proto::renamed! {
            fn of(selector: &Value) -> Self = Self::from_label_selector;
            fn of_service(selector: Option<&Value>) -> Self = Self::from_service_selector;
            fn asked(&self) -> impl Iterator<Item = (&str, Option<&[String]>)> = required_labels;
            fn fit(&self, labels: Option<&Value>) -> bool = matches;
        }
    }

    skep_proto::renamed! {
        use Fields = crate::selector::FieldSelector;
        use Labels = crate::selector::LabelSelector;
    }
}

pub mod socket {
    use crate::socket::{FrameError, Message, MessageReader};

    #[deprecated = "use `tungstenite::handshake::derive_accept_key`"]
    pub const ACCEPT: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

    skep_proto::renamed! {
        use Malformed = crate::socket::FrameError;
        use Reader = crate::socket::MessageReader;
        fn binary(payload: &[u8]) -> Vec<u8> = crate::socket::binary_frame;
        fn close() -> Vec<u8> = crate::socket::close_frame;
        fn data(channel: u8, payload: &[u8]) -> Vec<u8> = crate::socket::channel_frame;
        fn pong(payload: &[u8]) -> Vec<u8> = crate::socket::pong_frame;
    }

    impl MessageReader {
        skep_proto::renamed! {
            fn message(&mut self) -> Result<Option<Message>, FrameError> = next_message;
        }
    }
}

pub mod spdy {
    use crate::spdy::{Connection, Event, FrameError, ResetReason};

    skep_proto::renamed! {
        type Opened = crate::spdy::OpenedStream;
        use Malformed = crate::spdy::FrameError;
        use Reason = crate::spdy::ResetReason;
        fn data(stream: u32, data: &[u8], is_last: bool) -> Vec<u8> = crate::spdy::data_frames;
        fn ping(number: u32) -> Vec<u8> = crate::spdy::ping_frame;
        fn reset(stream: u32, reason: ResetReason) -> Vec<u8> = crate::spdy::reset_frame;
    }

    impl Connection {
        skep_proto::renamed! {
            fn event(&mut self) -> Result<Option<Event>, FrameError> = next_event;
            fn accept(&mut self, stream: u32) -> Vec<u8> = accept_stream;
        }
    }
}

pub mod strict {
    use serde_json::Value;

    skep_proto::renamed! {
        fn check(message: &str, object: &Value) -> Result<Vec<String>, String>
            = crate::strict::find_unknown_fields;
        fn prune(message: &str, object: &mut Value) = crate::strict::prune_unknown_fields;
    }
}

pub mod table {
    use serde_json::Value;

    use crate::table::IncludeObject;

    impl IncludeObject {
        skep_proto::renamed! { fn of(word: &str) -> Self = Self::parse; }
    }

    skep_proto::renamed! {
        use Include = crate::table::IncludeObject;
        fn table(kind: &str, items: &[Value], include: IncludeObject, now: i64, has_columns: bool)
            -> Value = crate::table::build_table;
    }
}

pub mod wire {
    skep_proto::renamed! { use Malformed = crate::wire::WireError; }
}
