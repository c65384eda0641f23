//! Consumers: named positions that are saved in the log.
//!
//! The log saves each position as a named value. Concurrent commits share one sync. Invariant: if
//! two workers try to move a consumer from the same position, the second commit fails.

use std::sync::Arc;

use crate::change::Change;
use crate::engine::{CoreRef, Group, Work};
use crate::error::{Error, Oversized, Result};
use crate::log::consumer_file::ConsumerFile;
use crate::log::ticket::Ticket;
use crate::manifest::consumers::{MAX_NAME_BYTES, hold_key, owner_of, position_key};
use crate::position::Position;
use crate::support::mutant::{self, Mutant};

/// A named position in a log. The position tells which records a program has already processed. See
/// [`Log::consumer`](crate::Log::consumer).
///
/// A consumer does not share out work among workers. Two workers that use the same name both read
/// every record, and the slower one notices only when its commit fails. Use one worker for each
/// name. After a crash, that worker gets the records after its last commit again.
///
/// This consumer also gets past records that are lost or deleted:
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// use stonelog::{Error, Log};
///
/// let log = Log::open(directory.path())?;
/// log.append_batch(["paid 42", "paid 43"])?;
///
/// let billing = log.consumer("billing")?;
/// billing.hold(true)?; // keep the records that this consumer has not committed
/// let mut done = billing.position()?;
/// let mut follower = match done.map(|position| log.resume(position)) {
///     None => log.follow(log.offsets().start),
///     Some(Err(Error::OutOfRange { offset, .. })) => log.follow(offset), // handled below
///     Some(reader) => reader?.follow(),
/// };
/// loop {
///     match follower.try_next() {
///         Ok(Some(record)) => println!("billing {}", String::from_utf8_lossy(&record)),
///         Ok(None) => break,
///         // A repair has given up the record, or retention has deleted it.
///         Err(Error::Lost { offset } | Error::OutOfRange { offset, .. }) => {
///             follower = log.follow(log.readable_from(offset));
///             eprintln!("billing skips the records {offset}..{}", follower.offset());
///         }
///         Err(error) => return Err(error.into()),
///     }
///     billing.commit(done, follower.position())?;
///     done = Some(follower.position());
/// }
/// assert_eq!(billing.lag()?, 0);
/// # Ok(log.close()?)
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Consumer {
    core: CoreRef,
    name: String,
    /// Set for a consumer in another process.
    file: Option<Arc<ConsumerFile>>,
}

impl Consumer {
    pub(crate) fn new(core: CoreRef, name: &str) -> Result<Consumer> {
        if name.is_empty() || name.len() > MAX_NAME_BYTES {
            let (bytes, limit) = (name.len() as u64, MAX_NAME_BYTES as u64);
            return Err(match bytes {
                0 => Error::InvalidOption { option: "consumer", why: "its name is empty".to_string() },
                _ => Error::TooLarge { what: Oversized::ConsumerName, bytes, limit },
            });
        }
        Ok(Consumer { core, name: name.to_string(), file: None })
    }

    /// Makes this consumer keep its state in a file of its own.
    pub(crate) fn outside(self) -> Result<Consumer> {
        if self.core.check()?.values.consumers().iter().any(|inside| inside.name == self.name) {
            let why = format!("the writer has a consumer {:?}. Choose another name", self.name);
            return Err(Error::InvalidOption { option: "consumer", why });
        }
        Ok(Consumer { file: Some(Arc::new(ConsumerFile::new(self.core.clone(), &self.name)?)), ..self })
    }

    /// The consumer's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The position after the last record that this consumer committed. `None` if the consumer has
    /// never committed.
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub fn position(&self) -> Result<Option<Position>> {
        if let Some(file) = &self.file {
            return file.position();
        }
        let bytes = self.core.check()?.values.get(&position_key(&self.name));
        Ok(bytes.and_then(|bytes| Position::from_bytes(&bytes).ok()))
    }

    /// The number of durable records that this consumer has not committed yet. After a truncation,
    /// new records can reuse offsets that the consumer has already committed. These new records
    /// count as uncommitted.
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub fn lag(&self) -> Result<u64> {
        let next = self.core.shared.view().unseen_from(&self.core.shared.place, self.position()?);
        Ok(self.core.shared.durable_end().saturating_sub(next))
    }

