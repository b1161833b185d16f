//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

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
    use skep_proto::v1::{Explanation, Service, Task};

    use crate::state::{Nanos, World};

    #[deprecated = "use `skep_core::explain::explain`"]
    pub fn explain(world: &World, id: &str, now: Nanos) -> Result<Explanation> {
        crate::explain::explain(world, id, now)
    }

    skep_proto::renamed! {
        fn at_home(service: &Service, slot: u64, node_id: &str) -> Service
            = crate::planner::with_slot_home_node;
        fn waits_for(task: &Task) -> Option<&str> = crate::planner::dependency_wait_message;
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

pub mod planner_volume_backups {
    use skep_proto::v1::{Service, ServiceSpec, SlotVolume as Place};

    use crate::planner::volume_backups::SlotVolume;
    use crate::state::World;

    #[deprecated = "use `scheduled_volumes_on_node`"]
    pub fn on<'a>(world: &'a World, node: Option<&'a str>) -> impl Iterator<Item = SlotVolume<'a>> {
        crate::planner::volume_backups::scheduled_volumes_on_node(world, node)
    }

    skep_proto::renamed! {
        fn sharers(world: &World, of: &Place) -> Vec<Place>
            = crate::planner::volume_backups::slots_sharing_volume;
        fn tried_at_once(world: &World) -> impl Iterator<Item = Service>
            = crate::planner::volume_backups::reschedule_failed_backups;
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
    use skep_proto::v1::{GetRequest, Object};

    use crate::read::LiveManagerStatus;
    use crate::state::World;

    skep_proto::renamed! {
        type Happened = crate::read::FilterableEvent;
        fn held(world: &World, view: &LiveManagerStatus, request: &GetRequest) -> Option<Object>
            = crate::read::get_at_version;
    }

    impl LiveManagerStatus {
        skep_proto::renamed! {
            fn object(&self, object: impl Into<Object>) -> Object = to_response_object;
        }
    }
}

pub mod read_volumes {
    use std::collections::BTreeMap;

    use skep_proto::v1::{Node, Service, VolumeUse};

    use crate::state::World;

    skep_proto::renamed! {
        fn own(world: &World, node: &Node) -> BTreeMap<String, VolumeUse>
            = crate::read::volumes::slot_volumes_on_node;
        fn of_slot(service: &Service, slot: u64, node: &Node) -> BTreeMap<String, VolumeUse>
            = crate::read::volumes::slot_volumes;
    }
}

pub mod redact {
    use skep_proto::v1::Object;

    skep_proto::renamed! { fn listed(object: Object) -> Object = crate::redact::redact_for_listing; }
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
        }
    }
}

mod state {
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    use skep_proto::v1::{Service, Task};

    use crate::state::{SlotKey, World};

    impl SlotKey {
        skep_proto::renamed! { fn of(task: &Task) -> Self = Self::for_task; }
    }

    impl World {
        skep_proto::renamed! {
            fn chooser(&self, addr: Ipv4Addr) -> Option<&Arc<Service>> = service_reserving_addr;
        }
    }
}

pub mod state_backup {
    use skep_proto::v1::{BackupSchedule, Cluster};

    use crate::state::Nanos;

    skep_proto::renamed! {
        fn updated(cluster: &mut Cluster, before: Option<&BackupSchedule>, now: Nanos)
            = crate::state::backup::reschedule;
        fn obsolete(names: &[String], written: &str, keep: u64) -> Vec<String>
            = crate::state::backup::obsolete_files;
    }
}

pub mod state_cluster {
    use skep_proto::Result;
    use skep_proto::v1::{Cluster, ClusterSpec};

    skep_proto::renamed! {
        fn keep_founded(old: &ClusterSpec, new: &mut ClusterSpec) -> Result<()>
            = crate::state::cluster::keep_immutable_fields;
        fn settle_unlock_key(cluster: &mut Cluster, rotate: bool, secret: &[u8]) -> Result<()>
            = crate::state::cluster::update_unlock_key;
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
    use skep_proto::v1::{FileReference, Kind, ServiceSpec};

    use crate::state::World;

    skep_proto::renamed! {
        fn kind(value: i32) -> Result<Kind> = crate::state::file::parse_kind;
        fn fallen_back_on(world: &World, id: &str) -> BTreeSet<String>
            = crate::state::file::services_with_rollback_reference;
    }

    #[deprecated = "use `first_missing_reference`"]
    pub fn missing<'a>(world: &World, spec: &'a ServiceSpec) -> Option<&'a FileReference> {
        crate::state::file::first_missing_reference(world, spec)
    }
}

pub mod state_network {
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
    }
    use skep_proto::Result;
    use skep_proto::v1::{Network, ServiceSpec, Subnet};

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

pub mod state_service {
    use skep_proto::Result;
    use skep_proto::v1::{EndpointSpec, LogDriver, Node, PortConfig, Service, ServiceSpec};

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
    skep_proto::renamed! { use Unreadable = crate::state::service::cron::ScheduleError; }
}

pub mod state_service_job {
    use std::collections::BTreeSet;

    use skep_proto::v1::{Schedule, Service};

    use crate::state::Nanos;

    skep_proto::renamed! {
        fn active(service: &Service) -> BTreeSet<u64> = crate::state::service::job::active_runs;
        fn trim(service: &mut Service) = crate::state::service::job::trim_history;
        fn plan(service: &mut Service, now: Nanos) = crate::state::service::job::plan_next_run;
        use Fired = crate::state::service::job::TriggerOutcome;
        fn set_off(service: &mut Service, now: Nanos) = crate::state::service::job::start;
        fn updated(service: &mut Service, before: Option<&Schedule>, now: Nanos)
            = crate::state::service::job::handle_update;
        fn halted(service: &mut Service, now: Nanos) = crate::state::service::job::stop;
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
        fn shown_again(world: &World, id: &str) -> Option<Object> = crate::verbs::object_for_replayed_request;
        fn restored(world: World, node: Node, now: Nanos) -> World = crate::verbs::restored_world;
    }
}
