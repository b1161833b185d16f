//! Operators. During the faults they ask for anything; afterwards one of them takes back what cannot
//! be fulfilled.

use std::collections::BTreeMap;

use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Availability, RemoveNode, Role, SetStopped, SteerUpdate, UpdateNode, steer_update,
    update_status,
};

use super::{Client, features, requests, volumes};
use crate::engine::Engine;
use crate::shared_state::Phase;
use crate::{outline, story};

pub(super) async fn run(mut client: Client, heals: bool) {
    // Some histories are quiet enough for services to settle between the requests.
    let longest_pause = client.dice.choose([500, 2_000, 8_000]);
    loop {
        let (world, errand) = {
            let mut board = client.board.lock();
            (board.world.clone(), board.errands.pop_front())
        };
        let verbs = match client.phase() {
            _ if errand.is_some() => errand.into_iter().collect(),
            Phase::Deploying => vec![features::create(&world, &mut client.dice)],
            Phase::Chaos => {
                if client.dice.percent(10) {
                    client.board.lock().pushed += 1;
                }
                let verb = (0..10).find_map(|_| features::random_request(&world, &mut client.dice));
                verb.into_iter().collect()
            }
            Phase::Healing if heals => repair_requests(&world, &client.board.lock().engines),
            _ => Vec::new(),
        };
        for verb in verbs {
            if let Some(next) = send(&mut client, &world, verb).await {
                send(&mut client, &world, next).await;
            }
        }
        match client.phase() {
            Phase::Chaos => client.pause(50, longest_pause).await,
            _ => client.pause(100, 400).await,
        }
    }
}

/// Sends a request. Returns the one that must follow it, if any.
async fn send(client: &mut Client, world: &World, verb: Verb) -> Option<Verb> {
    let what = outline::describe_request(world, &verb);
    let kind = what.split(' ').next().unwrap_or_default();
    if let Verb::RebalanceService(rebalance) = &verb {
        client
            .board
            .lock()
            .rebalanced
            .insert(rebalance.service.clone());
    }
    let answer = client.send(verb.clone()).await;
    let response = answer
        .inspect_err(|error| tracing::info!("{what}: {error}"))
        .ok()?;
    story::count(&format!("verb: {kind}"));
    tracing::info!("{what}");
    volumes::continue_recovery(&client.board, &verb, &response.related)
}

/// Returns the requests after which every service can run. `hosts`: the nodes that exist, by id.
fn repair_requests(world: &World, hosts: &BTreeMap<String, Engine>) -> Vec<Verb> {
    let mut verbs = Vec::new();
    for node in world.nodes() {
        let mut spec = node.spec.clone().unwrap_or_default();
        let (id, version) = (node.id().to_owned(), node.meta().version);
        if !hosts.contains_key(&id) {
            // A host that is joining has a node before it knows the id.
            if hosts.contains_key("") {
                continue;
            }
            let role = spec.role();
            spec.set_role(Role::Worker);
            verbs.push(match role {
                Role::Worker => Verb::RemoveNode(RemoveNode {
                    node: id,
                    force: true,
                }),
                Role::Manager => Verb::UpdateNode(UpdateNode {
                    node: id,
                    version,
                    spec: Some(spec),
                }),
            });
        } else if spec.availability() != Availability::Active {
            spec.set_availability(Availability::Active);
            verbs.push(Verb::UpdateNode(UpdateNode {
                node: id,
                version,
                spec: Some(spec),
            }));
        }
    }
    verbs.extend(world.volumes().filter_map(|v| volumes::remedy(world, v)));
    for service in world.services() {
        let Some(spec) = &service.spec else { continue };
        let (name, modest) = (service.name().to_owned(), features::schedulable_spec(spec));
        let state = service.update_status.as_ref().map(|status| status.state());
        if service.is_stopped() {
            verbs.push(Verb::SetStopped(SetStopped {
                service: name,
                stopped: false,
            }));
        } else if !features::is_schedulable_spec(spec) {
            verbs.push(requests::update(service, Some(modest)));
        } else if state == Some(update_status::State::Canary) {
            verbs.push(Verb::SteerUpdate(SteerUpdate {
                service: name,
                action: steer_update::Action::Promote.into(),
            }));
        } else {
            verbs.extend(requests::resume(service));
        }
    }
    verbs
}
