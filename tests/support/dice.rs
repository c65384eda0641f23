//! Random numbers for tests, from the generator splitmix64. A seed gives the same numbers on every
//! machine, and neighbouring seeds give unrelated numbers.

#![allow(dead_code, reason = "each test needs only a part of this module")]

use super::search::mix;

const STEP: u64 = 0x9E37_79B9_7F4A_7C15;

/// A small random number generator.
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(mix(seed.wrapping_add(STEP)))
    }

    /// The generator of the regression tests that name a case by its seed. No search may use it,
    /// because the next seed gives the same numbers, shifted by one.
    pub fn pinned(seed: u64) -> Dice {
        Dice(seed.wrapping_mul(STEP).wrapping_add(1))
    }

    pub fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_add(STEP);
        mix(self.0) % sides
    }

    /// A number that can seed another generator.
    pub fn seed(&mut self) -> u64 {
        self.roll(u64::MAX)
    }

    pub fn one_in(&mut self, sides: u64) -> bool {
        self.roll(sides) == 0
    }

    /// Returns all `things`, in random order.
    pub fn shuffled<T: Copy>(&mut self, things: &[T]) -> Vec<T> {
        let mut things = things.to_vec();
        things.sort_by_cached_key(|_| self.roll(u64::MAX));
        things
    }
}
