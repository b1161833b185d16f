//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod level {
    use crate::level::NewerField;
    use crate::state::World;
    use skep_proto::Error;
    use skep_proto::v1::{Change, WriteRequest};
    use std::collections::BTreeMap;

    #[deprecated = "use `NewerField`"]
    pub type Newer = crate::level::NewerField;

    #[deprecated = "use `required_level`"]
    pub fn needed(request: &WriteRequest, level: u32) -> Option<NewerField> {
        crate::level::required_level(request, level)
    }

    #[deprecated = "use `downgrade_changes`"]
    pub fn lowered(changes: Vec<Change>, level: u32) -> (Vec<Change>, bool) {
        crate::level::downgrade_changes(changes, level)
    }

    #[deprecated = "use `outdated_managers`"]
    pub fn behind(world: &World, known: &BTreeMap<u64, u32>, level: u32) -> Vec<String> {
        crate::level::outdated_managers(world, known, level)
    }

    #[deprecated = "use `unsupported_error`"]
    pub fn refused(newer: &NewerField, behind: &[String]) -> Error {
        crate::level::unsupported_error(newer, behind)
    }
}

pub mod planner {
    use crate::state::{Nanos, World};
    use skep_proto::Result;
    use skep_proto::v1::{Explanation, Service, Task};

    #[deprecated = "use `skep_core::explain::explain`"]
    pub fn explain(world: &World, id: &str, now: Nanos) -> Result<Explanation> {
        crate::explain::explain(world, id, now)
    }

    #[deprecated = "use `with_slot_home`"]
    pub fn at_home(service: &Service, slot: u64, node_id: &str) -> Service {
        crate::planner::with_slot_home(service, slot, node_id)
    }

    #[deprecated = "use `unfit_reason`"]
    pub fn unfit_for(
        world: &World,
        service: &Service,
        slot: u64,
        node_id: &str,
        now: Nanos,
    ) -> Option<String> {
        crate::planner::unfit_reason(world, service, slot, node_id, now)
    }

    #[deprecated = "use `dependency_wait_message`"]
    pub fn waits_for(task: &Task) -> Option<&str> {
        crate::planner::dependency_wait_message(task)
    }
}

pub mod planner_follow_image {
    use crate::planner::follow_image::{LookupResult, LookupSchedule, Tag};
    use crate::state::{Nanos, World};
    use skep_proto::v1::{FollowImage, Service};

    #[deprecated = "use `TagLookup`"]
    pub type Inquiry = crate::planner::follow_image::TagLookup;

    #[deprecated = "use `LookupResult`"]
    pub use crate::planner::follow_image::LookupResult as Answer;

    #[deprecated = "use `LookupSchedule`"]
    pub type Tags = crate::planner::follow_image::LookupSchedule;

    #[deprecated = "use `record_rollback`"]
    pub fn taken_back(service: &mut Service, why: &str, now: Nanos) {
        crate::planner::follow_image::record_rollback(service, why, now)
    }

    impl LookupSchedule {
        #[deprecated = "use `handle_result`"]
        pub fn answered(
            &mut self,
            world: &World,
            tag: &Tag,
            answer: &LookupResult,
            now: Nanos,
        ) -> Vec<FollowImage> {
            Self::handle_result(self, world, tag, answer, now)
        }
    }
}

pub mod planner_volume_backups {
    use crate::planner::volume_backups::SlotVolume;
    use crate::state::World;
    use skep_proto::v1::SlotVolume as Place;
    use skep_proto::v1::{Service, ServiceSpec};

    #[deprecated = "use `scheduled_on_node`"]
    pub fn on<'a>(world: &'a World, node: Option<&'a str>) -> impl Iterator<Item = SlotVolume<'a>> {
        crate::planner::volume_backups::scheduled_on_node(world, node)
    }

    #[deprecated = "use `slots_sharing_volume`"]
    pub fn sharers(world: &World, of: &Place) -> Vec<Place> {
        crate::planner::volume_backups::slots_sharing_volume(world, of)
    }

