//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod root {
    use crate::Client;
    use crate::ContainerReceiver;
    use crate::ContainerSender;
    use crate::Contexts;
    use skep_proto::Result;
    use skep_proto::transport::OnBehalfOf;
    use std::future::Future;
    use std::path::PathBuf;
    use std::time::Duration;
    use tonic::Response;
    use tonic::Status;
    use tonic::service::Routes;

    #[deprecated = "use `CopyHooks`"]
    pub type Measures = crate::CopyHooks;

    #[deprecated = "use `VolumeCopyGuard`"]
    pub use crate::VolumeCopyGuard as Care;

    #[deprecated = "use `ContainerSender`"]
    pub use crate::ContainerSender as Speaker;

    #[deprecated = "use `ContainerReceiver`"]
    pub use crate::ContainerReceiver as Listener;

    impl Client {
        #[deprecated = "use `wait_for_demotion`"]
        pub async fn demoted(&self, reference: &str) -> Result<bool> {
            Self::wait_for_demotion(self, reference).await
        }

        #[deprecated = "use `in_process`"]
        pub fn inside(daemon: Routes, timeout: Duration) -> Self {
            Self::in_process(daemon, timeout)
        }

        #[deprecated = "use `in_process_for`"]
        pub fn inside_for(behalf: Option<OnBehalfOf>, daemon: Routes, timeout: Duration) -> Self {
            Self::in_process_for(behalf, daemon, timeout)
        }

        #[deprecated = "use `with_via`"]
        pub fn through(self, via: &'static str) -> Self {
            Self::with_via(self, via)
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
        #[deprecated = "use `for_user`"]
        pub fn of_user() -> Result<Self> {
            Self::for_user()
        }

        #[deprecated = "use `in_dir`"]
        pub fn at(dir: impl Into<PathBuf>) -> Self {
            Self::in_dir(dir)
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
