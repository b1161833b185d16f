//! Deprecated names in `state` and the modules below it.

pub mod state {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use skep_proto::v1::{Outcome, Service, Task};

    use crate::state::network::attached::AttachmentIndex;
    use crate::state::service::PublishedPort;
    use crate::state::{Seed, SlotKey, World};

    impl SlotKey {
        skep_proto::renamed! { fn of(task: &Task) -> Self = Self::for_task; }
    }

    impl World {
        skep_proto::renamed! {
            fn chooser(&self, addr: Ipv4Addr) -> Option<&Arc<Service>> = service_reserving_addr;
            fn is_removed(&self, node_id: &str) -> bool = is_node_removed;
            fn service_at(&self, addr: Ipv4Addr) -> Option<&Arc<Service>> = service_with_address;
            fn task_at(&self, addr: Ipv4Addr) -> Option<&Arc<Task>> = task_with_address;
            fn attached(&self) -> &AttachmentIndex = attachment_index;
            fn publishers(&self, port: PublishedPort) -> impl Iterator<Item = &Arc<Service>>
                = services_publishing_port;
            fn outcome(&self, request_id: &str) -> Option<&Arc<Outcome>> = cached_response;
        }

        #[deprecated = "use `services_on_network`"]
        pub fn services_on<'a>(
            &'a self,
            network_id: &str,
        ) -> impl Iterator<Item = &'a str> + use<'a> {
            Self::services_on_network(self, network_id)
        }

        #[deprecated = "use `services_retaining_file`"]
        pub fn services_keeping<'a>(
            &'a self,
            file_id: &str,
        ) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
            Self::services_retaining_file(self, file_id)
        }
    }

    skep_proto::renamed! {
        type Applied = crate::state::AppliedTransaction;
        use ById = crate::state::IdMap;
        use Changed = crate::state::ObjectChange;
    }

    impl AttachmentIndex {
        skep_proto::renamed! {
            fn free_number(&self) -> u32 = next_free_node_number;
            fn attachable(&self) -> impl Iterator<Item = &str> = attachable_network_ids;
        }

        #[deprecated = "use `nodes_on_network`"]
        pub fn nodes_on<'a>(&'a self, network_id: &str) -> impl Iterator<Item = &'a str> + use<'a> {
            Self::nodes_on_network(self, network_id)
        }
    }

    impl Seed {
        skep_proto::renamed! {
            fn id_of_task(self, version: u64, number: u64) -> String = generate_task_id;
        }
    }
}

pub mod state_backup {
    use skep_proto::v1::{BackupOutcome, BackupSchedule, BackupStatus, Cluster};

    use crate::state::Nanos;

    skep_proto::renamed! {
        fn updated(cluster: &mut Cluster, before: Option<&BackupSchedule>, now: Nanos)
            = crate::state::backup::reschedule_backup;
        fn obsolete(names: &[String], written: &str, keep: u64) -> Vec<String>
            = crate::state::backup::obsolete_files;
        fn begins_at(cluster: &Cluster) -> Option<Nanos> = crate::state::backup::next_backup_at;
        fn canonical(schedule: &BackupSchedule) -> BackupSchedule
            = crate::state::backup::canonical_schedule;
        fn next_due(cron: &str, timezone: &str, after: Nanos) -> Nanos
            = crate::state::backup::next_due_time;
        fn next_try(status: &BackupStatus) -> Option<Nanos> = crate::state::backup::next_attempt_at;
        fn overdue_ns(status: &BackupStatus, now: Nanos) -> Option<Nanos>
            = crate::state::backup::overdue_by_ns;
        fn record(cluster: &mut Cluster, due_at_ns: Nanos, outcome: BackupOutcome, now: Nanos)
            = crate::state::backup::record_backup_outcome;
        fn record_in(status: &mut BackupStatus, due_at_ns: Nanos,
            outcome: BackupOutcome, now: Nanos, next: impl Fn(Nanos)
            -> Nanos) = crate::state::backup::record_outcome_in_status;
        fn schedule(cluster: &Cluster) -> Option<&BackupSchedule>
            = crate::state::backup::cluster_backup_schedule;
    }
}

