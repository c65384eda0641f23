//! What the owner of a shared queue does with the calls of its clients.
//!
//! Invariant: the settings belong to the queue. Only an opening changes them, and a takeover never does.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::greeting::Greeting;
use super::known_settings::{KnownSettings, Restoration};
use super::messages::{LAST_KIND, Message, encode_reply};
use super::unsynced::Term;
use crate::disk::{Disk, OsDisk};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::queue::open::{Opened, open, stored_settings};
use crate::queue::options::QueueOptions;
use crate::queue::request::{Command, Reply};
use crate::queue::settings::{Given, Settings};
use crate::queue::stored::record::Caller;
use crate::queue::waiting::{Entry, Waiting};
use crate::queue::writer::{Applied, Origin, Writer};
use crate::sharing::{Answers, CallId, Garbage, Incoming, Needs, Service, Slots};

pub(super) struct Serving {
    /// An error if the queue could not be opened again. The owner then steps down.
    writer: Result<Box<Writer>>,
    options: QueueOptions,
    directory: PathBuf,
    waiting: Waiting<CallId>,
    /// What the calls of each client have in common.
    origins: BTreeMap<u32, Origin>,
    term: Term,
    /// The encoded [`KnownSettings`] for the clients.
    told: Vec<u8>,
    /// The same for those with an interval.
    told_with_term: Vec<u8>,
    restoration: Restoration,
}

fn warn_of_restoration(directory: &Path) {
    tracing::warn!(directory = %directory.display(),
        "damage had cost the queue's options. It has restored them from a checkpoint or a running process");
}

/// Bounds the memory that the waiting calls of one client can take.
fn check_share_of_line(
    waiting: &Waiting<CallId>,
    call: &Incoming<'_>,
    command: &Command<'_>,
) -> Result<(), Garbage> {
    /// No more than these could all get a job.
    const MOST_TAKES: usize = 100_000;
    let is_own = |entry: &&Entry<'_, CallId>| entry.id.connection == call.id.connection;
    let is_too_much = match command {
        Command::Push(_) => waiting
            .pushes()
            .filter(is_own)
            .filter_map(|push| push.origin.caller)
            .any(|it| it.slot == call.slot),
        Command::Request(_) if !call.may_wait || waiting.all().len() < MOST_TAKES => false,
        Command::Request(_) => waiting.takes().filter(is_own).count() >= MOST_TAKES,
    };
    if is_too_much || waiting.has(call.id) { Err(Garbage) } else { Ok(()) }
}

impl Serving {
    /// `known` is what this process has learnt as a client.
    pub(super) fn open(
        options: QueueOptions,
        directory: &Path,
        given: Given,
        known: KnownSettings,
    ) -> Result<Serving> {
        let stored = stored_settings(&options.log.disk, directory)?;
        let settings = given.over(stored.unwrap_or(known.settings));
        let given_limit = given.settings.max_tracked_jobs;
        let opened = open(&QueueOptions { settings, ..options.clone() }, directory, given_limit)?;

        // A repair can have changed them.
        let stored = stored_settings(&options.log.disk, directory)?;
        let revision = opened.writer.revision()?;
        let known = match opened.writer.copied_settings() {
            Some((revision, settings)) if revision > known.revision => KnownSettings { revision, settings },
            _ => known,
        };
        let is_restored = known.revision > revision;
        let settings = given.over(stored.filter(|_| !is_restored).unwrap_or(known.settings));
        let has_lost_size = stored.is_none() && opened.had_size && settings.max_bytes.is_none();
        if is_restored {
            warn_of_restoration(directory);
        } else if opened.has_lost_values || has_lost_size {
            tracing::warn!(directory = %directory.display(),
                "the queue may have lost its options, such as max_bytes. Unless a running process restores \
                 them, open the queue once with all of them");
        }

        // A simulated disk must not lose a random number to it.
        let term = Term { random: OsDisk.random(), first_offset: opened.writer.log().recovery().next_offset };
        let mut serving = Serving {
            writer: Ok(opened.writer),
            options,
            directory: directory.to_path_buf(),
            waiting: Waiting::new(),
            origins: BTreeMap::new(),
            term,
            told: Vec::new(),
            told_with_term: Vec::new(),
            restoration: Restoration::new(revision.max(known.revision), given),
        };
        serving.configure(settings)?;
        serving.log()?.sync()?;
        Ok(serving)
    }

    fn hear(&mut self, client: u32, known: KnownSettings) -> Result<()> {
        if let Some(restored) = self.restoration.hear(client, known) {
            self.configure(restored)?;
            warn_of_restoration(&self.directory);
        }
        Ok(())
    }

    fn apply_opening(&mut self, given: Given) -> Result<()> {
        self.writer()?.check_limit(given.settings.max_tracked_jobs)?;
        let settings = given.over(self.writer()?.settings());
        self.configure(settings)?;
        self.restoration.note_opening(given);
        Ok(())
    }

    fn send_outcomes(&mut self, answers: &mut Answers) {
        for (call, outcome) in self.waiting.outcomes.drain(..) {
            let encode = |it: Applied| Some((encode_reply(&it.reply, it.stamp)?, it.needs));
            match outcome.map(encode).transpose() {
                Some(outcome) => answers.answer(call, outcome),
                None => answers.nothing(call),
            }
        }
    }

    fn writer(&mut self) -> Result<&mut Writer> {
        self.writer.as_deref_mut().map_err(|error| error.clone())
    }

