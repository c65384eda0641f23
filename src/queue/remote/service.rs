//! What the owner of a shared queue does with the calls of its clients.
//!
//! Invariant: the settings belong to the queue. Only an opening changes them, and a takeover never does.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::messages::{Greeting, LAST_KIND, Message, encode_reply};
use super::waiting::Waiting;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::queue::open::{open, stored_settings};
use crate::queue::options::QueueOptions;
use crate::queue::request::Reply;
use crate::queue::settings::Settings;
use crate::queue::stored::record::Caller;
use crate::queue::writer::{Origin, Writer};
use crate::sharing::{Answers, CallId, Garbage, Incoming, Needs, Service, Slots};

pub(super) struct Serving {
    /// An error if the queue could not be opened again. The owner then steps down.
    writer: Result<Writer>,
    options: QueueOptions,
    directory: PathBuf,
    waiting: Waiting,
    operators: BTreeSet<u32>,
}

impl Serving {
    pub(super) fn open(options: QueueOptions, directory: &Path, is_takeover: bool) -> Result<Serving> {
        let given = options.settings;
        let disk = options.log.disk.clone();
        let wanted = || {
            let stored = stored_settings(&disk, directory)?;
            Ok::<_, Error>(
                stored.map_or(given, |stored| if is_takeover { stored } else { given.over(stored) }),
            )
        };
        let writer = open(&QueueOptions { settings: wanted()?, ..options.clone() }, directory)?;
        let mut serving = Serving {
            writer: Ok(writer),
            options,
            directory: directory.to_path_buf(),
            waiting: Waiting::default(),
            operators: BTreeSet::new(),
        };
        // A repair can have brought back the settings.
        serving.configure(wanted()?)?;
        serving.log()?.sync()?;
        Ok(serving)
    }

    fn writer(&mut self) -> Result<&mut Writer> {
        self.writer.as_mut().map_err(|error| error.clone())
    }

    /// After an error, the queue goes on with its earlier settings.
    fn configure(&mut self, settings: Settings) -> Result<()> {
        let earlier = self.writer()?.settings;
        if settings.max_bytes() == earlier.max_bytes() {
            return self.writer()?.share(settings);
        }
        // The log's own limits follow from the size.
        self.writer()?.close()?;
        self.reopen(settings).or_else(|error| self.reopen(earlier).and(Err(error)))
    }

    fn reopen(&mut self, settings: Settings) -> Result<()> {
        self.writer = Err(Error::Closed);
        let opened = open(&QueueOptions { settings, ..self.options.clone() }, &self.directory);
        self.writer = opened.and_then(|mut writer| writer.share(settings).map(|()| writer));
        self.writer().map(drop)
    }
}

impl Service for Serving {
    fn log(&self) -> Result<&Log> {
        self.writer.as_ref().map(|writer| &writer.log).map_err(Error::clone)
    }

    fn greet(&mut self, client: u32, greeting: &[u8]) -> Result<(), Garbage> {
        let greeting = Greeting::decode(greeting, client).ok_or(Garbage)?;
        let Ok(writer) = &mut self.writer else { return Ok(()) };
        if greeting.is_operator {
            self.operators.insert(client);
        } else {
            writer.spares_jobs = false;
        }
        writer.restate(client, &greeting.jobs);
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
            is_operator: self.operators.contains(&call.client),
        };
        let outcome = match Message::decode(call.body, call.client).ok_or(Garbage)? {
            Message::Push(push) => return self.waiting.push(writer, call, &push, origin, answers),
            Message::Take(take) => return self.waiting.take(writer, call, take, answers),
            Message::Configure(given) => {
                let settings = given.over(writer.settings);
                self.configure(settings).map(|()| (Reply::Done, Needs::Sync))
            }
            Message::Request(request) => {
                let applied = writer.apply(&request, origin);
                writer.finish_call();
                applied.map(|applied| (applied.reply, applied.needs))
            }
        };
        answers.answer(call.id, outcome.map(|(reply, needs)| (encode_reply(&reply), needs)));
        Ok(())
    }

    fn end_wait(&mut self, call: CallId, answers: &mut Answers) {
        if let Ok(writer) = &mut self.writer
            && self.waiting.remove(writer, |waiting| waiting == call)
        {
            answers.nothing(call);
        }
    }

    fn disconnect(&mut self, connection: u64) {
        if let Ok(writer) = &mut self.writer {
            self.waiting.remove(writer, |waiting| waiting.connection == connection);
        }
    }

    fn keep_only_slots(&mut self, client: u32, in_use: Slots) {
        if let Ok(writer) = &mut self.writer {
            in_use.others().for_each(|slot| writer.forget_receipt(client, slot));
        }
    }

    fn keep_only(&mut self, living: &BTreeSet<u32>) {
        self.operators.retain(|client| living.contains(client));
        if let Ok(writer) = &mut self.writer {
            writer.keep_only_clients(living);
        }
    }

    fn workers(&self) -> BTreeSet<u32> {
        let mut workers = BTreeSet::new();
        workers.extend(self.writer.iter().flat_map(|writer| writer.jobs_of_clients().into_keys()));
        workers
    }

    fn with_space(&mut self, create: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        self.writer()?.lend_reserve(create)
    }

    fn end_round(&mut self, answers: &mut Answers) -> Duration {
        let Ok(writer) = &mut self.writer else { return Duration::MAX };
        writer.end_late_attempts();
        let pause = self.waiting.serve(writer, answers);
        pause.min(writer.time_to_next_expiry())
    }

    fn take_warnings(&mut self) -> Vec<String> {
        self.writer().map(Writer::take_warnings).unwrap_or_default()
    }

    fn close(&mut self) -> Result<()> {
        self.writer()?.close()
    }
}
