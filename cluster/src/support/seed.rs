//! The seed of a simulation, which also tells that this thread runs one.
//!
//! Invariant: the feature `_sim` alone changes no behaviour. The programs that tests start have it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Whether this thread runs a simulation.
pub fn is_simulated() -> bool {
    cfg!(any(test, feature = "_sim")) && STATE.get().is_some()
}

/// A size or a time. Tests take the small one, so that they reach each limit soon.
pub(crate) fn small_in_tests<T>(small: T, usual: T) -> T {
    if cfg!(test) || is_simulated() { small } else { usual }
}

#[cfg(any(test, feature = "_sim"))]
pub(crate) fn seed(seed: u64) {
    STATE.set(Some(seed));
}

/// The step of SplitMix64.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

fn mix(state: u64) -> u64 {
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The next number of the thread, in a simulation.
pub(super) fn next() -> Option<u64> {
    let state = STATE.get()?.wrapping_add(STEP);
    STATE.set(Some(state));
    Some(mix(state))
}

/// The random numbers of one part of a simulation. What other parts draw does not change them.
#[derive(Debug)]
#[allow(unreachable_pub, reason = "only the simulation exports it")]
pub struct Stream(AtomicU64);

#[allow(unreachable_pub, reason = "only the simulation exports it")]
impl Stream {
    /// The stream of the part `name` in the run with this seed.
    #[cfg(any(test, feature = "_sim"))]
    pub fn new(seed: u64, name: &str) -> Stream {
        let state =
            name.bytes().fold(mix(seed), |state, byte| mix(state.wrapping_add(STEP) ^ u64::from(byte)));
        Stream(AtomicU64::new(state))
    }

    /// The next number.
    pub fn draw(&self) -> u64 {
        mix(self.0.fetch_add(STEP, Ordering::Relaxed))
    }
}
