//! Volumes in a history: the mounts of services, requests about volumes, and the leader's
//! copying and deleting.

use std::collections::BTreeMap;

use skep_core::state::World;
use skep_core::testing::SECOND;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::report_volume::Event;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    AbandonVolume, Availability, BeginRecovery, ChangeVolume, DiscardVolume, HoldSlot, Mount,
    MountType, MoveVolumeRequest, ReplaceTask, ReportVolume, Service, ServiceSpec, SwarmVolume,
    UpdateCluster, UpdateNode, UseCopy, VolumeKind,
};

use crate::dice::Dice;
use crate::worker::Worker;

pub type Workers = BTreeMap<String, Worker>;

/// Gives a service up to two of a few volumes, which services therefore often share.
pub fn mount(dice: &mut Dice, spec: &mut ServiceSpec, knows_kinds: bool) {
    let sources = [
        "own-{{.Task.Slot}}",
        "own2-{{.Task.Slot}}",
        "plain",
        "plain2",
        "single",
        "nfs",
    ];
    let first = usize::try_from(dice.roll(6)).unwrap();
    let sources = sources
        .iter()
        .skip(first)
        .take(1 + usize::from(dice.percent(30)));
    let mounts = sources.map(|&source| {
        let mut mount = Mount {
            r#type: MountType::Volume.into(),
            source: source.to_owned(),
            target: format!("/{}", source.split('-').next().unwrap()),
            ..Mount::default()
        };
        match source {
            "single" if knows_kinds => mount.set_volume_kind(VolumeKind::Single),
            "nfs" => mount.volume_options = [("device".to_owned(), ":/export".to_owned())].into(),
            _ => {}
        }
        mount
    });
    let task = spec.task.get_or_insert_default();
    task.container.get_or_insert_default().mounts = mounts.collect();
}

fn sources(service: &Service) -> impl Iterator<Item = &str> {
    let tasks = service.templates.iter().flat_map(|template| &template.task);
    let mounts = tasks
        .flat_map(|task| task.containers())
        .flat_map(|c| &c.mounts);
    mounts.map(|mount| mount.source.as_str())
}

/// Whether the service has volumes that are named by slot.
pub fn is_bound(service: &Service) -> bool {
    sources(service).any(|source| source.contains("{{"))
}

/// Whether a global service runs on one node only, which has its data.
pub fn confine(world: &World, service: &Service) -> bool {
    let container = service.spec.as_ref().and_then(|spec| spec.container());
    let mut mounts = container
        .into_iter()
        .flat_map(|container| &container.mounts);
    mounts.any(|mount| {
        world
            .volume(&mount.source)
            .is_some_and(|v| v.current_copy().is_some())
    })
}

fn change(volume: &SwarmVolume, action: Action) -> Verb {
    Verb::ChangeVolume(ChangeVolume {
        name: volume.name.clone(),
        action: Some(action),
    })
}

fn discard(volume: &SwarmVolume, node: &str) -> Verb {
    let discard = DiscardVolume {
        node: node.to_owned(),
        when_unused: node.is_empty(),
    };
    change(volume, Action::Discard(discard))
}

