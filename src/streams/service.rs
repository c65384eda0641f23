//! The owner's side of the streams: it answers each call, or keeps it until the index or the log is ready.
//!
//! Invariant: a repeated append gets an error that says "nothing was stored" only if that is certain.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::index::{Attempt, JOB_PAUSE, MOST_SETBACKS, Obstacle};
use super::keeper::Keeper;
use super::messages::{Append, PageWriter, Request, Window};
use super::{open, scan};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::fields::Encoder;
use crate::log::Log;
use crate::options::Options;
use crate::position::Position;
use crate::sharing::{Answers, CallId, Garbage, Incoming, Needs, Role, Service, errors};
use crate::support::mutant::{self, Mutant};

#[derive(Clone)]
pub(super) struct Streaming {
    pub(super) options: Options,
}

impl Role for Streaming {
    fn name(&self) -> &'static str {
        "streams"
    }

    fn greeting(&self) -> Vec<u8> {
        Vec::new()
    }

    fn serve(&self, disk: Arc<dyn Disk>, directory: &Path, is_takeover: bool) -> Result<Box<dyn Service>> {
        let log = open::open_log(self.options.of_owner(disk, is_takeover), directory)?;
        let keeper = Keeper::new(log, &self.options)?;
        Ok(Box::new(Serving { keeper, deferred: VecDeque::new(), followers: BTreeMap::new() }))
    }

    fn for_child(&self) -> Streaming {
        self.clone()
    }
}

type Answer = (Vec<u8>, Needs);

/// A call that has not run yet.
struct Ticket {
    id: CallId,
    /// Whether it is an append that an earlier owner may have stored.
    may_be_stored: bool,
    /// How often the index was found wrong, or could not be written.
    setbacks: u32,
}

struct Serving {
    keeper: Keeper,
    /// The calls that wait for the index, in their order.
    deferred: VecDeque<(Ticket, Vec<u8>)>,
    /// The calls that wait for an event, each with its offset.
    followers: BTreeMap<CallId, u64>,
}

impl Serving {
    fn needs_for(&self, offset: u64) -> Needs {
        if offset < self.keeper.log.durable_end() { Needs::Nothing } else { Needs::Sync }
    }

    fn run(&mut self, ticket: &mut Ticket, request: &Request<'_>) -> Attempt<Answer> {
        let log = &self.keeper.log;
        let mut out = Encoder::default();
        Ok(match request {
            Request::Open => (log.position(0).to_bytes().to_vec(), Needs::Nothing),
            Request::Append(append) => self.append(ticket, append)?,
            Request::Version(stream) => {
                let last = self.keeper.last(stream)?;
                (out.u64(last.version).finish(), self.needs_for(last.offset))
            }
            Request::Names { prefix, start } => {
                out.list(&self.keeper.names(prefix, start)?, |out, name| out.bytes(name));
                (out.0, self.needs_for(log.next_offset().saturating_sub(1)))
            }
            Request::Read { stream: Some(stream), window } => {
                (self.keeper.read(stream, window)?, Needs::Nothing)
            }
            Request::Read { stream: None, window } => (scan::page(log, window)?, Needs::Nothing),
            Request::Follow { from, most } => {
                let window = Window { range: from.offset()..u64::MAX, is_backwards: false, most: *most };
                (scan::page(log, &window)?, self.needs_for(from.offset()))
            }
        })
    }

    fn append(&mut self, ticket: &mut Ticket, append: &Append<'_>) -> Attempt<Answer> {
        let must_look = ticket.may_be_stored && !mutant::on(Mutant::StreamsRepeatUnfound);
        let stored = if must_look { self.keeper.find(append)? } else { None };
        ticket.may_be_stored = false;
        let offsets = stored.map_or_else(|| self.keeper.append(append), Ok)?;
        let needs = if mutant::on(Mutant::StreamsAnswersEarly) { Needs::Write } else { Needs::Sync };
        Ok((Encoder::default().range(&offsets).finish(), needs))
    }

    /// Returns the ticket if the call must wait for the index.
    fn try_call(
        &mut self,
        mut ticket: Ticket,
        request: &Request<'_>,
        answers: &mut Answers,
    ) -> Option<Ticket> {
        match self.run(&mut ticket, request) {
            Ok(answer) => answers.answer(ticket.id, Ok(answer)),
            Err(Obstacle::Behind) => return Some(ticket),
            Err(Obstacle::Wrong { offset, cause }) if ticket.setbacks < MOST_SETBACKS => {
                self.keeper.index.forget_from(offset, &cause);
                return Some(Ticket { setbacks: ticket.setbacks + 1, ..ticket });
            }
            Err(Obstacle::Failed(error) | Obstacle::Wrong { cause: error, .. }) => {
                self.fail(&ticket, error, answers)
            }
        }
        None
    }

