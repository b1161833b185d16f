//! A backup that the swarm reports was really written.

use crate::story;
use crate::swarm::Swarm;

pub fn observe(swarm: &Swarm) {
    let world = swarm.world();
    let status = world.cluster().and_then(|c| c.backup.as_ref());
    let Some(last) = status.and_then(|status| status.last.as_ref()) else {
        return;
    };
    let reported = (last.name.clone(), last.bytes);
    if !swarm.board.lock().backups.contains(&reported) {
        story::fail(
            "a reported backup exists",
            format!("{last:?} was not written"),
        );
    }
}