pub mod state_cluster {
    use skep_proto::Result;
    use skep_proto::v1::{Cluster, ClusterSpec, Role};

    skep_proto::renamed! {
        fn keep_founded(old: &ClusterSpec, new: &mut ClusterSpec) -> Result<()>
            = crate::state::cluster::keep_immutable_fields;
        fn settle_unlock_key(cluster: &mut Cluster, rotate: bool, secret: &[u8]) -> Result<()>
            = crate::state::cluster::update_unlock_key;
        fn canonical(spec: &ClusterSpec) -> ClusterSpec
            = crate::state::cluster::canonical_cluster_spec;
        fn is_removed(cluster: &Cluster, node_id: &str) -> bool
            = crate::state::cluster::is_node_removed;
        fn token_of(cluster: &Cluster, role: Role) -> Option<&str>
            = crate::state::cluster::join_token_for_role;
        fn trust_digest(cluster: &Cluster) -> String = crate::state::cluster::trusted_roots_digest;
    }
}

pub mod state_description {
    use skep_proto::Result;
    use skep_proto::v1::NodeDescription;

    use crate::state::World;

    skep_proto::renamed! {
        fn accepted(world: &World, number: u32, said: &NodeDescription) -> Result<NodeDescription>
            = crate::state::description::sanitize;
    }
}

pub mod state_file {
    use std::collections::BTreeSet;

    use skep_proto::Result;
    use skep_proto::v1::{FileReference, Kind, Removal, Service, ServiceSpec};

    use crate::state::World;
    use crate::state::file::File;

    skep_proto::renamed! {
        fn kind(value: i32) -> Result<Kind> = crate::state::file::parse_kind;
        fn fallen_back_on(world: &World, id: &str) -> BTreeSet<String>
            = crate::state::file::services_with_rollback_reference;
        fn by_id(world: &World, id: &str) -> Option<(Kind, File)>
            = crate::state::file::secret_or_config_by_id;
        fn bytes_max(kind: Kind) -> usize = crate::state::file::max_data_size;
        fn kept_by(service: &Service) -> BTreeSet<&str>
            = crate::state::file::retained_secret_and_config_ids;
        fn used_by(spec: &ServiceSpec) -> impl Iterator<Item = &str>
            = crate::state::file::ids_referenced_by_spec;
        fn users(world: &World, id: &str) -> BTreeSet<String>
            = crate::state::file::names_of_services_using;
    }

    #[deprecated = "use `first_missing_reference`"]
    pub fn missing<'a>(world: &World, spec: &'a ServiceSpec) -> Option<&'a FileReference> {
        crate::state::file::first_missing_reference(world, spec)
    }

    #[deprecated = "use `unreferenced_revisions`"]
    pub fn unreferenced<'a>(
        world: &World,
        changes: impl IntoIterator<Item = (&'a Service, Option<&'a Service>)>,
        renewed: Option<&str>,
    ) -> Vec<Removal> {
        crate::state::file::unreferenced_revisions(world, changes, renewed)
    }
}

pub mod state_network {
    use std::collections::BTreeSet;

