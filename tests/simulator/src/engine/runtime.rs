//! The engine as a worker sees it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use parking_lot::MutexGuard;
use skep_proto::companions;
use skep_proto::v1::reach::What;
use skep_proto::v1::{Assignment, EngineDescription};
use skep_worker::runtime::reached::ContainerStreams;
use skep_worker::runtime::simulated::Behaviour;
use skep_worker::runtime::{
    ContainerDetails, ContainerLogLine, ContainerPhase, CreatedContainer, EngineInfo, Event,
    FileMount, Health, ListedContainer, LogOptions, MetricsSource, PullProgressCallback, Result,
    Runtime, RuntimeError, SimulatedRuntime, container_name,
};
use tokio::time::{Instant, sleep};
use tokio_stream::wrappers::BroadcastStream;

use super::{
    CRASHING_IMAGE, Condition, Container, ContainerStart, Engine, EngineState, INIT,
    exit_container, mounted_names,
};
use crate::story;
use crate::system::{Millis, disk, now};

/// Time after which a call to a hung engine fails.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Engine {
    /// Waits until the engine answers a call that takes up to `longest`.
    pub(super) async fn simulate_call(
        &self,
        longest: Millis,
    ) -> Result<MutexGuard<'_, EngineState>> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let duration = self.state().dice.roll(longest);
        if duration > 0 {
            sleep(Duration::from_millis(duration)).await;
        }
        while self.state().condition == Condition::Hung && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let state = self.state();
        let why = match state.condition {
            _ if disk::is_dead(state.host) => "the caller has died",
            Condition::Up | Condition::Full => return Ok(state),
            Condition::Hung => "the engine request timed out",
            Condition::Stopped => "cannot connect to the engine",
        };
        Err(RuntimeError::Unavailable(why.to_owned()))
    }
}

impl EngineState {
    fn find(&mut self, reference: &str) -> Result<&mut Container> {
        let mut all = self.containers.iter_mut();
        let found = all.find(|(name, c)| *name == reference || c.view.id == reference);
        let missing = || RuntimeError::NotFound(format!("no such container: {reference}"));
        found.map(|(_, container)| container).ok_or_else(missing)
    }
}

impl Runtime for Engine {
    async fn describe(&self) -> Result<EngineInfo> {
        let _state = self.simulate_call(0).await?;
        Ok(EngineInfo {
            engine: EngineDescription {
                version: "simulated".to_owned(),
                ..EngineDescription::default()
            },
            resources: Behaviour::default().resources,
            ..EngineInfo::default()
        })
    }

    async fn ping(&self) -> Result<()> {
        self.simulate_call(0).await.map(drop)
    }

    async fn list(&self) -> Result<Vec<ListedContainer>> {
        let listed = |Container { view, .. }: &Container| ListedContainer {
            id: view.id.clone(),
            task_id: view.task_id.clone(),
            phase: view.phase,
        };
        let state = self.simulate_call(0).await?;
        Ok(state.containers.values().map(listed).collect())
    }

    async fn inspect(&self, container: &str) -> Result<Option<ContainerDetails>> {
        let mut state = self.simulate_call(0).await?;
        Ok(state.find(container).ok().map(|c| c.view.clone()))
    }

    async fn pull(&self, _: &Assignment, _: PullProgressCallback) -> Result<()> {
        self.simulate_call(200).await.map(drop)
    }

    async fn create(&self, assignment: &Assignment, _: &[FileMount]) -> Result<CreatedContainer> {
        let mut state = self.simulate_call(100).await?;
        let name = container_name(assignment);
        if state.containers.contains_key(&name) {
            return Err(RuntimeError::Conflict(format!("{name} exists")));
        }
        if state.condition == Condition::Full {
            let why = "mkdir /var/lib/docker/overlay2: no space left on device";
            return Err(RuntimeError::Refused(why.to_owned()));
        }
        state.created += 1;
        let id = format!("c{}-{}", state.host, state.created);
        state.volumes.create_for(assignment, &id)?;
        state.report_volumes();
        let container = Container {
            view: ContainerDetails {
                id: id.clone(),
                task_id: assignment.task_id.clone(),
                ..ContainerDetails::default()
            },
            assignment: Arc::new(assignment.clone()),
            exit: None,
            healthy_at: None,
        };
        state.containers.insert(name, container);
        Ok(id.as_str().into())
    }