    #[deprecated = "use `reschedule_failed`"]
    pub fn tried_at_once(world: &World) -> impl Iterator<Item = Service> {
        crate::planner::volume_backups::reschedule_failed(world)
    }

    #[deprecated = "writes return this warning in their response"]
    pub fn surplus(world: &World, spec: &ServiceSpec) -> Option<String> {
        crate::explain::volume_backups::over_limit_warning(world, spec)
    }

    #[deprecated = "writes return this warning in their response"]
    pub fn warning(world: &World, spec: &ServiceSpec) -> Option<String> {
        crate::explain::volume_backups::warning(world, spec)
    }

    impl<'a> SlotVolume<'a> {
        #[deprecated = "use `backup_slot`"]
        pub fn place(&self) -> Place {
            Self::backup_slot(self)
        }
    }
}

pub mod read {
    use crate::read::View;
    use crate::state::World;
    use skep_proto::v1::{GetRequest, Object};

    #[deprecated = "use `FilterableEvent`"]
    pub type Happened = crate::read::FilterableEvent;

    #[deprecated = "use `get_at_version`"]
    pub fn held(world: &World, view: &View, request: &GetRequest) -> Option<Object> {
        crate::read::get_at_version(world, view, request)
    }

    impl View {
        #[deprecated = "use `present_object`"]
        pub fn object(&self, object: impl Into<Object>) -> Object {
            Self::present_object(self, object)
        }
    }
}

pub mod read_volumes {
    use crate::state::World;
    use skep_proto::v1::{Node, Service, VolumeUse};
    use std::collections::BTreeMap;

    #[deprecated = "use `slot_volumes_on`"]
    pub fn own(world: &World, node: &Node) -> BTreeMap<String, VolumeUse> {
        crate::read::volumes::slot_volumes_on(world, node)
    }

    #[deprecated = "use `slot_volumes`"]
    pub fn of_slot(service: &Service, slot: u64, node: &Node) -> BTreeMap<String, VolumeUse> {
        crate::read::volumes::slot_volumes(service, slot, node)
    }
}

pub mod redact {
    use skep_proto::v1::Object;

    #[deprecated = "use `for_listing`"]
    pub fn listed(object: Object) -> Object {
        crate::redact::for_listing(object)
    }
}

pub mod rights {
    use crate::rights::{AuditedRead, ContextIdentity, Rights, WriteAction};
    use crate::state::World;
    use skep_proto::Result;
    use skep_proto::v1::reach::What;
    use skep_proto::v1::write_request::Verb;
    use skep_proto::v1::{Cluster, ContextRole, Object, Service};

    #[deprecated = "use `WriteAction`"]
    pub type Deed = crate::rights::WriteAction;

    #[deprecated = "use `container_access`"]
    pub fn way_in(what: Option<&What>) -> (ContextRole, &'static str, &str) {
        crate::rights::container_access(what)
    }

    #[deprecated = "use `ContextIdentity`"]
    pub use crate::rights::ContextIdentity as Holder;

    #[deprecated = "use `AuditedRead`"]
    pub type Reading = crate::rights::AuditedRead;

    impl WriteAction {
        #[deprecated = "use `from_verb`"]
        pub fn of(world: &World, verb: &Verb) -> Self {
            Self::from_verb(world, verb)
        }
    }

    impl AuditedRead {
        #[deprecated = "use `from_object`"]
        pub fn of(object: &Object) -> Option<Self> {
            Self::from_object(object)
        }
    }

    impl Rights {
        #[deprecated = "use `for_context`"]
        pub fn of(cluster: &Cluster, holder: ContextIdentity<'_>) -> Result<Self> {
            Self::for_context(cluster, holder)
        }

        #[deprecated = "use `check_write`"]
        pub fn write(&self, world: &World, verb: &Verb) -> Result<()> {
            Self::check_write(self, world, verb)
        }

        #[deprecated = "use `check_container_access`"]
        pub fn reach(&self, what: Option<&What>) -> Result<()> {
            Self::check_container_access(self, what)
        }

