//! Gives consumers records and offsets.
//!
//! Invariant: a node calls an offset out of range only if no node has it. Otherwise, a new leader
//! that is a moment behind would make consumers reset their position.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use stonelog_cluster::{Error, Health, Record, ReplicatedLog};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::broker::{Broker, Share};
use crate::limits::{FETCH_BYTES, SLOW_CLIENT};
use crate::protocol::batches;
use crate::protocol::codec::{Writer, size};
use crate::protocol::codes::{self, Answer, Code, Refusal, code_of};
use crate::protocol::requests::{Fetch, Topics, Wanted};
use crate::registry::soon;

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// While a fetch has fewer than `min_bytes`, it reads at most this often.
const PAUSE: Duration = Duration::from_millis(20);

/// A partition that this node leads, the wanted offset in it, and its offsets.
type Source = Answer<(ReplicatedLog, u64, Range<u64>)>;

fn bytes(limit: i32) -> usize {
    usize::try_from(limit).unwrap_or(0).min(FETCH_BYTES)
}

pub async fn fetch(broker: &Broker, out: &mut Writer, version: i16, request: Fetch) -> Share {
    // The session id 0 in the answer tells the client that there are no sessions.
    let code = if request.session == 0 { codes::NONE } else { codes::FETCH_SESSION_ID_NOT_FOUND };
    out.throttle(true).when(version >= 7, |out| out.i16(code).i32(0));
    if code != codes::NONE {
        out.i32(0);
        return Share::default();
    }
    let wait = Duration::from_millis(request.wait_millis.try_into().unwrap_or(0)).min(SLOW_CLIENT);
    let (start, deadline) = (out.0.len(), Instant::now() + wait);
    loop {
        let mut sources = Vec::new();
        for (name, partitions) in &request.topics {
            for wanted in partitions {
                sources.push(source(broker, name, *wanted).await);
            }
        }
        let has_records = sources.iter().flatten().any(|(_, offset, offsets)| *offset < offsets.end);
        let share = Arc::new(match has_records {
            true => broker.fetched.take(FETCH_BYTES).await,
            false => Share::default(),
        });
        let (taken, is_final) = write_topics(broker, out, version, &request, &sources, &share).await;
        let mut share = Arc::into_inner(share).unwrap_or_default();
        if is_final || sources.is_empty() || taken >= bytes(request.min_bytes) || Instant::now() >= deadline {
            metrics::counter!("stonelogd_fetched_bytes_total").increment(taken as u64);
            share.shrink_to(taken);
            return share;
        }
        out.0.truncate(start);
        out.0.shrink_to_fit();
        drop(share);
        if has_records {
            sleep_until(deadline.min(Instant::now() + PAUSE)).await;
        }
        let grown = sources.iter().flatten().map(|(log, _, offsets)| Box::pin(log.wait_for(offsets.end + 1)));
        let _ = timeout_at(deadline, select_all(grown.collect::<Vec<_>>())).await;
    }
}

async fn source(broker: &Broker, name: &str, wanted: Wanted) -> Source {
    let log = broker.topics.led(name, wanted.partition).await?;
    let (mut offsets, offset) = (soon(log.offsets()).await?, wanted.offset.cast_unsigned());
    if offset > offsets.end {
        offsets = soon(log.latest()).await?;
    }
    match (offsets.start..=offsets.end).contains(&offset) {
        true => Ok((log, offset, offsets)),
        false => Err(Refusal::new(codes::OFFSET_OUT_OF_RANGE, "")),
    }
}

/// Returns the bytes of the records, and whether waiting for more would be useless.
async fn write_topics(
    broker: &Broker,
    out: &mut Writer,
    version: i16,
    request: &Fetch,
    sources: &[Source],
    share: &Arc<Share>,
) -> (usize, bool) {
    let (mut sources, mut taken, mut is_final) = (sources.iter(), 0, false);
    out.i32(size(request.topics.len()));
    for (name, partitions) in &request.topics {
        out.string(name).i32(size(partitions.len()));
        for (wanted, source) in partitions.iter().zip(&mut sources) {
            let room = bytes(wanted.max_bytes).min(bytes(request.max_bytes).saturating_sub(taken));
            let read = read(broker, source, room, taken == 0, share.clone()).await;
            let failed = Read { offsets: u64::MAX..u64::MAX, ..Read::default() };
            let Read { lost, records, offsets } = read.as_ref().unwrap_or(&failed);
            let after = records.last().map(|last| last.offset + 1);
            let end = after.unwrap_or(lost.end).max(offsets.end).cast_signed();
            out.i32(wanted.partition).i16(read_code(&read)).i64(end).i64(end);
            out.when(version >= 5, |out| out.i64(offsets.start.cast_signed()))
                .i32(0)
                .when(version >= 11, |out| out.i32(-1));
            let start = out.i32(0).0.len();
            out.0.reserve(records.iter().map(|record| record.bytes.len() + 16).sum());
            match records.is_empty() {
                true => batches::encode_gap(out, lost.clone()),
                false => batches::encode(out, records),
            }
            let length = out.0.len() - start;
            out.patch(start - 4, size(length));
            taken += length;
            is_final |= read.is_err() || after.is_some_and(|after| after < offsets.end);
        }
    }
    (taken, is_final)
}

