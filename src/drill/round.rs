//! One round of a drill: load, the leader's failure, and checks of the swarm afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{ToSocketAddrs, UdpSocket};
use std::time::{Duration, Instant};

use skep_client::filter_term;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    EndManagerRequest, Kind, Reachability, RemoveService, Task, TaskState, WriteRequest,
    end_manager_request, object, write_request::Verb,
};
use skep_proto::{Error, Result};

use super::check::{FailoverPlan, plan_failover};
use super::load::{CallKind, CallSample, LoadGenerator};
use super::partition::{IsolatedLeaderReport, probe_isolated_leader};
use super::progress::Progress;
use super::report::{ClientReport, Report};
use super::{CHECK_TIMEOUT, LeaderFailureMode, Manager, Options};

/// Timeout for ending the leader or cutting its network.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// Polling interval for the state of the managers.
const LOOK_PAUSE: Duration = Duration::from_millis(50);

/// Runs one round. `managers` are all managers of the swarm, including the leader.
pub async fn run(managers: &[Manager], options: &Options, round: u32) -> Result<Report> {
    run_with_progress(managers, options, round, &Progress::default()).await
}

/// Runs one round and publishes its progress.
pub async fn run_with_progress(
    managers: &[Manager],
    options: &Options,
    round: u32,
    progress: &Progress,
) -> Result<Report> {
    run_round(managers, options, round, progress, None).await
}

/// Runs one round. With `minority`, it also observes the leader during and after a cut.
pub(crate) async fn run_round(
    managers: &[Manager],
    options: &Options,
    round: u32,
    progress: &Progress,
    mut minority: Option<&mut IsolatedLeaderReport>,
) -> Result<Report> {
    let plan = fetch_failover_plan(managers).await?;
    let leader = find_manager(managers, &plan.leader)?;
    if options.mode == LeaderFailureMode::Cut && is_local_addr(&leader.addr) {
        return Err(Error::precondition(format!(
            "the leader {} is on this host: partitioning its network would also cut off the drill",
            leader.hostname
        ))
        .hint("run the drill on another host; use a context if that host is not a manager"));
    }
    let survivors: Vec<Manager> = managers
        .iter()
        .filter(|m| plan.others.contains(&m.node_id))
        .cloned()
        .collect();
    let witness = survivors.first().ok_or_else(|| {
        Error::precondition("no manager would remain after the leader is taken down")
    })?;
    let tasks_before = running_tasks(witness).await?;
    let prefix = format!("skep-drill-{:08x}-{round}", rand::random::<u32>());

    let load = LoadGenerator::start(&survivors, options, &prefix);
    progress.start_round(load.clients.clone(), load.sample_log());
    tokio::time::sleep(options.settle).await;
    let end = match take_down_leader(leader, plan.term, options).await {
        Ok(end) => end,
        Err(error) => {
            load.stop().await;
            remove_drill_services(witness, &prefix).await;
            return Err(error);
        }
    };
    progress.set_leader_failure_time(end.at);
    if let Some(minority) = &mut minority {
        minority.reactions = probe_isolated_leader(leader, &prefix).await;
    }
    let served =
        wait_for_client_recovery(&load, end.gone_at, &leader.node_id, options.patience).await;
    tokio::time::sleep(options.settle).await;
    let clients = load.clients.clone();
    let samples = load.stop().await;
    served?;

    let acknowledged: BTreeSet<&String> = samples
        .iter()
        .filter(|s| s.call == CallKind::Write)
        .filter_map(|s| s.result.as_ref().ok())
        .collect();
    let kept: BTreeSet<String> = list_services(witness, &prefix).await?.into_iter().collect();
    let lost = acknowledged.iter().filter(|n| !kept.contains(**n)).count();
    let back = wait_for_old_leader_to_return(witness, &leader.node_id, options.patience).await;
    if let Some(minority) = minority.filter(|_| back.is_some()) {
        let names = list_services(leader, &prefix)
            .await
            .map(BTreeSet::from_iter);
        minority.caught_up = names.is_ok_and(|names| names.is_superset(&kept));
    }
    let tasks_after = running_tasks(witness).await?;
    remove_drill_services(witness, &prefix).await;

    let new_leader_id = first_successful_call_after(&samples, CallKind::Read, end.gone_at, |s| {
        s.result.as_ref().is_ok_and(|l| *l != leader.node_id)
    });
    let new_leader = new_leader_id
        .and_then(|s| s.result.as_ref().ok())
        .and_then(|id| managers.iter().find(|m| m.node_id == *id))
        .map_or_else(String::new, |m| m.hostname.clone());
    Ok(Report {
        round,
        mode: options.mode,
        old_leader: leader.hostname.clone(),
        new_leader,
        new_leader_after: new_leader_id.map(|s| s.ended - end.at),
        first_write_after: recovery_time(&samples, CallKind::Write, end),
        first_read_after: recovery_time(&samples, CallKind::Read, end),
        clients: clients
            .iter()
            .enumerate()
            .map(|(number, client)| ClientReport::from_samples(number, client, &samples, end.at))
            .collect(),
        writes_acknowledged: acknowledged.len(),
        writes_lost: lost,
        tasks_watched: tasks_before.len(),
        tasks_changed: count_changed_tasks(&tasks_before, &tasks_after),
        back_after: back,
        ended_at: end.at,
        samples,
    })
}