        #[deprecated = "use `check_read`"]
        pub fn read(&self, object: &Object) -> Result<()> {
            Self::check_read(self, object)
        }

        #[deprecated = "use `redact_object`"]
        pub fn hide(&self, object: &mut Object) {
            Self::redact_object(self, object)
        }

        #[deprecated = "use `redact_service`"]
        pub fn hide_in_service(&self, service: &mut Service) {
            Self::redact_service(self, service)
        }
    }
}

mod state {
    use crate::state::{SlotKey, World};
    use skep_proto::v1::{Service, Task};
    use std::net::Ipv4Addr;
    use std::sync::Arc;

    impl SlotKey {
        #[deprecated = "use `for_task`"]
        pub fn of(task: &Task) -> Self {
            Self::for_task(task)
        }
    }

    impl World {
        #[deprecated = "use `service_reserving`"]
        pub fn chooser(&self, addr: Ipv4Addr) -> Option<&Arc<Service>> {
            Self::service_reserving(self, addr)
        }
    }
}

pub mod state_backup {
    use crate::state::Nanos;
    use skep_proto::v1::{BackupSchedule, Cluster};

    #[deprecated = "use `reschedule`"]
    pub fn updated(cluster: &mut Cluster, before: Option<&BackupSchedule>, now: Nanos) {
        crate::state::backup::reschedule(cluster, before, now)
    }

    #[deprecated = "use `obsolete_files`"]
    pub fn obsolete(names: &[String], written: &str, keep: u64) -> Vec<String> {
        crate::state::backup::obsolete_files(names, written, keep)
    }
}

pub mod state_cluster {
    use skep_proto::Result;
    use skep_proto::v1::{Cluster, ClusterSpec};

    #[deprecated = "use `keep_immutable_fields`"]
    pub fn keep_founded(old: &ClusterSpec, new: &mut ClusterSpec) -> Result<()> {
        crate::state::cluster::keep_immutable_fields(old, new)
    }

    #[deprecated = "use `update_unlock_key`"]
    pub fn settle_unlock_key(cluster: &mut Cluster, rotate: bool, secret: &[u8]) -> Result<()> {
        crate::state::cluster::update_unlock_key(cluster, rotate, secret)
    }
}

pub mod state_description {
    use crate::state::World;
    use skep_proto::Result;
    use skep_proto::v1::NodeDescription;

    #[deprecated = "use `sanitize`"]
    pub fn accepted(world: &World, number: u32, said: &NodeDescription) -> Result<NodeDescription> {
        crate::state::description::sanitize(world, number, said)
    }
}

pub mod state_file {
    use crate::state::World;
    use skep_proto::Result;
    use skep_proto::v1::{FileReference, Kind, ServiceSpec};
    use std::collections::BTreeSet;

    #[deprecated = "use `parse_kind`"]
    pub fn kind(value: i32) -> Result<Kind> {
        crate::state::file::parse_kind(value)
    }

    #[deprecated = "use `rollback_users`"]
    pub fn fallen_back_on(world: &World, id: &str) -> BTreeSet<String> {
        crate::state::file::rollback_users(world, id)
    }

    #[deprecated = "use `first_missing`"]
    pub fn missing<'a>(world: &World, spec: &'a ServiceSpec) -> Option<&'a FileReference> {
        crate::state::file::first_missing(world, spec)
    }
}

pub mod state_network {
    use crate::state::World;
    #[deprecated = "use `static_addresses`"]
    pub use crate::state::network::static_addresses as chosen;
    use crate::state::network::{AddressRange, Addresses, NetworkUsers};
    use skep_proto::Result;
    use skep_proto::v1::{Network, ServiceSpec, Subnet};

    #[deprecated = "use `dual_stack_addrs`"]
    pub fn pair(network: &Network, addr: u32) -> Vec<String> {
        crate::state::network::dual_stack_addrs(network, addr)
    }

    #[deprecated = "use `is_predefined`"]
    pub fn is_of_the_engine(network: &str) -> bool {
        crate::state::network::is_predefined(network)
    }

