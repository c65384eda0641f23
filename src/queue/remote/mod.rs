//! A queue that several processes share. Each call goes to the owner, which can be this process.
//!
//! [`sharing`](crate::sharing) has the protocol. Invariant: a client names a job in each greeting, from the
//! answer to its take until the answer to its end. An owner takes back all others.

mod known_settings;
mod messages;
mod service;
pub(super) mod visit;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::claim::{Answer, Lender};
use super::open::{check_directory, stored_settings};
use super::options::{QueueOptions, User};
use super::request::{
    AT_MAX_TRACKED, Command, Held, Identity, Reply, Request, Restated, Return, Supervision, TOO_MANY_DELAYED,
    TOO_MANY_FAILED, Taken,
};
use super::settings::{Given, Settings};
use crate::disk::{Disk, OsDisk};
use crate::error::Result;
use crate::format::fields::Decoder;
use crate::sharing::{Call, Client, Garbage, Lane, Link, Mode, Repeat, Role, Service, Wait, now};
use crate::support::sort;
use crate::support::sync::{Mutex, lock};
use known_settings::KnownSettings;
use messages::{Details, Greeting, Message, decode_reply, decoder_for, since_version};
use service::Serving;

pub(super) struct Shared {
    client: Client<Member>,
}

struct Member {
    options: QueueOptions,
    held: Mutex<BTreeMap<Held, Attempt>>,
    known: Mutex<KnownSettings>,
    supervision: Mutex<Supervision>,
}

struct Attempt {
    number: u32,
    /// When the job was taken or extended.
    since_millis: u64,
    /// Since 1970.
    taken_millis: u64,
}

impl Shared {
    pub(super) fn open(options: QueueOptions, directory: &Path) -> Result<Shared> {
        check_directory(&options, directory)?;
        let mut given = options.given();
        // An owner of version 1 lacks that call, so ask only if there may be something to change.
        if given.needs_new_release()
            && let Ok(Some(stored)) = stored_settings(&options.log.disk, directory)
        {
            given = given.without_idle_resets(stored);
        }
        let configure = prompt(&Message::Configure(given));
        let client = Client::new(options.log.clone(), directory, Member::new(options))?;
        now(client.link()?.ask(configure, Mode::Blocking, decode_reply))?;
        Ok(Shared { client })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.client.directory
    }

    pub(super) async fn call(
        &self,
        mut command: Command<'_>,
        timeout: Duration,
        mode: Mode,
    ) -> Result<Answer> {
        let link = self.client.link()?;
        let mut ending = Vec::new();
        match &mut command {
            // Only the owner knows the size. These limits keep the frame within its own.
            Command::Push(push) => Settings::default().check_sizes(&push.slices().jobs)?,
            Command::Request(request) => ending = link.role.prepare(request),
        }
        let decode = decoder_for(&command);
        let lender = link.clone();
        // The caller may wake only after the next greeting, which must name exactly the jobs that it has.
        let receive = move |bytes: &[u8]| {
            lender.role.forget(&ending);
            let reply = decode(bytes)?;
            if let Reply::Taken(jobs) | Reply::Granted(jobs) = &reply {
                lender.role.remember(jobs);
            }
            Some(Answer::new(reply, lender))
        };
        let wait = Wait { timeout, is_stoppable: !matches!(command, Command::Push(_)) };
        let call = Call { wait, ..prompt(&Message::Command(command)) };
        Ok(link.call(call, mode, receive).await?.unwrap_or(Answer::NOTHING))
    }

    pub(super) fn set_may_serve(&self, may_serve: bool) -> Result<()> {
        self.client.link().map(|link| link.set_may_serve(may_serve))
    }

    pub(super) fn check_presence(&self) -> Result<()> {
        self.client.link()?.check_presence()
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
        Message::Command(Command::Push(_)) => Repeat::InSlot(Lane::Waiting),
        Message::Command(Command::Request(Request::Change(_))) => Repeat::InSlot(Lane::Prompt),
        _ => Repeat::Freely,
    };
    let body = message.encode();
    Call { since_version: since_version(&body), ..Call::new(body, repeat) }
}

/// It is the same for all clients in this process. A forked child differs by its id.
fn identity(disk: &dyn Disk) -> Identity {
    // No lock, which a fork could inherit. A simulated disk must not lose a random number to the first caller.
    static RANDOM: AtomicU64 = AtomicU64::new(0);
    let drawn = OsDisk.random().max(1);
    let earlier = RANDOM.compare_exchange(0, drawn, Ordering::Relaxed, Ordering::Relaxed).err();
    Identity { process_id: disk.process_id(), random: earlier.unwrap_or(drawn) }
}

impl Member {
    fn new(options: QueueOptions) -> Member {
        let known = KnownSettings { revision: 0, settings: options.settings };
        Member { options, held: Mutex::default(), known: Mutex::new(known), supervision: Mutex::default() }
    }

    /// Notes what the next greeting must say of a request. Returns the attempts that end with its answer.
    fn prepare(&self, request: &mut Request) -> Vec<Held> {
        match request {
            Request::Ack(jobs) => {
                if !jobs.is_sorted() {
                    sort::by(jobs, Held::cmp);
                }
                return jobs.clone();
            }
            Request::AckAndTake(held) | Request::GiveBack(held, _) => return vec![*held],
            Request::Extend(held) => {
                if let Some(attempt) = lock(&self.held).get_mut(held) {
                    attempt.since_millis = self.clock_millis();
                }
            }
            Request::Supervise(token) => lock(&self.supervision).token = Some(*token),
            Request::SeizeLate(_) => lock(&self.supervision).is_supervisor = true,
            _ => {}
        }
        Vec::new()
    }

    fn remember(&self, jobs: &[Taken]) {
        let since_millis = self.clock_millis();
        let taken_millis = self.options.log.disk.now_millis();
        let attempt =
            |job: &Taken| (job.held(), Attempt { number: job.attempts, since_millis, taken_millis });
        lock(&self.held).extend(jobs.iter().map(attempt));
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
        &[
            AT_MAX_TRACKED,
            TOO_MANY_FAILED,
            TOO_MANY_DELAYED,
            "job",
            "batch of jobs",
            "max_bytes",
            "max_tracked_jobs",
        ]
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
            taken_millis: Some(attempt.taken_millis),
        };
        let jobs = lock(&self.held).iter().map(restated).collect();
        let details = (version >= 2).then(|| Details {
            known: *lock(&self.known),
            identity: identity(self.options.log.disk.as_ref()),
            supervision: *lock(&self.supervision),
        });
        Greeting { is_operator: self.options.user == User::Operator, jobs, details }.encode()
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
        releases: crate::sharing::Releases,
    ) -> Result<Box<dyn Service>> {
        let options =
            QueueOptions { log: self.options.log.of_owner(disk, is_takeover), ..self.options.clone() };
        let given = if is_takeover { Given::default() } else { options.given() };
        let known = *lock(&self.known);
        let serving = Serving::open(options, directory, given, known, releases)
            .map_err(|error| error.of_queue(directory))?;
        Ok(Box::new(serving))
    }

    fn for_child(&self) -> Member {
        Member::new(self.options.clone())
    }
}

impl Lender for Link<Member> {
    fn take_back(self: Arc<Self>, held: Held, how: Return) {
        let member = self.role.clone();
        let call = prompt(&Message::Command(Request::GiveBack(held, how).into()));
        self.send(call, move || member.forget(&[held]));
    }
}
