//! A queue that several processes share. Each call goes to the owner, which can be this process.
//!
//! [`sharing`](crate::sharing) has the protocol. Invariant: a client names a job in each greeting, from the
//! answer to its take until the answer to its end. An owner takes back all others.

mod known_settings;
mod messages;
mod service;
mod waiting;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::claim::{Claim, Lender};
use super::open::{check_directory, stored_settings};
use super::options::{QueueOptions, User};
use super::request::{Held, Push, Reply, Request, Restated, Return, TOO_MANY_DELAYED, TOO_MANY_FAILED, Take};
use super::settings::{Given, Settings};
use crate::disk::Disk;
use crate::error::Result;
use crate::format::fields::Decoder;
use crate::sharing::{Call, Client, Garbage, Lane, Link, Mode, Repeat, Role, Service, Wait, now};
use crate::support::sort;
use crate::support::sync::{Mutex, lock};
use known_settings::KnownSettings;
use messages::{Greeting, Message, decode_first_id, decode_jobs, decode_reply};
use service::Serving;

pub(super) struct Shared {
    client: Client<Member>,
}

struct Member {
    options: QueueOptions,
    held: Mutex<BTreeMap<Held, Attempt>>,
    known: Mutex<KnownSettings>,
}

struct Attempt {
    number: u32,
    /// When the job was taken or extended.
    since_millis: u64,
}

impl Shared {
    pub(super) fn open(options: QueueOptions, directory: &Path) -> Result<Shared> {
        check_directory(&options, directory)?;
        let mut given = options.given();
        if given.resets_attempts {
            // An owner of version 1 lacks that call, so ask only if there may be something to reset.
            let stored = stored_settings(&options.log.disk, directory);
            given.resets_attempts = !matches!(stored, Ok(Some(Settings { max_attempts: None, .. })));
        }
        let configure = prompt(&Message::Configure(given));
        let client = Client::new(options.log.clone(), directory, Member::new(options))?;
        now(client.link()?.ask(configure, Mode::Blocking, decode_reply))?;
        Ok(Shared { client })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.client.directory
    }

    pub(super) async fn push(
        &self,
        push: Push<&[u8]>,
        patience: Duration,
        mode: Mode,
    ) -> Result<Option<Range<u64>>> {
        // Only the owner knows the size. These limits keep the frame within its own.
        Settings::default().check_sizes(&push.jobs)?;
        let count = push.jobs.len() as u64;
        let wait = Wait { timeout: patience, is_stoppable: false };
        let call = Call { wait, ..Call::new(Message::Push(push).encode(), Repeat::InSlot(Lane::Waiting)) };
        let first = self.client.link()?.call(call, mode, decode_first_id).await?;
        Ok(first.map(|first| first..first + count))
    }

    pub(super) async fn take(&self, take: Take, timeout: Duration, mode: Mode) -> Result<Vec<Claim>> {
        let link = self.client.link()?;
        let lender = link.clone();
        let claim = move |answer: &[u8]| {
            let jobs = decode_jobs(answer)?;
            let since_millis = lender.role.clock_millis();
            let attempts =
                jobs.iter().map(|job| (job.held(), Attempt { number: job.attempts, since_millis }));
            lock(&lender.role.held).extend(attempts);
            Some(Claim::of_each(jobs, lender))
        };
        let call = Call { wait: Wait { timeout, is_stoppable: true }, ..prompt(&Message::Take(take)) };
        Ok(link.call(call, mode, claim).await?.unwrap_or_default())
    }

    pub(super) async fn request(&self, mut request: Request, mode: Mode) -> Result<Reply> {
        let link = self.client.link()?;
        match &mut request {
            Request::Ack(jobs) if !jobs.is_sorted() => sort::by(jobs, Held::cmp),
            Request::Extend(held) => {
                if let Some(attempt) = lock(&link.role.held).get_mut(held) {
                    attempt.since_millis = link.role.clock_millis();
                }
            }
            _ => {}
        }
        let ending = match &request {
            Request::Ack(jobs) => jobs.clone(),
            Request::GiveBack(held, _) => vec![*held],
            _ => Vec::new(),
        };
        let member = link.role.clone();
        // The caller may wake only after the next greeting, which would claim these jobs again.
        let decode = move |answer: &[u8]| {
            member.forget(&ending);
            decode_reply(answer)
        };
        link.ask(prompt(&Message::Request(request)), mode, decode).await
    }

    pub(super) fn stop(&self) {
        self.client.own_link().iter().for_each(|link| link.stop());
    }

    pub(super) fn close(&self) -> Result<()> {
        self.client.close()
    }
}

/// A call that does not wait.
fn prompt(message: &Message<'_>) -> Call {
    let repeat = match message {
        Message::Request(Request::Change(_)) => Repeat::InSlot(Lane::Prompt),
        _ => Repeat::Freely,
    };
    Call { since_version: message.since_version(), ..Call::new(message.encode(), repeat) }
}

impl Member {
    fn new(options: QueueOptions) -> Member {
        let known = KnownSettings { revision: 0, settings: options.settings };
        Member { options, held: Mutex::default(), known: Mutex::new(known) }
    }

    fn forget(&self, jobs: &[Held]) {
        let mut held = lock(&self.held);
        for job in jobs {
            held.remove(job);
        }
    }

    fn clock_millis(&self) -> u64 {
        self.options.log.disk.steady_millis()
    }
}

impl Role for Member {
    fn name(&self) -> &'static str {
        "a queue"
    }

    fn words(&self) -> &'static [&'static str] {
        &[TOO_MANY_FAILED, TOO_MANY_DELAYED, "job", "batch of jobs", "max_bytes"]
    }

    fn sole_name(&self) -> Option<&'static str> {
        (self.options.user == User::Forwarder).then_some("forwarder")
    }

    fn greeting(&self, version: u32) -> Vec<u8> {
        let clock_millis = self.clock_millis();
        let restated = |(held, attempt): (&Held, &Attempt)| Restated {
            held: *held,
            attempts: attempt.number,
            age_millis: clock_millis.saturating_sub(attempt.since_millis),
        };
        let jobs = lock(&self.held).iter().map(restated).collect();
        let known = (version >= 2).then(|| *lock(&self.known));
        Greeting { is_operator: self.options.user == User::Operator, jobs, known }.encode()
    }

    fn learn_settings(&self, settings: &[u8]) -> Result<(), Garbage> {
        *lock(&self.known) = KnownSettings::decode(&mut Decoder(settings)).ok_or(Garbage)?;
        Ok(())
    }

    fn serve(
        &self,
        disk: Arc<dyn Disk>,
        directory: &Path,
        is_takeover: bool,
        _: crate::sharing::Releases,
    ) -> Result<Box<dyn Service>> {
        let options =
            QueueOptions { log: self.options.log.of_owner(disk, is_takeover), ..self.options.clone() };
        let given = if is_takeover { Given::default() } else { options.given() };
        let known = *lock(&self.known);
        let serving =
            Serving::open(options, directory, given, known).map_err(|error| error.of_queue(directory))?;
        Ok(Box::new(serving))
    }

    fn for_child(&self) -> Member {
        Member::new(self.options.clone())
    }
}

impl Lender for Link<Member> {
    fn take_back(self: Arc<Self>, held: Held, how: Return) {
        let member = self.role.clone();
        self.send(prompt(&Message::Request(Request::GiveBack(held, how))), move || member.forget(&[held]));
    }
}