    use crate::state::World;
    use crate::state::network::{AddressBitmap, AddressRange, NetworkUsers};
    skep_proto::renamed! {
        use chosen = crate::state::network::static_addresses;
        fn pair(network: &Network, addr: u32) -> Vec<String>
            = crate::state::network::dual_stack_addrs;
        fn is_of_the_engine(network: &str) -> bool = crate::state::network::is_predefined;
        type Users = crate::state::network::NetworkUsers;
        fn overlapping(world: &World, subnet: &Subnet, field: &str) -> Result<()>
            = crate::state::network::check_overlap;
        type Room = crate::state::network::AddressRange;
        use Addresses = crate::state::network::AddressBitmap;
        fn attached(spec: &ServiceSpec) -> impl Iterator<Item = &str>
            = crate::state::network::service_network_ids;
        fn attached_to(task: &TaskSpec) -> impl Iterator<Item = &str>
            = crate::state::network::task_network_ids;
        fn canonical(spec: &NetworkSpec) -> NetworkSpec
            = crate::state::network::canonical_network_spec;
        fn in_use(world: &World) -> BTreeSet<&str> = crate::state::network::network_ids_in_use;
        fn ingress() -> NetworkSpec = crate::state::network::default_ingress_spec;
        fn subnets(world: &World, spec: &NetworkSpec) -> Result<Vec<Subnet>>
            = crate::state::network::allocate_subnets;
    }
    use skep_proto::Result;
    use skep_proto::v1::{Network, NetworkSpec, ServiceSpec, Subnet, TaskSpec};

    #[deprecated = "use `first_missing_network`"]
    pub fn missing<'a>(world: &World, spec: &'a ServiceSpec) -> Option<&'a str> {
        crate::state::network::first_missing_network(world, spec)
    }

    impl AddressBitmap {
        skep_proto::renamed! {
            fn is_given(&self, addr: u32) -> bool = is_allocated;
            fn any(&self, room: &AddressRange) -> bool = any_allocated;
            fn free(&self, room: &AddressRange, from: u32) -> Option<u32> = next_free;
            fn behind_last(&self, room: &AddressRange) -> u32 = after_last_allocated;
        }
    }

    impl AddressRange {
        skep_proto::renamed! {
            fn on(network: &Network) -> Option<Self> = Self::for_network;
            fn of(subnet: &Subnet) -> Option<Self> = Self::for_subnet;
            fn has(&self, addr: u32) -> bool = contains;
        }
    }

    impl NetworkUsers {
        skep_proto::renamed! { fn of(world: &World, network: &Network) -> Self = Self::find; }
    }
}

pub mod state_network_attached {
    use std::sync::Arc;

    use ipnet::{IpNet, Ipv4Net};
    use skep_proto::v1::{AttachedContainer, AttachedContainers, Network, Node, Subnet};

    use crate::state::World;

    skep_proto::renamed! {
        fn part(subnet: &Subnet, number: u32) -> Option<Ipv4Net>
            = crate::state::network::attached::node_address_range;
        fn parts(network: &Network, number: u32) -> Vec<IpNet>
            = crate::state::network::attached::node_address_ranges;
        fn admitted(world: &World, number: u32, said: &AttachedContainers) -> AttachedContainers
            = crate::state::network::attached::sanitize_container_report;
        fn of(node: &Node) -> impl Iterator<Item = &AttachedContainer>
            = crate::state::network::attached::standalone_containers_on;
        type Attached = crate::state::network::attached::AttachmentIndex;
    }

    #[deprecated = "use `first_container_on_network`"]
    pub fn first_on<'a>(
        world: &'a World,
        network_id: &'a str,
    ) -> Option<(&'a Arc<Node>, &'a AttachedContainer)> {
        crate::state::network::attached::first_container_on_network(world, network_id)
    }
}

pub mod state_network_chosen {
    use skep_proto::Result;
    use skep_proto::v1::ServiceSpec;

    use crate::state::World;

    skep_proto::renamed! {
        fn free(world: &World, id: &str, spec: &ServiceSpec) -> Result<()>
            = crate::state::network::static_addresses::check_static_addresses_available;
    }
}

pub mod state_node {
    use skep_proto::v1::{Node, Role};

    skep_proto::renamed! {
        fn wanted_role(node: &Node) -> Role = crate::state::node::next_certificate_role;
    }
}

pub mod state_service {
    use skep_proto::Result;
    use skep_proto::v1::{
        EndpointSpec, LogDriver, Node, PortConfig, Service, ServiceSpec, TaskSpec,
    };

    use crate::state::World;

