//! Consumers: named positions in a log. The positions are replicated together with the log.

use crate::api::log::ReplicatedLog;
use crate::format::messages::inquiry::Query;
use crate::format::operation::Operation;
use crate::format::state::Outcome;
use crate::host::router::unexpected;
use crate::support::error::{Error, Result};

/// A named position in a log. See [`ReplicatedLog::consumer`].
///
/// [`Config::retention`](crate::Config::retention) normally keeps the records at or after this
/// position. Retention can delete these records only if the log exceeds `max_held_bytes` or
/// `max_held_age`.
#[derive(Debug, Clone)]
pub struct Consumer {
    log: ReplicatedLog,
    name: String,
}

impl ReplicatedLog {
    /// The consumer with this name. A consumer is a named position in this log, and is replicated
    /// together with the log.
    pub fn consumer(&self, name: impl Into<String>) -> Consumer {
        Consumer { log: self.clone(), name: name.into() }
    }
}

impl Consumer {
    /// Returns the most recently committed position, no matter which node committed it. `None`
    /// before the first commit.
    ///
    /// # Errors
    /// Returns [`Error::TimedOut`] if no leader answers.
    pub async fn position(&self) -> Result<Option<u64>> {
        self.log.anywhere(Query::Consumer(self.name.clone()), || self.position_here()).await
    }

    pub(super) async fn position_here(&self) -> Result<Option<u64>> {
        let (group, _) = self.log.up_to_date().await?;
        let position = group.applied.state().consumers.get(&self.name).copied();
        Ok(position)
    }

    /// Moves the consumer to `position`, but only if its current position equals `expected`.
    /// `expected` is the value that [`Consumer::position`] returned. `position` is the offset of
    /// the next record to process.
    ///
    /// The comparison with `expected` prevents a slow worker from undoing the progress of another
    /// worker.
    ///
    /// # Errors
    /// Returns [`Error::StalePosition`] if another worker has moved the position. Returns
    /// [`Error::TimedOut`] if it is unknown whether the commit succeeded. After a timeout, repeat
    /// the call.
    pub async fn commit(&self, expected: Option<u64>, position: u64) -> Result<()> {
        let operation = Operation::Commit { consumer: self.name.clone(), expected, position };
        match self.log.operate(operation, self.log.deadline()).await? {
            Outcome::Done => Ok(()),
            Outcome::Moved(position) => Err(Error::StalePosition { position }),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// Removes the consumer.
    ///
    /// # Errors
    /// Returns [`Error::TimedOut`] if no leader answers. After a timeout, repeat the call.
    pub async fn remove(&self) -> Result<()> {
        let operation = Operation::Forget { consumer: self.name.clone() };
        self.log.operate(operation, self.log.deadline()).await.map(drop)
    }
}
