//! The owner's rounds: it reads the calls of all clients, runs them, syncs once, and answers.
//!
//! Invariants: no answer leaves before what it [`Needs`]. The owner never waits for a client, and stops reading
//! from one that does not read.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use super::connection::Connection;
use super::errors;
use super::frames::{Frame, GIVE_WAY, MOST_FRAME_BYTES, MOST_HELLO_BYTES, TOO_OLD, VERSION, WANTS_TO_SERVE};
use super::health::{Health, Others};
use super::lock_file::LockFile;
use super::service::{Answers, CallId, Garbage, Incoming, Needs, Outgoing, Service};
use super::sync_delay::SyncDelay;
use crate::disk::host::{Census, Host, Interest, Socket};
use crate::error::{Error, Result};
use crate::support::mutant::{self, Mutant};

/// The numbers that name sockets in a wait. Connections to other processes get the later ones.
const LISTENER: u64 = 0;
const OWN_CLIENT: u64 = 1;
const MOST_UNREAD_BYTES: usize = 4 << 20;
/// With more, a sync starts at once.
const MOST_UNSYNCED_BYTES: usize = 64 << 10;
const MOST_CALLS_IN_A_ROUND: usize = 1024;
/// A new owner waits this long for the living clients to say what they have.
const GATHER_MILLIS: u64 = 100;
/// How often it looks at the locks of absent clients, and at most at its own files. It also tries this often
/// what has failed.
const LONGEST_PAUSE_MILLIS: u64 = 100;

struct Peer {
    connection: Connection,
    /// `None` before its `Hello`.
    client: Option<u32>,
    is_welcome: bool,
    wants_to_serve: bool,
    told_settings: Vec<u8>,
}

impl Peer {
    fn new(connection: Connection) -> Peer {
        Peer { connection, client: None, is_welcome: false, wants_to_serve: false, told_settings: Vec::new() }
    }

    fn end_with(mut self, frame: Frame<'_>) {
        self.connection.queue(&frame.encode());
        self.connection.flush();
    }

    fn is_heard(&self) -> bool {
        self.connection.unwritten_bytes() < MOST_UNREAD_BYTES
    }
}

/// All times are those of the host, and `u64::MAX` is never.
pub(super) struct Owner {
    // The fields are dropped in this order, so the clients find both locks free.
    service: Box<dyn Service>,
    listener: Arc<dyn Socket>,
    peers: BTreeMap<u64, Peer>,
    host: Arc<dyn Host>,
    role: &'static str,
    /// The answers that wait for the next sync.
    unsynced: Vec<Outgoing>,
    delay: SyncDelay,
    last_connection: u64,
    accepts_from: u64,
    gathers_until: u64,
    census_at: u64,
    census_pause: u64,
    service_at: u64,
    mends_from: u64,
    /// Whether a call may have freed space since the service last lent some.
    may_have_space: bool,
    has_absent: bool,
    /// The clients that are known to have died, while the others gather.
    dead: BTreeSet<u32>,
    health: Health,
    /// Whether this process has lately handed over, and the lock has come back.
    pub(super) has_relapsed: bool,
}

impl Owner {
    pub(super) fn new(
        host: Arc<dyn Host>,
        role: &'static str,
        listener: Arc<dyn Socket>,
        service: Box<dyn Service>,
        own_client: Connection,
    ) -> Owner {
        let mut peers = BTreeMap::new();
        peers.insert(OWN_CLIENT, Peer::new(own_client));
        Owner {
            gathers_until: host.steady_millis() + GATHER_MILLIS,
            health: Health::new(host.steady_millis()),
            service,
            listener,
            peers,
            host,
            role,
            unsynced: Vec::new(),
            delay: SyncDelay::default(),
            last_connection: OWN_CLIENT,
            accepts_from: 0,
            census_at: 0,
            census_pause: 1,
            service_at: 0,
            mends_from: 0,
            may_have_space: true,
            has_absent: false,
            dead: BTreeSet::new(),
            has_relapsed: false,
        }
    }

