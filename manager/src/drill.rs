//! Checks the requests of failure drills, and passes them on to the daemon, which carries them out.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_core::state::World;
use skep_proto::clock::to_duration;
use skep_proto::objects::Identified;
use skep_proto::v1::{EndManagerRequest, MountType, Node, NodeState, Task, end_manager_request};
use skep_proto::{Error, Result};
use tokio::sync::{mpsc, oneshot};

use crate::control;
use crate::manager::{InjectedFailure, NetworkPartition};
use crate::seam::StateReader;

/// Packet filter of a manager's host.
pub trait HostIsolator: Send + Sync + 'static {
    /// Drops the traffic between `host` and this manager's cluster port for `duration`, in place of
    /// any earlier isolation. It has to end by itself, even if this process dies.
    fn isolate(&self, host: IpAddr, duration: Duration) -> BoxFuture<'_, Result<()>>;

    /// Ends the isolation early. Idempotent.
    fn reconnect(&self) -> BoxFuture<'_, Result<()>>;
}

/// Serves the drills of one manager.
pub(crate) struct FailureDrillService {
    pub follow: Arc<dyn StateReader>,
    pub end: mpsc::Sender<InjectedFailure>,
    pub filter: OnceLock<Arc<dyn HostIsolator>>,
}

impl control::ManagerTerminator for FailureDrillService {
    fn end(
        &self,
        request: EndManagerRequest,
        caller: Option<SocketAddr>,
    ) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let duration = to_duration(request.cut_for_ns);
            if request.isolate_node_number != 0 {
                return self
                    .isolate_node(request.isolate_node_number, duration, caller)
                    .await;
            }
            self.require_leader(request.term)?;
            let (begun, has_begun) = oneshot::channel();
            let mode = match request.mode() {
                end_manager_request::Mode::Kill => InjectedFailure::Kill,
                end_manager_request::Mode::Stop => InjectedFailure::Stop,
                end_manager_request::Mode::Cut => InjectedFailure::Cut(NetworkPartition {
                    duration,
                    spared: caller,
                    begun,
                }),
            };
            self.end
                .try_send(mode)
                .map_err(|_| Error::precondition("this manager is already being terminated"))?;
            if request.mode() == end_manager_request::Mode::Cut {
                let lost = |_| Error::internal("the network partition was cancelled");
                has_begun.await.map_err(lost)??;
            }
            Ok(())
        })
    }
}

impl FailureDrillService {
    /// Fails unless this manager leads in `term`; 0: in any.
    fn require_leader(&self, term: u64) -> Result<()> {
        let leadership = self.follow.leadership().borrow().clone();
        if leadership.is_self && (term == 0 || term == leadership.term) {
            return Ok(());
        }
        Err(
            Error::precondition("this manager is not the leader, and a drill ends only the leader")
                .hint("skep node ls shows the leader"),
        )
    }

    async fn isolate_node(
        &self,
        number: u32,
        duration: Duration,
        caller: Option<SocketAddr>,
    ) -> Result<()> {
        let unsupported =
            || Error::unsupported("this manager cannot isolate a host: it has no packet filter");
        let filter = self.filter.get().ok_or_else(unsupported)?;
        if duration.is_zero() {
            return filter.reconnect().await;
        }
        let leadership = self.follow.leadership().borrow().clone();
        let Some(leader) = leadership.leader.filter(|_| leadership.is_self) else {
            return Err(Error::precondition("the leader changed during the drill")
                .hint("run the drill again"));
        };
        let world = self.follow.world();
        let node = world.nodes().find(|node| node.number == number);
        let node =
            node.ok_or_else(|| Error::precondition("the node was removed during the drill"))?;
        let host = address_to_isolate(&world, node.id(), &leader.node_id, caller.map(|c| c.ip()))?;
        filter.isolate(host, duration).await
    }
}

