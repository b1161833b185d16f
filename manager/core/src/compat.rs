//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod dry_run {
    use skep_proto::Result;
    use skep_proto::v1::{PlanResponse, WriteRequest};

    use crate::dry_run::SimulateFn;
    use crate::state::{Nanos, Seed, World};

    skep_proto::renamed! {
        type Foresee = crate::dry_run::SimulateFn;
        fn plan(world: &World, request: &WriteRequest, now: Nanos, seed: Seed, foresee: SimulateFn)
            -> Result<PlanResponse> = crate::dry_run::plan_write_request;
    }
}

pub mod level {
    use std::collections::BTreeMap;

    use skep_proto::Error;
    use skep_proto::v1::{Change, WriteRequest};

    use crate::level::UnsupportedField;
    use crate::state::World;

    skep_proto::renamed! {
        type Newer = crate::level::UnsupportedField;
        fn needed(request: &WriteRequest, level: u32) -> Option<UnsupportedField>
            = crate::level::required_level;
        fn lowered(changes: Vec<Change>, level: u32) -> (Vec<Change>, bool)
            = crate::level::downgrade_changes;
        fn behind(world: &World, known: &BTreeMap<u64, u32>, level: u32) -> Vec<String>
            = crate::level::outdated_managers;
        fn refused(newer: &UnsupportedField, behind: &[String]) -> Error
            = crate::level::unsupported_error;
    }
}

pub mod planner {
    use skep_proto::Result;
    use skep_proto::v1::{Change, Explanation, Service, Task};

    use crate::planner::SimulationResult;
    use crate::planner::follow_image::{LookupSchedule, TagLookup};
    use crate::planner::schedule::constraint::Constraint;
    use crate::state::{Nanos, Seed, World};

    #[deprecated = "use `skep_core::explain::explain`"]
    pub fn explain(world: &World, id: &str, now: Nanos) -> Result<Explanation> {
        crate::explain::explain(world, id, now)
    }

    skep_proto::renamed! {
        fn at_home(service: &Service, slot: u64, node_id: &str) -> Service
            = crate::planner::with_slot_home_node;
        fn waits_for(task: &Task) -> Option<&str> = crate::planner::dependency_wait_message;
        use Because = crate::planner::TaskActionCause;
        type Decision = crate::planner::PlannerOutput;
        type Forecast = crate::planner::SimulationResult;
        use Reason = crate::planner::DecisionReason;
        fn foresee(world: &World, changes: &[Change], service_id: &str, now: Nanos, seed: Seed)
            -> SimulationResult = crate::planner::simulate_changes;
    }

    #[deprecated = "use `node_rejection_reason`"]
    pub fn unfit_for(
        world: &World,
        service: &Service,
        slot: u64,
        node_id: &str,
        now: Nanos,
    ) -> Option<String> {
        crate::planner::node_rejection_reason(world, service, slot, node_id, now)
    }

    impl Constraint {
        skep_proto::renamed! { fn label_to_add(&self) -> Option<String> = required_node_label; }
    }

    impl LookupSchedule {
        skep_proto::renamed! {
            fn due(&mut self, world: &World, now: Nanos) -> Vec<TagLookup> = take_due_lookups;
        }
    }
}

pub mod planner_fit_constraint {
    skep_proto::renamed! {
        fn normal_arch(arch: &str) -> String = crate::planner::fit::constraint::normalize_arch;
    }
}

pub mod planner_follow_image {
    use skep_proto::v1::{FollowImage, Service};

    use crate::planner::follow_image::{LookupResult, LookupSchedule, TrackedTag};
    use crate::state::{Nanos, World};

    skep_proto::renamed! {
        type Inquiry = crate::planner::follow_image::TagLookup;
        use Answer = crate::planner::follow_image::LookupResult;
        type Tags = crate::planner::follow_image::LookupSchedule;
        fn taken_back(service: &mut Service, why: &str, now: Nanos)
            = crate::planner::follow_image::record_rollback;
        type Tag = crate::planner::follow_image::TrackedTag;
        fn followed_by(service: &Service) -> Option<TrackedTag>
            = crate::planner::follow_image::tracked_tag;
        fn has_caused_update(service: &Service) -> bool
            = crate::planner::follow_image::is_auto_update_in_progress;
    }

    impl LookupSchedule {
        #[deprecated = "use `handle_result`"]
        pub fn answered(
            &mut self,
            world: &World,
            tag: &TrackedTag,
            answer: &LookupResult,
            now: Nanos,
        ) -> Vec<FollowImage> {
            Self::handle_result(self, world, tag, answer, now)
        }
    }
}

pub mod planner_rebalance {
    use skep_proto::v1::{Service, TaskPatch};

