//! Submits records without waiting for the disk.
//!
//! [`Submit`] waits until the log has accepted the records. A [`Ticket`] shows when the records are
//! durable. Invariants: only the calls that say so block the calling thread. A batch that must wait
//! keeps its place in the order of calls, whether or not anybody polls it.

use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};

use crate::engine::{Accepted, Core, CoreRef, Delays, Group, Hashed, Work, batch_bytes};
use crate::error::{Error, Result};
use crate::format::frame::PayloadChecksum;
use crate::log::ticket::{Ticket, poll_group};

/// A request to append records. The request stays pending until the log has room for the records,
/// and until all earlier calls have taken effect. See [`Log::submit`](crate::Log::submit).
///
/// To get the [`Ticket`], use `.await` on any runtime, or call the blocking [`Submit::wait`].
/// Usually, the log accepts the records during the `submit` call. Dropping a `Submit` withdraws the
/// records, unless the log has already accepted them.
///
/// Submit many records before you wait for their tickets, so that they share an fsync.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// use stonelog::Log;
///
/// async fn save(log: &Log, orders: &[&str]) -> stonelog::Result<()> {
///     let mut tickets = Vec::new();
///     for order in orders {
///         tickets.push(log.submit(order).await?); // pending while too much waits for the disk
///     }
///     for ticket in tickets {
///         ticket.await?; // durable, in every durability mode
///     }
///     Ok(())
/// }
///
/// let log = Log::open(directory.path())?;
/// let ticket = log.submit("paid 42").wait()?; // without a runtime, `wait` replaces `await`
/// ticket.wait()?;
/// assert_eq!(log.durable_end(), 1);
/// # Ok(log.close()?)
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a `Submit` withdraws the records, unless the log has already accepted them"]
pub struct Submit {
    state: State,
}

#[derive(Debug)]
enum State {
    Done(Option<Result<Ticket>>),
    Queued { core: CoreRef, request: Arc<Request>, turn: Arc<Group>, polled: bool },
}

/// A batch that the log could not accept immediately. Only its `Submit` owns the request. So the
/// queue holds no records of a caller that has given up.
#[derive(Debug)]
struct Request {
    records: Vec<(Vec<u8>, PayloadChecksum)>,
    bytes: u64,
    expected: Option<u64>,
    accepted: OnceLock<(Range<u64>, Arc<Group>)>,
}

impl Submit {
    pub(crate) fn failed(error: Error) -> Submit {
        Submit { state: State::Done(Some(Err(error))) }
    }

    /// [`Submit::new`], compiled for exactly one record.
    pub(crate) fn of_one(core: &CoreRef, record: &[u8]) -> Submit {
        let most = core.check().map(|core| core.shared.options.max_record_bytes);
        match most.and_then(|most| batch_bytes(std::iter::once(record), most)) {
            Ok(bytes) => Submit::inlined(core, &[(record, PayloadChecksum::of(record))], bytes, None),
            Err(error) => Submit::failed(error),
        }
    }

    pub(crate) fn new(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Submit {
        Submit::inlined(core, batch, bytes, expected)
    }

    #[inline(always)]
    fn inlined(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Submit {
        if !core.must_queue_appends() {
            match core.try_submit(batch, bytes, expected) {
                Ok(Accepted::Yes { offsets, group, .. }) => {
                    let ticket = Ticket::new(core.clone(), group, Work::Commit, offsets);
                    return Submit { state: State::Done(Some(Ok(ticket))) };
                }
                Err(error) => return Submit::failed(error),
                Ok(Accepted::NotBefore(_)) => {}
            }
        }
        Submit::queued(core, batch, bytes, expected)
    }

    #[cold]
    fn queued(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Submit {
        let records = batch.iter().map(|(payload, checksum)| (payload.to_vec(), *checksum)).collect();
        let request = Arc::new(Request { records, bytes, expected, accepted: OnceLock::new() });
        let queued = Arc::downgrade(&request);
        let turn = core.queue_turn(Delays::Everything, move |core| accept(core, &queued).map(|()| None));
        Submit { state: State::Queued { core: core.clone(), request, turn, polled: false } }
    }

    /// Blocks until the log has accepted the records. The records may not be durable yet.
    ///
    /// # Errors
    /// See [`Log::append`](crate::Log::append).
    #[inline]
    pub fn wait(self) -> Result<Ticket> {
        match self.state {
            State::Done(Some(outcome)) => outcome,
            State::Done(None) => Err(Error::Closed),
            State::Queued { core, request, turn, .. } => {
                core.check()?.wait_for_turn(&turn)?;
                request.ticket(&core)
            }
        }
    }
}

impl Request {
    fn ticket(&self, core: &CoreRef) -> Result<Ticket> {
        let missing = || Error::internal(&core.shared.place.directory, "an accepted batch has no offsets");
        let (offsets, group) = self.accepted.get().cloned().ok_or_else(missing)?;
        Ok(Ticket::new(core.clone(), group, Work::Commit, offsets))
    }
}

/// Makes room for a queued batch, and accepts it. Stops if the caller withdraws the batch.
fn accept(core: &Core, queued: &Weak<Request>) -> Result<()> {
    while let Some(request) = queued.upgrade() {
        let batch: Vec<Hashed<'_>> =
            request.records.iter().map(|(payload, checksum)| (payload.as_slice(), *checksum)).collect();
        match core.try_submit(&batch, request.bytes, request.expected)? {
            Accepted::Yes { offsets, group, .. } => {
                request.accepted.get_or_init(|| (offsets, group));
                break;
            }
            Accepted::NotBefore(obstacle) => {
                drop(request);
                core.clear(obstacle)?;
            }
        }
    }
    Ok(())
}

impl Future for Submit {
    type Output = Result<Ticket>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Ticket>> {
        let state = &mut self.state;
        match state {
            State::Done(outcome) => Poll::Ready(outcome.take().unwrap_or(Err(Error::Closed))),
            State::Queued { core, request, turn, polled } => {
                let accepted =
                    std::task::ready!(poll_group(core.check()?, turn, Work::Turn, polled, context));
                let ticket = accepted.and_then(|()| request.ticket(core));
                *state = State::Done(None);
                Poll::Ready(ticket)
            }
        }
    }
}

/// Like [`Submit::wait`], but the caller keeps the records while it waits, so they need no copy.
#[cfg(any(feature = "queue", feature = "streams"))]
pub(crate) fn waiting(
    core: &CoreRef,
    batch: &[Hashed<'_>],
    bytes: u64,
    expected: Option<u64>,
) -> Result<Ticket> {
    core.await_turn_to_append();
    loop {
        match core.try_submit(batch, bytes, expected)? {
            Accepted::Yes { offsets, group, .. } => {
                return Ok(Ticket::new(core.clone(), group, Work::Commit, offsets));
            }
            Accepted::NotBefore(obstacle) => core.clear(obstacle)?,
        }
    }
}

/// Submits a batch if the log has room for it now.
pub(crate) fn now(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64) -> Result<Ticket> {
    if core.must_queue_appends() {
        return Err(Error::WouldBlock);
    }
    match core.try_submit(batch, bytes, None)? {
        Accepted::Yes { offsets, group, .. } => Ok(Ticket::new(core.clone(), group, Work::Commit, offsets)),
        Accepted::NotBefore(obstacle) => {
            core.start_clearing(obstacle);
            Err(Error::WouldBlock)
        }
    }
}
