//! The steps of one client's background thread: it finds or becomes the owner, and collects the answers.
//!
//! Invariant: each answer is handled before the next `Hello`. So a greeting names all that the client has.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use super::calls::{Calls, Repeat};
use super::connection::Connection;
use super::errors;
use super::frames::{FIRST_VERSION, Frame, KNOWS_MORE, MOST_FRAME_BYTES, ONLY_FIRST_VERSION, VERSION};
use super::owner::Owner;
use super::service::{Garbage, Role};
use crate::disk::host::{Host, Interest};
use crate::error::{Error, Result};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// Calls end after this much silence, or after `lock_timeout` if that is longer.
const PATIENCE_MILLIS: u64 = 10_000;
/// An opening waits at least this long for the log's lock, which a dying owner may still have.
const LOCK_PATIENCE_MILLIS: u64 = 2000;
/// The silence is counted in such steps. So the time in which this process is frozen hardly counts.
pub(super) const TICK_MILLIS: u64 = 500;
const LONGEST_PAUSE_MILLIS: u64 = 100;
/// Names the connection to the owner in a wait.
const TO_OWNER: u64 = u64::MAX;

pub(super) struct Node {
    host: Arc<dyn Host>,
    role: Arc<dyn Role>,
    calls: Arc<Mutex<Calls>>,
    client: u32,
    /// The version of the next `Hello`.
    version: u32,
    lock_timeout_millis: u64,
    /// Whether the program's opening has succeeded.
    pub(super) is_open: bool,
    owner: Option<Owner>,
    /// Why this client could neither connect nor serve, when it last tried.
    obstacle: Option<Error>,
    connect_at: u64,
    connect_pause: u64,
    silent_millis: u64,
    /// `None` if no answer was expected then.
    last_tick: Option<u64>,
}

impl Node {
    pub(super) fn new(
        host: Arc<dyn Host>,
        role: Arc<dyn Role>,
        calls: Arc<Mutex<Calls>>,
        client: u32,
        lock_timeout: Duration,
    ) -> Node {
        Node {
            host,
            role,
            calls,
            client,
            version: VERSION,
            lock_timeout_millis: lock_timeout.as_millis().try_into().unwrap_or(u64::MAX),
            is_open: false,
            owner: None,
            obstacle: None,
            connect_at: 0,
            connect_pause: 0,
            silent_millis: 0,
            last_tick: None,
        }
    }

    pub(super) fn serves_only_itself(&self) -> bool {
        self.owner.as_ref().is_some_and(Owner::is_alone)
    }

    /// The sockets to wait for, each with the number that [`Node::step`] knows it by.
    pub(super) fn interests(&self, clock_millis: u64) -> Vec<(u64, Interest)> {
        let to_owner = lock(&self.calls).connection.as_ref().and_then(|connection| connection.interest(true));
        let of_owner = self.owner.iter().flat_map(|owner| owner.interests(clock_millis));
        of_owner.chain(to_owner.map(|interest| (TO_OWNER, interest))).collect()
    }

    pub(super) fn next_step_at(&self, clock_millis: u64) -> u64 {
        let calls = lock(&self.calls);
        let times = [
            calls.connection.as_ref().is_some_and(Connection::has_input).then_some(0),
            self.wants_connection(&calls).then_some(self.connect_at),
            calls.expects_answer().then_some(clock_millis + TICK_MILLIS),
            self.owner.as_ref().map(|owner| owner.next_round_at(clock_millis)),
        ];
        times.into_iter().flatten().fold(calls.next_deadline(), u64::min)
    }

    /// An idle client connects too, because a new owner waits for it. After a failure, only a call is worth it.
    fn wants_connection(&self, calls: &Calls) -> bool {
        calls.connection.is_none() && (!calls.is_empty() || self.is_open && self.obstacle.is_none())
    }

