//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod root {
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    use skep_proto::Result;
    use skep_proto::transport::{Credentials, DelegatedCaller, Peer};
    use skep_proto::v1::control_client::ControlClient;
    use skep_proto::v1::images_client::ImagesClient;
    use skep_proto::v1::local_client::LocalClient;
    use skep_proto::v1::reach::What;
    use skep_proto::v1::write_request::Verb;
    use skep_proto::v1::{
        AuditRequest, AuditResponse, Error, Event, FilterTerm, LoadRequest, LoadResponse,
        PlanResponse, Service, StateMark, Task, TerminalSize, VolumeUse, WatchRequest,
        WriteResponse,
    };
    use tonic::service::Routes;
    use tonic::{Response, Status, Streaming};

    use crate::{
        Bundle, ChangeWatcher, ChangedObjects, Client, ContainerReceiver, ContainerSender,
        ContainerStream, Contexts, CurrentTask, SlotHolds, Transport, VolumeCopyGuard, Volumes,
    };

    skep_proto::renamed! {
        type Measures = crate::CopyHooks;
        use Care = crate::VolumeCopyGuard;
        use Speaker = crate::ContainerSender;
        use Listener = crate::ContainerReceiver;
        type Changes = crate::ChangedObjects;
        use Current = crate::CurrentTask;
        use Follower = crate::ChangeWatcher;
        type HeldVolume = crate::NodeVolume;
        use Holds = crate::SlotHolds;
        use Part = crate::FetchedObjects;
        use Scope = crate::FetchScope;
        use Target = crate::ConnectTarget;
        type Tasks = crate::FetchedTasks;
        fn current(all: &[Task]) -> Vec<CurrentTask<'_>> = crate::current_tasks;
        fn term(key: &str, value: &str) -> FilterTerm = crate::filter_term;
        fn write_private(path: &Path, bundle: &Bundle) -> Result<()> = crate::write_context_file;
        fn write_secret(dir: &Path, name: &str, data: &[u8]) -> Result<()>
            = crate::write_private_file_in;
    }

    impl Client {
        skep_proto::renamed! {
            fn inside(daemon: Routes, timeout: Duration) -> Self = Self::in_process;
            fn inside_for(behalf: Option<DelegatedCaller>, daemon: Routes, timeout: Duration)
                -> Self
                = Self::in_process_on_behalf_of;
            fn through(self, via: &'static str) -> Self = with_audit_source;
            fn control(&self) -> Result<ControlClient<Transport>> = control_client;
            fn images(&self) -> Result<ImagesClient<Transport>> = images_client;
            fn local(&self, what: &str) -> Result<LocalClient<Transport>> = local_daemon_client;
            async fn demoted(&self, reference: &str) -> Result<bool> = wait_for_demotion;
            async fn credentials(&self, name: &str, valid_for: Duration) -> Result<Credentials>
                = operator_credentials;
            async fn renew(&self, verb: Verb) -> Result<WriteResponse> = write_bumping_object_version;
            async fn mark(&self) -> Result<StateMark> = cluster_state_version;
            async fn plan(&self, verb: Verb) -> Result<PlanResponse> = dry_run_write;
            async fn watch(&self, watch: WatchRequest) -> Result<Streaming<Event>> = watch_events;
            async fn audit(&self, audit: AuditRequest) -> Result<Streaming<AuditResponse>>
                = stream_audit_log;
            async fn load(&self, load: LoadRequest) -> Result<LoadResponse> = resource_usage;
            async fn service_at(&self, reference: &str, version: u64) -> Result<Service>
                = service_for_update;
            async fn check(&self, verbs: Vec<Verb>) -> Result<Vec<(usize, Error)>>
                = validate_writes;
            async fn services_in_brief(&self, filters: Vec<FilterTerm>) -> Result<Vec<Service>>
                = service_summaries;
            async fn tasks_to_count(&self) -> Result<Vec<Task>> = tasks_with_orphans_marked;
            async fn reach(&self, reference: &str, what: What) -> Result<ContainerStream>
                = open_container_stream;
            async fn reach_volumes(&self, node: &str, what: What) -> Result<ContainerStream>
                = open_node_stream;
            async fn refused_write(&self, verb: Verb) -> Result<Option<Error>>
                = write_denial_reason;
            async fn refused_reach(&self, what: What) -> Result<Option<Error>>
                = container_access_denial_reason;
            async fn check_reach(&self, reference: &str, what: What) -> Result<()>
                = check_container_access;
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
            fn choose(&self, name: &str) -> Result<()> = set_current;
            fn check_free(&self, name: &str) -> Result<()> = check_name_available;
        }
    }

    impl ContainerReceiver {
        #[deprecated = "use `read_to_end`"]
        pub async fn whole(self) -> Result<Vec<u8>> {
            Self::read_to_end(self).await
        }
    }

    impl ContainerSender {
        skep_proto::renamed! {
            async fn data(&self, data: impl Into<hyper::body::Bytes>) -> Result<()> = send_data;
            async fn end(&self) -> Result<()> = close_input;
            async fn size(&self, size: TerminalSize) -> Result<()> = resize_terminal;
        }
    }

    impl Bundle {
        skep_proto::renamed! { fn peer(&self) -> Option<Peer> = certificate_identity; }
    }

    impl<'a> ChangeWatcher<'a> {
        #[deprecated = "use `wait_for_changes`"]
        pub async fn changed(&mut self) -> Result<()> {
            Self::wait_for_changes(self).await
        }

        #[deprecated = "use `fetch_changes`"]
        pub async fn read(&mut self, client: &Client) -> Result<ChangedObjects> {
            Self::fetch_changes(self, client).await
        }
    }

    impl<'a> SlotHolds<'a> {
        skep_proto::renamed! {
            async fn keep(&self) -> Error = renew_until_lost;
        }

        #[deprecated = "use `acquire_hold`"]
        pub async fn add(&mut self, used: &VolumeUse, node_id: &str) -> Result<()> {
            Self::acquire_hold(self, used, node_id).await
        }
    }

    impl<'a> VolumeCopyGuard<'a> {
        skep_proto::renamed! {
            fn leaves_running(&self) -> Option<String> = container_not_to_be_stopped;
            async fn lost(&self) -> Error = wait_until_hold_lost;
        }

        #[deprecated = "use `before_copy`"]
        pub async fn begin(&mut self, said: impl FnMut(&[u8])) -> Result<()> {
            Self::before_copy(self, said).await
        }

        #[deprecated = "use `after_copy`"]
        pub async fn end(&mut self, said: impl FnMut(&[u8])) -> Result<()> {
            Self::after_copy(self, said).await
        }
    }

    impl Volumes {
        skep_proto::renamed! { fn references(&self) -> Vec<String> = unambiguous_names; }
    }

    #[deprecated = "use `fetch_managers`"]
    pub async fn managers(client: &Client) -> Result<ChangedObjects> {
        crate::fetch_managers(client).await
    }
}