/// Returns the address of a node, if cutting it off from the leader is safe.
fn address_to_isolate(
    world: &World,
    node_id: &str,
    leader_id: &str,
    caller: Option<IpAddr>,
) -> Result<IpAddr> {
    let node = world
        .node(node_id)
        .ok_or_else(|| Error::not_found("node", node_id))?;
    let name = node.hostname();
    let refuse = |why: String, hint: &str| {
        Err(Error::precondition(why)
            .on(format!("node {name}"))
            .hint(hint))
    };
    if node_id == leader_id {
        return refuse(
            format!("{name} is the leader"),
            "choose another host, or test leader failure: skep drill failover",
        );
    }
    let Some(host) = node_ip(node) else {
        let why = format!("the address of {name} is unknown");
        return refuse(why, "choose another host");
    };
    if caller.is_some_and(|caller| caller.to_canonical() == host) {
        return refuse(
            format!("the drill is running on {name} and would be cut off as well"),
            "run the drill on another host",
        );
    }
    let mut others = world
        .nodes()
        .filter(|n| n.id() != node_id && n.state() != NodeState::Down);
    if let Some(other) = others.find(|other| node_ip(other) == Some(host)) {
        let other = other.hostname();
        let why = format!("{other} shares the address {host} and would be cut off as well");
        return refuse(why, "choose a host with its own address");
    }
    let mut tasks = world
        .tasks_on_node(node_id)
        .filter(|task| !task.is_terminal());
    match tasks.find_map(|task| Some((task, reason_unsafe_to_isolate(world, task)?))) {
        Some((task, risk)) => refuse(
            format!("task {} on {name} {risk}", task.short_name()),
            "choose a host without such tasks",
        ),
        None => Ok(host),
    }
}

/// Returns the address from which a node connects.
fn node_ip(node: &Node) -> Option<IpAddr> {
    let addr: IpAddr = node.addr().parse().ok()?;
    Some(addr.to_canonical())
}

/// Returns why a task must not be given up while its container still runs.
fn reason_unsafe_to_isolate(world: &World, task: &Task) -> Option<&'static str> {
    let service = world.service(&task.service_id)?;
    let spec = world.task_spec(task);
    let containers = spec.into_iter().flat_map(|spec| spec.containers());
    let mut mounts = containers.flat_map(|container| &container.mounts);
    if mounts.any(|mount| mount.r#type() == MountType::Volume && !mount.source.is_empty()) {
        return Some("has a volume, and drills never put volume data at risk");
    }
    let spec = service.spec.as_ref()?;
    if spec.is_job() {
        return Some("belongs to a job, which would run twice");
    }
    let never_replace = spec.disconnect.is_some_and(|policy| policy.never_replace);
    never_replace.then_some("is not rescheduled when its host is lost")
}

#[cfg(test)]
mod tests {
    use skep_core::testing::{NODE, Swarm, container, create, node, spec};
    use skep_proto::v1::{Mount, TaskState};

    use super::*;

    fn add_node(swarm: &mut Swarm, id: &str, addr: &str) {
        let mut node = node(id);
        node.status.get_or_insert_default().addr = addr.to_owned();
        swarm.put(node);
    }

    #[test]
    fn drill_isolates_only_a_host_that_is_safe_to_lose() {
        let mut swarm = Swarm::founded();
        let host = IpAddr::from([192, 0, 2, 2]);
        add_node(&mut swarm, "w1", "192.0.2.2");
        swarm.ok(create(spec("plain")));
        swarm.place("t1", "plain", 1, "w1", TaskState::Running);
        let check = |swarm: &Swarm, id: &str, caller: Option<IpAddr>| {
            address_to_isolate(&swarm.world, id, NODE, caller).map_err(|error| error.message)
        };
        assert_eq!(check(&swarm, "w1", None), Ok(host));
        assert!(check(&swarm, NODE, None).unwrap_err().contains("leader"));
        assert!(
            check(&swarm, "w1", Some(host))
                .unwrap_err()
                .contains("is running on")
        );

        let with_volume = container(|container| {
            container.mounts = vec![Mount {
                r#type: MountType::Volume.into(),
                source: "data".to_owned(),
                target: "/data".to_owned(),
                ..Mount::default()
            }];
        });
        let name = with_volume.name.clone();
        swarm.ok(create(with_volume));
        swarm.place("t2", &name, 1, "w1", TaskState::Running);
        assert!(check(&swarm, "w1", None).unwrap_err().contains("volume"));

        add_node(&mut swarm, "w2", "192.0.2.2");
        assert!(
            check(&swarm, "w2", None)
                .unwrap_err()
                .contains("w1 shares the address")
        );
    }
}
