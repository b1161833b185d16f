//! Sockets and threads of the host, which a simulator can replace.
//!
//! Managers and workers reach each other and leave their Tokio runtime only through this module, so
//! that a whole swarm can run deterministically on one thread. The `clippy.toml` of each of these
//! crates bans the ways around it. Clocks, random numbers and files need no seam, because the
//! simulator replaces them in the C library.

#![allow(clippy::disallowed_methods)]

mod net;
pub(crate) mod socket;

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub use net::{Listener, SimulatedListener, SimulatedStream, Stream, connect, listen};

/// Boxed future of a [`Simulation`].
pub type SimulationFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Network and threads of a simulated host.
pub trait Simulation {
    /// Connects to `host:port`.
    fn connect(&self, addr: &str) -> SimulationFuture<io::Result<Box<dyn SimulatedStream>>>;

    /// Listens at an address.
    fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn SimulatedListener>>;

    /// Waits for as long as work on another thread would take. The work then runs at once.
    fn blocking_delay(&self) -> SimulationFuture<()>;

    /// Returns a value for a threshold that a short simulation would never reach.
    fn scale_threshold(&self, usual: u64) -> u64;
}

thread_local! {
    static SIMULATION: RefCell<Option<Rc<dyn Simulation>>> = const { RefCell::new(None) };
}

/// Replaces the host for all code on this thread.
pub fn install_simulation(simulation: Rc<dyn Simulation>) {
    SIMULATION.set(Some(simulation));
}

fn current_simulation() -> Option<Rc<dyn Simulation>> {
    SIMULATION.with_borrow(Clone::clone)
}

/// Whether this thread runs a simulation, and so must not start others.
pub fn is_simulated() -> bool {
    current_simulation().is_some()
}

/// Returns `usual`, or a lower value in a simulation, so that what is rare happens there too.
pub fn threshold_for_simulation(usual: u64) -> u64 {
    current_simulation().map_or(usual, |simulation| simulation.scale_threshold(usual))
}

/// Runs `work` where it may block on a disk or use a processor for long. It must not wait for a
/// Tokio task.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let Some(simulation) = current_simulation() else {
        return tokio::task::spawn_blocking(work);
    };
    let delay = simulation.blocking_delay();
    tokio::spawn(async move {
        delay.await;
        work()
    })
}

/// Starts a thread that passes what has arrived in `queue` to `work`, in batches of up to
/// `batch_max`, until all senders are dropped.
pub fn spawn_batch_consumer<T: Send + 'static>(
    name: &str,
    mut queue: mpsc::Receiver<T>,
    batch_max: usize,
    mut work: impl FnMut(Vec<T>) + Send + 'static,
) -> io::Result<()> {
    let mut batch = Vec::new();
    if is_simulated() {
        tokio::spawn(async move {
            while queue.recv_many(&mut batch, batch_max).await > 0 {
                let delay = current_simulation().map(|simulation| simulation.blocking_delay());
                if let Some(delay) = delay {
                    delay.await;
                }
                work(std::mem::take(&mut batch));
            }
        });
        return Ok(());
    }
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || {
        while queue.blocking_recv_many(&mut batch, batch_max) > 0 {
            work(std::mem::take(&mut batch));
        }
    })?;
    Ok(())
}