#[derive(Default)]
struct Read {
    /// The offsets before the records that a repair has given up.
    lost: Range<u64>,
    records: Vec<Record>,
    /// The offsets of the partition.
    offsets: Range<u64>,
}

/// Reads on after the records that a repair has given up. Returns the offset at which it went on.
async fn past_gaps(log: &ReplicatedLog, wanted: Range<u64>, room: usize) -> Answer<(u64, Vec<Record>)> {
    let mut next = wanted.start;
    while next < wanted.end {
        match log.read_many(next, room).await {
            Err(Error::Lost { offsets }) => next = offsets.end,
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::InvalidData => return Err(corrupt()),
            records => return Ok((next, records?)),
        }
    }
    Ok((next, Vec::new()))
}

/// Clients pass this code on to the program. After `STORAGE_ERROR`, they try again in silence.
fn corrupt() -> Refusal {
    Refusal::new(codes::CORRUPT_MESSAGE, "")
}

/// The first record of an answer may exceed the limits. Otherwise, it would stop its consumer for ever.
async fn read(
    broker: &Broker,
    source: &Source,
    room: usize,
    is_first: bool,
    share: Arc<Share>,
) -> Answer<Read> {
    let (log, offset, offsets) = source.clone()?;
    if offset == offsets.end || (room == 0 && !is_first) {
        return Ok(Read { offsets, ..Read::default() });
    }
    // The disk goes on reading if the client hangs up. So the share must outlive the request.
    let (reader, wanted) = (log.clone(), offset..offsets.end);
    let reading = tokio::spawn(async move {
        let records = soon(past_gaps(&reader, wanted, room)).await;
        drop(share);
        records
    });
    let has_no_copy =
        || broker.node.status().logs.iter().any(|it| it.name == log.name() && it.health == Health::Damaged);
    let (next, mut records) = match reading.await.map_err(|_| Refusal::new(codes::STORAGE_ERROR, ""))? {
        Err(Refusal { code: codes::STORAGE_ERROR | codes::REQUEST_TIMED_OUT, .. }) if has_no_copy() => {
            Err(corrupt())
        }
        read => read,
    }?;
    if let [only] = &records[..] {
        let headers = only.headers().map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
        let size = only.bytes.len() + only.key().map_or(0, <[u8]>::len) + headers.sum::<usize>();
        records.truncate(usize::from(is_first || size <= room));
    }
    Ok(Read { lost: offset..next, records, offsets })
}

pub async fn list_offsets(broker: &Broker, out: &mut Writer, version: i16, topics: Topics<(i32, i64)>) {
    out.throttle(version >= 2).i32(size(topics.len()));
    for (name, partitions) in topics {
        out.string(&name).i32(size(partitions.len()));
        for (partition, time) in partitions {
            let found = offset_at(broker, &name, partition, time).await;
            let (time, offset) = found.as_ref().ok().copied().flatten().unwrap_or((-1, u64::MAX));
            out.i32(partition)
                .i16(read_code(&found))
                .i64(time)
                .i64(offset.cast_signed())
                .when(version >= 4, |out| out.i32(-1));
        }
    }
}

/// Returns a timestamp and an offset.
async fn offset_at(broker: &Broker, name: &str, partition: i32, time: i64) -> Answer<Option<(i64, u64)>> {
    let log = broker.topics.led(name, partition).await?;
    match time {
        EARLIEST => soon(log.latest()).await.map(|offsets| Some((-1, offsets.start))),
        LATEST => soon(log.latest()).await.map(|offsets| Some((-1, offsets.end))),
        ..0 => Err(Refusal::new(codes::UNSUPPORTED_VERSION, "")),
        _ => match log.find_by_time(time).await {
            Ok(record) => Ok(record.map(|record| (record.timestamp().unwrap_or(-1), record.offset))),
            Err(error) => Err(error.into()),
        },
    }
}

/// The code for a read. Consumers expect no timeout there, but they all look for another leader.
fn read_code<T>(answer: &Answer<T>) -> Code {
    match code_of(answer) {
        codes::REQUEST_TIMED_OUT => codes::NOT_LEADER_OR_FOLLOWER,
        code => code,
    }
}
