//! The API of a replicated log.
//!
//! Each handle of a log has a *producer*, which gives every append a sequence number. A retry
//! reuses the number of the original append. So the leader can detect the duplicate, and appends
//! the records only once. Invariant: an error other than `OutcomeUnknown` means that nothing was
//! appended.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::format::messages::inquiry::{OwnLimits, Query, Reached};
use crate::format::messages::wire::Proposed;
use crate::format::names::split;
use crate::format::operation::Operation;
use crate::format::payloads::Payloads;
use crate::format::state::{MAX_UNCONFIRMED, Outcome};
use crate::host::core::Host;
use crate::host::leading::Attempt;
use crate::host::router::{Failure, done, unexpected};
use crate::replica::group::Group;
use crate::replica::storage::machine::Progress;
use crate::support::error::{Error, Result, Retry, Unresolved};
use crate::support::lock;
use crate::support::retention::Retention;

/// The maximum size of an append in bytes. The whole append must fit into one message between
/// nodes.
pub const MAX_APPEND_BYTES: usize = 32 << 20;

/// The options of an append. See [`ReplicatedLog::append_with`].
#[derive(Debug, Clone, Default)]
pub struct AppendOptions {
    timeout: Option<Duration>,
    expected: Option<u64>,
    fail_when_busy: bool,
}

impl AppendOptions {
    /// The options that [`ReplicatedLog::append`] uses.
    pub fn new() -> AppendOptions {
        AppendOptions::default()
    }

    /// Sets the time limit of the append. The default is the node's
    /// [timeout](crate::Config::timeout).
    pub fn timeout(mut self, timeout: Duration) -> AppendOptions {
        self.timeout = Some(timeout);
        self
    }

    /// Appends only if `offset` is the log's next offset. Otherwise, the append fails with
    /// [`Error::UnexpectedOffset`].
    pub fn expected(mut self, offset: u64) -> AppendOptions {
        self.expected = Some(offset);
        self
    }

    /// Makes the call fail with [`Error::Busy`] if too many appends are pending. By default, the
    /// call waits.
    pub fn fail_when_busy(mut self) -> AppendOptions {
        self.fail_when_busy = true;
        self
    }
}

/// A token that says how much of a log the caller has seen. You can convert the token to text, and
/// send it to another node. See [`ReplicatedLog::position`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position(u64);

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl std::str::FromStr for Position {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Position, Self::Err> {
        text.parse().map(Position)
    }
}

/// A handle to a replicated log. Cloning a handle is cheap. All clones share one limit on pending
/// appends.
#[derive(Debug, Clone)]
pub struct ReplicatedLog {
    shared: Arc<Shared>,
    timeout: Duration,
}

#[derive(Debug)]
struct Shared {
    node: Arc<Host>,
    key: Arc<str>,
    /// Limits how many writes can wait for an answer at the same time.
    window: Arc<Semaphore>,
    session: Mutex<Session>,
    registering: tokio::sync::Mutex<()>,
    /// The newest state that this handle has seen. If a node lags behind it, a read there waits until
    /// the node catches up.
    seen: Mutex<Reached>,
}

/// A producer and the sequence numbers of its writes.
#[derive(Debug, Default)]
struct Session {
    producer: Option<u64>,
    next: u64,
    /// The sequence numbers of the unanswered writes.
    open: BTreeSet<u64>,
}

/// A write with its sequence number. Even if a write is proposed several times, it is appended only
/// once.
#[derive(Debug, Clone)]
struct Write {
    producer: u64,
    number: u64,
    records: Payloads,
    expected: Option<u64>,
    wait: bool,
}

impl ReplicatedLog {
    pub(crate) fn new(node: Arc<Host>, key: &str) -> ReplicatedLog {
        let window = usize::try_from(MAX_UNCONFIRMED).unwrap_or(1);
        let timeout = node.timeout();
        let shared = Shared {
            node,
            key: key.into(),
            window: Arc::new(Semaphore::new(window)),
            session: Mutex::default(),
            registering: tokio::sync::Mutex::default(),
            seen: Mutex::default(),
        };
        ReplicatedLog { shared: Arc::new(shared), timeout }
    }

    /// A clone whose calls wait this long, in place of [`Config::timeout`](crate::Config::timeout).
    #[doc(hidden)]
    pub fn with_timeout(&self, timeout: Duration) -> ReplicatedLog {
        ReplicatedLog { timeout, ..self.clone() }
    }

