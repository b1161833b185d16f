//! Operators' requests about volumes. Some give up data on purpose, which the checkers are told.

use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    AbandonVolume, AdoptVolume, BeginRecovery, ChangeVolume, DiscardVolume, MoveVolumeRequest,
    SwarmVolume, UseCopy, VolumeCopy,
};

use crate::dice::Dice;
use crate::shared_state::SharedHandle;

/// Returns a random request about a volume.
pub fn random_request(world: &World, dice: &mut Dice) -> Option<Verb> {
    let volumes: Vec<_> = world.volumes().collect();
    let nodes: Vec<_> = world.nodes().collect();
    let (volume, node) = (dice.pick(&volumes)?, dice.pick(&nodes)?.id().to_owned());
    let outdated = volume.copies.iter().find(|c| c.state() == State::Outdated);
    let outdated = outdated.map(|copy| copy.node_id.clone());
    let action = match dice.roll(12) {
        0 => Action::Abandon(AbandonVolume {}),
        1 | 2 => Action::BeginRecovery(BeginRecovery::default()),
        3 => Action::UseCopy(UseCopy { node: outdated? }),
        4 => Action::Discard(DiscardVolume {
            node: outdated.unwrap_or_default(),
            when_unused: false,
        }),
        5 => Action::Adopt(AdoptVolume {
            node: volume.current_copy()?.node_id.clone(),
            ..AdoptVolume::default()
        }),
        _ => Action::Move(MoveVolumeRequest {
            id: format!("move{}", dice.roll(1 << 30)),
            name: volume.name.clone(),
            from: volume.current_copy()?.node_id.clone(),
            to: node,
        }),
    };
    Some(volume_request(&volume.name, action))
}

/// Returns what `explain` suggests for a volume whose data is on a node that was removed.
pub fn remedy(world: &World, volume: &SwarmVolume) -> Option<Verb> {
    let exists = |copy: &&VolumeCopy| world.node(&copy.node_id).is_some();
    if exists(&volume.current_copy()?) {
        return None;
    }
    let mut others = volume.copies.iter().filter(exists);
    let action = match others.find(|copy| copy.state() == State::Outdated) {
        Some(copy) => Action::UseCopy(UseCopy {
            node: copy.node_id.clone(),
        }),
        None => Action::Abandon(AbandonVolume {}),
    };
    Some(volume_request(&volume.name, action))
}

fn volume_request(name: &str, action: Action) -> Verb {
    Verb::ChangeVolume(ChangeVolume {
        name: name.to_owned(),
        action: Some(action),
    })
}

/// Returns the volume whose current data a request gives up, if any.
pub fn abandoned_volume(verb: &Verb) -> Option<&str> {
    let Verb::ChangeVolume(change) = verb else {
        return None;
    };
    let loses_data = match change.action.as_ref()? {
        Action::Abandon(_) | Action::UseCopy(_) => true,
        Action::Discard(discard) => discard.node.is_empty(),
        _ => false,
    };
    loses_data.then_some(&change.name)
}

/// Goes on with a recovery that has begun, as `skep volume recover` does: writes a backup to the node
/// that the managers have chosen, and returns the request that ends it.
pub fn continue_recovery(board: &SharedHandle, begun: &Verb, chosen: &[String]) -> Option<Verb> {
    let Verb::ChangeVolume(ChangeVolume {
        name,
        action: Some(Action::BeginRecovery(_)),
    }) = begun
    else {
        return None;
    };
    let node = chosen.first()?.clone();
    let engine = board.lock().engines.get(&node)?.clone();
    let is_written = engine.state().restore(name);
    is_written.then(|| volume_request(name, Action::UseCopy(UseCopy { node })))
}
