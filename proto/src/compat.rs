//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

#[cfg(feature = "transport")]
pub mod access {
    use crate::access::AllowedCallers;
    use crate::v1::ContextRole;
    use bytes::Bytes;

    #[deprecated = "use `bytes_with_guard`"]
    pub fn held(data: Bytes, with: impl Send + 'static) -> Bytes {
        crate::access::bytes_with_guard(data, with)
    }

    #[deprecated = "use `AllowedCallers`"]
    pub use crate::access::AllowedCallers as Who;

    impl AllowedCallers {
        #[deprecated = "use `minimum_role`"]
        pub fn least(self) -> Option<ContextRole> {
            Self::minimum_role(self)
        }
    }
}

#[cfg(feature = "transport")]
pub mod answer {
    use crate::response_queue::Writer;

    #[deprecated = "use `ResponseStream`"]
    pub use crate::response_queue::ResponseStream as Answer;

    impl<T> Writer<T> {
        #[deprecated = "use `try_send`"]
        pub fn offer(&self, item: T) {
            Self::try_send(self, item)
        }
    }
}

pub mod backup {
    use crate::Result;
    use crate::backup::Decoder;
    use crate::backup::Item;
    use crate::v1::{BackupHead, Object};

    #[deprecated = "use `first_line_for_level`"]
    pub fn first_line_of(level: u32) -> String {
        crate::backup::first_line_for_level(level)
    }

    #[deprecated = "use `encode_head`"]
    pub fn head(head: BackupHead) -> Vec<u8> {
        crate::backup::encode_head(head)
    }

    #[deprecated = "use `encode_object`"]
    pub fn object(object: Object) -> Vec<u8> {
        crate::backup::encode_object(object)
    }

    #[deprecated = "use `encode_end`"]
    pub fn end(objects: u64) -> Vec<u8> {
        crate::backup::encode_end(objects)
    }

    impl Decoder {
        #[deprecated = "use `next_item`"]
        pub fn item(&mut self) -> Result<Option<Item>> {
            Self::next_item(self)
        }
    }
}

pub mod files {
    use crate::files::FileRefCounts;
    use crate::v1::Assignments;
    use std::collections::BTreeSet;

    #[deprecated = "use `FileRefCounts`"]
    pub type Holdings = crate::files::FileRefCounts;

    impl FileRefCounts {
        #[deprecated = "use `missing_files`"]
        pub fn lacks(&self, change: &Assignments) -> BTreeSet<String> {
            Self::missing_files(self, change)
        }

        #[deprecated = "use `apply_assignments`"]
        pub fn told(&mut self, change: &Assignments) -> BTreeSet<String> {
            Self::apply_assignments(self, change)
        }
    }
}

pub mod format {
    use std::io;
    use std::path::Path;

    #[deprecated = "use `remove_marker`"]
    pub fn forget(folder: &Path) -> io::Result<()> {
        crate::format::remove_marker(folder)
    }
}

pub mod image {
    use crate::v1::ServiceSpec;

    #[deprecated = "use `make_tag_explicit`"]
    pub fn name_tag(spec: &mut ServiceSpec) {
        crate::image::make_tag_explicit(spec)
    }
}

pub mod objects {

    #[deprecated = "use `SecretOrConfig`"]
    pub use crate::objects::SecretOrConfig as Filed;
}

pub mod seal {
    use crate::seal::KeyId;

    #[deprecated = "use `format_key_id`"]
    pub fn name(id: KeyId) -> String {
        crate::seal::format_key_id(id)
    }
}

#[cfg(feature = "transport")]
mod shares {
    use crate::shares::Shares;
    use std::hash::Hash;
    use std::sync::Arc;
    use tokio::sync::Semaphore;

    impl<K: Eq + Hash> Shares<K> {
        #[deprecated = "use `semaphore_for`"]
        pub fn of(&self, key: K) -> Arc<Semaphore> {
            Self::semaphore_for(self, key)
        }
    }
}

pub mod template {

    #[deprecated = "use `TemplateContext`"]
    pub type Facts = crate::template::TemplateContext;

    #[deprecated = "use `TemplateError`"]
    pub type Fault = crate::template::TemplateError;

    #[deprecated = "use `has_placeholder`"]
    pub fn has_any(text: &str) -> bool {
        crate::template::has_placeholder(text)
    }

    #[deprecated = "use `TimeBudget`"]
    pub use crate::template::TimeBudget as Allowance;
}

#[cfg(feature = "transport")]
pub mod transport {
    use crate::transport::Origin;
    use crate::transport::PeerRole;
    use crate::v1::ContextRole;
    use tonic::Request;

    #[deprecated = "use `ExpiredCertificate`"]
    pub type Expired = crate::transport::ExpiredCertificate;

    #[deprecated = "use `OnBehalfOf`"]
    pub type Behalf = crate::transport::OnBehalfOf;

    #[deprecated = "use `InProcess`"]
    pub use crate::transport::InProcess as Inside;

    #[deprecated = "use `IncomingByRole`"]
    pub type Accepted = crate::transport::IncomingByRole;

    impl PeerRole {
        #[deprecated = "use `from_context_role`"]
        pub fn of_context(role: ContextRole) -> Option<Self> {
            Self::from_context_role(role)
        }
    }

    impl Origin {
        #[deprecated = "use `from_request`"]
        pub fn of<T>(request: &Request<T>) -> Self {
            Self::from_request(request)
        }
    }
}

pub mod turns {

    #[deprecated = "use `MergeOrder`"]
    pub type Turns = crate::turns::MergeOrder;
}

mod v1 {
    use crate::v1::{
        NetworkAddress, ResolvedImage, Resources, RestartHistory, Task, TaskSpec, TaskState,
    };

    impl ResolvedImage {
        #[deprecated = "use `pin_task`"]
        pub fn settle(self, task: &mut TaskSpec, before: Option<&TaskSpec>) {
            self.pin_task(task, before);
        }

        #[deprecated = "use `pin_container`"]
        pub fn settle_container(self, name: &str, task: &mut TaskSpec, before: Option<&TaskSpec>) {
            self.pin_container(name, task, before)
        }
    }

    impl RestartHistory {
        #[deprecated = "use `consecutive_failures`"]
        pub fn times(&self) -> u64 {
            self.consecutive_failures()
        }
    }

    impl Task {
        #[deprecated = "use `target_state`"]
        pub fn goal(&self) -> TaskState {
            self.target_state()
        }

        #[deprecated = "use `held_addresses`"]
        pub fn held(&self) -> &[NetworkAddress] {
            self.held_addresses()
        }
    }

    impl TaskSpec {
        #[deprecated = "use `total_reservations`"]
        pub fn reserved_by_all(&self) -> Resources {
            self.total_reservations()
        }
    }
}

#[cfg(feature = "transport")]
pub mod root {
    #[deprecated = "use `response_queue`"]
    pub use crate::response_queue as answer;
}
