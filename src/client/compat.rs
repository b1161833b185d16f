//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod root {
    use std::future::Future;
    use std::path::PathBuf;
    use std::time::Duration;

    use skep_proto::Result;
    use skep_proto::transport::DelegatedCaller;
    use tonic::service::Routes;
    use tonic::{Response, Status};

    use crate::{Client, ContainerReceiver, ContainerSender, Contexts};

    skep_proto::renamed! {
        type Measures = crate::CopyHooks;
        use Care = crate::VolumeCopyGuard;
        use Speaker = crate::ContainerSender;
        use Listener = crate::ContainerReceiver;
    }

    impl Client {
        #[deprecated = "use `wait_for_demotion`"]
        pub async fn demoted(&self, reference: &str) -> Result<bool> {
            Self::wait_for_demotion(self, reference).await
        }

        skep_proto::renamed! {
            fn inside(daemon: Routes, timeout: Duration) -> Self = Self::in_process;
            fn inside_for(behalf: Option<DelegatedCaller>, daemon: Routes, timeout: Duration) -> Self
                = Self::in_process_on_behalf_of;
            fn through(self, via: &'static str) -> Self = with_audit_source;
        }

        #[deprecated = "use `call_with_timeout`"]
        pub async fn bounded<T>(
            &self,
            call: impl Future<Output = Result<Response<T>, Status>>,
        ) -> Result<T> {
            Self::call_with_timeout(self, call).await
        }

        #[deprecated = "use `call_without_timeout`"]
        pub async fn to_the_end<T>(
            &self,
            call: impl Future<Output = Result<Response<T>, Status>>,
        ) -> Result<T> {
            Self::call_without_timeout(self, call).await
        }
    }

    impl Contexts {
        skep_proto::renamed! {
            fn of_user() -> Result<Self> = Self::for_user;
            fn at(dir: impl Into<PathBuf>) -> Self = Self::in_dir;
        }
    }

    impl ContainerReceiver {
        #[deprecated = "use `read_to_end`"]
        pub async fn whole(self) -> Result<Vec<u8>> {
            Self::read_to_end(self).await
        }
    }

    impl ContainerSender {
        #[deprecated = "use `send_data`"]
        pub async fn data(&self, data: impl Into<hyper::body::Bytes>) -> Result<()> {
            Self::send_data(self, data).await
        }
    }
}