    /// The log's name.
    pub fn name(&self) -> &str {
        split(self.key()).0
    }

    pub(crate) fn host(&self) -> &Host {
        &self.shared.node
    }

    pub(super) fn attempt_here(&self, proposed: Proposed) -> Result<Attempt> {
        Attempt::begin(&self.host().logs, self.key(), proposed, self.deadline())
    }

    pub(crate) fn key(&self) -> &str {
        &self.shared.key
    }

    /// Appends a record and returns its offset. When this function returns, a majority of the nodes
    /// have the record on disk.
    ///
    /// # Errors
    /// Returns [`Error::OutcomeUnknown`] if it is unknown whether the record was appended. Any
    /// other error means that the record was not appended.
    pub async fn append(&self, record: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.append_with([record], AppendOptions::default()).await?.start)
    }

    /// Appends several records with consecutive offsets, and returns these offsets. The append is
    /// atomic: the log gets either all of the records, or none of them.
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::append`].
    pub async fn append_batch<R: AsRef<[u8]>>(
        &self,
        records: impl IntoIterator<Item = R>,
    ) -> Result<Range<u64>> {
        self.append_with(records, AppendOptions::default()).await
    }

    /// Appends records only if the log's next offset equals `expected`.
    ///
    /// # Errors
    /// Returns [`Error::UnexpectedOffset`] if the log's next offset differs from `expected`. For
    /// other errors, see [`ReplicatedLog::append`].
    pub async fn append_at<R: AsRef<[u8]>>(
        &self,
        expected: u64,
        records: impl IntoIterator<Item = R>,
    ) -> Result<Range<u64>> {
        self.append_with(records, AppendOptions::new().expected(expected)).await
    }

    /// Appends records with the given options, for example with a time limit.
    ///
    /// # Errors
    /// Returns the same errors as [`ReplicatedLog::append`] and [`ReplicatedLog::append_at`].
    pub async fn append_with<R: AsRef<[u8]>>(
        &self,
        records: impl IntoIterator<Item = R>,
        options: AppendOptions,
    ) -> Result<Range<u64>> {
        let records = pack(records)?;
        if records.count() == 0 {
            let next = self.end().await?;
            return match options.expected {
                Some(expected) if expected != next => Err(Error::UnexpectedOffset { expected, next }),
                _ => Ok(next..next),
            };
        }
        let shared = &self.shared;
        let deadline = Instant::now() + options.timeout.unwrap_or(self.timeout);
        let permit = match shared.window.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) if options.fail_when_busy => return Err(Error::Busy { log: self.name().to_string() }),
            Err(_) => self.wait_for_window(deadline).await?,
        };
        loop {
            let producer = self.producer(deadline).await?;
            let Some(write) = self.number(producer, &records, &options) else { continue };
            let open = Open { shared, producer, number: write.number };
            match self.try_write(&write, deadline, false).await {
                // The cluster has evicted this idle producer. Nothing was appended, so try again
                // with a new producer.
                Err(Refused::Expired) => open.abandon(),
                Err(Refused::Error(error)) => {
                    if matches!(error, Error::OutcomeUnknown(_)) {
                        open.abandon();
                    }
                    return Err(error);
                }
                Ok(offsets) => {
                    drop(permit);
                    return Ok(offsets);
                }
            }
        }
    }

    async fn wait_for_window(&self, deadline: Instant) -> Result<OwnedSemaphorePermit> {
        let room = self.shared.window.clone().acquire_owned();
        match tokio::time::timeout_at(deadline, room).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(Error::Closed),
            Err(_) => Err(Error::Busy { log: self.name().to_string() }),
        }
    }

    /// Returns the producer of this handle. Registers a new producer if necessary.
    async fn producer(&self, deadline: Instant) -> Result<u64> {
        if let Some(producer) = lock(&self.shared.session).producer {
            return Ok(producer);
        }
        let _registering = self.shared.registering.lock().await;
        if let Some(producer) = lock(&self.shared.session).producer {
            return Ok(producer);
        }
        match self.operate(Operation::Register, deadline).await? {
            Outcome::Registered(producer) => {
                *lock(&self.shared.session) = Session { producer: Some(producer), ..Session::default() };
                Ok(producer)
            }
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// Creates a `Write` with the next sequence number of `producer`. Returns `None` if the handle
    /// no longer uses `producer`.
    fn number(&self, producer: u64, records: &Payloads, options: &AppendOptions) -> Option<Write> {
        let mut session = lock(&self.shared.session);
        if session.producer != Some(producer) {
            return None;
        }
        let number = session.next;
        session.next += 1;
        session.open.insert(number);
        let (expected, wait) = (options.expected, !options.fail_when_busy);
        Some(Write { producer, number, records: records.clone(), expected, wait })
    }

    /// Sends a write to the leader. `uncertain` means that an earlier attempt may have appended the
    /// records.
    async fn try_write(
        &self,
        write: &Write,
        deadline: Instant,
        uncertain: bool,
    ) -> Result<Range<u64>, Refused> {
        let confirmed = {
            let session = lock(&self.shared.session);
            match session.producer == Some(write.producer) {
                true => session.open.first().copied().unwrap_or(session.next),
                false => 0,
            }
        };
        let records = write.records.count();
        let Write { producer, number, .. } = *write;
        let operation = Operation::Write { producer, number, confirmed: confirmed.min(number), records };
        let (expected, wait) = (write.expected, write.wait);
        let proposed =
            Proposed { records: write.records.clone(), expected, wait, ..Proposed::alone(operation) };
        let log = || self.name().to_string();
        let error = match self.shared.node.router.propose(self.key(), proposed, deadline, uncertain).await {
            Ok(Outcome::Written(first)) => {
                let offsets = first..first.saturating_add(u64::from(records));
                self.saw(Reached { next_offset: offsets.end, ..Reached::default() });
                return Ok(offsets);
            }
            Ok(outcome) => unexpected(&outcome),
            Err(Failure::Expired) => return Err(Refused::Expired),
            Err(Failure::Unknown) => Error::OutcomeUnknown(self.unresolved(write)),
            Err(Failure::Unexpected(next)) => {
                Error::UnexpectedOffset { expected: write.expected.unwrap_or_default(), next }
            }
            Err(Failure::TimedOut) => Error::TimedOut { log: log() },
            Err(Failure::Busy) => Error::Busy { log: log() },
            Err(Failure::NoSpace) => Error::NoSpace { log: log() },
            Err(Failure::Deleted) => Error::NoSuchLog { log: log() },
            Err(Failure::Closed) => Error::Closed,
        };
        Err(Refused::Error(error))
    }

    fn unresolved(&self, write: &Write) -> Unresolved {
        Unresolved::new(Unanswered { log: self.clone(), write: write.clone() })
    }

    /// Runs an idempotent operation.
    pub(crate) async fn operate(&self, operation: Operation, deadline: Instant) -> Result<Outcome> {
        self.shared.node.router.operate(self.key(), operation, deadline).await
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    pub(super) fn seen(&self) -> Reached {
        *lock(&self.shared.seen)
    }

    pub(super) fn saw(&self, reached: Reached) {
        let mut seen = lock(&self.shared.seen);
        *seen = seen.and(reached);
    }

    /// Entries without records matter only if the next read may go to another node.
    fn saw_here(&self, now: Progress) {
        let is_placed = self.host().shared.map.get(self.key()).is_some();
        self.saw(Reached { end: if is_placed { now.end } else { 0 }, ..now.reached() });
    }

    /// Waits until the local log has reached `seen`.
    pub(crate) async fn caught_up(&self) -> Result<(Arc<Group>, Progress)> {
        self.reached(self.seen()).await
    }

    async fn reached(&self, wanted: Reached) -> Result<(Arc<Group>, Progress)> {
        let reached = |now: &Progress| now.reached().and(wanted) == now.reached();
        let (group, now) = self.shared.node.logs.reach(self.key(), self.deadline(), reached).await?;
        // Even after the log restarts, reads must see this state or a newer one.
        self.saw_here(now);
        Ok((group, now))
    }

    /// Waits until this node has applied all entries that the cluster acknowledged before this
    /// call.
    pub(crate) async fn up_to_date(&self) -> Result<(Arc<Group>, Progress)> {
        let (group, now) = self.shared.node.router.latest(self.key(), self.deadline()).await?;
        self.saw_here(now);
        Ok((group, now))
    }

    pub(crate) async fn group(&self) -> Result<Arc<Group>> {
        self.shared.node.logs.group(self.key(), self.deadline()).await
    }

    /// Waits until the copy that this handle reads has reached `wanted`.
    async fn reach(&self, wanted: Reached) -> Result<Reached> {
        self.anywhere(Query::Reach(wanted), || self.reach_here(wanted)).await
    }

    pub(super) async fn reach_here(&self, wanted: Reached) -> Result<Reached> {
        Ok(self.reached(wanted).await?.1.reached())
    }

    pub(super) async fn latest_here(&self) -> Result<Reached> {
        Ok(self.up_to_date().await?.1.reached())
    }

    pub(super) async fn limits(&self) -> Result<OwnLimits> {
        self.anywhere(Query::Limits, || self.limits_here()).await
    }

    pub(super) async fn limits_here(&self) -> Result<OwnLimits> {
        let (group, _) = self.up_to_date().await?;
        let state = group.applied.state();
        Ok(OwnLimits {
            version: state.retention_version,
            retention: state.retention,
            compaction: state.kept.policy,
        })
    }

    /// The offset after the last committed record, as far as this node knows.
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::offsets`].
    pub async fn end(&self) -> Result<u64> {
        Ok(self.offsets().await?.end)
    }

    /// The offsets of the records that can be read on this node. The range includes all records
    /// that this handle has appended.
    ///
    /// # Errors
    /// Returns [`Error::Behind`] if this node does not catch up within the timeout. Returns
    /// [`Error::Unavailable`] if this node does not serve the log. Returns [`Error::Closed`] if
    /// this node was shut down.
    pub async fn offsets(&self) -> Result<Range<u64>> {
        Ok(self.reach(self.seen()).await?.offsets())
    }

    /// Waits until this node has every record below `end`. Returns the offsets of the records that
    /// can be read.
    ///
    /// # Errors
    /// Returns [`Error::Behind`] if this node does not catch up within the timeout. Returns
    /// [`Error::Unavailable`] if this node does not serve the log. Returns [`Error::Closed`] if
    /// this node was shut down.
    pub async fn wait_for(&self, end: u64) -> Result<Range<u64>> {
        Ok(self.reach(Reached { next_offset: end, ..Reached::default() }).await?.offsets())
    }

    /// Returns a token for this handle's current view of the log. Pass the token to
    /// [`ReplicatedLog::catch_up`] on another node. After `catch_up` returns, that node is at least
    /// as up to date as the token.
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::offsets`].
    pub async fn position(&self) -> Result<Position> {
        Ok(Position(self.reach(self.seen()).await?.end))
    }

    /// Waits until this node has reached `position`. To get the position, call `position()` on
    /// another node.
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::offsets`].
    pub async fn catch_up(&self, position: Position) -> Result<()> {
        self.reach(Reached { end: position.0, ..Reached::default() }).await.map(drop)
    }

    /// The offsets of the records in the log. The range includes every record that any node
    /// acknowledged before this call.
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::read_latest`].
    pub async fn latest(&self) -> Result<Range<u64>> {
        Ok(self.anywhere(Query::Latest, || self.latest_here()).await?.offsets())
    }

    /// The size of the log's segments on this node, as [`Retention::max_bytes`] counts it.
    ///
    /// # Errors
    /// Returns [`Error::Unavailable`] if the log does not run on this node.
    pub async fn bytes(&self) -> Result<u64> {
        let store = self.host().logs.running(self.key())?.store.clone();
        let sum = store.io.run(move || Ok(store.bytes()));
        sum.await.map_err(Error::io("measuring a log"))
    }

    /// Gives this log its own retention limits, on all nodes. They replace
    /// [`Config::retention`](crate::Config::retention). `None` goes back to those limits.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if the limits contradict each other, and [`Error::Refused`] while a
    /// member runs a release that lacks this feature. For other errors, see
    /// [`ReplicatedLog::read_latest`].
    pub async fn set_retention(&self, retention: Option<Retention>) -> Result<()> {
        retention.as_ref().map_or(Ok(()), Retention::check)?;
        done(self.operate(Operation::Retain { retention }, self.deadline()).await?)
    }

    /// Like [`ReplicatedLog::set_retention`], for limits that several nodes copy from one place. Awaits
    /// `limits`, and sets them only if no other call of this function has set limits since this call
    /// began. So a slow node never replaces newer limits. After `false`, call it again.
    ///
    /// While a member has a format level below 4, the limits are set without that check.
    ///
    /// # Errors
    /// Those of `limits`, and of [`ReplicatedLog::set_retention`].
    pub async fn set_retention_from<E: From<Error>>(
        &self,
        limits: impl Future<Output = Result<Option<Retention>, E>>,
    ) -> Result<bool, E> {
        let version = self.limits().await?.version;
        let retention = limits.await?;
        retention.as_ref().map_or(Ok(()), Retention::check)?;
        Ok(self.retain_if(version, retention).await?)
    }

    /// Sets the limits, if they still have this `version`.
    pub(super) async fn retain_if(&self, version: u64, retention: Option<Retention>) -> Result<bool> {
        let (checked, deadline) = (Operation::RetainIf { version, retention }, self.deadline());
        // An older leader cannot even refuse the operation. A newer one may know of an older member.
        let outcome = match checked.level() <= self.host().shared.peers.level() {
            true => Some(self.operate(checked, deadline).await),
            false => None,
        };
        let outcome = match outcome {
            None | Some(Ok(Outcome::Refused(_))) => {
                self.operate(Operation::Retain { retention }, deadline).await
            }
            Some(outcome) => outcome,
        };
        match outcome? {
            Outcome::Done => Ok(true),
            Outcome::Moved(_) => Ok(false),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// The limits from [`ReplicatedLog::set_retention`].
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::read_latest`].
    pub async fn retention(&self) -> Result<Option<Retention>> {
        Ok(self.limits().await?.retention)
    }

    /// Like [`Node::delete_log`](crate::Node::delete_log), but never deletes a log that was created
    /// under the same name after this one. Succeeds if the log is deleted already.
    ///
    /// # Errors
    /// See [`Node::delete_log`](crate::Node::delete_log).
    pub async fn delete(&self) -> Result<()> {
        self.host().names.delete_key(self.key().to_string(), self.deadline()).await
    }

    /// Removes the records below `offset` on all nodes. Disk space is freed only when a whole
    /// segment is removed.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if `offset` is greater than the log's next offset. For other
    /// errors, see [`ReplicatedLog::read_latest`].
    pub async fn truncate_front(&self, offset: u64) -> Result<()> {
        done(self.operate(Operation::TruncateFront { offset }, self.deadline()).await?)?;
        self.saw(Reached { first_offset: offset, ..Reached::default() });
        Ok(())
    }
}