    pub(super) fn step(&mut self, ready: &[u64]) {
        if catch_unwind(AssertUnwindSafe(|| self.exchange(ready))).is_err() {
            let path = self.host.directory().to_path_buf();
            self.give_up(&Error::Internal { path, what: "serving a call has panicked" });
        }
        let finished = std::mem::take(&mut lock(&self.calls).finished);
        for (done, outcome) in finished {
            // The panic of one task's waker is already printed, and must not stop the others.
            let _ = catch_unwind(AssertUnwindSafe(|| done(outcome)));
        }
    }

    fn exchange(&mut self, ready: &[u64]) {
        let wants_connection = self.wants_connection(&lock(&self.calls));
        if wants_connection && self.connect_at <= self.host.steady_millis() {
            if let Err(error) = self.connect() {
                self.obstacle = Some(error);
            }
            self.connect_at = self.host.steady_millis() + self.connect_pause;
            self.connect_pause = (self.connect_pause * 2).clamp(1, LONGEST_PAUSE_MILLIS);
        }
        if let Some(Err(error)) = self.owner.as_mut().map(|owner| owner.round(ready)) {
            tracing::error!(%error, directory = %self.host.directory().display(),
                "this process stops serving the others, so that the log is recovered");
            self.obstacle = Some(error);
            self.disconnect(false);
        }
        if (self.owner.is_some() || ready.contains(&TO_OWNER)) && self.receive().is_err() {
            self.give_up(&errors::unreadable_answer(self.host.directory()));
        }
        self.follow_clock();
    }

    fn connect(&mut self) -> Result<()> {
        let host = self.host.clone();
        let failed = |error| errors::of_host(host.directory(), error);
        if host.enrol(self.client).map_err(failed)? {
            // An owner may have taken this client for dead, and have forgotten its slots.
            let error = self.unanswered(None, "has changed, and somebody has deleted files in sharing/");
            lock(&self.calls).fail_repeats(|repeat| repeat != Repeat::Freely, &error);
        }
        let mut connection = if let Some(socket) = host.connect().map_err(failed)? {
            Connection::new(socket)
        } else if let Some(listener) = host.elect().map_err(failed)? {
            let service = self.role.serve(host.disk(), host.directory(), self.is_open)?;
            let [of_client, of_owner] = Connection::pair();
            self.owner = Some(Owner::new(host.clone(), self.role.name(), listener, service, of_owner));
            self.version = VERSION;
            of_client
        } else {
            return Ok(());
        };
        let version = std::mem::replace(&mut self.version, VERSION);
        let greeting = &self.role.greeting(version);
        let hello = Frame::Hello { version, role: self.role.name(), client: self.client, greeting };
        connection.queue(&hello.encode());
        connection.flush();
        lock(&self.calls).connection = Some(connection);
        Ok(())
    }

    fn receive(&mut self) -> Result<(), Garbage> {
        lock(&self.calls).connection.iter_mut().for_each(Connection::receive);
        loop {
            let mut calls = lock(&self.calls);
            let Some(connection) = &mut calls.connection else { return Ok(()) };
            let frame = connection.next_frame(MOST_FRAME_BYTES)?;
            let has_ended = connection.has_ended;
            drop(calls);
            match frame {
                Some(frame) => self.handle(Frame::decode(&frame).ok_or(Garbage)?)?,
                None if has_ended => self.disconnect(false),
                None => return Ok(()),
            }
        }
    }

    fn handle(&mut self, frame: Frame<'_>) -> Result<(), Garbage> {
        let directory = self.host.directory();
        match frame {
            Frame::Answer(number, body) => {
                self.is_open = true;
                lock(&self.calls).answer(number, Ok(Some(body.to_vec())));
            }
            Frame::Failure(number, error) => {
                lock(&self.calls).answer(number, Err(errors::decode(error, directory, self.role.words())));
            }
            Frame::Nothing(number) => lock(&self.calls).answer(number, Ok(None)),
            Frame::Waiting(number) => lock(&self.calls).note_waiting(number),
            Frame::Warning(text) => tracing::warn!(directory = %directory.display(), "{text}"),
            Frame::Goodbye => self.disconnect(true),
            Frame::Welcome { version } => {
                self.obstacle = None;
                let mut calls = lock(&self.calls);
                if let (Some(connection), FIRST_VERSION) = (&mut calls.connection, version) {
                    connection.queue(&KNOWS_MORE.encode());
                }
                calls.welcome(version);
                // One owner after the other may fail at the same call, so that is no progress yet.
                if calls.expects_answer() {
                    return Ok(());
                }
            }
            Frame::Refusal(why) if why.starts_with(ONLY_FIRST_VERSION) => {
                self.version = FIRST_VERSION;
                self.connect_at = 0;
                self.disconnect(true);
                return Ok(());
            }
            Frame::Refusal(why) => {
                let why = format!("cannot share {}: {why}", crate::format::names::shell(directory));
                self.give_up(&Error::InvalidOption { option: "shared", why });
            }
            Frame::Hello { .. } | Frame::Call { .. } | Frame::EndWait(_) | Frame::InUse(_) => {
                return Err(Garbage);
            }
        }
        self.silent_millis = 0;
        self.connect_pause = 0;
        Ok(())
    }

