//! A follower's answer to entries or to a heartbeat.
//!
//! It names no entry, because the leader remembers what it has sent. Invariant: the encoding stays the
//! same, whatever openraft adds to its own answer.

use openraft::raft::{AppendError, AppendResult};

use crate::format::ids::{LogId, Vote};
use crate::format::types::Types;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Appended {
    /// The follower has all entries of the request on its disk.
    Success,
    /// The follower lacks the entry before them.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for Appended {
    fn from(result: AppendResult<Types>) -> Appended {
        match result {
            Ok(_) => Appended::Success,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }
}

impl Appended {
    /// What the answer means for a request with the entries after `previous`, up to `last`.
    pub(crate) fn result(self, previous: Option<LogId>, last: Option<LogId>) -> AppendResult<Types> {
        match (self, previous) {
            (Appended::Success, _) => Ok(last),
            (Appended::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            // Only a faulty peer can lack the start of a log. It has acknowledged nothing.
            (Appended::Conflict, None) => Ok(None),
            (Appended::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        }
    }
}
