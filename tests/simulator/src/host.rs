//! A simulated machine: its clock, its engine, and a process that runs when it is given a turn.

use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use skep_manager::manager::Manager;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::daemon::Node;
use crate::engine::Engine;
use crate::story;
use crate::system::network::Network;
use crate::system::{self, Clock, Millis, disk};

pub struct Host {
    pub index: usize,
    pub clock: Clock,
    pub engine: Engine,
    pub node: Arc<Mutex<Node>>,
    process: Option<Process>,
    /// Whether the process gets no turns, as after SIGSTOP.
    pub is_paused: bool,
    /// Whether the process has something to do other than look at its timers.
    pub is_woken: bool,
    /// When a fault last concerned this host, or its view of the swarm.
    pub disturbed_at: Option<Millis>,
}

struct Process {
    runtime: Runtime,
    /// Notified when no Tokio task can go on.
    idle: Arc<Notify>,
    main: JoinHandle<()>,
    terminate: CancellationToken,
}

impl Host {
    pub fn new(index: usize, clock: Clock, engine: Engine, node: Node) -> Self {
        Self {
            index,
            clock,
            engine,
            node: Arc::new(Mutex::new(node)),
            process: None,
            is_paused: false,
            is_woken: false,
            disturbed_at: None,
        }
    }

    pub fn name(&self) -> String {
        story::host_name(self.index)
    }

    /// Returns the data directory, which is relative so that messages are the same in every run.
    pub fn data_dir(&self) -> PathBuf {
        self.name().into()
    }

    pub fn node_id(&self) -> String {
        self.node.lock().id.clone()
    }

    pub fn manager(&self) -> Option<Arc<Manager>> {
        self.node.lock().manager.upgrade()
    }

    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the process has ended by itself, or died in the middle of its turn.
    pub fn has_ended(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|p| p.main.is_finished() || disk::is_dead(self.index))
    }

    /// Starts a process. Its argument is cancelled by [`Self::terminate`].
    pub fn start<F>(&mut self, main: impl FnOnce(CancellationToken) -> F) -> io::Result<()>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        disk::with_disk(self.index, |disk| disk.is_dead = false);
        system::begin_turn(self.index, self.clock);
        let idle = Arc::new(Notify::new());
        let parks = idle.clone();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .on_thread_park(move || parks.notify_waiters())
            .build();
        system::end_turn();
        let (runtime, terminate) = (runtime?, CancellationToken::new());
        self.process = Some(Process {
            main: runtime.spawn(main(terminate.clone())),
            runtime,
            idle,
            terminate,
        });
        self.is_woken = true;
        Ok(())
    }

    /// Runs the process until all its tasks wait. No time passes meanwhile.
    pub fn run_turn(&mut self, network: &Network) {
        let Some(process) = self.process.as_ref().filter(|_| !self.is_paused) else {
            return;
        };
        self.is_woken = false;
        network.select_host(self.index);
        system::begin_turn(self.index, self.clock);
        process.runtime.block_on(async {
            // Lets the runtime fire the timers that are due.
            tokio::task::yield_now().await;
            process.idle.notified().await;
        });
        system::end_turn();
    }

    /// Asks the process to stop, as SIGTERM does.
    pub fn terminate(&mut self) {
        if let Some(process) = &self.process {
            process.terminate.cancel();
            self.is_woken = true;
        }
    }

    /// Ends the process at once. What its destructors write or send is lost.
    pub fn kill(&mut self, network: &mut Network) {
        let has_power = !network.powered_off.contains(&self.index);
        network.disconnect(self.index, has_power);
        disk::with_disk(self.index, |disk| {
            (disk.is_dead, disk.calls_left, disk.awaits_snapshot) = (true, None, false);
        });
        network.select_host(self.index);
        system::begin_turn(self.index, self.clock);
        self.process = None;
        system::end_turn();
        self.is_paused = false;
    }
}