/// Times of the leader's failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FailureTimes {
    /// Start of all durations that are measured in the round.
    at: Instant,
    /// The old leader answers no call that is sent after this time.
    gone_at: Instant,
}

/// Returns the first successful call sent after the leader had gone that `good` accepts.
fn first_successful_call_after(
    samples: &[CallSample],
    call: CallKind,
    gone_at: Instant,
    good: impl Fn(&CallSample) -> bool,
) -> Option<&CallSample> {
    samples
        .iter()
        .filter(|s| s.call == call && s.started >= gone_at && s.result.is_ok() && good(s))
        .min_by_key(|s| s.ended)
}

/// Returns how long after the leader's failure the new leader first served a call. Counts only
/// calls sent after the old leader had gone, which it cannot have served.
fn recovery_time(samples: &[CallSample], call: CallKind, end: FailureTimes) -> Option<Duration> {
    first_successful_call_after(samples, call, end.gone_at, |_| true).map(|s| s.ended - end.at)
}

/// Ends the leader of `term`. Time counts from the request for a process, which ends at once; for a
/// cut it counts from the leader's confirmation, because installing the packet filter takes a
/// while.
async fn take_down_leader(leader: &Manager, term: u64, options: &Options) -> Result<FailureTimes> {
    let mode = match options.mode {
        LeaderFailureMode::Kill => end_manager_request::Mode::Kill,
        LeaderFailureMode::Stop => end_manager_request::Mode::Stop,
        LeaderFailureMode::Cut => end_manager_request::Mode::Cut,
    };
    let mut request = tonic::Request::new(EndManagerRequest {
        mode: mode.into(),
        cut_for_ns: i64::try_from(options.cut_for.as_nanos()).unwrap_or(i64::MAX),
        term,
        ..EndManagerRequest::default()
    });
    request.set_timeout(END_TIMEOUT);
    let told_at = Instant::now();
    let answer = leader.control_client().end_manager(request).await;
    let gone_at = Instant::now();
    let is_cut = options.mode == LeaderFailureMode::Cut;
    // A process that aborts does not answer.
    if let Err(status) = answer
        && (is_cut || !is_connection_lost(&status))
    {
        return Err(status.into());
    }
    let at = if is_cut { gone_at } else { told_at };
    Ok(FailureTimes { at, gone_at })
}

/// Whether a call failed in transport; only the manager's own errors have details.
fn is_connection_lost(status: &tonic::Status) -> bool {
    use tonic::Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    [Unavailable, Unknown, Cancelled, DeadlineExceeded, Internal].contains(&status.code())
        && status.details().is_empty()
}

