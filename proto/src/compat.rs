//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

/// Declares deprecated names, each as `old = new;`: of types, of other items (`use`), of functions
/// and of methods. For the `compat` modules of this workspace; not a stable API.
#[doc(hidden)]
#[macro_export]
macro_rules! renamed {
    () => {};
    (@item $new:path, { $item:item } $($rest:tt)*) => {
        #[deprecated = concat!("use `", stringify!($new), "`")]
        $item
        $crate::renamed! { $($rest)* }
    };
    (type $old:ident = $new:path; $($rest:tt)*) => {
        $crate::renamed! { @item $new, { pub type $old = $new; } $($rest)* }
    };
    (use $old:ident = $new:path; $($rest:tt)*) => {
        $crate::renamed! { @item $new, { pub use $new as $old; } $($rest)* }
    };
    (fn $old:ident($($arg:ident: $type:ty),*) $(-> $out:ty)? = $new:path; $($rest:tt)*) => {
        #[deprecated = concat!("use `", stringify!($new), "`")]
        pub fn $old($($arg: $type),*) $(-> $out)? { $new($($arg),*) }
        $crate::renamed! { $($rest)* }
    };
    (fn $old:ident(&mut $me:ident $(, $arg:ident: $type:ty)*) $(-> $out:ty)? = $new:ident; $($rest:tt)*) => {
        $crate::renamed! { @method $old(&mut $me) $me($($arg: $type),*) $($out)? = $new; $($rest)* }
    };
    (fn $old:ident(&$me:ident $(, $arg:ident: $type:ty)*) $(-> $out:ty)? = $new:ident; $($rest:tt)*) => {
        $crate::renamed! { @method $old(&$me) $me($($arg: $type),*) $($out)? = $new; $($rest)* }
    };
    (fn $old:ident($me:ident $(, $arg:ident: $type:ty)*) $(-> $out:ty)? = $new:ident; $($rest:tt)*) => {
        $crate::renamed! { @method $old($me) $me($($arg: $type),*) $($out)? = $new; $($rest)* }
    };
    (@method $old:ident($($receiver:tt)+) $me:ident($($arg:ident: $type:ty),*) $($out:ty)? = $new:ident; $($rest:tt)*) => {
        #[deprecated = concat!("use `", stringify!($new), "`")]
        pub fn $old($($receiver)+, $($arg: $type),*) $(-> $out)? { Self::$new($me, $($arg),*) }
        $crate::renamed! { $($rest)* }
    };
}

#[cfg(feature = "transport")]
pub mod access {
    use bytes::Bytes;

    use crate::access::AllowedCallers;
    use crate::v1::ContextRole;

    crate::renamed! {
        fn held(data: Bytes, with: impl Send + 'static) -> Bytes = crate::access::bytes_with_guard;
        use Who = crate::access::AllowedCallers;
    }

    impl AllowedCallers {
        crate::renamed! { fn least(self) -> Option<ContextRole> = minimum_role; }
    }
}

#[cfg(feature = "transport")]
pub mod answer {
    use crate::response_queue::Writer;

    crate::renamed! { use Answer = crate::response_queue::ResponseStream; }

    impl<T> Writer<T> {
        crate::renamed! { fn offer(&self, item: T) = try_send; }
    }
}

pub mod backup {
    use crate::Result;
    use crate::backup::{Decoder, Item};
    use crate::v1::{BackupHead, Object};

    crate::renamed! {
        fn first_line_of(level: u32) -> String = crate::backup::format_line_for_level;
        fn head(head: BackupHead) -> Vec<u8> = crate::backup::encode_head;
        fn object(object: Object) -> Vec<u8> = crate::backup::encode_object;
        fn end(objects: u64) -> Vec<u8> = crate::backup::encode_end;
    }

    impl Decoder {
        crate::renamed! { fn item(&mut self) -> Result<Option<Item>> = next_item; }
    }
}

pub mod files {
    use std::collections::BTreeSet;

    use crate::files::FileRefCounts;
    use crate::v1::Assignments;

    crate::renamed! { type Holdings = crate::files::FileRefCounts; }

    impl FileRefCounts {
        crate::renamed! {
            fn lacks(&self, change: &Assignments) -> BTreeSet<String> = missing_files;
            fn told(&mut self, change: &Assignments) -> BTreeSet<String> = apply_assignments;
        }
    }
}

pub mod format {
    use std::io;
    use std::path::Path;

    crate::renamed! { fn forget(folder: &Path) -> io::Result<()> = crate::format::remove_marker; }
}

pub mod image {
    use crate::v1::ServiceSpec;

    crate::renamed! { fn name_tag(spec: &mut ServiceSpec) = crate::image::make_tag_explicit; }
}

pub mod objects {
    crate::renamed! { use Filed = crate::objects::SecretOrConfig; }
}

pub mod seal {
    use crate::seal::KeyId;

    crate::renamed! { fn name(id: KeyId) -> String = crate::seal::format_key_id; }
}

#[cfg(feature = "transport")]
mod shares {
    use std::hash::Hash;
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use crate::shares::KeyedSemaphores;

    impl<K: Eq + Hash> KeyedSemaphores<K> {
        crate::renamed! { fn of(&self, key: K) -> Arc<Semaphore> = semaphore_for; }
    }
}

pub mod template {
    crate::renamed! {
        type Facts = crate::template::TemplateContext;
        type Fault = crate::template::TemplateError;
        fn has_any(text: &str) -> bool = crate::template::has_placeholder;
        use Allowance = crate::template::TimeBudget;
    }
}

#[cfg(feature = "transport")]
pub mod transport {
    use tonic::Request;

    use crate::transport::{PeerRole, RequestOrigin};
    use crate::v1::ContextRole;

    crate::renamed! {
        type Expired = crate::transport::ExpiredCertificate;
        type Behalf = crate::transport::DelegatedCaller;
        use Inside = crate::transport::InProcessRequestMarker;
        type Accepted = crate::transport::IncomingByRole;
    }

    impl PeerRole {
        crate::renamed! {
            fn of_context(role: ContextRole) -> Option<Self> = Self::from_context_role;
        }
    }

    impl RequestOrigin {
        #[deprecated = "use `from_request`"]
        pub fn of<T>(request: &Request<T>) -> Self {
            Self::from_request(request)
        }
    }
}

pub mod turns {
    crate::renamed! { type Turns = crate::turns::TimestampMerger; }
}

mod v1 {
    use crate::v1::{
        NetworkAddress, ResolvedImage, Resources, RestartHistory, Task, TaskSpec, TaskState,
    };

    impl ResolvedImage {
        crate::renamed! {
            fn settle(self, task: &mut TaskSpec, before: Option<&TaskSpec>) = pin_task;
            fn settle_container(self, name: &str, task: &mut TaskSpec, before: Option<&TaskSpec>)
                = pin_container;
        }
    }

    impl RestartHistory {
        crate::renamed! { fn times(&self) -> u64 = consecutive_failures; }
    }

    impl Task {
        crate::renamed! {
            fn goal(&self) -> TaskState = target_state;
            fn held(&self) -> &[NetworkAddress] = allocated_addresses;
        }
    }

    impl TaskSpec {
        crate::renamed! { fn reserved_by_all(&self) -> Resources = total_reservations; }
    }
}

#[cfg(feature = "transport")]
pub mod root {
    crate::renamed! { use answer = crate::response_queue; }
}
