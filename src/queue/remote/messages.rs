//! The calls to the owner of a shared queue, and its answers, as bytes. All functions are pure.
//!
//! Invariant: no message names a client. The owner takes that from the connection, so nobody ends the attempt
//! of another. A call keeps its bytes for ever. A new one gets a new kind, and raises the protocol's version.

use std::time::Duration;

use super::known_settings::KnownSettings;
use crate::format::fields::{Decoder, Encoder};
use crate::options::MAX_OFFSET;
use crate::queue::request::{
    Bytes, Change, Held, IDS_IN_A_CHANGE, Push, Reason, Reply, Request, Restated, Return, Take, Taken,
};
use crate::queue::settings::{Given, Settings, millis};
use crate::queue::stored::list::{JobInfo, JobState, Query, millis_of, time_of};
use crate::queue::stored::stats::QueueStats;
use crate::queue::stored::status::Holder;

/// Higher kinds of calls belong to later releases.
pub(super) const LAST_KIND: u8 = 18;

#[derive(Debug)]
pub(super) enum Message<'a> {
    /// The options that an opening was given.
    Configure(Given),
    Push(Push<&'a [u8]>),
    Take(Take),
    Request(Request),
}

impl<'a> Message<'a> {
    /// The first version of the protocol that has this call.
    pub(super) fn since_version(&self) -> u32 {
        match self {
            Message::Configure(given) if given.resets_attempts => 2,
            _ => 1,
        }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let out = &mut Encoder(Vec::with_capacity(256));
        match self {
            Message::Configure(given) if given.resets_attempts => out.u8(18).bytes(&given.settings.encode()),
            Message::Configure(given) => out.u8(1).bytes(&given.settings.encode()),
            Message::Push(push) => {
                out.u8(2).u64(millis(push.delay)).list(&push.jobs, |out, job| out.bytes(job))
            }
            Message::Take(take) => out.u8(3).u64(take.most_jobs).u64(take.most_bytes).flag(take.is_borrowed),
            Message::Request(request) => put_request(out, request),
        };
        out.finish()
    }

    pub(super) fn decode(bytes: &'a [u8], client: u32) -> Option<Message<'a>> {
        let it = &mut Decoder(bytes);
        let message = match it.u8()? {
            kind @ (1 | 18) => Message::Configure(Given {
                settings: Settings::decode(it.bytes()?)?,
                resets_attempts: kind == 18,
            }),
            2 => Message::Push(Push {
                delay: Duration::from_millis(it.u64()?),
                jobs: it.list(Decoder::bytes)?,
            }),
            3 => Message::Take(Take { most_jobs: it.u64()?, most_bytes: it.u64()?, is_borrowed: it.flag()? }),
            kind => Message::Request(request(kind, it, client)?),
        };
        it.0.is_empty().then_some(message)
    }
}

fn put_request<'a>(out: &'a mut Encoder, request: &Request) -> &'a mut Encoder {
    match request {
        Request::Ack(jobs) => out.u8(4).list(jobs, put_held),
        Request::GiveBack(held, Return::Unseen) => put_held(out.u8(5), held),
        Request::GiveBack(held, Return::Failed(reason)) => put_held(out.u8(6), held).text(reason.as_str()),
        Request::GiveBack(held, Return::After(delay)) => put_held(out.u8(7), held).u64(millis(*delay)),
        Request::GiveBack(held, Return::SetAside(reason)) => put_held(out.u8(8), held).text(reason.as_str()),
        Request::Extend(held) => put_held(out.u8(9), held),
        Request::Change(Change::RetryFailed(ids)) => out.u8(10).list(ids, |out, id| out.u64(*id)),
        Request::Change(Change::DiscardFailed(ids)) => out.u8(11).list(ids, |out, id| out.u64(*id)),
        Request::Change(Change::Cancel(ids)) => out.u8(12).list(ids, |out, id| out.u64(*id)),
        Request::Change(Change::ClearBelow(id)) => out.u8(13).u64(*id),
        Request::Sync => out.u8(14),
        Request::List(query) => {
            out.u8(15).u8(query.state.map_or(u8::MAX, |it| it as u8)).u64(query.from_id).u32(query.most_jobs)
        }
        Request::Stats => out.u8(16),
        Request::NextId => out.u8(17),
    }
}

fn request(kind: u8, it: &mut Decoder<'_>, client: u32) -> Option<Request> {
    let ids = |it: &mut Decoder<'_>| it.list(Decoder::u64).filter(|ids| ids.len() <= IDS_IN_A_CHANGE);
    Some(match kind {
        4 => {
            let jobs = it.list(|it| held(it, client))?;
            // A job that came twice would be counted twice.
            jobs.is_sorted_by(|one, next| (one.id, one.holder) < (next.id, next.holder))
                .then_some(Request::Ack(jobs))?
        }
        5 => Request::GiveBack(held(it, client)?, Return::Unseen),
        6 => Request::GiveBack(held(it, client)?, Return::Failed(Reason::new(it.text()?))),
        7 => Request::GiveBack(held(it, client)?, Return::After(Duration::from_millis(it.u64()?))),
        8 => Request::GiveBack(held(it, client)?, Return::SetAside(Reason::new(it.text()?))),
        9 => Request::Extend(held(it, client)?),
        10 => Request::Change(Change::RetryFailed(ids(it)?)),
        11 => Request::Change(Change::DiscardFailed(ids(it)?)),
        12 => Request::Change(Change::Cancel(ids(it)?)),
        13 => Request::Change(Change::ClearBelow(it.u64()?)),
        14 => Request::Sync,
        15 => Request::List(Query { state: state(it.u8()?), from_id: it.u64()?, most_jobs: it.u32()? }),
        16 => Request::Stats,
        17 => Request::NextId,
        _ => return None,
    })
}

