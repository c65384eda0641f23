//! The calls to the owner of a shared queue, and its answers, as bytes. All functions are pure.
//!
//! Invariant: no message names a client. The owner takes that from the connection, so nobody ends the attempt
//! of another. A call keeps its bytes for ever. A new one gets a new kind, which an older owner refuses.

use std::borrow::Cow;
use std::time::Duration;

use crate::format::fields::{Decoder, Encoder};
use crate::options::MAX_OFFSET;
use crate::queue::push_options::{PushOptions, Pushed};
use crate::queue::request::{
    Bytes, Change, Command, Held, IDS_IN_A_CHANGE, Push, Reason, Reply, Request, Return, Stamp, Take, Taken,
};
use crate::queue::settings::{Given, LONGEST_DELAY, LONGEST_PUSH_DELAY, Settings, millis};
use crate::queue::stored::list::{JobInfo, JobState, Query, millis_of, time_of};
use crate::queue::stored::stats::QueueStats;
use crate::queue::stored::status::Holder;
use crate::sharing::put_records;

/// Higher kinds of calls belong to later releases.
pub(super) const LAST_KIND: u8 = 30;

#[derive(Debug)]
pub(super) enum Message<'a> {
    /// The options that an opening was given.
    Configure(Given),
    Command(Command<'a>),
}

impl<'a> Message<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let out = &mut Encoder(Vec::with_capacity(256));
        match self {
            Message::Configure(given) => {
                out.u8(18).bytes(&given.settings.encode()).flag(given.resets_attempts)
            }
            Message::Command(Command::Push(Push { jobs, options })) => {
                put_priority_and_key(out.u8(19), options.priority, options.key.as_deref());
                out.u64(millis(options.delay));
                put_records(out, jobs)
            }
            Message::Command(Command::Request(request)) => put_request(out, request),
        };
        out.finish()
    }

    pub(super) fn decode(bytes: &'a [u8], client: u32) -> Option<Message<'a>> {
        let it = &mut Decoder(bytes);
        let message = match it.u8()? {
            // Release 0.1.9 sends the short kinds 1 and 2 where they suffice.
            kind @ (1 | 18) => Message::Configure(Given {
                settings: Settings::decode(it.bytes()?)?,
                resets_attempts: kind == 18 && it.flag()?,
            }),
            kind @ (2 | 19) => {
                let (priority, key) = if kind == 19 { priority_and_key(it)? } else { (0, None) };
                let options = PushOptions { delay: Duration::from_millis(it.u64()?), priority, key };
                let jobs = it.list(|it| it.bytes().map(Cow::Borrowed))?;
                options.check(jobs.len()).ok()?;
                Message::Command(Command::Push(Push { jobs, options }))
            }
            kind => Message::Command(request(kind, it, client)?.into()),
        };
        it.0.is_empty().then_some(message)
    }
}

fn put_priority_and_key<'a>(out: &'a mut Encoder, priority: i8, key: Option<&[u8]>) -> &'a mut Encoder {
    out.raw(&priority.to_le_bytes()).bytes(key.unwrap_or_default())
}

fn priority_and_key(it: &mut Decoder<'_>) -> Option<(i8, Option<Vec<u8>>)> {
    Some((i8::from_le_bytes(it.array()?), Some(it.bytes()?.to_vec()).filter(|key| !key.is_empty())))
}

fn put_request<'a>(out: &'a mut Encoder, request: &Request) -> &'a mut Encoder {
    match request {
        Request::Take(take) => out.u8(3).u64(take.most_jobs).u64(take.most_bytes).flag(take.is_borrowed),
        Request::Ack(jobs) => out.u8(4).list(jobs, put_held),
        Request::GiveBack(held, Return::Unseen) => put_held(out.u8(5), held),
        Request::GiveBack(held, Return::Failed(reason)) => put_held(out.u8(6), held).text(reason.as_str()),
        Request::GiveBack(held, Return::After(delay)) => {
            // Release 0.1.9 would cut a long delay, so it must refuse that.
            let kind = if *delay > LONGEST_DELAY { 30 } else { 7 };
            put_held(out.u8(kind), held).u64(millis(*delay))
        }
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
        Request::Change(Change::RunNow(ids)) => out.u8(20).list(ids, |out, id| out.u64(*id)),
        Request::AwaitJob { is_borrowed, .. } => out.u8(21).flag(*is_borrowed),
        Request::AckAndTake(held) => put_held(out.u8(22), held),
        Request::Settings => out.u8(23),
        Request::IdOfKey(key) => out.u8(24).bytes(key),
        Request::Supervise(token) => out.u8(25).u64(*token),
        Request::SeizeLate(token) => out.u8(26).u64(*token),
        Request::GiveBack(held, Return::TimeLimit) => put_held(out.u8(27), held),
        Request::DismissLosses => out.u8(28),
        Request::Recover(record) => out.u8(29).bytes(record),
    }
}

