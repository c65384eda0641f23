//! What a queue stores in its log, and how that becomes its state.
//!
//! Invariant: nothing in this folder writes. So `log-repair stat` sees a queue as the queue itself does.

pub(super) mod backlog;
pub(super) mod foreign;
pub(super) mod list;
pub(super) mod read;
pub(super) mod ready;
mod reasons;
pub(super) mod recognise;
pub(super) mod record;
pub(super) mod replay;
pub(super) mod state;
pub(super) mod stats;
pub(super) mod status;