    use crate::planner::rebalance::TaskMove;
    use crate::state::{Nanos, World};

    skep_proto::renamed! {
        type Move = crate::planner::rebalance::TaskMove;
        fn mark(service: &Service, one: &TaskMove, now: Nanos) -> TaskPatch
            = crate::planner::rebalance::mark_task_for_move;
        fn moves(world: &World, service: &Service, most: u64, now: Nanos) -> Vec<TaskMove>
            = crate::planner::rebalance::plan_moves;
        fn obstacle(world: &World, service: &Service) -> Option<String>
            = crate::planner::rebalance::rebalance_blocker;
    }
}

pub mod planner_scaling {
    skep_proto::renamed! {
        type Change = crate::planner::scaling::ScalingDecision;
        type Figures = crate::planner::scaling::ServiceLoadMetrics;
        type TaskFigures = crate::planner::scaling::TaskLoadMetrics;
    }
}

pub mod planner_volume_backups {
    use skep_proto::v1::{Service, ServiceSpec, SlotVolume as Place};

    use crate::planner::volume_backups::SlotVolume;
    use crate::state::{Nanos, World};

    #[deprecated = "use `scheduled_volumes_on_node`"]
    pub fn on<'a>(world: &'a World, node: Option<&'a str>) -> impl Iterator<Item = SlotVolume<'a>> {
        crate::planner::volume_backups::scheduled_volumes_on_node(world, node)
    }

    skep_proto::renamed! {
        fn sharers(world: &World, of: &Place) -> Vec<Place>
            = crate::planner::volume_backups::slots_sharing_volume;
        fn tried_at_once(world: &World) -> impl Iterator<Item = Service>
            = crate::planner::volume_backups::reschedule_failed_backups;
        fn all(world: &World) -> impl Iterator<Item = SlotVolume<'_>>
            = crate::planner::volume_backups::volumes_to_back_up;
        fn next(world: &World) -> Option<(Nanos, SlotVolume<'_>)>
            = crate::planner::volume_backups::next_volume_backup;
    }

    #[deprecated = "writes return this warning in their response"]
    pub fn surplus(world: &World, spec: &ServiceSpec) -> Option<String> {
        crate::explain::volume_backups::backup_limit_warning(world, spec)
    }

    #[deprecated = "writes return this warning in their response"]
    pub fn warning(world: &World, spec: &ServiceSpec) -> Option<String> {
        crate::explain::volume_backups::missing_destination_warning(world, spec)
    }

    impl<'a> SlotVolume<'a> {
        skep_proto::renamed! { fn place(&self) -> Place = backup_slot; }
    }
}

pub mod read {
    use skep_proto::v1::{GetRequest, Node, Object, Volume};

    use crate::read::volumes::VolumeFilter;
    use crate::read::{EventFilter, FilterableEvent, LiveManagerStatus};
    use crate::state::{AppliedTransaction, ObjectChange, World};

    skep_proto::renamed! {
        type Happened = crate::read::FilterableEvent;
        fn held(world: &World, view: &LiveManagerStatus, request: &GetRequest) -> Option<Object>
            = crate::read::get_at_version;
        type View = crate::read::LiveManagerStatus;
        fn events(applied: &AppliedTransaction) -> impl Iterator<Item = FilterableEvent> + '_
            = crate::read::transaction_events;
        fn lasting_events(applied: &AppliedTransaction)
            -> impl Iterator<Item = FilterableEvent> + '_ = crate::read::non_task_events;
    }

    impl LiveManagerStatus {
        skep_proto::renamed! {
            fn object(&self, object: impl Into<Object>) -> Object = to_response_object;
            fn node(&self, node: &mut Node) = add_manager_status;
        }
    }

    impl EventFilter {
        skep_proto::renamed! {
            fn concerns(&self, changed: &ObjectChange) -> bool = matches_change_kind;
            fn wants(&self, happened: &FilterableEvent) -> bool = matches_event;
        }
    }

    impl VolumeFilter {
        skep_proto::renamed! { fn fits(&self, volume: &Volume) -> bool = matches_volume; }
    }
}

pub mod read_volumes {
    use std::collections::BTreeMap;

    use skep_proto::v1::{Node, Service, Volume, VolumeUse};

    use crate::state::World;

    skep_proto::renamed! {
        fn own(world: &World, node: &Node) -> BTreeMap<String, VolumeUse>
            = crate::read::volumes::slot_volumes_on_node;
        fn of_slot(service: &Service, slot: u64, node: &Node) -> BTreeMap<String, VolumeUse>
            = crate::read::volumes::slot_volumes;
        fn annotate(world: &World, node: &Node, volumes: &mut [Volume])
            = crate::read::volumes::annotate_volumes;
    }
}

pub mod redact {
    use skep_proto::v1::{FileSpec, Object, Service};

