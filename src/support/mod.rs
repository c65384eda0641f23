//! What every layer may use: locks and threads, metrics, sorting, hex, and the switches for deliberate bugs.
//!
//! Invariant: this folder imports nothing from the rest of the crate.

pub(crate) mod hex;
pub(crate) mod metrics;
#[cfg_attr(
    not(feature = "_mutants"),
    allow(dead_code, unreachable_pub, reason = "some items are used only with the `_mutants` feature")
)]
pub mod mutant;
pub(crate) mod sort;
pub(crate) mod sync;
