//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod by_label {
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
}

mod failure {
    use crate::failure::StatusError;

    impl StatusError {
        skep_proto::renamed! { fn bad(message: impl Into<String>) -> Self = Self::bad_request; }
    }
}

pub mod kinds {
    use crate::kinds::Kind;

    skep_proto::renamed! {
        fn named(kind: &str) -> Option<&'static Kind> = crate::kinds::find_by_kind;
    }
}

mod list {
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
}

mod selector {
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
}

pub mod socket {
    #[deprecated = "use `tungstenite::handshake::derive_accept_key`"]
    pub const ACCEPT: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
}

pub mod spdy {
    skep_proto::renamed! { type Opened = crate::spdy::OpenedStream; }
}

mod table {
    use crate::table::IncludeObject;

    impl IncludeObject {
        skep_proto::renamed! { fn of(word: &str) -> Self = Self::parse; }
    }
}