    pub(super) fn answers_before_sync(&self) -> bool {
        self.service.answers_before_sync()
    }

    fn is_alone(&self) -> bool {
        self.peers.len() == 1
    }

    pub(super) fn interests(&self, clock_millis: u64) -> impl Iterator<Item = (u64, Interest)> {
        let reads = self.accepts_from <= clock_millis;
        let listener = Interest { socket: self.listener.clone(), reads, writes: false };
        let of_peer = |(id, peer): (&u64, &Peer)| Some((*id, peer.connection.interest(peer.is_heard())?));
        self.peers.iter().filter_map(of_peer).chain([(LISTENER, listener)])
    }

    pub(super) fn next_round_at(&self, clock_millis: u64) -> u64 {
        if self.peers.values().any(|peer| peer.is_heard() && peer.connection.has_input()) {
            return 0;
        }
        let accept_at = if self.accepts_from > clock_millis { self.accepts_from } else { u64::MAX };
        let mend_at = self.health.failures.any().map_or(u64::MAX, |_| self.mends_from);
        self.census_at.min(self.service_at).min(accept_at).min(mend_at)
    }

    /// `None` if no answer waits for a sync.
    pub(super) fn time_to_sync(&self) -> Option<Duration> {
        let micros = || self.delay.ends_at().saturating_sub(self.host.steady_micros());
        (!self.unsynced.is_empty()).then(|| Duration::from_micros(micros()))
    }

    /// After an error, the owner must step down. The unsynced calls then get no answer.
    pub(super) fn round(&mut self, ready: &[u64], lock_file: &mut LockFile) -> Result<()> {
        let clock_millis = self.host.steady_millis();
        let was_well = self.health.failures.any().is_none();
        if self.mends_from <= clock_millis {
            self.mend(lock_file);
        }
        if ready.contains(&LISTENER) {
            self.accept();
        }
        let mut answers = Answers::default();
        for id in self.peers.keys().copied().collect::<Vec<u64>>() {
            let is_ready = id == OWN_CLIENT || ready.contains(&id);
            if self.serve(id, is_ready, &mut answers).is_err() {
                tracing::warn!(directory = %self.host.directory().display(),
                    "a connection was closed, because it did not follow the protocol of this release");
                self.disconnect(id);
            }
        }
        if self.census_at <= self.host.steady_millis() {
            self.count_clients();
        }
        let pause = self.service.end_round(&mut answers).as_millis().try_into().unwrap_or(u64::MAX);
        self.service_at = self.host.steady_millis().saturating_add(pause);
        self.may_have_space |= !answers.outgoing.is_empty();
        self.leave_to_successor(&mut answers);
        if let Some(error) = self.health.failures.any().filter(|_| was_well && !self.has_relapsed) {
            tracing::warn!(%error, directory = %self.host.directory().display(),
                "this process cannot serve all others. It hands over if that helps");
        }
        self.send(answers)
    }

    /// Makes the files that somebody has deleted, or that a full disk has denied.
    fn mend(&mut self, lock_file: &mut LockFile) {
        let mut create = || {
            let renewed = lock_file.renew(self.host.as_ref());
            if let Some(listener) = self.host.mend(self.listener.as_ref())? {
                self.listener = listener;
                // The clients could not come before.
                if self.gathers_until > 0 {
                    self.gathers_until = self.host.steady_millis() + GATHER_MILLIS;
                }
            }
            renewed
        };
        // Another program can take the space that is lent, so an idle owner does not go on lending.
        let may_lend = self.may_have_space && !mutant::on(Mutant::SharingNothingLent);
        let created = if may_lend { self.service.with_space(&mut create) } else { create() };
        self.may_have_space = created.is_ok();
        self.health.failures.listen =
            created.err().map(|error| errors::of_host(self.host.directory(), error));
        self.mends_from = self.host.steady_millis() + LONGEST_PAUSE_MILLIS;
        if self.health.failures.accept.is_some() {
            self.accept();
        }
        if self.health.failures.any().is_some() {
            // Only its lock file tells of a client that cannot connect.
            self.census_at = 0;
        }
    }

