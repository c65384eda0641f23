//! The seed of a simulation, which also tells that this thread runs one.
//!
//! Invariant: the feature `_sim` alone changes no behaviour. The programs that tests start have it.

use std::cell::Cell;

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

/// The next number of SplitMix64, in a simulation.
pub(super) fn next() -> Option<u64> {
    let state = STATE.get()?.wrapping_add(0x9e37_79b9_7f4a_7c15);
    STATE.set(Some(state));
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    Some(mixed ^ (mixed >> 31))
}