fn request(kind: u8, it: &mut Decoder<'_>, client: u32) -> Option<Request> {
    let ids = |it: &mut Decoder<'_>| it.list(Decoder::u64).filter(|ids| ids.len() <= IDS_IN_A_CHANGE);
    Some(match kind {
        3 => Request::Take(Take { most_jobs: it.u64()?, most_bytes: it.u64()?, is_borrowed: it.flag()? }),
        4 => {
            let jobs = it.list(|it| held(it, client))?;
            // A job that came twice would be counted twice.
            jobs.is_sorted_by(|one, next| (one.id, one.holder) < (next.id, next.holder))
                .then_some(Request::Ack(jobs))?
        }
        5 => Request::GiveBack(held(it, client)?, Return::Unseen),
        6 => Request::GiveBack(held(it, client)?, Return::Failed(Reason::new(it.text()?))),
        7 | 30 => {
            let held = held(it, client)?;
            // Release 0.1.9 sends a delay of any length.
            Request::GiveBack(held, Return::After(Duration::from_millis(it.u64()?).min(LONGEST_PUSH_DELAY)))
        }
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
        20 => Request::Change(Change::RunNow(ids(it)?)),
        // Another process can freeze before its take.
        21 => Request::AwaitJob { is_borrowed: it.flag()?, will_take: false },
        22 => Request::AckAndTake(held(it, client)?),
        23 => Request::Settings,
        24 => Request::IdOfKey(it.bytes()?.to_vec()),
        25 => Request::Supervise(it.u64()?),
        26 => Request::SeizeLate(it.u64()?),
        27 => Request::GiveBack(held(it, client)?, Return::TimeLimit),
        28 => Request::DismissLosses,
        29 => Request::Recover(it.bytes()?.to_vec()),
        _ => return None,
    })
}

fn state(number: u8) -> Option<JobState> {
    JobState::ALL.into_iter().find(|state| *state as u8 == number)
}

fn id(it: &mut Decoder<'_>) -> Option<u64> {
    it.u64().filter(|id| *id <= MAX_OFFSET)
}

pub(super) fn put_held<'a>(out: &'a mut Encoder, held: &Held) -> &'a mut Encoder {
    out.u64(held.id).u32(held.holder.take).flag(held.holder.is_borrowed).u32(held.stored_bytes)
}

pub(super) fn held(it: &mut Decoder<'_>, client: u32) -> Option<Held> {
    let id = id(it)?;
    let holder = Holder { client, take: it.u32()?, is_borrowed: it.flag()? };
    Some(Held { id, holder, stored_bytes: it.u32()? })
}

fn put_taken<'a>(out: &'a mut Encoder, job: &Taken) -> &'a mut Encoder {
    put_held(out, &job.held()).u32(job.attempts).u64(job.pushed_millis).bytes(job.payload())
}

fn taken(it: &mut Decoder<'_>) -> Option<Taken> {
    // A client never sends its number back, so any will do.
    let Held { id, holder, .. } = held(it, u32::MAX)?;
    Some(Taken {
        id,
        holder,
        attempts: it.u32()?,
        pushed_millis: it.u64()?,
        bytes: Bytes::Received(it.bytes()?.to_vec()),
    })
}