/// Waits until the new leader has served every client.
async fn wait_for_client_recovery(
    load: &LoadGenerator,
    gone_at: Instant,
    old_leader: &str,
    patience: Duration,
) -> Result<()> {
    let deadline = Instant::now() + patience;
    loop {
        let samples = load.samples();
        let served = |number: usize| {
            samples.iter().any(|s| {
                s.client == number
                    && s.started >= gone_at
                    && s.result.as_ref().is_ok_and(|r| r != old_leader)
            })
        };
        if (0..load.clients.len()).all(served) {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(Error::unavailable(format!(
                "the swarm did not resume serving all clients within {patience:?}"
            ))
            .hint("skep node ls shows which managers are reachable"));
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}

/// Waits until the old leader's node is reachable again, because a supervisor has restarted it or
/// its network is back. `None` on timeout.
async fn wait_for_old_leader_to_return(
    witness: &Manager,
    node_id: &str,
    patience: Duration,
) -> Option<Duration> {
    let began = Instant::now();
    while began.elapsed() < patience {
        let is_back = witness.list_nodes().await.is_ok_and(|nodes| {
            nodes.iter().any(|n| {
                n.id() == node_id
                    && n.manager
                        .as_ref()
                        .is_some_and(|m| m.reachability() == Reachability::Reachable)
                    && n.state() == skep_proto::v1::NodeState::Ready
            })
        });
        if is_back {
            return Some(began.elapsed());
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    None
}

fn count_changed_tasks(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> usize {
    let gone = before
        .iter()
        .filter(|(id, c)| after.get(*id) != Some(c))
        .count();
    let new = after.keys().filter(|id| !before.contains_key(*id)).count();
    gone.max(new)
}

/// Returns the running tasks with their container ids.
async fn running_tasks(manager: &Manager) -> Result<BTreeMap<String, String>> {
    let tasks = manager.list_tasks(Vec::new()).await?;
    let running = tasks.into_iter().filter(is_running).map(|task| {
        let id = task.id().to_owned();
        let container = task.status.and_then(|s| s.container).unwrap_or_default();
        (id, container.container_id)
    });
    Ok(running.collect())
}

pub(super) fn is_running(task: &Task) -> bool {
    task.state() == TaskState::Running && task.desired() == TaskState::Running
}

/// Finds the leader and the survivors by the first manager that knows of enough survivors. Others may be
/// down, or may not have reached all managers yet since they were started.
async fn fetch_failover_plan(managers: &[Manager]) -> Result<FailoverPlan> {
    let mut refused = None;
    let mut why = Error::precondition("the swarm has no managers");
    for manager in managers {
        match manager.list_nodes().await {
            Ok(nodes) => match plan_failover(&nodes) {
                Ok(plan) => return Ok(plan),
                Err(error) => refused = Some(error),
            },
            Err(error) => why = error.on(format!("manager {}", manager.hostname)),
        }
    }
    Err(refused.unwrap_or(why))
}

async fn list_services(manager: &Manager, prefix: &str) -> Result<Vec<String>> {
    let select = |object| match object {
        object::Object::Service(service) => Some(service.name().to_owned()),
        _ => None,
    };
    let filters = vec![filter_term("name", prefix)];
    manager.list_objects(Kind::Service, filters, select).await
}

/// Removes the services that the load created.
async fn remove_drill_services(manager: &Manager, prefix: &str) {
    let Ok(names) = list_services(manager, prefix).await else {
        tracing::warn!(prefix, "cannot remove the drill's services");
        return;
    };
    for name in names {
        let mut request = tonic::Request::new(WriteRequest {
            request_id: format!("{name}-rm"),
            verb: Some(Verb::RemoveService(RemoveService { service: name })),
            ..WriteRequest::default()
        });
        request.set_timeout(CHECK_TIMEOUT);
        if let Err(error) = manager.control_client().write(request).await {
            tracing::warn!(%error, "cannot remove one of the drill's services");
        }
    }
}

/// Whether `addr` belongs to this host, tested by binding a socket to it.
fn is_local_addr(addr: &str) -> bool {
    let mut addrs = addr.to_socket_addrs().into_iter().flatten();
    addrs.any(|addr| UdpSocket::bind((addr.ip(), 0)).is_ok())
}

pub(super) fn find_manager<'a>(managers: &'a [Manager], node_id: &str) -> Result<&'a Manager> {
    managers
        .iter()
        .find(|m| m.node_id == node_id)
        .ok_or_else(|| Error::precondition(format!("the leader {node_id} cannot be reached")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_distinguishes_its_own_addresses() {
        assert!(is_local_addr("127.0.0.1:2377"));
        assert!(!is_local_addr("192.0.2.1:2377"));
        assert!(!is_local_addr("no address"));
    }

    #[test]
    fn a_call_that_the_old_leader_may_have_served_does_not_count() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let call = |from, to, ok: bool| CallSample {
            client: 0,
            call: CallKind::Write,
            started: at(from),
            ended: at(to),
            result: if ok { Ok("s".into()) } else { Err("no".into()) },
        };
        let samples = [
            call(5, 8, true),
            call(12, 18, true),
            call(15, 300, true),
            call(25, 30, false),
            call(31, 90, true),
        ];
        let end = FailureTimes {
            at: at(10),
            gone_at: at(20),
        };
        let first = recovery_time(&samples, CallKind::Write, end);
        assert_eq!(first, Some(Duration::from_millis(80)));
        assert_eq!(recovery_time(&samples, CallKind::Read, end), None);
    }
}