fn state(number: u8) -> Option<JobState> {
    JobState::ALL.into_iter().find(|state| *state as u8 == number)
}

fn id(it: &mut Decoder<'_>) -> Option<u64> {
    it.u64().filter(|id| *id <= MAX_OFFSET)
}

fn put_held<'a>(out: &'a mut Encoder, held: &Held) -> &'a mut Encoder {
    out.u64(held.id).u32(held.holder.take).flag(held.holder.is_borrowed).u32(held.stored_bytes)
}

fn held(it: &mut Decoder<'_>, client: u32) -> Option<Held> {
    let id = id(it)?;
    let holder = Holder { client, take: it.u32()?, is_borrowed: it.flag()? };
    Some(Held { id, holder, stored_bytes: it.u32()? })
}

pub(super) struct Greeting {
    pub(super) is_operator: bool,
    pub(super) jobs: Vec<Restated>,
    /// Since version 2.
    pub(super) known: Option<KnownSettings>,
}

impl Greeting {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::default();
        out.flag(self.is_operator);
        out.list(&self.jobs, |out, job| put_held(out, &job.held).u32(job.attempts).u64(job.age_millis));
        if let Some(known) = self.known {
            out.raw(&known.encode());
        }
        out.finish()
    }

    pub(super) fn decode(bytes: &[u8], client: u32) -> Option<Greeting> {
        let it = &mut Decoder(bytes);
        let is_operator = it.flag()?;
        let jobs = it.list(|it| {
            Some(Restated { held: held(it, client)?, attempts: it.u32()?, age_millis: it.u64()? })
        })?;
        let known = if it.0.is_empty() { None } else { Some(KnownSettings::decode(it)?) };
        // The rest belongs to later versions.
        Some(Greeting { is_operator, jobs, known })
    }
}

pub(super) fn encode_jobs(jobs: &[Taken]) -> Vec<u8> {
    let mut out = Encoder::default();
    out.list(jobs, |out, job| {
        put_held(out, &job.held()).u32(job.attempts).u64(job.pushed_millis).bytes(job.payload())
    })
    .finish()
}

pub(super) fn decode_jobs(bytes: &[u8]) -> Option<Vec<Taken>> {
    Decoder(bytes).list(|it| {
        // A client never sends its number back, so any will do.
        let Held { id, holder, .. } = held(it, u32::MAX)?;
        Some(Taken {
            id,
            holder,
            attempts: it.u32()?,
            pushed_millis: it.u64()?,
            bytes: Bytes::Received(it.bytes()?.to_vec()),
        })
    })
}

pub(super) fn encode_first_id(id: u64) -> Vec<u8> {
    Encoder::default().u64(id).finish()
}

pub(super) fn decode_first_id(bytes: &[u8]) -> Option<u64> {
    id(&mut Decoder(bytes))
}

pub(super) fn encode_reply(reply: &Reply) -> Vec<u8> {
    let mut out = Encoder::default();
    match reply {
        Reply::Done => out.u8(1),
        Reply::Late(id) => out.u8(2).u64(*id),
        Reply::Number(number) => out.u8(3).u64(*number),
        Reply::Jobs(jobs) => out.u8(4).list(jobs, put_info),
        Reply::Stats(stats) => {
            out.u8(5).u64(stats.waiting).u64(stats.delayed).u64(stats.running).u64(stats.failed);
            out.u64(stats.dropped)
                .u64(stats.lost)
                .u64(stats.uncounted_losses)
                .optional(stats.oldest.map(millis))
        }
    };
    out.finish()
}

pub(super) fn decode_reply(bytes: &[u8]) -> Option<Reply> {
    let it = &mut Decoder(bytes);
    Some(match it.u8()? {
        1 => Reply::Done,
        2 => Reply::Late(it.u64()?),
        3 => Reply::Number(it.u64()?),
        4 => Reply::Jobs(it.list(info)?),
        5 => Reply::Stats(QueueStats {
            waiting: it.u64()?,
            delayed: it.u64()?,
            running: it.u64()?,
            failed: it.u64()?,
            dropped: it.u64()?,
            lost: it.u64()?,
            uncounted_losses: it.u64()?,
            oldest: it.optional()?.map(Duration::from_millis),
        }),
        _ => return None,
    })
}

fn put_info<'a>(out: &'a mut Encoder, job: &JobInfo) -> &'a mut Encoder {
    out.u64(job.id).u8(job.state as u8).u32(job.attempts).bytes(&job.bytes).u64(millis_of(job.pushed_at));
    out.optional(job.due_at.map(millis_of)).optional(job.failed_at.map(millis_of));
    out.text(job.reason.as_deref().unwrap_or_default())
}

fn info(it: &mut Decoder<'_>) -> Option<JobInfo> {
    Some(JobInfo {
        id: id(it)?,
        state: state(it.u8()?)?,
        attempts: it.u32()?,
        bytes: it.bytes()?.to_vec(),
        pushed_at: time_of(it.u64()?),
        due_at: it.optional()?.map(time_of),
        failed_at: it.optional()?.map(time_of),
        reason: Some(it.text()?.to_string()).filter(|text| !text.is_empty()),
    })
}
