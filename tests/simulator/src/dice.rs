//! Random decisions of the simulator.

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Seeded generator. Each part of the simulator has its own, so that one part's draws do not shift
/// those of another.
#[derive(Debug)]
pub struct Dice(ChaCha8Rng);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub fn fork(&mut self) -> Self {
        Self::new(self.0.next_u64())
    }

    /// Returns a number from 0 to `below - 1`.
    pub fn roll(&mut self, below: u64) -> u64 {
        self.0.next_u64() % below.max(1)
    }

    /// Returns a number from `min` to `max`.
    pub fn between(&mut self, min: u64, max: u64) -> u64 {
        min + self.roll(max - min + 1)
    }

    pub fn percent(&mut self, chance: u32) -> bool {
        self.roll(100) < u64::from(chance)
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        from.get(self.roll(from.len() as u64) as usize)
    }

    pub fn choose<T: Copy, const N: usize>(&mut self, from: [T; N]) -> T {
        from[self.roll(N as u64) as usize]
    }
}
