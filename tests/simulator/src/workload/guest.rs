//! Uses a context, has it revoked, and checks that no manager accepts it for a write afterwards.

use std::collections::BTreeMap;

use skep_proto::Code;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Kind, RemoveFile, RevokeContext};

use super::Client;
use crate::story;

/// Writes with each revoked context. Each goes to a random manager.
const ATTEMPTS: usize = 3;

pub(super) async fn run(mut admin: Client) {
    loop {
        admin.pause(2_000, 15_000).await;
        let Some((name, credentials)) = admin.board.lock().guest.take() else {
            continue;
        };
        let mut guest = Client {
            name: name.clone(),
            board: admin.board.clone(),
            credentials,
            channels: BTreeMap::new(),
            dice: admin.dice.fork(),
            requests: 0,
        };
        // Opens a connection, which must not outlast the revocation either.
        let was_served = is_write_authorised(&mut guest).await;
        let revoke = Verb::RevokeContext(RevokeContext { name: name.clone() });
        if !was_served || admin.send(revoke).await.is_err() {
            continue;
        }
        story::count("verb: RevokeContext");
        tracing::info!("RevokeContext {name}");
        for _ in 0..ATTEMPTS {
            if is_write_authorised(&mut guest).await {
                let what = format!("a write by {name} was accepted");
                story::fail("a revoked context is refused", what);
            }
        }
    }
}

/// Whether a write gets as far as the lookup of its object, which does not exist.
async fn is_write_authorised(guest: &mut Client) -> bool {
    let remove = Verb::RemoveFile(RemoveFile {
        kind: Kind::Config.into(),
        reference: "absent".to_owned(),
    });
    let answer = guest.send(remove).await;
    answer.is_err_and(|error| error.code() == Code::NotFound)
}