    /// After an error, the queue goes on with its earlier settings.
    fn configure(&mut self, settings: Settings) -> Result<()> {
        let earlier = self.writer()?.settings();
        let least_revision = self.restoration.best_revision;
        if settings.max_bytes() == earlier.max_bytes() {
            self.writer()?.share(settings, least_revision)?;
        } else {
            // The log's own limits follow from the size.
            self.writer()?.close()?;
            let processes = std::mem::take(self.writer()?.processes());
            let reopened = self
                .reopen(settings, least_revision)
                .or_else(|error| self.reopen(earlier, 0).and(Err(error)));
            *self.writer()?.processes() = processes;
            reopened?;
        }
        self.told = KnownSettings { revision: self.writer()?.revision()?, settings }.encode();
        self.told_with_term = [self.told.clone(), self.term.encode()].concat();
        Ok(())
    }

    fn reopen(&mut self, settings: Settings, least_revision: u64) -> Result<()> {
        self.writer = Err(Error::Closed);
        let opened = open(&QueueOptions { settings, ..self.options.clone() }, &self.directory, None);
        self.writer = opened
            .and_then(|Opened { mut writer, .. }| writer.share(settings, least_revision).map(|()| writer));
        self.writer().map(drop)
    }
}

impl Service for Serving {
    fn log(&self) -> Result<&Log> {
        self.writer.as_ref().map(|writer| writer.log()).map_err(Error::clone)
    }

    fn greet(&mut self, client: u32, greeting: &[u8]) -> Result<(), Garbage> {
        let greeting = Greeting::decode(greeting, client).ok_or(Garbage)?;
        if let Err(error) = self.hear(client, greeting.known) {
            tracing::warn!(%error, directory = %self.directory.display(),
                "the queue cannot get back its lost options. Open it once with all of them");
        }
        let Ok(writer) = &mut self.writer else { return Ok(()) };
        let Greeting { is_operator, interval, .. } = greeting;
        self.origins.insert(client, Origin { is_operator, interval, ..Origin::default() });
        writer.processes().introduce(client, greeting.identity, greeting.supervision);
        writer.restate(client, is_operator, &greeting.jobs);
        Ok(())
    }

    fn call(&mut self, call: &Incoming<'_>, answers: &mut Answers) -> Result<(), Garbage> {
        let Ok(writer) = &mut self.writer else { return Ok(()) };
        if call.body.first().is_some_and(|kind| *kind > LAST_KIND) {
            answers.unknown(call.id);
            return Ok(());
        }
        let origin = Origin {
            caller: Some(Caller { client: call.client, slot: call.slot, number: call.id.number }),
            is_repeat: call.is_repeat,
            ..self.origins.get(&call.client).copied().unwrap_or_default()
        };
        match Message::decode(call.body, call.client).ok_or(Garbage)? {
            Message::Command(command) => {
                check_share_of_line(&self.waiting, call, &command)?;
                self.waiting.begin(writer, Entry { id: call.id, command, origin }, call.may_wait);
            }
            Message::Configure(given) => {
                let outcome = self.apply_opening(given).map(|()| Applied::new(Reply::Done, Needs::Sync));
                self.waiting.outcomes.push((call.id, outcome));
            }
        }
        self.send_outcomes(answers);
        if self.waiting.has(call.id) {
            answers.waiting(call.id);
        }
        Ok(())
    }

    fn end_wait(&mut self, call: CallId, answers: &mut Answers) {
        if let Ok(writer) = &mut self.writer {
            self.waiting.end_wait(writer, call);
            self.send_outcomes(answers);
        }
    }

    fn disconnect(&mut self, connection: u64) {
        let Ok(writer) = &mut self.writer else { return };
        let calls = self.waiting.all().map(|entry| entry.id).filter(|call| call.connection == connection);
        for call in calls.collect::<Vec<CallId>>() {
            self.waiting.end_wait(writer, call);
        }
        self.waiting.outcomes.retain(|(call, _)| call.connection != connection);
    }

    fn keep_only_slots(&mut self, client: u32, in_use: Slots) {
        if let Ok(writer) = &mut self.writer {
            writer.keep_only_slots(client, in_use);
        }
    }

    fn keep_only(&mut self, living: &BTreeSet<u32>) {
        self.origins.retain(|client, _| living.contains(client));
        self.restoration.keep_only(living);
        if let Ok(writer) = &mut self.writer {
            writer.keep_only_clients(living);
        }
    }

    fn workers(&self) -> BTreeSet<u32> {
        let mut workers = BTreeSet::new();
        workers.extend(self.writer.iter().flat_map(|writer| writer.workers()));
        workers
    }

    fn with_space(&mut self, create: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        self.writer()?.lend_reserve(create)
    }

    fn end_round(&mut self, answers: &mut Answers) -> Duration {
        let Ok(writer) = &mut self.writer else { return Duration::MAX };
        writer.end_late_attempts();
        let pause = self.waiting.serve(writer).min(writer.time_to_next_expiry());
        let pause = pause.min(writer.sync_if_due());
        self.send_outcomes(answers);
        pause
    }

    fn answers_before_sync(&self) -> bool {
        self.origins.values().any(|origin| origin.interval.is_some())
    }

    fn settings(&self, client: u32) -> &[u8] {
        match self.origins.get(&client).and_then(|origin| origin.interval) {
            Some(_) => &self.told_with_term,
            None => &self.told,
        }
    }

    fn take_warnings(&mut self) -> Vec<String> {
        self.writer().map(Writer::take_warnings).unwrap_or_default()
    }

    fn close(&mut self) -> Result<()> {
        self.writer()?.close()
    }
}
