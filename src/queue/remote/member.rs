//! What one client of a shared queue remembers, and tells each owner.
//!
//! Invariant: a client names a job in each greeting, from the answer to its take until the answer to its end. An
//! owner takes back all others.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::greeting::Greeting;
use super::known_settings::KnownSettings;
use super::service::Serving;
use super::unsynced::{Term, Unsynced};
use crate::disk::{Disk, OsDisk};
use crate::error::Result;
use crate::format::fields::Decoder;
use crate::queue::options::{QueueOptions, User};
use crate::queue::request::{Held, Identity, Request, Restated, Stamp, Standing, Supervision, Taken};
use crate::queue::settings::Given;
use crate::sharing::{Garbage, Role, Service};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;
use crate::support::sync::{Mutex, lock};

pub(super) struct Member {
    pub(super) options: QueueOptions,
    held: Mutex<BTreeMap<Held, Attempt>>,
    known: Mutex<KnownSettings>,
    supervision: Mutex<Supervision>,
    pub(super) unsynced: Mutex<Unsynced>,
}

struct Attempt {
    number: u32,
    /// When the job was taken or extended.
    since_millis: u64,
    /// Since 1970.
    taken_millis: u64,
    standing: Standing,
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
    pub(super) fn new(options: QueueOptions) -> Member {
        let known = KnownSettings { revision: 0, settings: options.settings };
        Member {
            options,
            held: Mutex::default(),
            known: Mutex::new(known),
            supervision: Mutex::default(),
            unsynced: Mutex::default(),
        }
    }

    /// Notes what the next greeting must say of a request. Returns the attempts that end with its answer.
    pub(super) fn prepare(&self, request: &mut Request) -> Vec<Held> {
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

    /// Notes an answer with these jobs, or with none.
    pub(super) fn remember(&self, jobs: &[Taken], stamp: Option<Stamp>) {
        if let Some(stamp) = stamp {
            lock(&self.unsynced).note_answer(stamp.end);
        }
        if jobs.is_empty() {
            return;
        }
        let is_unsynced = stamp.is_some_and(|stamp| stamp.has_unsynced_jobs);
        let standing = if is_unsynced { Standing::Unsynced } else { Standing::Durable };
        let since_millis = self.clock_millis();
        let taken_millis = self.options.log.disk.now_millis();
        let attempt = |job: &Taken| {
            (job.held(), Attempt { number: job.attempts, since_millis, taken_millis, standing })
        };
        lock(&self.held).extend(jobs.iter().map(attempt));
    }

    pub(super) fn forget(&self, jobs: &[Held]) {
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

    fn sole_name(&self) -> Option<&'static str> {
        (self.options.user == User::Forwarder).then_some("forwarder")
    }

    fn has_interval(&self) -> bool {
        self.options.interval().is_some()
    }

    fn greeting(&self) -> Vec<u8> {
        let clock_millis = self.clock_millis();
        let restated = |(held, attempt): (&Held, &Attempt)| Restated {
            held: *held,
            attempts: attempt.number,
            age_millis: clock_millis.saturating_sub(attempt.since_millis),
            taken_millis: attempt.taken_millis,
            standing: attempt.standing,
        };
        let jobs = lock(&self.held).iter().map(restated).collect();
        let greeting = Greeting {
            is_operator: self.options.user == User::Operator,
            jobs,
            known: *lock(&self.known),
            identity: identity(self.options.log.disk.as_ref()),
            supervision: *lock(&self.supervision),
            interval: self.options.interval(),
        };
        greeting.encode()
    }

    fn learn_settings(&self, settings: &[u8]) -> Result<(), Garbage> {
        let fields = &mut Decoder(settings);
        *lock(&self.known) = KnownSettings::decode(fields).ok_or(Garbage)?;
        if Term::decode(fields).is_some_and(|term| lock(&self.unsynced).is_lacking_in(term)) {
            self.note_failure("the serving process has died, and its last writes have not reached the disk");
        }
        Ok(())
    }

    fn note_failure(&self, why: &str) {
        if mutant::on(Mutant::QueueLossUntold) || !lock(&self.unsynced).note_failure(why) {
            return;
        }
        for attempt in lock(&self.held).values_mut().filter(|it| it.standing == Standing::Unsynced) {
            attempt.standing = Standing::Doubtful;
        }
        tracing::error!(why, "a shared queue may have lost the calls of this process since its last sync");
    }

    fn serve(&self, disk: Arc<dyn Disk>, directory: &Path, is_takeover: bool) -> Result<Box<dyn Service>> {
        let options =
            QueueOptions { log: self.options.log.of_owner(disk, is_takeover), ..self.options.clone() };
        let given = if is_takeover { Given::default() } else { options.given() };
        let known = *lock(&self.known);
        let serving =
            Serving::open(options, directory, given, known).map_err(|error| error.of_directory(directory))?;
        Ok(Box::new(serving))
    }

    fn for_child(&self) -> Member {
        Member::new(self.options.clone())
    }
}