/// Returns the volumes whose data an accepted request gives up.
pub fn given_up(world: &World, verb: &Verb) -> Vec<String> {
    match verb {
        Verb::ChangeVolume(verb) => {
            let current = world
                .volume(&verb.name)
                .and_then(|volume| volume.current_copy());
            let gives_up = match &verb.action {
                Some(Action::Abandon(_) | Action::UseCopy(_)) => true,
                Some(Action::Discard(discard)) => {
                    discard.node.is_empty() || current.is_some_and(|c| c.node_id == discard.node)
                }
                _ => false,
            };
            gives_up.then(|| verb.name.clone()).into_iter().collect()
        }
        Verb::UpdateService(verb) => {
            let slots = verb.reset_homes.iter();
            slots
                .flat_map(|slot| ["own", "own2", "data"].map(|name| format!("{name}-{slot}")))
                .collect()
        }
        // The target of a move takes what was written there with it.
        Verb::RemoveNode(verb) => {
            let is_target = |v: &&std::sync::Arc<SwarmVolume>| {
                v.active_move()
                    .is_some_and(|m| m.to_node_id == verb.node && m.stage() >= Stage::Starting)
            };
            world
                .volumes()
                .filter(is_target)
                .map(|v| v.name.clone())
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Returns a random request about a volume.
pub fn act(world: &World, workers: &mut Workers, dice: &mut Dice) -> Option<Verb> {
    let volumes: Vec<_> = world.volumes().cloned().collect();
    let nodes: Vec<_> = world.nodes().cloned().collect();
    let volume = dice.pick(&volumes)?;
    let node = dice.pick(&nodes)?.id().to_owned();
    if let Some(copy) = volume
        .copy_in_state(State::Incoming)
        .filter(|_| volume.active_move().is_none())
    {
        // A backup, which is older than anything acknowledged, has been written.
        let worker = workers.get_mut(&copy.node_id)?;
        worker
            .disks
            .open(&volume.name, &format!("restored{}", world.version()));
        let node = copy.node_id.clone();
        return Some(change(volume, Action::UseCopy(UseCopy { node })));
    }
    Some(match dice.roll(20) {
        0..7 => change(
            volume,
            Action::Move(MoveVolumeRequest {
                id: format!("move{}", world.version()),
                name: volume.name.clone(),
                from: volume.current_copy()?.node_id.clone(),
                to: node,
            }),
        ),
        7..11 => {
            let node = world.node(&volume.current_copy()?.node_id)?;
            let mut spec = node.spec.clone()?;
            spec.set_availability(Availability::Drain);
            Verb::UpdateNode(UpdateNode {
                node: node.id().to_owned(),
                version: node.meta().version,
                spec: Some(spec),
            })
        }
        11 => change(volume, Action::Abandon(AbandonVolume::default())),
        12 | 13 => change(volume, Action::BeginRecovery(BeginRecovery::default())),
        14 => change(volume, Action::UseCopy(UseCopy { node })),
        15 | 16 => discard(volume, &node),
        17 if dice.percent(50) => discard(volume, ""),
        18 => Verb::HoldSlot(HoldSlot {
            service: volume.service_name.clone(),
            slot: volume.slot.max(1),
            holder: "backup".to_owned(),
            for_ns: 3 * SECOND,
            ..HoldSlot::default()
        }),
        19 if dice.percent(30) => {
            let cluster = world.cluster()?;
            let mut spec = cluster.spec.clone()?;
            spec.ignore_volumes = !spec.ignore_volumes;
            Verb::UpdateCluster(UpdateCluster {
                version: cluster.meta().version,
                spec: Some(spec),
                ..UpdateCluster::default()
            })
        }
        _ => return None,
    })
}

/// Does one step of the leader's work on each volume, and returns its reports. `failing`: percentage of
/// steps that fail.
pub fn lead(world: &World, workers: &mut Workers, dice: &mut Dice, failing: u32) -> Vec<Verb> {
    let mut reports = Vec::new();
    for volume in world.volumes_with_pending_work() {
        let report = |event: Event| ReportVolume {
            name: volume.name.clone(),
            event: event.into(),
            ..ReportVolume::default()
        };
        for copy in volume
            .copies
            .iter()
            .filter(|c| c.state() == State::Discarded)
        {
            let worker = workers.get_mut(&copy.node_id);
            if let Some(worker) = worker.filter(|w| w.connected && !w.uses(&volume.name)) {
                worker.disks.remove(&volume.name);
                let node_id = copy.node_id.clone();
                reports.push(ReportVolume {
                    node_id,
                    ..report(Event::Deleted)
                });
            }
        }
        let Some(moving) = volume.active_move().filter(|m| m.volumes[0] == volume.name) else {
            continue;
        };
        let (from, to) = (&moving.from_node_id, &moving.to_node_id);
        if ![from, to]
            .iter()
            .all(|id| workers.get(*id).is_some_and(|w| w.connected))
        {
            continue;
        }
        let on_target = |state: State| {
            let copies = moving
                .volumes
                .iter()
                .map(|name| world.volume(name)?.copy_on_node(to));
            copies
                .filter(|copy| copy.is_some_and(|copy| copy.state() == state))
                .count()
        };
        let is_claimed = on_target(State::Incoming) == moving.volumes.len();
        let has = |id: &str, name: &String| workers[id].disks.get(name).is_some();
        let event = match moving.stage() {
            Stage::Copying | Stage::Finishing if dice.percent(failing) => Event::Failed,
            Stage::Copying if on_target(State::Discarded) > 0 => continue,
            Stage::Copying if !is_claimed && moving.volumes.iter().any(|name| has(to, name)) => {
                Event::Failed
            }
            Stage::Copying if !is_claimed => Event::Began,
            Stage::Copying | Stage::Finishing
                if !moving.volumes.iter().all(|name| has(from, name)) =>
            {
                Event::Failed
            }
            Stage::Copying => Event::Copied,
            Stage::Finishing => Event::Finished,
            _ => continue,
        };
        for name in moving
            .volumes
            .iter()
            .filter(|_| matches!(event, Event::Copied | Event::Finished))
        {
            assert!(
                event == Event::Copied || !workers[from].uses(name),
                "{name} is written during its last copy"
            );
            let writes = workers[from].disks.get(name).unwrap().clone();
            let target = workers.get_mut(to).unwrap();
            *target.disks.open(name, &format!("{}-{name}", moving.id)) = writes;
        }
        reports.push(ReportVolume {
            move_id: moving.id.clone(),
            ..report(event)
        });
    }
    reports.into_iter().map(Verb::ReportVolume).collect()
}

/// Returns what an operator does to let all tasks run again: gives up lost volumes, deletes the
/// copies that nobody uses, and ends the tasks that keep a removed volume.
pub fn tidy(world: &World) -> Vec<Verb> {
    let mut verbs = Vec::new();
    for volume in world
        .volumes()
        .filter(|volume| volume.active_move().is_none())
    {
        let users = world
            .active_tasks_mounting_volume(&volume.name)
            .filter(|task| volume.removing && task.is_live());
        verbs.extend(users.map(|task| {
            Verb::ReplaceTask(ReplaceTask {
                task: task.id().to_owned(),
            })
        }));
        for copy in &volume.copies {
            let is_lost = copy.missing || world.node(&copy.node_id).is_none();
            match copy.state() {
                State::Current if is_lost => {
                    verbs.push(change(volume, Action::Abandon(AbandonVolume::default())))
                }
                State::Outdated | State::Incoming => verbs.push(discard(volume, &copy.node_id)),
                _ => {}
            }
        }
    }
    verbs
}
