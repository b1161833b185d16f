//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

mod state_names;

pub use state_names::*;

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
            = crate::level::newest_unsupported_field;
        fn lowered(changes: Vec<Change>, level: u32) -> (Vec<Change>, bool)
            = crate::level::downgrade_changes;
        fn behind(world: &World, known: &BTreeMap<u64, u32>, level: u32) -> Vec<String>
            = crate::level::outdated_managers;
        fn refused(newer: &UnsupportedField, behind: &[String]) -> Error
            = crate::level::outdated_managers_error;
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
            = crate::read::get_if_version_matches;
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
            = crate::rights::classify_container_access;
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
