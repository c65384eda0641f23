//! What a client of a shared queue tells each owner first, as bytes. All functions are pure.
//!
//! Invariant: a greeting only grows at its end, where earlier releases stop reading.

use std::time::Duration;

use super::known_settings::KnownSettings;
use super::messages::{held, put_held};
use crate::format::fields::{Decoder, Encoder};
use crate::queue::request::{Identity, Restated, Standing, Supervision};
use crate::queue::settings::millis;
use crate::support::mutant::{self, Mutant};

/// Begins the part of a greeting that only a client with an interval has.
const INTERVAL: u8 = b'I';

pub(super) struct Greeting {
    pub(super) is_operator: bool,
    pub(super) jobs: Vec<Restated>,
    pub(super) known: KnownSettings,
    pub(super) identity: Identity,
    pub(super) supervision: Supervision,
    pub(super) interval: Option<Duration>,
}

impl Greeting {
    pub(super) fn encode(&self) -> Vec<u8> {
        // An owner that stops reading before the interval knows a job only by its id. So it must not see one
        // whose id may be another's by now.
        let is_hidden =
            |job: &&Restated| job.standing == Standing::Doubtful && !mutant::on(Mutant::QueueDoubtfulShown);
        let shown: Vec<&Restated> = self.jobs.iter().filter(|job| !is_hidden(job)).collect();
        let mut out = Encoder::default();
        out.flag(self.is_operator).list(&shown, |out, job| put_restated(out, job));
        let Greeting { known, identity, supervision, interval, .. } = *self;
        out.raw(&known.encode()).u32(identity.process_id).u64(identity.random);
        out.optional(supervision.token).flag(supervision.is_supervisor);
        for job in &shown {
            out.optional(Some(job.taken_millis));
        }
        let Some(interval) = interval else { return out.finish() };
        out.u8(INTERVAL).u64(millis(interval));
        for job in &shown {
            out.flag(job.standing == Standing::Durable);
        }
        let hidden: Vec<&Restated> = self.jobs.iter().filter(is_hidden).collect();
        out.list(&hidden, |out, job| put_restated(out, job).optional(Some(job.taken_millis))).finish()
    }

    pub(super) fn decode(bytes: &[u8], client: u32) -> Option<Greeting> {
        let it = &mut Decoder(bytes);
        let is_operator = it.flag()?;
        let mut jobs = it.list(|it| restated(it, client))?;
        let known = KnownSettings::decode(it)?;
        let identity = Identity { process_id: it.u32()?, random: it.u64()? };
        let supervision = Supervision { token: it.optional()?, is_supervisor: it.flag()? };
        for job in &mut jobs {
            job.taken_millis = it.optional()??;
        }
        let mut interval = None;
        if it.u8() == Some(INTERVAL) {
            interval = Some(Duration::from_millis(it.u64()?));
            read_standings(it, &mut jobs, client)?;
        }
        // The rest belongs to later versions.
        Some(Greeting { is_operator, jobs, known, identity, supervision, interval })
    }
}

fn put_restated<'a>(out: &'a mut Encoder, job: &Restated) -> &'a mut Encoder {
    put_held(out, &job.held).u32(job.attempts).u64(job.age_millis)
}

/// The time of the take and the standing come later in the greeting.
fn restated(it: &mut Decoder<'_>, client: u32) -> Option<Restated> {
    Some(Restated {
        held: held(it, client)?,
        attempts: it.u32()?,
        age_millis: it.u64()?,
        taken_millis: 0,
        standing: Standing::Durable,
    })
}

/// Reads what only a client with an interval says of its jobs.
fn read_standings(it: &mut Decoder<'_>, jobs: &mut Vec<Restated>, client: u32) -> Option<()> {
    for job in jobs.iter_mut() {
        job.standing = if it.flag()? { Standing::Durable } else { Standing::Unsynced };
    }
    jobs.extend(it.list(|it| {
        let job = restated(it, client)?;
        Some(Restated { taken_millis: it.optional()??, standing: Standing::Doubtful, ..job })
    })?);
    Some(())
}
