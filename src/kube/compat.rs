//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod by_label {
    use crate::by_label::ByLabel;
    use crate::selector::Labels;

    impl<T> ByLabel<T> {
        #[deprecated = "use `candidates`"]
        pub fn near<'a>(&'a self, selector: &Labels) -> impl Iterator<Item = &'a T> + use<'a, T> {
            Self::candidates(self, selector)
        }
    }
}

mod failure {
    use crate::failure::Failure;

    impl Failure {
        #[deprecated = "use `bad_request`"]
        pub fn bad(message: impl Into<String>) -> Self {
            Self::bad_request(message)
        }
    }
}

pub mod kinds {
    use crate::kinds::Kind;

    #[deprecated = "use `find_by_kind`"]
    pub fn named(kind: &str) -> Option<&'static Kind> {
        crate::kinds::find_by_kind(kind)
    }
}

mod list {
    use crate::kinds::Kind;
    use crate::list::List;
    use crate::table::Include;

    impl List {
        #[deprecated = "use `for_objects`"]
        pub fn of_objects(kind: &Kind, version: u64) -> Self {
            Self::for_objects(kind, version)
        }

        #[deprecated = "use `for_table`"]
        pub fn of_rows(kind: &Kind, version: u64, include: Include, now: i64) -> Self {
            Self::for_table(kind, version, include, now)
        }
    }
}

mod selector {
    use crate::selector::Fields;
    use crate::selector::Labels;
    use serde_json::Value;

    impl Fields {
        #[deprecated = "use `required_value`"]
        pub fn wanted(&self, path: &str) -> Option<&str> {
            Self::required_value(self, path)
        }

        #[deprecated = "use `first_unknown_field`"]
        pub fn unknown(&self, message: &str) -> Option<&str> {
            Self::first_unknown_field(self, message)
        }

        #[deprecated = "use `matches`"]
        pub fn fit(&self, object: &Value) -> bool {
            Self::matches(self, object)
        }
    }

    impl Labels {
        #[deprecated = "use `from_label_selector`"]
        pub fn of(selector: &Value) -> Self {
            Self::from_label_selector(selector)
        }

        #[deprecated = "use `from_service_selector`"]
        pub fn of_service(selector: Option<&Value>) -> Self {
            Self::from_service_selector(selector)
        }

        #[deprecated = "use `required_labels`"]
        pub fn asked(&self) -> impl Iterator<Item = (&str, Option<&[String]>)> {
            Self::required_labels(self)
        }

        #[deprecated = "use `matches`"]
        pub fn fit(&self, labels: Option<&Value>) -> bool {
            Self::matches(self, labels)
        }
    }
}

pub mod socket {
    #[deprecated = "use `tungstenite::handshake::derive_accept_key`"]
    pub const ACCEPT: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
}

pub mod spdy {

    #[deprecated = "use `OpenedStream`"]
    pub type Opened = crate::spdy::OpenedStream;
}

mod table {
    use crate::table::Include;

    impl Include {
        #[deprecated = "use `parse`"]
        pub fn of(word: &str) -> Self {
            Self::parse(word)
        }
    }
}
