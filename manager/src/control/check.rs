//! Dry run of several writes in order: returns the error that each would be refused with.
//!
//! Invariant: changes nothing. The writes run on a copy of the world, as they would on the real one,
//! so that later writes see the objects that earlier ones created.

use skep_core::rights::Rights;
use skep_core::state::{Nanos, Seed, World};
use skep_core::verbs;
use skep_proto::Result;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{RefusedWrite, Transaction, WriteRequest};

/// Returns the writes that would be refused to a caller with these rights. A refused write changes
/// nothing for later ones. `complete` adds what a write needs, and is called only for those that the
/// caller may make.
///
/// # Errors
/// The first error among `writes`, with which the check ends.
pub(super) fn find_rejected_writes(
    rights: &Rights,
    world: &World,
    writes: impl IntoIterator<Item = Result<WriteRequest>>,
    now: Nanos,
    seed: Seed,
    mut complete: impl FnMut(&World, &mut Verb) -> Result<()>,
) -> Result<Vec<RefusedWrite>> {
    let mut world = world.clone();
    let mut refused = Vec::new();
    for (write, request) in (0_u32..).zip(writes) {
        let mut request = request?;
        // Each write gets a later timestamp, as log entries do.
        let now = now.saturating_add(write.into());
        let seed = Seed(seed.0.wrapping_add(write.into()));
        let allowed = match &mut request.verb {
            Some(verb) => rights
                .check_write(&world, verb)
                .and_then(|()| complete(&world, verb)),
            None => Ok(()),
        };
        match allowed.and_then(|()| verbs::execute(&world, &request, now, seed)) {
            Ok(execution) if execution.changes.is_empty() => {}
            Ok(execution) => {
                world.apply(&Transaction {
                    at_ns: now,
                    changes: execution.changes,
                    outcomes: Vec::new(),
                });
            }
            Err(error) => refused.push(RefusedWrite {
                write,
                error: Some(error),
            }),
        }
    }
    Ok(refused)
}

#[cfg(test)]
mod tests {
    use skep_core::rights::ContextIdentity;
    use skep_core::testing::{Swarm, spec};
    use skep_proto::v1::{
        Cluster, ContextGrant, ContextRole, CreateFile, CreateService, FileReference, FileSpec,
        Kind, PortConfig, RotateRootCa, ServiceSpec,
    };

    use super::*;

    fn write(verb: Verb) -> WriteRequest {
        WriteRequest {
            verb: Some(verb),
            ..WriteRequest::default()
        }
    }

    fn service(name: &str, with: impl FnOnce(&mut ServiceSpec)) -> WriteRequest {
        let mut spec = spec(name);
        with(&mut spec);
        write(Verb::CreateService(CreateService { spec: Some(spec) }))
    }

    fn with_secret(name: &str) -> impl FnOnce(&mut ServiceSpec) {
        let secret = FileReference {
            name: name.to_owned(),
            target: name.to_owned(),
            ..FileReference::default()
        };
        move |spec| {
            let task = spec.task.get_or_insert_default();
            task.container.get_or_insert_default().secrets = vec![secret];
        }
    }

    fn publishing(spec: &mut ServiceSpec) {
        spec.endpoint.get_or_insert_default().ports = vec![PortConfig {
            target_port: 80,
            published_port: 8080,
            mode: skep_proto::v1::PortMode::Host.into(),
            ..PortConfig::default()
        }];
    }

    /// Checks the writes. Returns those that would be refused, and how many were completed.
    fn check(rights: &Rights, swarm: &Swarm, writes: &[WriteRequest]) -> (Vec<RefusedWrite>, u32) {
        let mut completed = 0;
        let complete = |_: &World, _: &mut Verb| {
            completed += 1;
            Ok(())
        };
        let writes = writes.iter().cloned().map(Ok);
        let now = swarm.now + 1;
        let refused = find_rejected_writes(rights, &swarm.world, writes, now, Seed(1), complete);
        (refused.unwrap(), completed)
    }

    #[test]
    fn nothing_is_prepared_for_an_unauthorised_caller() {
        let mut swarm = Swarm::founded();
        let grant = ContextGrant {
            name: "ann".to_owned(),
            role: ContextRole::Operator.into(),
            ..ContextGrant::default()
        };
        swarm.put(Cluster {
            contexts: vec![grant],
            ..swarm.cluster()
        });
        let holder = ContextIdentity {
            name: "ann",
            role: ContextRole::Operator,
            not_after_ns: 0,
        };
        let operator = Rights::for_context(&swarm.cluster(), holder).unwrap();
        let rotate = write(Verb::RotateRootCa(RotateRootCa::default()));
        let writes = [rotate.clone(), rotate];
        let (refused, completed) = check(&operator, &swarm, &writes);
        assert_eq!((refused.len(), completed), (2, 0));
        let (_, completed) = check(&Rights::unrestricted(), &swarm, &writes);
        assert_eq!(completed, 2);
    }

    #[test]
    fn writes_are_checked_together_and_change_nothing() {
        let swarm = Swarm::founded();
        let key = write(Verb::CreateFile(CreateFile {
            kind: Kind::Secret.into(),
            spec: Some(FileSpec {
                name: "key".to_owned(),
                data: b"s3cret".to_vec(),
                ..FileSpec::default()
            }),
        }));
        let writes = [
            key,
            service("db", with_secret("key")),
            service("web", with_secret("nokey")),
            service("db", |_| {}),
            service("bad", |spec| spec.task = None),
        ];
        let before = swarm.world.version();
        let (refused, _) = check(&Rights::unrestricted(), &swarm, &writes);
        let told: Vec<(u32, String)> = refused
            .into_iter()
            .map(|r| (r.write, r.error.unwrap().field))
            .collect();
        assert_eq!(told[0], (2, "task.container.secrets[0]".to_owned()));
        assert_eq!(told[1], (3, "name".to_owned()));
        assert_eq!(told[2].0, 4);
        assert_eq!(swarm.world.version(), before);
    }

    #[test]
    fn port_conflicts_with_earlier_service_in_the_batch() {
        let swarm = Swarm::founded();
        let mut writes = vec![service("one", |spec| {
            publishing(spec);
            spec.endpoint.as_mut().unwrap().ports[0].mode = 0;
        })];
        writes.push(service("two", publishing));
        let (refused, _) = check(&Rights::unrestricted(), &swarm, &writes);
        let last = refused.last().unwrap();
        assert_eq!(last.write, 1, "{refused:?}");
        let error = last.error.as_ref().unwrap();
        assert!(error.field.starts_with("endpoint.ports"), "{error:?}");
    }
}