/// Copies the records of an append, unless they are too large.
fn pack<R: AsRef<[u8]>>(records: impl IntoIterator<Item = R>) -> Result<Payloads> {
    let records: Vec<R> = records.into_iter().collect();
    let records: Vec<&[u8]> = records.iter().map(AsRef::as_ref).collect();
    match records.iter().map(|record| record.len() + 4).sum() {
        bytes if bytes > MAX_APPEND_BYTES => Err(Error::TooLarge { bytes, limit: MAX_APPEND_BYTES }),
        _ => Ok(Payloads::of(&records)),
    }
}

enum Refused {
    /// The cluster no longer knows the producer. Nothing was appended.
    Expired,
    Error(Error),
}

/// A guard for an unanswered write. Dropping it removes the write's sequence number from the set
/// `Session::open`. The guard is dropped when the answer arrives, or when the caller stops waiting.
struct Open<'a> {
    shared: &'a Shared,
    producer: u64,
    number: u64,
}

impl Open<'_> {
    /// Stops using this producer, because an unanswered write could block the producer's later
    /// writes. The next write will register a new producer.
    fn abandon(self) {
        let mut session = lock(&self.shared.session);
        if session.producer == Some(self.producer) {
            session.producer = None;
        }
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        let mut session = lock(&self.shared.session);
        if session.producer == Some(self.producer) {
            session.open.remove(&self.number);
        }
    }
}

/// An append that got no answer. [`Unresolved::retry`] repeats it.
struct Unanswered {
    log: ReplicatedLog,
    write: Write,
}

impl Retry for Unanswered {
    fn retry(&self) -> BoxFuture<'_, Result<Range<u64>>> {
        Box::pin(async move {
            match self.log.try_write(&self.write, self.log.deadline(), true).await {
                Ok(offsets) => Ok(offsets),
                Err(Refused::Error(error)) => Err(error),
                Err(Refused::Expired) => Err(Error::OutcomeUnknown(self.log.unresolved(&self.write))),
            }
        })
    }
}

impl fmt::Debug for Unanswered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records for log {}", self.write.records.count(), self.log.name())
    }
}