    /// Leaves a call unanswered if another process may be able to run it.
    fn leave_to_successor(&mut self, answers: &mut Answers) {
        let has_others = !self.is_alone() || self.has_absent || self.health.failures.accept.is_some();
        for (call, error) in std::mem::take(&mut answers.for_successor) {
            if !has_others || self.has_relapsed {
                answers.fail(call, &error);
            }
            if has_others {
                self.health.failures.call = Some(error);
            }
        }
    }

    pub(super) fn reason_to_hand_over(&mut self, lock_file: &LockFile) -> Option<Error> {
        if mutant::on(Mutant::SharingSickOwnerStays) {
            return None;
        }
        let others = Others { connected: self.peers.len().saturating_sub(1), has_absent: self.has_absent };
        let reason = self.health.reason_to_hand_over(others, self.host.steady_millis())?;
        // Its successor would take it for dead.
        let would_lose_jobs = lock_file.is_missing && self.service.workers().contains(&lock_file.client);
        (!would_lose_jobs || self.health.failures.call.is_some()).then_some(reason)
    }

    pub(super) fn has_volunteer(&self) -> bool {
        self.peers.values().any(|peer| peer.wants_to_serve)
    }

    /// Call it before [`Owner::close`].
    pub(super) fn tell_to_give_way(&mut self) {
        for peer in self.peers.values_mut() {
            peer.connection.queue(&GIVE_WAY.encode());
        }
    }

    fn accept(&mut self) {
        self.health.failures.accept = None;
        for _ in 0..MOST_CALLS_IN_A_ROUND {
            match self.listener.accept() {
                Ok(socket) => {
                    self.last_connection += 1;
                    self.peers.insert(self.last_connection, Peer::new(Connection::new(socket)));
                    self.accepts_from = 0;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    self.health.failures.accept = Some(errors::of_host(self.host.directory(), error));
                    self.accepts_from = self.host.steady_millis() + LONGEST_PAUSE_MILLIS;
                    return;
                }
            }
        }
    }

    fn serve(&mut self, id: u64, is_ready: bool, answers: &mut Answers) -> Result<(), Garbage> {
        let most_answered = answers.bytes.saturating_add(MOST_UNREAD_BYTES);
        let mut may_receive = is_ready;
        for _ in 0..MOST_CALLS_IN_A_ROUND {
            let peer =
                self.peers.get_mut(&id).filter(|peer| peer.is_heard() && answers.bytes < most_answered);
            let Some(peer) = peer else { break };
            let welcome = peer.client.filter(|_| peer.is_welcome);
            let most_bytes = if peer.is_welcome { MOST_FRAME_BYTES } else { MOST_HELLO_BYTES };
            match (peer.connection.next_frame(most_bytes)?, welcome) {
                (Some(frame), Some(client)) => self.run(id, client, &frame, answers)?,
                (Some(frame), None) => self.greet(id, &frame)?,
                (None, _) if peer.connection.has_ended => self.disconnect(id),
                (None, _) if may_receive => {
                    may_receive = false;
                    peer.connection.receive();
                }
                (None, _) => break,
            }
        }
        Ok(())
    }

    fn run(
        &mut self,
        connection: u64,
        client: u32,
        frame: &[u8],
        answers: &mut Answers,
    ) -> Result<(), Garbage> {
        match Frame::decode(frame).ok_or(Garbage)? {
            Frame::Call { number, slot, is_repeat, may_wait, body } => {
                let id = CallId { connection, number };
                self.service.call(&Incoming { id, client, slot, is_repeat, may_wait, body }, answers)?;
            }
            WANTS_TO_SERVE => self.peers.get_mut(&connection).ok_or(Garbage)?.wants_to_serve = true,
            Frame::InUse(_) if mutant::on(Mutant::SharingReceiptsKept) => {}
            Frame::InUse(slots) => self.service.keep_only_slots(client, slots),
            Frame::EndWait(number) => self.service.end_wait(CallId { connection, number }, answers),
            _ => return Err(Garbage),
        }
        Ok(())
    }

