//! What a queue stores in its log, and how that becomes its state.
//!
//! Invariant: nothing in this folder writes. So `log-repair stat` sees a queue as the queue itself does.

pub(super) mod backlog;
mod delayed;
pub(super) mod foreign;
pub(super) mod label;
pub(super) mod list;
pub(super) mod losses;
pub(super) mod missing;
pub(super) mod part;
pub(super) mod read;
pub(super) mod ready;
mod reasons;
mod receipts;
pub(super) mod recognise;
pub(super) mod record;
pub(super) mod replay;
mod restarts;
mod sorted;
pub(super) mod state;
pub(super) mod stats;
pub(super) mod status;
mod table;
