//! Who makes a call, and what its answer must therefore wait for. All functions are pure.
//!
//! Invariant: only an opening with an interval gets an answer before the sync.

use std::time::Duration;

use crate::queue::stored::record::Caller;
use crate::queue::stored::status::Holder;
use crate::sharing::Needs;
use crate::support::mutant::{self, Mutant};

/// Where a call comes from. The default is a program that has the queue for itself.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::queue) struct Origin {
    /// A call with a caller gets a receipt.
    pub(in crate::queue) caller: Option<Caller>,
    /// Whether an earlier owner may have got this call.
    pub(in crate::queue) is_repeat: bool,
    pub(in crate::queue) is_operator: bool,
    /// `None` if the opening waits for the sync of each push and acknowledgement.
    pub(in crate::queue) interval: Option<Duration>,
    pub(in crate::queue) patience: Patience,
}

/// What a push does if the log must make room for its records first.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::queue) enum Patience {
    #[default]
    WaitsForDisk,
    /// It fails with [`Error::WouldBlock`](crate::Error::WouldBlock).
    None,
}

impl Origin {
    pub(super) fn client(self) -> u32 {
        self.caller.map_or(Holder::UNSHARED, |caller| caller.client)
    }

    /// What a push or an acknowledgement of this opening waits for.
    pub(super) fn needs(self) -> Needs {
        match self.interval {
            None => Needs::Sync,
            Some(_) if mutant::on(Mutant::QueueIntervalUnwritten) => Needs::Nothing,
            Some(_) => Needs::Write,
        }
    }
}