/// `None` for the reply that has a frame of its own. Each release ignores fields after those that it knows.
pub(super) fn encode_reply(reply: &Reply, stamp: Option<Stamp>) -> Option<Vec<u8>> {
    let out = &mut Encoder::default();
    match reply {
        Reply::Nothing => return None,
        Reply::Pushed(pushed) => out.u64(pushed.to_number()),
        Reply::Taken(jobs) => out.list(jobs, put_taken),
        Reply::Done => out.u8(1),
        Reply::Late(id) => out.u8(2).u64(*id),
        Reply::Number(number) => out.u8(3).u64(*number),
        Reply::Jobs(jobs) => put_page(out.u8(4), jobs),
        Reply::Stats(stats) => put_stats(out.u8(5), stats),
        Reply::Granted(jobs) => out.u8(6).list(jobs, put_taken),
        Reply::Settings(settings) => out.u8(7).bytes(&settings.encode()),
    };
    if let Some(stamp) = stamp {
        out.u64(stamp.end).flag(stamp.has_unsynced_jobs);
    }
    Some(out.finish())
}

/// The replies to a push and to a take do not begin with their kind.
pub(super) fn decoder_for(command: &Command<'_>) -> fn(&mut Decoder<'_>) -> Option<Reply> {
    match command {
        Command::Push(_) => |it| {
            let pushed = Pushed::from_number(it.u64()?);
            (pushed.id <= MAX_OFFSET).then_some(Reply::Pushed(pushed))
        },
        Command::Request(Request::Take(_)) => |it| it.list(taken).map(Reply::Taken),
        Command::Request(_) => reply,
    }
}

/// Reads what follows `reply`, for a client with an interval.
pub(super) fn decode_stamp(reply: &Reply, it: &mut Decoder<'_>) -> Option<Stamp> {
    if matches!(reply, Reply::Jobs(_) | Reply::Stats(_) | Reply::Settings(_)) {
        return None;
    }
    Some(Stamp { end: it.u64()?, has_unsynced_jobs: it.flag()? })
}

pub(super) fn decode_reply(bytes: &[u8]) -> Option<Reply> {
    reply(&mut Decoder(bytes))
}

fn reply(it: &mut Decoder<'_>) -> Option<Reply> {
    Some(match it.u8()? {
        1 => Reply::Done,
        2 => Reply::Late(it.u64()?),
        3 => Reply::Number(it.u64()?),
        4 => Reply::Jobs(page(it)?),
        5 => Reply::Stats(stats(it)?),
        6 => Reply::Granted(it.list(taken)?),
        7 => Reply::Settings(Settings::decode(it.bytes()?)?),
        _ => return None,
    })
}

fn put_stats<'a>(out: &'a mut Encoder, stats: &QueueStats) -> &'a mut Encoder {
    out.u64(stats.waiting).u64(stats.delayed).u64(stats.running).u64(stats.failed);
    out.u64(stats.dropped).u64(stats.lost).u64(stats.uncounted_losses).optional(stats.oldest.map(millis));
    out.optional(stats.oldest_due.map(millis)).optional(stats.taking_processes)
}

fn stats(it: &mut Decoder<'_>) -> Option<QueueStats> {
    Some(QueueStats {
        waiting: it.u64()?,
        delayed: it.u64()?,
        running: it.u64()?,
        failed: it.u64()?,
        dropped: it.u64()?,
        lost: it.u64()?,
        uncounted_losses: it.u64()?,
        oldest: it.optional()?.map(Duration::from_millis),
        oldest_due: it.optional()?.map(Duration::from_millis),
        taking_processes: it.optional()?,
    })
}

/// The priorities, keys and workers follow the list, if any job has one.
fn put_page<'a>(out: &'a mut Encoder, jobs: &[JobInfo]) -> &'a mut Encoder {
    out.list(jobs, put_info);
    if jobs.iter().any(|job| job.priority != 0 || job.key.is_some() || job.state == JobState::Running) {
        for job in jobs {
            put_priority_and_key(out, job.priority, job.key.as_deref());
            out.optional(job.process_id.map(u64::from)).optional(job.taken_at.map(millis_of));
        }
    }
    out
}

fn page(it: &mut Decoder<'_>) -> Option<Vec<JobInfo>> {
    let mut jobs = it.list(info)?;
    if !it.0.is_empty() {
        for job in &mut jobs {
            (job.priority, job.key) = priority_and_key(it)?;
            job.process_id = it.optional()?.map(u32::try_from).transpose().ok()?;
            job.taken_at = it.optional()?.map(time_of);
        }
    }
    Some(jobs)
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
        priority: 0,
        key: None,
        process_id: None,
        taken_at: None,
    })
}