    fn greet(&mut self, id: u64, frame: &[u8]) -> Result<(), Garbage> {
        let Some(Frame::Hello { version, role, client: client @ 1.., greeting }) = Frame::decode(frame)
        else {
            return Err(Garbage);
        };
        // A client that has given up on a frozen owner has connected again. Only its last connection counts.
        let other = self.peers.iter().find(|(_, peer)| peer.client == Some(client)).map(|(other, _)| *other);
        match other {
            Some(OWN_CLIENT) => return Err(Garbage),
            Some(other) => self.disconnect(other.min(id)),
            None => {}
        }
        let Some(peer) = self.peers.get_mut(&id) else { return Ok(()) };
        if role != self.role {
            let why = format!("another process shares it as {}. Choose another directory", self.role);
            peer.connection.queue(&Frame::Refusal(&why).encode());
            peer.connection.flush();
            return Err(Garbage);
        }
        if version < VERSION {
            peer.connection.queue(&TOO_OLD.encode());
            peer.connection.flush();
            self.disconnect(id);
            return Ok(());
        }
        peer.client = Some(client);
        self.census_at = 0;
        self.service.greet(client, greeting)
    }

    fn disconnect(&mut self, id: u64) {
        self.peers.remove(&id);
        self.delay.forget(id);
        self.service.disconnect(id);
        // The lock of a dying process can outlast its connection by a moment.
        self.census_at = 0;
        self.census_pause = 1;
    }

    /// Finds out who has died, and welcomes the new clients.
    fn count_clients(&mut self) {
        let mut connected = BTreeSet::new();
        connected.extend(self.peers.values().filter_map(|peer| peer.client));
        let census = self.host.census().map_err(|error| errors::of_host(self.host.directory(), error));
        self.health.failures.census = census.as_ref().err().cloned();
        // Without a census, all count as living.
        let mut must_watch = census.map_or(true, |census| self.forget_dead(census, &connected));
        if mutant::on(Mutant::SharingAbsentUnwatched) {
            must_watch = false;
        }
        let clock_millis = self.host.steady_millis();
        self.census_at = clock_millis + self.census_pause;
        self.census_pause = LONGEST_PAUSE_MILLIS.min(self.census_pause * 2);
        if clock_millis < self.gathers_until {
            self.census_at = self.census_at.min(self.gathers_until);
            return;
        }
        self.gathers_until = 0;
        if !must_watch {
            self.census_at = u64::MAX;
        }
        for peer in self.peers.values_mut().filter(|peer| peer.client.is_some() && !peer.is_welcome) {
            peer.is_welcome = true;
            peer.connection.queue(&Frame::Welcome { version: VERSION }.encode());
        }
    }

    /// Returns whether a worker is absent.
    fn forget_dead(&mut self, census: Census, connected: &BTreeSet<u32>) -> bool {
        let mut living = census.living;
        living.extend(connected);
        self.has_absent = living != *connected;
        let workers = self.service.workers();
        if self.host.steady_millis() < self.gathers_until && !mutant::on(Mutant::SharingFilelessRobbed) {
            // A worker without a file may be on its way: somebody can have deleted that.
            self.dead.extend(census.dead);
            living.extend(workers.difference(&self.dead));
        }
        self.service.keep_only(&living);
        if living == *connected {
            self.gathers_until = 0;
        }
        workers.intersection(&living).any(|worker| !connected.contains(worker))
    }