    /// Commits the position `to`. The argument `from` must be the current position (see
    /// [`Consumer::position`]). When this call returns, the new position is durable.
    ///
    /// # Errors
    /// Returns [`Error::StaleCommit`] if another worker has changed the position. Returns
    /// [`Error::OutOfRange`] if the log has never reached `to`, and [`Error::PositionMismatch`] if
    /// `to` belongs to another log. The old position then stays. A position from before a
    /// `truncate_back` or a restore is accepted. For other errors,
    /// see [`Log::put_meta`](crate::Log::put_meta).
    pub fn commit(&self, from: Option<Position>, to: Position) -> Result<()> {
        if let Some(file) = &self.file {
            return file.commit(from, to);
        }
        self.core.check()?.change(&self.commit_change(from, to)).map_err(|error| self.stale(error))
    }

    /// Like [`Consumer::commit`], but does not wait for the disk. The ticket shows when the new
    /// position is durable.
    ///
    /// # Errors
    /// The errors are the same as for [`Consumer::commit`]. If an error occurs after this call has
    /// returned, the ticket reports it.
    pub fn start_commit(&self, from: Option<Position>, to: Position) -> Result<Ticket<()>> {
        if let Some(file) = &self.file {
            return file
                .commit(from, to)
                .map(|()| Ticket::new(self.core.clone(), Group::settled(), Work::UnderWay, ()));
        }
        let consumer = self.clone();
        let stale = move |error| consumer.stale(error);
        let (group, work) = self.core.check()?.start(self.commit_change(from, to), stale)?;
        Ok(Ticket::new(self.core.clone(), group, work, ()))
    }

    fn commit_change(&self, from: Option<Position>, to: Position) -> Change {
        let key = position_key(&self.name);
        let change = Change { is_commit: true, ..Change::values() }.put(&key, to.to_bytes());
        if mutant::on(Mutant::StaleCommitTaken) {
            return change;
        }
        change.only_if(key, from.map(|from| from.to_bytes()).as_ref().map(<[u8; 32]>::as_slice))
    }

    fn stale(&self, error: Error) -> Error {
        match error {
            Error::UnexpectedValue { key } if self.is_foreign(&key) => taken(&key),
            Error::UnexpectedValue { .. } => {
                Error::StaleCommit { consumer: self.name.clone(), position: self.position().ok().flatten() }
            }
            error => error,
        }
    }

    /// Whether the program keeps a value of its own under `key`.
    fn is_foreign(&self, key: &str) -> bool {
        self.core.values.latest(key).is_some_and(|value| owner_of(key, &value).is_none())
    }

    /// If `holds` is `true`, `truncate_front` can remove only the records below this consumer's
    /// committed position. The call makes the setting durable before it returns.
    /// [`Log::reset_to`](crate::Log::reset_to) removes held records anyway, and warns.
    ///
    /// The new hold of an [outside consumer](crate::Log::outside_consumer) can fail silently while
    /// the disk has no room for an empty file.
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if the program keeps a named value of its own under the
    /// key `hold/NAME`. For other errors, see [`Log::put_meta`](crate::Log::put_meta).
    pub fn hold(&self, holds: bool) -> Result<()> {
        if let Some(file) = &self.file {
            return file.hold(holds);
        }
        self.change_own(&[hold_key(&self.name)], holds.then_some(&[]))
    }

    /// Removes the consumer and its position.
    ///
    /// # Errors
    /// See [`Log::put_meta`](crate::Log::put_meta).
    pub fn remove(self) -> Result<()> {
        if let Some(file) = &self.file {
            return file.remove();
        }
        self.change_own(&[position_key(&self.name), hold_key(&self.name)], None)
    }

    /// Sets `keys` to `value`, or removes them. Never changes a value of the program.
    fn change_own(&self, keys: &[String], value: Option<&[u8]>) -> Result<()> {
        let core = self.core.check()?;
        core.await_earlier_calls();
        loop {
            let mut change = Change::values();
            for key in keys {
                let old = core.values.latest(key);
                let is_foreign = old.as_ref().is_some_and(|old| owner_of(key, old).is_none());
                change = match (value, is_foreign) {
                    (Some(_), true) => return Err(taken(key)),
                    (None, true) => change,
                    (Some(value), false) => change.only_if(key, old.as_deref()).put(key, value),
                    (None, false) => change.only_if(key, old.as_deref()).remove(key),
                };
            }
            match core.change(&change) {
                // Another thread has changed one of the keys in the meantime.
                Err(Error::UnexpectedValue { .. }) => {}
                outcome => return outcome,
            }
        }
    }
}

fn taken(key: &str) -> Error {
    let why = format!(
        "the key {key:?} holds a value of the program, so this consumer cannot use it. Nothing was changed. \
         Give the consumer another name, or remove the value"
    );
    Error::InvalidOption { option: "consumer", why }
}