    #[deprecated = "use `NetworkUsers`"]
    pub type Users = crate::state::network::NetworkUsers;

    #[deprecated = "use `first_missing`"]
    pub fn missing<'a>(world: &World, spec: &'a ServiceSpec) -> Option<&'a str> {
        crate::state::network::first_missing(world, spec)
    }

    #[deprecated = "use `check_overlap`"]
    pub fn overlapping(world: &World, subnet: &Subnet, field: &str) -> Result<()> {
        crate::state::network::check_overlap(world, subnet, field)
    }

    #[deprecated = "use `AddressRange`"]
    pub type Room = crate::state::network::AddressRange;

    impl Addresses {
        #[deprecated = "use `is_allocated`"]
        pub fn is_given(&self, addr: u32) -> bool {
            Self::is_allocated(self, addr)
        }

        #[deprecated = "use `any_allocated`"]
        pub fn any(&self, room: &AddressRange) -> bool {
            Self::any_allocated(self, room)
        }

        #[deprecated = "use `next_free`"]
        pub fn free(&self, room: &AddressRange, from: u32) -> Option<u32> {
            Self::next_free(self, room, from)
        }

        #[deprecated = "use `after_last_allocated`"]
        pub fn behind_last(&self, room: &AddressRange) -> u32 {
            Self::after_last_allocated(self, room)
        }
    }

    impl AddressRange {
        #[deprecated = "use `for_network`"]
        pub fn on(network: &Network) -> Option<Self> {
            Self::for_network(network)
        }

        #[deprecated = "use `for_subnet`"]
        pub fn of(subnet: &Subnet) -> Option<Self> {
            Self::for_subnet(subnet)
        }

        #[deprecated = "use `contains`"]
        pub fn has(&self, addr: u32) -> bool {
            Self::contains(self, addr)
        }
    }

    impl NetworkUsers {
        #[deprecated = "use `find`"]
        pub fn of(world: &World, network: &Network) -> Self {
            Self::find(world, network)
        }
    }
}

pub mod state_network_attached {
    use crate::state::World;
    use ipnet::{IpNet, Ipv4Net};
    use skep_proto::v1::{AttachedContainer, AttachedContainers, Network, Node, Subnet};
    use std::sync::Arc;

    #[deprecated = "use `node_range`"]
    pub fn part(subnet: &Subnet, number: u32) -> Option<Ipv4Net> {
        crate::state::network::attached::node_range(subnet, number)
    }

    #[deprecated = "use `node_ranges`"]
    pub fn parts(network: &Network, number: u32) -> Vec<IpNet> {
        crate::state::network::attached::node_ranges(network, number)
    }

    #[deprecated = "use `filter_report`"]
    pub fn admitted(world: &World, number: u32, said: &AttachedContainers) -> AttachedContainers {
        crate::state::network::attached::filter_report(world, number, said)
    }

    #[deprecated = "use `containers_on`"]
    pub fn of(node: &Node) -> impl Iterator<Item = &AttachedContainer> {
        crate::state::network::attached::containers_on(node)
    }

    #[deprecated = "use `AttachmentIndex`"]
    pub type Attached = crate::state::network::attached::AttachmentIndex;

    #[deprecated = "use `first_container_on`"]
    pub fn first_on<'a>(
        world: &'a World,
        network_id: &'a str,
    ) -> Option<(&'a Arc<Node>, &'a AttachedContainer)> {
        crate::state::network::attached::first_container_on(world, network_id)
    }
}

pub mod state_network_chosen {
    use crate::state::World;
    use skep_proto::Result;
    use skep_proto::v1::ServiceSpec;

    #[deprecated = "use `check_available`"]
    pub fn free(world: &World, id: &str, spec: &ServiceSpec) -> Result<()> {
        crate::state::network::static_addresses::check_available(world, id, spec)
    }
}

pub mod state_service {
    use crate::state::World;
    use skep_proto::Result;
    use skep_proto::v1::{EndpointSpec, LogDriver, Node, PortConfig, Service, ServiceSpec};

