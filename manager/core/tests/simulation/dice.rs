//! Seeded random choices.

use rand_chacha::ChaCha12Rng;
use rand_chacha::rand_core::Rng;
use skep_core::state::Seed;

/// Random number generator of one history.
pub struct Dice(ChaCha12Rng);

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(Seed(seed).generator("simulation", "dice"))
    }

    /// Returns a number from 0 to `below - 1`.
    pub fn roll(&mut self, below: u64) -> u64 {
        self.0.next_u64() % below.max(1)
    }

    pub fn percent(&mut self, chance: u32) -> bool {
        self.roll(100) < u64::from(chance)
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> Option<&'a T> {
        let at = usize::try_from(self.roll(from.len() as u64)).unwrap();
        from.get(at)
    }
}