    fn disconnect(&mut self, had_goodbye: bool) {
        self.owner = None;
        let mut calls = lock(&self.calls);
        calls.disconnect(had_goodbye);
        if mutant::on(Mutant::SharingAppendRepeated) {
            return;
        }
        calls.fail_repeats(
            |repeat| repeat == Repeat::Never,
            &self.unanswered(None, "ended before it answered"),
        );
    }

    fn follow_clock(&mut self) {
        let clock_millis = self.host.steady_millis();
        let mut calls = lock(&self.calls);
        calls.end_due_waits(clock_millis);
        calls.fail_too_new(self.host.directory());
        calls.report_slots_if_due(clock_millis);
        calls.flush();
        let expects_answer = calls.expects_answer();
        drop(calls);
        let passed = self.last_tick.map_or(0, |last| clock_millis.saturating_sub(last).min(2 * TICK_MILLIS));
        self.last_tick = expects_answer.then_some(clock_millis);
        self.silent_millis = if expects_answer { self.silent_millis + passed } else { 0 };
        if !expects_answer || self.silent_millis < self.patience_millis() {
            return;
        }
        if let Some(obstacle) = self.obstacle.clone() {
            return self.give_up(&obstacle);
        }
        let seconds = self.patience_millis() / 1000;
        let why = format!("has not answered for {seconds} s. If it is frozen, let it go on, or end it");
        self.give_up(&self.unanswered(self.host.owner_process(), &why));
        // When the owner wakes, a new `Hello` must tell it which answers never arrived.
        self.obstacle = None;
    }

    fn patience_millis(&self) -> u64 {
        match self.obstacle.as_ref().filter(|_| !self.is_open) {
            Some(Error::Locked { .. }) => self.lock_timeout_millis.max(LOCK_PATIENCE_MILLIS),
            Some(_) => 0,
            None => self.lock_timeout_millis.max(PATIENCE_MILLIS),
        }
    }

    /// Ends the connection and all calls.
    fn give_up(&mut self, error: &Error) {
        self.owner = None;
        self.obstacle = Some(error.clone());
        self.silent_millis = 0;
        self.last_tick = None;
        let mut calls = lock(&self.calls);
        calls.disconnect(false);
        // Some errors would tell the program that nothing was stored.
        if self.is_open && !matches!(error, Error::Unanswered { .. }) {
            let why = format!("gave no answer, and no other could take over ({error})");
            calls.fail_repeats(|_| true, &self.unanswered(None, &why));
        }
        calls.fail_all(error);
    }

    fn unanswered(&self, pid: Option<u32>, why: &str) -> Error {
        errors::unanswered(self.host.directory(), pid, why)
    }

    /// The client's last step.
    pub(super) fn leave(&mut self) -> Result<()> {
        // Whoever sees the connection end must find the client gone.
        self.host.withdraw();
        lock(&self.calls).disconnect(true);
        let owner = self.owner.take();
        let closed = catch_unwind(AssertUnwindSafe(|| owner.map_or(Ok(()), Owner::close)));
        let path = self.host.directory().to_path_buf();
        closed.unwrap_or(Err(Error::Internal { path, what: "closing has panicked" }))
    }
}
