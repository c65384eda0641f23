//! What every layer may use: locks and threads, metrics, sorting, and the switches for deliberate bugs.
//!
//! Invariant: this folder imports nothing from the rest of the crate.

#[cfg_attr(
    not(feature = "internals"),
    allow(dead_code, unreachable_pub, reason = "the package for Python uses it, but not every other build")
)]
pub(crate) mod inbox;
pub(crate) mod metrics;
#[cfg_attr(
    not(feature = "_mutants"),
    allow(dead_code, unreachable_pub, reason = "some items are used only with the `_mutants` feature")
)]
pub mod mutant;
// Only macOS needs it. All debug builds use it, so that the tests on other systems cover it too.
#[cfg(all(not(shuttle), any(target_vendor = "apple", debug_assertions)))]
mod parking;
pub(crate) mod sort;
pub(crate) mod sync;

use std::sync::atomic::AtomicU32;

/// A forked child increments this counter, so parent and child see different values.
pub(crate) static GENERATION: AtomicU32 = AtomicU32::new(0);