    skep_proto::renamed! {
        fn wording(written: ServiceSpec, canonical: &ServiceSpec) -> Option<Box<ServiceSpec>>
            = crate::state::service::submitted_spec_if_different;
        fn free_to_publish(world: &World, id: &str, spec: &ServiceSpec) -> Result<()>
            = crate::state::service::check_ports_free;
        fn of_tasks(endpoint: Option<&EndpointSpec>) -> (Vec<&PortConfig>, bool)
            = crate::state::service::host_ports_and_uses_ingress;
        fn log_driver(field: &str, driver: &LogDriver) -> Result<()>
            = crate::state::service::validate_log_driver;
        fn names_slot(source: &str) -> bool = crate::state::service::varies_by_slot;
        fn name_on(service: &Service, slot: u64, node: &Node, source: &str) -> Option<String>
            = crate::state::service::volume_name_on_node;
        fn canonical(spec: &ServiceSpec) -> ServiceSpec
            = crate::state::service::canonical_service_spec;
        fn has_homes(service: &Service) -> bool = crate::state::service::pins_slots_to_nodes;
        fn replaces_tasks(old: (Option<&TaskSpec>, Option<&EndpointSpec>),
            new: (Option<&TaskSpec>, Option<&EndpointSpec>))
            -> bool = crate::state::service::requires_task_replacement;
        fn slot_backups(spec: &ServiceSpec) -> usize
            = crate::state::service::count_backed_up_volumes;
    }

    #[deprecated = "check `update_status` instead"]
    pub fn may_go_back(service: &Service) -> bool {
        crate::state::update_phase::may_roll_back(service)
    }
}

pub mod state_service_addresses {
    use skep_proto::v1::ServiceSpec;

    skep_proto::renamed! {
        fn are_chosen(spec: &ServiceSpec) -> bool
            = crate::state::service::addresses::has_static_addrs;
    }
}

pub mod state_service_cron {
    skep_proto::renamed! {
        use Unreadable = crate::state::service::cron::ScheduleError;
        type Timetable = crate::state::service::cron::CronSchedule;
    }
}

pub mod state_service_job {
    use std::collections::BTreeSet;

    use skep_proto::v1::{JobRun, Schedule, Service};

    use crate::state::Nanos;
    use crate::state::service::job::TriggerOutcome;

    skep_proto::renamed! {
        fn active(service: &Service) -> BTreeSet<u64> = crate::state::service::job::runs_that_may_have_tasks;
        fn trim(service: &mut Service) = crate::state::service::job::trim_history;
        fn plan(service: &mut Service, now: Nanos) = crate::state::service::job::plan_next_run;
        use Fired = crate::state::service::job::TriggerOutcome;
        fn set_off(service: &mut Service, now: Nanos) = crate::state::service::job::start;
        fn updated(service: &mut Service, before: Option<&Schedule>, now: Nanos)
            = crate::state::service::job::rerun_or_reschedule_on_update;
        fn halted(service: &mut Service, now: Nanos) = crate::state::service::job::stop;
        fn abandon_runs(service: &mut Service, now: Nanos) = crate::state::service::job::abort_runs;
        fn fire(service: &mut Service, now: Nanos) -> Option<TriggerOutcome>
            = crate::state::service::job::trigger_if_due;
        fn open_runs(service: &Service) -> impl Iterator<Item = &JobRun>
            = crate::state::service::job::runs_in_progress;
        fn run(service: &Service, iteration: u64) -> Option<&JobRun>
            = crate::state::service::job::find_run;
    }
}

pub mod state_service_scaling {
    use skep_proto::v1::{ServiceSpec, TaskSpec};

    use crate::state::Nanos;

    skep_proto::renamed! {
        fn cpu_base(task: Option<&TaskSpec>) -> i64
            = crate::state::service::scaling::cpu_utilization_baseline;
        fn hold_ns(spec: &ServiceSpec) -> Option<Nanos>
            = crate::state::service::scaling::connection_hold_timeout_ns;
        fn memory_base(task: Option<&TaskSpec>) -> Option<i64>
            = crate::state::service::scaling::memory_utilization_baseline;
    }
}
