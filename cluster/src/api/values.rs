//! Named values: a small map that is replicated together with a log.
//!
//! Invariant: a change with a term is made once, by the leader of that term, in the order of the calls.
//! Any other change is repeated until a leader answers.

use std::sync::Arc;

use crate::api::log::ReplicatedLog;
use crate::format::messages::wire::Proposed;
use crate::format::operation::Operation;
use crate::format::parts::values::{MOST_BYTES, Pair, Values};
use crate::format::state::Outcome;
use crate::host::router::unexpected;
use crate::replica::group::Group;
use crate::support::error::{Error, Result};

/// An atomic change of named values. See [`ReplicatedLog::change`].
#[derive(Debug, Clone, Default)]
pub struct Change {
    conditions: Vec<Pair>,
    changes: Vec<Pair>,
    term: Option<u64>,
}

impl Change {
    /// Sets the value `name`. `None` removes it.
    pub fn set(mut self, name: impl Into<String>, value: Option<Vec<u8>>) -> Change {
        self.changes.push((name.into(), value));
        self
    }

    /// Makes the change only if `name` has this value. `None` means that it has none.
    pub fn only_if(mut self, name: impl Into<String>, value: Option<Vec<u8>>) -> Change {
        self.conditions.push((name.into(), value));
        self
    }

    /// Makes the change only if this node is the [leader](ReplicatedLog::leader) in `term`. Such a
    /// change makes one attempt, and keeps its order, like [`ReplicatedLog::send`].
    pub fn as_leader(mut self, term: u64) -> Change {
        self.term = Some(term);
        self
    }
}

impl ReplicatedLog {
    /// Changes named values on all nodes. Returns `false` if a condition does not hold. This works on
    /// a full disk too. All values of a log together can have 32 MiB.
    ///
    /// Without [`Change::as_leader`], the node repeats the change if an answer gets lost. The change
    /// can then come late, or fail because of its own first attempt. So give it a condition, and read
    /// the values again after `false`.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the values would become too large. After [`Error::TimedOut`] and
    /// [`Error::Interrupted`], the change may or may not have happened.
    pub fn change(&self, change: Change) -> impl Future<Output = Result<bool>> + Send + use<> {
        let (log, Change { conditions, changes, term }) = (self.clone(), change);
        let size = |(name, value): &Pair| 9 + name.len() + value.as_ref().map_or(0, Vec::len);
        let bytes = conditions.iter().chain(&changes).map(size).sum();
        let operation = Operation::Put { conditions, changes };
        let begun = match term {
            _ if bytes > MOST_BYTES => Err(Error::TooLarge { bytes, limit: MOST_BYTES }),
            Some(_) => self.attempt_here(Proposed { term, ..Proposed::alone(operation) }).map(Ok),
            None => Ok(Err(operation)),
        };
        async move {
            let outcome = match begun? {
                Ok(attempt) => attempt.outcome().await?,
                Err(operation) => log.operate(operation, log.deadline()).await?,
            };
            match outcome {
                Outcome::Done => Ok(true),
                Outcome::Moved(_) => Ok(false),
                outcome => Err(unexpected(&outcome)),
            }
        }
    }

    /// The named value, as far as this node knows. To see all changes that any node has acknowledged,
    /// call [`ReplicatedLog::latest`] first.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the log does not run on this node.
    pub fn value(&self, name: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.own_copy()?.applied.state().values.get(name))
    }

    /// Like [`ReplicatedLog::value`], for all values whose names begin with `prefix`. They are sorted.
    ///
    /// # Errors
    /// See [`ReplicatedLog::value`].
    pub fn values(&self, prefix: &str) -> Result<Vec<(String, Vec<u8>)>> {
        let group = self.own_copy()?;
        let state = group.applied.state();
        Ok(state.values.starting_with(prefix).collect())
    }

    /// All named values at this moment. A long search in them holds no lock. This is for `stonelogd`.
    #[doc(hidden)]
    pub fn all_values(&self) -> Result<Values> {
        Ok(self.own_copy()?.applied.state().values.clone())
    }

    /// A short look at all named values. While a clone exists, the next change must copy the list of their
    /// pages. This is for `stonelogd`.
    #[doc(hidden)]
    pub fn with_values<T>(&self, look: impl FnOnce(&Values) -> T) -> Result<T> {
        Ok(look(&self.own_copy()?.applied.state().values))
    }

    /// Lets the named values grow without a limit, for ever. This is for `stonelogd`, which has its own.
    #[doc(hidden)]
    pub async fn lift_limit_of_values(&self) -> Result<()> {
        match self.operate(Operation::LiftLimit, self.deadline()).await? {
            Outcome::Done => Ok(()),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// The copy of a placed log counts only if it has what this handle has read on other nodes.
    fn own_copy(&self) -> Result<Arc<Group>> {
        let (host, key) = (self.host(), self.key());
        let group = host.logs.running(key)?;
        let is_current = || host.logs.serves(key) && group.applied.progress().borrow().end >= self.seen().end;
        if host.shared.map.get(key).is_none() || is_current() {
            return Ok(group);
        }
        Err(Error::Unavailable { log: self.name().to_string(), why: "its copy is moving".to_string() })
    }
}