    #[deprecated = "use `original_spec`"]
    pub fn wording(written: ServiceSpec, canonical: &ServiceSpec) -> Option<Box<ServiceSpec>> {
        crate::state::service::original_spec(written, canonical)
    }

    #[deprecated = "check `update_status` instead"]
    pub fn may_go_back(service: &Service) -> bool {
        crate::state::update_phase::may_roll_back(service)
    }

    #[deprecated = "use `check_ports_free`"]
    pub fn free_to_publish(world: &World, id: &str, spec: &ServiceSpec) -> Result<()> {
        crate::state::service::check_ports_free(world, id, spec)
    }

    #[deprecated = "use `task_port_settings`"]
    pub fn of_tasks(endpoint: Option<&EndpointSpec>) -> (Vec<&PortConfig>, bool) {
        crate::state::service::task_port_settings(endpoint)
    }

    #[deprecated = "use `validate_log_driver`"]
    pub fn log_driver(field: &str, driver: &LogDriver) -> Result<()> {
        crate::state::service::validate_log_driver(field, driver)
    }

    #[deprecated = "use `varies_by_slot`"]
    pub fn names_slot(source: &str) -> bool {
        crate::state::service::varies_by_slot(source)
    }

    #[deprecated = "use `volume_name_on`"]
    pub fn name_on(service: &Service, slot: u64, node: &Node, source: &str) -> Option<String> {
        crate::state::service::volume_name_on(service, slot, node, source)
    }
}

pub mod state_service_addresses {
    use skep_proto::v1::ServiceSpec;

    #[deprecated = "use `has_static_addrs`"]
    pub fn are_chosen(spec: &ServiceSpec) -> bool {
        crate::state::service::addresses::has_static_addrs(spec)
    }
}

pub mod state_service_cron {

    #[deprecated = "use `ScheduleError`"]
    pub use crate::state::service::cron::ScheduleError as Unreadable;
}

pub mod state_service_job {
    use crate::state::Nanos;
    use skep_proto::v1::{Schedule, Service};
    use std::collections::BTreeSet;

    #[deprecated = "use `active_runs`"]
    pub fn active(service: &Service) -> BTreeSet<u64> {
        crate::state::service::job::active_runs(service)
    }

    #[deprecated = "use `trim_history`"]
    pub fn trim(service: &mut Service) {
        crate::state::service::job::trim_history(service)
    }

    #[deprecated = "use `plan_next_run`"]
    pub fn plan(service: &mut Service, now: Nanos) {
        crate::state::service::job::plan_next_run(service, now)
    }

    #[deprecated = "use `TriggerOutcome`"]
    pub use crate::state::service::job::TriggerOutcome as Fired;

    #[deprecated = "use `start`"]
    pub fn set_off(service: &mut Service, now: Nanos) {
        crate::state::service::job::start(service, now)
    }

    #[deprecated = "use `handle_update`"]
    pub fn updated(service: &mut Service, before: Option<&Schedule>, now: Nanos) {
        crate::state::service::job::handle_update(service, before, now)
    }

    #[deprecated = "use `stop`"]
    pub fn halted(service: &mut Service, now: Nanos) {
        crate::state::service::job::stop(service, now)
    }
}

mod testing {
    use crate::state::{Nanos, World};
    use crate::testing::Swarm;

    impl Swarm {
        #[deprecated = "use `from_world`"]
        pub fn of(world: World, now: Nanos) -> Self {
            Self::from_world(world, now)
        }
    }
}

pub mod verbs {
    use crate::state::{Nanos, World};
    use skep_proto::v1::{Node, Object};

    #[deprecated = "use `replayed_object`"]
    pub fn shown_again(world: &World, id: &str) -> Option<Object> {
        crate::verbs::replayed_object(world, id)
    }

    #[deprecated = "use `restored_world`"]
    pub fn restored(world: World, node: Node, now: Nanos) -> World {
        crate::verbs::restored_world(world, node, now)
    }
}
