//! Submits records without waiting for the disk.
//!
//! [`Submit`] waits until the log has room for the records. A [`Ticket`] shows when the records are
//! durable. Invariant: only [`Submit::wait`] blocks the calling thread. For async callers, a
//! background thread does the blocking work.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::engine::append::{Accepted, Obstacle};
use crate::engine::background;
use crate::engine::core::CoreRef;
use crate::engine::group::{Group, Work};
use crate::engine::tail::Hashed;
use crate::error::{Error, Result};
use crate::format::frame::PayloadChecksum;
use crate::sync::PoisonError;
use crate::ticket::{Ticket, poll_group};

/// A request to append records. The request stays pending until the log has room for the records.
/// See [`Log::submit`](crate::Log::submit).
///
/// To get the [`Ticket`], use `.await` on any runtime, or call the blocking [`Submit::wait`]. If
/// the log has room, it accepts the records during the `submit` call. Otherwise, the request makes
/// no progress until you use `.await` or `wait`.
#[derive(Debug)]
#[must_use = "if the log has no room, it accepts the records only during `.await` or `wait`"]
pub struct Submit {
    core: CoreRef,
    state: State,
}

#[derive(Debug)]
enum State {
    Done(Option<Result<Ticket>>),
    NoRoom(Waiting),
}

/// A batch that the log could not accept immediately. This struct owns a copy of the records for
/// the next attempt.
#[derive(Debug)]
struct Waiting {
    records: Vec<(Vec<u8>, PayloadChecksum)>,
    bytes: u64,
    expected: Option<u64>,
    /// Tracks the background job that makes room for this batch. When the job ends, `Submit` tries
    /// the batch again.
    room: Arc<Group>,
    polled: bool,
}

impl Submit {
    pub(crate) fn failed(core: &CoreRef, error: Error) -> Submit {
        Submit { core: core.clone(), state: State::Done(Some(Err(error))) }
    }

    pub(crate) fn new(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Submit {
        let state = match try_submit(core, batch, bytes, expected) {
            Ok(Tried::Accepted(ticket)) => State::Done(Some(Ok(ticket))),
            Err(error) => State::Done(Some(Err(error))),
            Ok(Tried::NoRoom(obstacle)) => State::NoRoom(Waiting {
                records: batch.iter().map(|(payload, checksum)| (payload.to_vec(), *checksum)).collect(),
                bytes,
                expected,
                room: make_room(core, obstacle),
                polled: false,
            }),
        };
        Submit { core: core.clone(), state }
    }

    /// Blocks until the log has accepted the records. The records may not be durable yet.
    ///
    /// # Errors
    /// See [`Log::append`](crate::Log::append).
    pub fn wait(self) -> Result<Ticket> {
        let waiting = match self.state {
            State::Done(outcome) => return outcome.unwrap_or(Err(Error::Closed)),
            State::NoRoom(waiting) => waiting,
        };
        let (offsets, group) =
            self.core
                .check()?
                .accept(&waiting.batch(), waiting.bytes, waiting.expected, |group| group.clone())?;
        Ok(accepted(&self.core, offsets, group))
    }
}

impl Waiting {
    fn batch(&self) -> Vec<Hashed<'_>> {
        self.records.iter().map(|(payload, checksum)| (payload.as_slice(), *checksum)).collect()
    }
}

impl Future for Submit {
    type Output = Result<Ticket>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Ticket>> {
        let Submit { core, state } = &mut *self;
        loop {
            let waiting = match state {
                State::Done(outcome) => return Poll::Ready(outcome.take().unwrap_or(Err(Error::Closed))),
                State::NoRoom(waiting) => waiting,
            };
            match poll_group(core, &waiting.room, Work::UnderWay, &mut waiting.polled, context) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Err(error)) => *state = State::Done(Some(Err(error))),
                Poll::Ready(Ok(())) => {
                    match try_submit(core, &waiting.batch(), waiting.bytes, waiting.expected) {
                        Ok(Tried::Accepted(ticket)) => *state = State::Done(Some(Ok(ticket))),
                        Err(error) => *state = State::Done(Some(Err(error))),
                        Ok(Tried::NoRoom(obstacle)) => {
                            (waiting.room, waiting.polled) = (make_room(core, obstacle), false);
                        }
                    }
                }
            }
        }
    }
}

/// Submits a batch if the log has room for it now.
pub(crate) fn now(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64) -> Result<Ticket> {
    match try_submit(core, batch, bytes, None)? {
        Tried::Accepted(ticket) => Ok(ticket),
        Tried::NoRoom(obstacle) => {
            // Ask a background thread to make room, so that a later call can succeed.
            drop(make_room(core, obstacle));
            Err(Error::WouldBlock)
        }
    }
}

/// The result of an attempt to submit.
enum Tried {
    Accepted(Ticket),
    NoRoom(Obstacle),
}

/// Tries to accept a batch without waiting for the disk.
fn try_submit(core: &CoreRef, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Result<Tried> {
    match core.check()?.try_accept(batch, bytes, expected, &|group| group.clone())? {
        Accepted::Yes { offsets, group, has_piece } => {
            if has_piece {
                core.demand_write();
            }
            Ok(Tried::Accepted(accepted(core, offsets, group)))
        }
        Accepted::NotBefore(obstacle) => Ok(Tried::NoRoom(obstacle)),
    }
}

fn accepted(core: &CoreRef, offsets: Range<u64>, group: Arc<Group>) -> Ticket {
    core.demand_commit_of_submitted();
    Ticket::new(core.clone(), group, Work::Commit, offsets)
}

/// Asks a background thread to make room. If several async tasks need room, they all wait for the
/// same background job. When the job ends, each task tries again.
fn make_room(core: &CoreRef, obstacle: Obstacle) -> Arc<Group> {
    let mut under_way = core.room.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(room) = under_way.as_ref().filter(|room| room.outcome().is_none()) {
        return room.clone();
    }
    let clearing = Arc::clone(core);
    let room = background::run(core, move || clearing.clear(obstacle));
    *under_way = Some(room.clone());
    room
}