    fn send(&mut self, answers: Answers) -> Result<()> {
        self.service.log()?.engine()?.check_writable()?;
        self.tell_settings();
        if let Some(first) = answers.outgoing.first() {
            self.pass_on_warnings(first.connection);
        }
        let clock_micros = self.host.steady_micros();
        let mut prompt = answers.outgoing;
        prompt.iter().for_each(|it| self.delay.note_call(it.connection, it.needs, clock_micros));
        self.unsynced.extend(prompt.extract_if(.., |it| it.needs == Needs::Sync));
        if prompt.iter().any(|it| it.needs == Needs::Write) {
            self.service.log()?.engine()?.flush()?;
        }
        self.deliver(&prompt);
        let unsynced_bytes: usize = self.unsynced.iter().map(|it| it.frame.len()).sum();
        let is_due = self.delay.ends_at() <= clock_micros || unsynced_bytes > MOST_UNSYNCED_BYTES;
        if is_due { self.sync() } else { Ok(()) }
    }

    /// Sends the answers that wait for a sync.
    fn sync(&mut self) -> Result<()> {
        if self.unsynced.is_empty() {
            return Ok(());
        }
        let start = self.host.steady_micros();
        if !mutant::on(Mutant::SharingAnswersEarly) {
            self.service.log()?.sync()?;
        }
        let duration = self.host.steady_micros().saturating_sub(start);
        let synced = std::mem::take(&mut self.unsynced);
        self.deliver(&synced);
        let answered = synced.iter().map(|it| it.connection).filter(|id| self.peers.contains_key(id));
        self.delay.note_sync(answered, duration, self.host.steady_micros());
        Ok(())
    }

    fn tell_settings(&mut self) {
        for peer in self.peers.values_mut().filter(|peer| peer.is_welcome) {
            let Some(client) = peer.client else { continue };
            let settings = self.service.settings(client);
            if peer.told_settings != settings && peer.is_heard() {
                peer.connection.queue(&Frame::Settings(settings).encode());
                peer.told_settings = settings.to_vec();
            }
        }
    }

    /// The owner's program may make no calls, and show no warnings. So one client that does gets them too.
    fn pass_on_warnings(&mut self, connection: u64) {
        let Some(peer) = self.peers.get_mut(&connection) else { return };
        let warnings = self.service.take_warnings();
        for text in warnings.iter().filter(|_| connection != OWN_CLIENT) {
            peer.connection.queue(&Frame::Warning(text).encode());
        }
    }

    fn deliver(&mut self, frames: &[Outgoing]) {
        for outgoing in frames {
            if let Some(peer) = self.peers.get_mut(&outgoing.connection) {
                peer.connection.queue(&outgoing.frame);
            }
        }
        self.peers.values_mut().for_each(|peer| peer.connection.flush());
    }

    /// Drops a log that has failed, and tells the clients why.
    pub(super) fn stop(self, why: &str) {
        let Owner { service, listener, peers, .. } = self;
        drop(service);
        drop(listener);
        peers.into_values().for_each(|peer| peer.end_with(Frame::Stopping(why)));
    }

    /// A `Goodbye` would hide a failure from the clients that already have their answers.
    fn sync_last(&mut self) -> Result<()> {
        self.sync()?;
        if self.service.answers_before_sync() { self.service.log()?.sync() } else { Ok(()) }
    }

    /// Closes the log, and tells the clients that their unanswered calls have not run.
    pub(super) fn close(mut self) -> Result<()> {
        if let Err(error) = self.sync_last() {
            let why = errors::cause_of(&error, self.host.directory()).to_string();
            self.stop(&why);
            return Err(error);
        }
        assert!(self.unsynced.is_empty(), "a client would repeat a call that has run");
        let Owner { mut service, listener, peers, .. } = self;
        let closed = service.close();
        drop(service);
        drop(listener);
        if mutant::on(Mutant::SharingNoGoodbye) {
            return closed;
        }
        peers.into_values().for_each(|peer| peer.end_with(Frame::Goodbye));
        closed
    }
}
