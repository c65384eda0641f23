//! The steps of one client's background thread: it finds or becomes the owner, and collects the answers.
//!
//! Invariant: each answer is handled before the next `Hello`. So a greeting names all that the client has.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use super::calls::{Calls, Repeat};
use super::connection::Connection;
use super::errors;
use super::frames::{Frame, GIVE_WAY, MOST_FRAME_BYTES, VERSION, WANTS_TO_SERVE};
use super::lock_file::LockFile;
use super::owner::Owner;
use super::presence::{Presence, check_fate};
use super::search::{Search, Stage};
use super::service::{Garbage, Role};
use crate::disk::host::{Fate, Host, Interest, Socket};
use crate::disk::refusal::is_full;
use crate::error::{Error, Result};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// The silence is counted in such steps. So the time in which this process is frozen hardly counts.
pub(super) const TICK_MILLIS: u64 = 500;
/// If a client serves again this soon after it has handed over, the others are probably no better off.
const RELAPSE_MILLIS: u64 = 60_000;
/// Names the connection to the owner in a wait.
const TO_OWNER: u64 = u64::MAX;

/// Whether a client is the owner, if it can choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wish {
    StayClient,
    Either,
    Serve,
}

pub(super) struct Node {
    host: Arc<dyn Host>,
    role: Arc<dyn Role>,
    calls: Arc<Mutex<Calls>>,
    lock_file: LockFile,
    lock_timeout_millis: u64,
    /// Whether the program's opening has succeeded.
    pub(super) is_open: bool,
    owner: Option<Owner>,
    wish: Wish,
    /// Whether the present owner knows of [`Wish::Serve`].
    has_asked: bool,
    search: Search,
    presence: Presence,
    handed_over_at: Option<u64>,
    /// Why the owner's log has failed, until the role has learnt it.
    failure: Option<String>,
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
            lock_file: LockFile::of(client),
            lock_timeout_millis: lock_timeout.as_millis().try_into().unwrap_or(u64::MAX),
            is_open: false,
            owner: None,
            wish: Wish::Either,
            has_asked: false,
            search: Search::default(),
            presence: Presence::default(),
            handed_over_at: None,
            failure: None,
            silent_millis: 0,
            last_tick: None,
        }
    }

    pub(super) fn is_owner(&self) -> bool {
        self.owner.is_some()
    }

    /// Whether this process makes or serves calls that wait for no sync.
    pub(super) fn has_quick_calls(&self) -> bool {
        self.owner.as_ref().map_or_else(|| self.role.has_interval(), Owner::answers_before_sync)
    }

    /// It takes effect in the next step.
    pub(super) fn set_wish(&mut self, wish: Wish) {
        if self.wish == Wish::StayClient && wish != Wish::StayClient {
            self.search.try_at_once();
        }
        self.wish = wish;
    }

    /// The sockets to wait for, each with the number that [`Node::step`] knows it by. `ready` are those of
    /// the last wait.
    pub(super) fn interests(&self, ready: &[u64], clock_millis: u64) -> Vec<(u64, Interest)> {
        let to_owner = lock(&self.calls).watch(ready.contains(&TO_OWNER));
        let mut interests = self.interests_of_owner(clock_millis);
        interests.extend(to_owner.map(|interest| (TO_OWNER, interest)));
        interests
    }

    pub(super) fn interests_of_owner(&self, clock_millis: u64) -> Vec<(u64, Interest)> {
        self.owner.iter().flat_map(|owner| owner.interests(clock_millis)).collect()
    }

    pub(super) fn next_step_at(&self, clock_millis: u64) -> u64 {
        let calls = lock(&self.calls);
        let times = [
            calls.connection.as_ref().is_some_and(Connection::has_input).then_some(0),
            self.connects_at(&calls),
            self.looks_at(&calls),
            calls.expects_answer().then_some(clock_millis + TICK_MILLIS),
            self.owner.as_ref().map(|owner| owner.next_round_at(clock_millis)),
        ];
        times.into_iter().flatten().fold(calls.next_deadline(), u64::min)
    }

    fn connects_at(&self, calls: &Calls) -> Option<u64> {
        let has_calls = !calls.is_empty();
        (calls.connection.is_none() && calls.gone.is_none() && (has_calls || self.is_open))
            .then(|| self.search.next_try_at(has_calls))
    }

    /// Without calls, it sleeps.
    fn looks_at(&self, calls: &Calls) -> Option<u64> {
        (self.is_open && !calls.is_empty()).then_some(self.presence.next_look_at)
    }

    /// It is too short for [`Node::next_step_at`].
    pub(super) fn time_to_sync(&self) -> Option<Duration> {
        self.owner.as_ref()?.time_to_sync()
    }

    pub(super) fn step(&mut self, ready: &[u64]) {
        self.finish_calls(|node| node.exchange(ready));
    }

    /// The step of a caller that reads its own answer. It neither connects nor serves.
    pub(super) fn collect(&mut self) {
        self.finish_calls(|node| {
            lock(&node.calls).connection.iter_mut().for_each(Connection::receive);
            if node.handle_frames().is_err() {
                node.give_up(&errors::unreadable_answer(node.host.directory()));
            }
            node.follow_clock();
        });
    }

    /// Runs `work`, and hands out the results that it has got.
    fn finish_calls(&mut self, work: impl FnOnce(&mut Node)) {
        let work_and_look = || {
            work(self);
            self.look_if_due();
        };
        if catch_unwind(AssertUnwindSafe(work_and_look)).is_err() {
            let path = self.host.directory().to_path_buf();
            self.give_up(&Error::Internal { path, what: "serving a call has panicked" });
        }
        let finished = lock(&self.calls).take_finished();
        for (done, outcome) in finished {
            // The panic of one task's waker is already printed, and must not stop the others.
            let _ = catch_unwind(AssertUnwindSafe(|| done(outcome)));
        }
        if let Some(why) = self.failure.take() {
            self.role.note_failure(&why);
        }
    }

    /// Each result needs a look: a push can succeed without a write, or in a log that has lost its place.
    fn look_if_due(&mut self) {
        let calls = lock(&self.calls);
        let is_time = self.looks_at(&calls).is_some_and(|time| time <= self.host.steady_millis());
        let is_due = is_time || !calls.finished.is_empty();
        drop(calls);
        if is_due {
            self.is_gone(Presence::look);
        }
    }

    /// Leaves for good if `look` finds the log deleted or replaced.
    fn is_gone(&mut self, look: fn(&mut Presence, &dyn Host) -> Fate) -> bool {
        if lock(&self.calls).gone.is_some() {
            return true;
        }
        // The opening may be about to create the log.
        if !self.is_open {
            return false;
        }
        let fate = look(&mut self.presence, self.host.as_ref());
        let Err(error) = check_fate(fate, self.host.directory()) else { return false };
        tracing::warn!(%error, "all calls of this handle fail from now on");
        self.host.withdraw();
        self.owner.take().into_iter().for_each(|owner| owner.stop(&error.to_string()));
        let mut calls = lock(&self.calls);
        calls.disconnect(false);
        calls.gone = Some(error);
        true
    }

    fn exchange(&mut self, ready: &[u64]) {
        // An idle client does not look, and a new log in this directory needs the owner's lock.
        let serves_others = self.is_owner() && (!ready.is_empty() || !lock(&self.calls).expects_answer());
        if serves_others && self.is_gone(Presence::look) {
            return;
        }
        let connects_at = self.connects_at(&lock(&self.calls));
        if connects_at.is_some_and(|time| time <= self.host.steady_millis()) {
            if self.is_gone(Presence::look_inside) {
                return;
            }
            if let Err(error) = self.connect() {
                self.search.note_failure(error, self.host.steady_millis());
            }
            self.search.note_try(self.host.steady_millis());
        }
        if let Some(Err(error)) = self.owner.as_mut().map(|owner| owner.round(ready, &mut self.lock_file)) {
            tracing::error!(%error, directory = %self.host.directory().display(),
                "this process stops serving the others, so that the log is recovered");
            self.lose_owner(&errors::cause_of(&error, self.host.directory()).to_string());
            self.search.note_failure(error, self.host.steady_millis());
        }
        if (self.owner.is_some() || ready.contains(&TO_OWNER)) && self.receive().is_err() {
            self.give_up(&errors::unreadable_answer(self.host.directory()));
        }
        if let Some(reason) = self.owner.as_mut().and_then(|owner| owner.reason_to_hand_over(&self.lock_file))
        {
            self.hand_over(reason);
        }
        self.follow_wish();
        self.follow_clock();
    }

    fn follow_wish(&mut self) {
        match (&mut self.owner, self.wish) {
            (Some(_), Wish::StayClient) => self.stop_serving(),
            (Some(_), Wish::Serve) if !mutant::on(Mutant::SharingVolunteersAlternate) => {}
            // Without its lock file, the successor would take this process for dead.
            (Some(owner), _) if owner.has_volunteer() && !self.lock_file.is_missing => {
                owner.tell_to_give_way();
                self.stop_serving();
            }
            (None, Wish::Serve) if !self.has_asked && !self.lock_file.is_missing => self.ask_to_serve(),
            _ => {}
        }
    }

    fn ask_to_serve(&mut self) {
        if self.search.may_ask_to_serve(self.host.steady_millis())
            && let Some(connection) = &mut lock(&self.calls).connection
        {
            connection.queue(&WANTS_TO_SERVE.encode());
            self.has_asked = true;
        }
    }

    fn hand_over(&mut self, reason: Error) {
        self.stop_serving();
        let clock_millis = self.host.steady_millis();
        self.handed_over_at = Some(clock_millis);
        self.search.note_handover(reason, clock_millis);
    }

    /// Closes the log, and stays a client.
    fn stop_serving(&mut self) {
        if let Some(Err(error)) = self.owner.take().map(Owner::close) {
            tracing::warn!(%error, directory = %self.host.directory().display(),
                "the log could not be closed cleanly, so the next process recovers it");
        }
        // The last answers come before the `Goodbye`.
        while lock(&self.calls).connection.is_some() {
            if self.receive().is_err() {
                self.disconnect(false);
            }
        }
    }

    fn connect(&mut self) -> Result<()> {
        let host = self.host.clone();
        let failed = |error| errors::of_host(host.directory(), error);
        self.lock_file
            .renew(host.as_ref())
            .or_else(|error| if is_full(&error) { Ok(()) } else { Err(failed(error)) })?;
        let has_calls = !lock(&self.calls).is_empty();
        match host.connect().map_err(failed)? {
            // A takeover could cost it its jobs, so it does not begin.
            Some(_) if self.lock_file.is_missing && !self.is_open => self.reach(Stage::NoLockFile),
            Some(socket) => self.greet(Connection::new(socket)),
            None if self.wish == Wish::StayClient => self.reach(Stage::NoOwner),
            None if !self.search.may_serve(has_calls, host.steady_millis()) => {}
            None => match host.elect().map_err(failed)? {
                Some(listener) => self.serve(listener)?,
                None if self.lock_file.is_missing => self.reach(Stage::NoLockFile),
                None => self.reach(Stage::NoSocket),
            },
        }
        Ok(())
    }

    fn reach(&mut self, stage: Stage) {
        self.search.note_stage(stage, self.host.steady_millis());
    }

    fn serve(&mut self, listener: Arc<dyn Socket>) -> Result<()> {
        let service = self.role.serve(self.host.disk(), self.host.directory(), self.is_open)?;
        let [of_client, of_owner] = Connection::pair();
        let mut owner = Owner::new(self.host.clone(), self.role.name(), listener, service, of_owner);
        owner.has_relapsed =
            self.handed_over_at.is_some_and(|time| self.host.steady_millis() < time + RELAPSE_MILLIS);
        self.owner = Some(owner);
        self.greet(of_client);
        Ok(())
    }

    fn greet(&mut self, mut connection: Connection) {
        let greeting = &self.role.greeting();
        let hello = Frame::Hello {
            version: VERSION,
            role: self.role.name(),
            client: self.lock_file.client,
            greeting,
        };
        connection.queue(&hello.encode());
        connection.flush();
        lock(&self.calls).connection = Some(connection);
        self.reach(Stage::Connected);
    }

    fn receive(&mut self) -> Result<(), Garbage> {
        lock(&self.calls).receive_unless_caller_does();
        self.handle_frames()
    }

    fn handle_frames(&mut self) -> Result<(), Garbage> {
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
                lock(&self.calls).answer(number, Ok(Some(body.to_vec())));
                if !std::mem::replace(&mut self.is_open, true) {
                    self.is_gone(Presence::look_inside);
                }
            }
            Frame::Failure(number, error) => {
                lock(&self.calls).answer(number, Err(errors::decode(error, directory)));
            }
            GIVE_WAY if self.wish == Wish::Serve || mutant::on(Mutant::SharingNobodyGivesWay) => {}
            GIVE_WAY => self.search.give_way(self.host.steady_millis()),
            Frame::Nothing(number) => lock(&self.calls).answer(number, Ok(None)),
            Frame::Waiting(number) => lock(&self.calls).note_waiting(number),
            Frame::Warning(text) => tracing::warn!(directory = %directory.display(), "{text}"),
            Frame::Settings(settings) => self.role.learn_settings(settings)?,
            Frame::Stopping(why) => {
                self.lose_owner(why);
                return Ok(());
            }
            Frame::Goodbye => self.disconnect(true),
            Frame::Welcome { .. } => self.welcome(),
            Frame::Refusal(why) => {
                let why = format!("cannot share {}: {why}", crate::format::names::shell(directory));
                self.give_up(&Error::InvalidOption { option: "shared", why });
                return Ok(());
            }
            Frame::Hello { .. } | Frame::Call { .. } | Frame::EndWait(_) | Frame::InUse(_) => {
                return Err(Garbage);
            }
        }
        // One owner after the other may send these, and then fail at the same call.
        let is_preliminary = matches!(
            frame,
            Frame::Welcome { .. } | Frame::Settings(_) | Frame::Waiting(_) | Frame::Warning(_)
        );
        if !is_preliminary || !lock(&self.calls).expects_answer() {
            self.silent_millis = 0;
            self.search.note_progress();
        }
        Ok(())
    }

    fn welcome(&mut self) {
        // The owner may have created the log since this client has connected.
        if self.is_gone(Presence::look_inside) {
            return;
        }
        self.search.note_welcome(self.host.steady_millis());
        self.has_asked = false;
        // Until now, only the lock file has kept the receipts. From now on, the connection does.
        if !mutant::on(Mutant::SharingFileUnchecked)
            && let Err(error) = self.lock_file.renew(self.host.as_ref())
        {
            tracing::debug!(%error, "this client goes on without a lock file");
        }
        let mut calls = lock(&self.calls);
        if std::mem::take(&mut self.lock_file.was_missing) {
            let error = self.unanswered("has changed, and this process had lost its file in sharing/");
            calls.fail_repeats(|repeat| repeat != Repeat::Freely, &error);
        }
        calls.welcome();
    }

    /// The log of the owner has failed, in this process or in another.
    fn lose_owner(&mut self, why: &str) {
        self.owner.take().into_iter().for_each(|owner| owner.stop(why));
        self.reach(Stage::Disconnected);
        self.failure = Some(why.to_string());
        let error = self.unanswered(&format!("failed before it answered ({why})"));
        let patience_millis = self.search.patience_millis(self.is_open, self.lock_timeout_millis);
        let clock_millis = self.host.steady_millis();
        lock(&self.calls).lose_owner(&error, clock_millis, patience_millis);
    }

    fn disconnect(&mut self, had_goodbye: bool) {
        self.reach(Stage::Disconnected);
        self.owner = None;
        let mut calls = lock(&self.calls);
        calls.disconnect(had_goodbye);
        if mutant::on(Mutant::SharingAppendRepeated) {
            return;
        }
        calls.fail_repeats(|repeat| repeat == Repeat::Never, &self.unanswered("ended before it answered"));
    }

    fn follow_clock(&mut self) {
        let clock_millis = self.host.steady_millis();
        let mut calls = lock(&self.calls);
        calls.end_due_waits(clock_millis);
        calls.report_slots_if_due(clock_millis);
        calls.flush();
        let expects_answer = calls.expects_answer();
        drop(calls);
        let passed = self.last_tick.map_or(0, |last| clock_millis.saturating_sub(last).min(2 * TICK_MILLIS));
        self.last_tick = expects_answer.then_some(clock_millis);
        self.silent_millis = if expects_answer { self.silent_millis + passed } else { 0 };
        let patience_millis = self.search.patience_millis(self.is_open, self.lock_timeout_millis);
        if expects_answer && self.silent_millis >= patience_millis {
            self.end_calls(&self.search.diagnosis(self.host.as_ref(), patience_millis));
        }
    }

    fn give_up(&mut self, error: &Error) {
        self.end_calls(error);
        self.search.note_failure(error.clone(), self.host.steady_millis());
    }

    /// Also ends the connection. So if the owner wakes, a new `Hello` tells it which answers never arrived.
    fn end_calls(&mut self, error: &Error) {
        self.reach(Stage::Disconnected);
        self.owner = None;
        self.silent_millis = 0;
        self.last_tick = None;
        let mut calls = lock(&self.calls);
        calls.disconnect(false);
        // Some errors would tell the program that nothing was stored.
        if self.is_open && !matches!(error, Error::Unanswered { .. }) {
            let why = format!("gave no answer, and no other could take over ({error})");
            calls.fail_repeats(|_| true, &self.unanswered(&why));
        }
        calls.fail_all(error);
    }

    fn unanswered(&self, why: &str) -> Error {
        errors::unanswered(self.host.directory(), None, why)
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