    fn try_again(&mut self, ticket: Ticket, body: &[u8], answers: &mut Answers) -> Option<Ticket> {
        let request = Request::decode(body);
        assert!(request.is_some(), "only a valid call is deferred");
        self.try_call(ticket, &request?, answers)
    }

    fn fail(&self, ticket: &Ticket, error: Error, answers: &mut Answers) {
        let directory = self.keeper.log.directory();
        let error = if ticket.may_be_stored {
            let why =
                format!("has changed, and the new one cannot tell whether the append is stored ({error})");
            errors::unanswered(directory, None, &why)
        } else {
            error.of_directory(directory)
        };
        answers.answer(ticket.id, Err(error));
    }

    /// Returns `false` if the log has a record for this follower.
    fn make_wait(&mut self, call: &Incoming<'_>, from: Position, answers: &mut Answers) -> Result<bool> {
        self.keeper.log.resume(from)?;
        if from.offset() < self.keeper.log.next_offset() {
            return Ok(false);
        }
        if call.may_wait {
            self.followers.insert(call.id, from.offset());
            answers.waiting(call.id);
        } else {
            answers.nothing(call.id);
        }
        Ok(true)
    }

    /// Their events are not durable yet. So they get an empty page after the sync, and ask again.
    fn wake_followers(&mut self, answers: &mut Answers) {
        let log = &self.keeper.log;
        for (call, offset) in self.followers.extract_if(.., |_, offset| *offset < log.next_offset()) {
            let page = PageWriter::new(0).finish(&(offset..offset), log.position(0).epoch());
            answers.answer(call, Ok((page, Needs::Sync)));
        }
    }

    /// The index could not go on. The calls that still need it get more tries, unless the disk is full.
    fn note_setback(&mut self, error: &Error, answers: &mut Answers) {
        for (ticket, body) in std::mem::take(&mut self.deferred) {
            let Some(ticket) = self.try_again(ticket, &body, answers) else { continue };
            if error.is_no_space() || ticket.setbacks >= MOST_SETBACKS {
                self.fail(&ticket, error.clone(), answers);
            } else {
                self.deferred.push_back((Ticket { setbacks: ticket.setbacks + 1, ..ticket }, body));
            }
        }
    }

    fn run_deferred(&mut self, answers: &mut Answers) {
        if let Err(error) = self.keeper.index.tend(!self.deferred.is_empty()) {
            self.note_setback(&error, answers);
        }
        while let Some((ticket, body)) = self.deferred.pop_front() {
            if let Some(ticket) = self.try_again(ticket, &body, answers) {
                self.deferred.push_front((ticket, body));
                break;
            }
        }
        let connections: BTreeSet<u64> =
            self.deferred.iter().map(|(ticket, _)| ticket.id.connection).collect();
        connections.into_iter().for_each(|connection| answers.still_working(connection));
    }
}

impl Service for Serving {
    fn log(&self) -> Result<&Log> {
        Ok(&self.keeper.log)
    }

    fn call(&mut self, call: &Incoming<'_>, answers: &mut Answers) -> Result<(), Garbage> {
        if Request::is_unknown(call.body) {
            answers.unknown(call.id);
            return Ok(());
        }
        let request = Request::decode(call.body).ok_or(Garbage)?;
        let is_append = matches!(request, Request::Append(_));
        let ticket = Ticket { id: call.id, may_be_stored: is_append && call.is_repeat, setbacks: 0 };
        let is_settled = match request {
            Request::Follow { from, .. } => self.make_wait(call, from, answers),
            _ => Ok(false),
        };
        let waiting = match is_settled {
            Ok(true) => None,
            // Appends keep their order.
            Ok(false) if is_append && !self.deferred.is_empty() => Some(ticket),
            Ok(false) => self.try_call(ticket, &request, answers),
            Err(error) => {
                self.fail(&ticket, error, answers);
                None
            }
        };
        self.deferred.extend(waiting.map(|ticket| (ticket, call.body.to_vec())));
        Ok(())
    }

    fn end_wait(&mut self, call: CallId, answers: &mut Answers) {
        if self.followers.remove(&call).is_some() {
            answers.nothing(call);
        }
    }

    fn disconnect(&mut self, connection: u64) {
        self.followers.retain(|call, _| call.connection != connection);
        self.deferred.retain(|(ticket, _)| ticket.id.connection != connection);
    }

    fn end_round(&mut self, answers: &mut Answers) -> Duration {
        self.run_deferred(answers);
        self.wake_followers(answers);
        let pause = self.keeper.index.pause();
        // A call that has just found the index wrong needs the next round, also if the index has stalled.
        if self.deferred.is_empty() { pause } else { pause.min(JOB_PAUSE) }
    }

    fn close(&mut self) -> Result<()> {
        self.keeper.index.close();
        self.keeper.log.close()
    }
}