    skep_proto::renamed! {
        fn listed(object: Object) -> Object = crate::redact::redact_for_listing;
        fn object(object: Object) -> Object = crate::redact::redact_object_secrets;
        fn service(service: &mut Service) = crate::redact::redact_service_credentials;
        fn without_data(spec: &FileSpec) -> FileSpec = crate::redact::spec_without_data;
    }
}

pub mod resolve {
    use std::sync::Arc;

    use skep_proto::Result;
    use skep_proto::objects::Identified;

    #[deprecated = "use `resolve_all`"]
    pub fn each<'a, T: Identified>(
        references: &[String],
        one: impl Fn(&str) -> Result<&'a Arc<T>>,
    ) -> Result<Vec<&'a Arc<T>>> {
        crate::resolve::resolve_all(references, one)
    }
}

pub mod rights {
    use skep_proto::Result;
    use skep_proto::v1::reach::What;
    use skep_proto::v1::write_request::Verb;
    use skep_proto::v1::{Cluster, ContextRole, Object, Service};

    use crate::rights::{AuditedRead, ContextIdentity, Rights, WriteAction};
    use crate::state::World;

    skep_proto::renamed! {
        type Deed = crate::rights::WriteAction;
        fn way_in(what: Option<&What>) -> (ContextRole, &'static str, &str)
            = crate::rights::describe_container_access;
        use Holder = crate::rights::ContextIdentity;
        type Reading = crate::rights::AuditedRead;
    }

    impl WriteAction {
        skep_proto::renamed! { fn of(world: &World, verb: &Verb) -> Self = Self::from_verb; }
    }

    impl AuditedRead {
        skep_proto::renamed! { fn of(object: &Object) -> Option<Self> = Self::from_object; }
    }

    impl Rights {
        skep_proto::renamed! {
            fn of(cluster: &Cluster, holder: ContextIdentity<'_>) -> Result<Self>
                = Self::for_context;
            fn write(&self, world: &World, verb: &Verb) -> Result<()> = check_write;
            fn reach(&self, what: Option<&What>) -> Result<()> = check_container_access;
            fn read(&self, object: &Object) -> Result<()> = check_read;
            fn hide(&self, object: &mut Object) = redact_object;
            fn hide_in_service(&self, service: &mut Service) = redact_service;
            fn full() -> Self = Self::unrestricted;
            fn is_full(&self) -> bool = is_unrestricted;
            fn require(&self, least: ContextRole, action: &str) -> Result<()> = require_role;
        }
    }
}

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
            = crate::state::backup::reschedule;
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
            = crate::state::file::ids_retained_by_service;
        fn used_by(spec: &ServiceSpec) -> impl Iterator<Item = &str>
            = crate::state::file::ids_referenced_by_spec;
        fn users(world: &World, id: &str) -> BTreeSet<String>
            = crate::state::file::referencing_services;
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
            = crate::state::network::static_addresses::check_available;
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
            = crate::state::service::original_spec;
        fn free_to_publish(world: &World, id: &str, spec: &ServiceSpec) -> Result<()>
            = crate::state::service::check_ports_free;
        fn of_tasks(endpoint: Option<&EndpointSpec>) -> (Vec<&PortConfig>, bool)
            = crate::state::service::task_port_settings;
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
        fn active(service: &Service) -> BTreeSet<u64> = crate::state::service::job::active_runs;
        fn trim(service: &mut Service) = crate::state::service::job::trim_history;
        fn plan(service: &mut Service, now: Nanos) = crate::state::service::job::plan_next_run;
        use Fired = crate::state::service::job::TriggerOutcome;
        fn set_off(service: &mut Service, now: Nanos) = crate::state::service::job::start;
        fn updated(service: &mut Service, before: Option<&Schedule>, now: Nanos)
            = crate::state::service::job::handle_update;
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

#[cfg(any(test, feature = "testing"))]
mod testing {
    use crate::state::{Nanos, World};
    use crate::testing::Swarm;

    impl Swarm {
        skep_proto::renamed! { fn of(world: World, now: Nanos) -> Self = Self::from_world; }
    }
}

pub mod verbs {
    use skep_proto::v1::{Node, Object};

    use crate::state::{Nanos, World};

    skep_proto::renamed! {
        fn shown_again(world: &World, id: &str) -> Option<Object>
            = crate::verbs::object_for_replayed_request;
        fn restored(world: World, node: Node, now: Nanos) -> World = crate::verbs::restored_world;
        type Execution = crate::verbs::ExecutedWrite;
    }
}
