//! The operating system of the simulated hosts: clocks, random numbers, disks and the network.
//!
//! All hosts take turns on one thread. [`begin_turn`] says whose turn it is; until [`end_turn`], calls into the
//! C library and `skep_proto::host` see that host. Other threads see the real system.

pub mod disk;
mod interpose;
pub mod network;
pub mod sockets;

use std::cell::{Cell, RefCell};

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Simulated time since the start of a run, in milliseconds.
pub type Millis = u64;

pub const SECOND: Millis = 1_000;
/// Wall clock at the start of a run, in Unix seconds: 2027-01-15.
const EPOCH_S: i64 = 1_800_000_000;
/// Uptime of every host at the start of a run, in seconds.
const UPTIME_S: i64 = 3_600;

/// The clocks of one host, which differ from the true time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Clock {
    /// How much faster the host's clocks run, in parts per million.
    pub drift_ppm: i64,
    /// How far its wall clock is ahead, in milliseconds.
    pub skew_ms: i64,
}

impl Clock {
    fn monotonic_ns(self) -> i64 {
        UPTIME_S * 1_000_000_000 + now().cast_signed() * (1_000_000 + self.drift_ppm)
    }

    fn wall_ns(self) -> i64 {
        self.monotonic_ns() + (EPOCH_S - UPTIME_S) * 1_000_000_000 + self.skew_ms * 1_000_000
    }
}

thread_local! {
    static NOW: Cell<Millis> = const { Cell::new(0) };
    /// `None` on threads that do not simulate.
    static CLOCK: Cell<Option<Clock>> = const { Cell::new(None) };
    static HOST: Cell<Option<usize>> = const { Cell::new(None) };
    static ENTROPY: RefCell<Option<ChaCha8Rng>> = const { RefCell::new(None) };
}

/// Makes this thread the simulation's. It must not have drawn a random number before.
pub fn begin(seed: u64) {
    CLOCK.set(Some(Clock::default()));
    ENTROPY.set(Some(ChaCha8Rng::seed_from_u64(seed)));
}

/// Returns the true time.
pub fn now() -> Millis {
    NOW.get()
}

pub fn advance_to(time: Millis) {
    NOW.set(time);
}

/// Begins the turn of a host.
pub fn begin_turn(host: usize, clock: Clock) {
    HOST.set(Some(host));
    CLOCK.set(Some(clock));
}

/// Ends the turn of a host.
pub fn end_turn() {
    HOST.set(None);
    CLOCK.set(Some(Clock::default()));
}

/// Returns the host whose turn it is.
pub fn current_host() -> Option<usize> {
    HOST.get()
}

/// Fills `buffer` from the seed. Returns false on threads that do not simulate.
fn fill_random(buffer: &mut [u8]) -> bool {
    CLOCK.get().is_some()
        && ENTROPY.with_borrow_mut(|rng| rng.as_mut().map(|rng| rng.fill_bytes(buffer)).is_some())
}