    async fn start(&self, id: &str, assignment: &Assignment) -> Result<()> {
        let mut state = self.simulate_call(300).await?;
        let (soon, fails) = (now() + state.dice.roll(2_000), state.dice.percent(10));
        let container = state.find(id)?;
        if container.is_running() {
            return Ok(());
        }
        let spec = container.spec().cloned().unwrap_or_default();
        container.exit = match companions::split_container_reference(&assignment.task_id).1 {
            _ if spec.image == CRASHING_IMAGE => Some((soon, 1)),
            INIT => Some((now(), 0)),
            "" if assignment.job => Some((soon, fails.into())),
            _ => None,
        };
        let view = &mut container.view;
        (view.phase, view.pid, view.with_engine) = (ContainerPhase::Running, 4242, false);
        if spec.health.is_some() {
            (view.health, container.healthy_at) = (Health::Starting, Some(soon));
        }
        let container = container.clone();
        let what = format!("container {} starts", container.name());
        story::record_line(&story::host_name(state.host), what);
        let found = mounted_names(&container.assignment)
            .filter_map(|name| Some((name.clone(), state.volumes.write(&name, assignment)?)))
            .collect();
        state.starts.push(ContainerStart { container, found });
        let _ = state
            .events
            .send(Event::Touched(assignment.task_id.clone()));
        Ok(())
    }

    async fn stop(&self, id: &str, grace_ns: i64) -> Result<()> {
        let grace = grace_ns.unsigned_abs() / 1_000_000;
        let mut state = self.simulate_call(grace.min(800)).await?;
        let host = state.host;
        let container = state.find(id)?;
        if container.is_running() {
            exit_container(host, container, 143);
            let touched = Event::Touched(container.view.task_id.clone());
            let _ = state.events.send(touched);
        }
        Ok(())
    }

    async fn remove(&self, id: &str) -> Result<()> {
        let mut state = self.simulate_call(50).await?;
        if let Ok(name) = state.find(id).map(|container| container.name()) {
            state.containers.remove(&name);
        }
        Ok(())
    }

    async fn events(&self) -> Result<BoxStream<'static, Event>> {
        let events = BroadcastStream::new(self.simulate_call(0).await?.events.subscribe());
        let engine = self.clone();
        let events = stream::unfold((events, engine), |(mut events, engine)| async {
            let event = events.next().await?.ok()?;
            while engine.state().condition == Condition::Hung {
                sleep(POLL_INTERVAL).await;
            }
            Some((event, (events, engine)))
        });
        Ok(events.boxed())
    }

    async fn logs(
        &self,
        _: &str,
        _: LogOptions,
    ) -> Result<BoxStream<'static, Result<ContainerLogLine>>> {
        Ok(stream::empty().boxed())
    }

    async fn reach(&self, _: &str, _: What) -> Result<ContainerStreams> {
        let why = "a simulated container has no processes or files";
        Err(RuntimeError::Refused(why.to_owned()))
    }

    async fn volumes(&self, what: What) -> Result<ContainerStreams> {
        self.serve_volumes(what).await
    }

    fn is_alive(&self, id: &str, _: i64) -> Option<bool> {
        Some(self.state().find(id).is_ok_and(|c| c.is_running()))
    }

    fn kill(&self, id: &str, _: i64) {
        let mut state = self.state();
        let host = state.host;
        if let Ok(container) = state.find(id)
            && container.is_running()
            && !disk::is_dead(host)
        {
            exit_container(host, container, 137);
            let touched = Event::Touched(container.view.task_id.clone());
            let _ = state.events.send(touched);
        }
    }

    async fn free_bytes(&self) -> Option<u64> {
        let is_full = self.state().condition == Condition::Full;
        Some(if is_full { 0 } else { 20 << 30 })
    }

    fn meter(&self) -> MetricsSource {
        SimulatedRuntime::new(Behaviour::default()).meter()
    }

    fn name(&self) -> String {
        "simulated engine".to_owned()
    }
}
