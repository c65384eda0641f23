//! Reads some records of a partition: from an offset or a time on, or the last ones below an offset.
//!
//! Invariant: an answer covers one range of offsets without a hole. Each offset in it belongs to a record
//! or to a gap with a reason. The records, their bytes, and the number of reads have limits.

use std::io::ErrorKind;
use std::ops::Range;

use serde_json::{Value, json};
use stonelog_cluster::kafka::Fate;
use stonelog_cluster::{Error, Record, ReplicatedLog};

use super::content;

const READ_BYTES: usize = 64 << 10;
/// Enough to cross a gap of any size, and to find the records below it.
const MOST_STEPS: usize = 120;

pub enum Start {
    Offset(u64),
    Time(i64),
    /// The last records within these offsets.
    Last(Range<u64>),
}

/// What an answer may still take. The item that crosses a limit is the last.
#[derive(Clone, Copy)]
struct Room {
    records: usize,
    json_bytes: usize,
    read_bytes: usize,
}

impl Room {
    const ALL: Room = Room { records: 50, json_bytes: 512 << 10, read_bytes: 16 << 20 };

    /// The percentage that is left of the scarcest part.
    fn percent(self) -> usize {
        let (Room { records, json_bytes, read_bytes }, all) = (self, Room::ALL);
        let parts = [(records, all.records), (json_bytes, all.json_bytes), (read_bytes, all.read_bytes)];
        parts.into_iter().map(|(left, all)| left * 100 / all).min().unwrap_or(0)
    }
}

enum Item {
    Record(Value),
    Gap(Range<u64>, &'static str),
}

/// The items of a range of offsets.
struct Part {
    offsets: Range<u64>,
    items: Vec<Item>,
    room: Room,
}

impl Part {
    fn at(offset: u64, room: Room) -> Part {
        Part { offsets: offset..offset, items: Vec::new(), room }
    }

    fn push(&mut self, item: Item) {
        match (self.items.last_mut(), item) {
            (Some(Item::Gap(last, same)), Item::Gap(gap, why)) if *same == why => last.end = gap.end,
            (_, item) => self.items.push(item),
        }
    }

    fn skip_to(&mut self, offset: u64, why: &'static str) {
        if offset > self.offsets.end {
            self.push(Item::Gap(self.offsets.end..offset, why));
            self.offsets.end = offset;
        }
    }

    fn add(&mut self, record: &Record, fate: Fate) {
        let (json, room) = (content::of(record, fate), &mut self.room);
        room.records = room.records.saturating_sub(1);
        room.json_bytes = room.json_bytes.saturating_sub(json.to_string().len());
        room.read_bytes = room.read_bytes.saturating_sub(content::size(record));
        self.push(Item::Record(json));
        self.offsets.end = record.offset.saturating_add(1);
    }
}

fn is_damage(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if source.kind() == ErrorKind::InvalidData)
}

/// The first readable offset after a damaged one, or the end. Nothing tells how long a damaged batch is.
async fn past_damage(log: &ReplicatedLog, offsets: Range<u64>) -> u64 {
    let (mut bad, mut good, mut step) = (offsets.start, offsets.end, 1_u64);
    while good - bad > 1 {
        let tried = bad + step.min((good - bad) / 2);
        match log.read_with_fates(tried, 0).await {
            Err(error) if is_damage(&error) => (bad, step) = (tried, step.saturating_mul(2)),
            _ => good = tried,
        }
    }
    good
}

/// What one read has found.
pub enum Read {
    /// They can go beyond the wanted offsets.
    Records(Vec<(Fate, Record)>),
    /// There is no record below this offset, for this reason.
    Gap(u64, &'static str),
}

pub async fn read_some(
    log: &ReplicatedLog,
    Range { start, end }: Range<u64>,
    bytes: usize,
) -> Result<Read, Error> {
    Ok(match log.read_with_fates(start, bytes).await {
        Ok(records) if records.is_empty() => Read::Gap(end, "compacted"),
        Ok(records) => Read::Records(records),
        Err(Error::Lost { offsets }) => Read::Gap(offsets.end.min(end), "lost"),
        Err(Error::OutOfRange { first, .. }) if first > start => Read::Gap(first.min(end), "deleted"),
        Err(error) if is_damage(&error) => Read::Gap(past_damage(log, start..end).await, "damaged"),
        Err(error) => return Err(error),
    })
}

async fn forward(log: &ReplicatedLog, offsets: Range<u64>, room: Room) -> Result<Part, Error> {
    let (mut part, end) = (Part::at(offsets.start, room), offsets.end);
    for _ in 0..MOST_STEPS {
        let next = part.offsets.end;
        if next >= end || part.room.percent() == 0 {
            break;
        }
        match read_some(log, next..end, READ_BYTES).await? {
            Read::Gap(end, why) => part.skip_to(end, why),
            Read::Records(records) => {
                for (fate, record) in &records {
                    if part.room.percent() > 0 {
                        part.skip_to(record.offset.min(end), "compacted");
                        (record.offset < end).then(|| part.add(record, *fate));
                    }
                }
            }
        }
    }
    Ok(part)
}

/// A log can be read only forward. So this tries ranges below the end: wider ones while it finds too
/// little, and narrower ones once a range has not fitted.
async fn backward(log: &ReplicatedLog, offsets: Range<u64>) -> Result<Part, Error> {
    let (mut all, mut span, mut growth) = (Part::at(offsets.end, Room::ALL), Room::ALL.records as u64, 4);
    for _ in 0..MOST_STEPS {
        let end = all.offsets.start;
        if end <= offsets.start || all.room.percent() == 0 || span == 0 {
            break;
        }
        let mut part = forward(log, end.saturating_sub(span).max(offsets.start)..end, all.room).await?;
        if part.offsets.end == end {
            part.offsets.end = all.offsets.end;
            all.items.into_iter().for_each(|item| part.push(item));
            (all, span) = (part, span.saturating_mul(growth));
        } else if all.room.percent() > 60 {
            (span, growth) = (span.min(end - offsets.start) / 2, 1);
        } else {
            break;
        }
    }
    Ok(all)
}

pub async fn read(log: &ReplicatedLog, start: Start) -> Result<Value, Error> {
    // Only this search needs a leader.
    let wanted = match &start {
        Start::Time(time) => log.find_by_time(*time).await?.map_or(u64::MAX, |it| it.offset)..u64::MAX,
        Start::Offset(offset) => *offset..u64::MAX,
        Start::Last(offsets) => offsets.clone(),
    };
    let all = log.offsets().await?;
    let within = |offset: u64| offset.min(all.end).max(all.start);
    let wanted = within(wanted.start)..within(wanted.end);
    let part = match start {
        Start::Last(_) => backward(log, wanted).await?,
        _ => forward(log, wanted, Room::ALL).await?,
    };
    let pair = |range: &Range<u64>| [range.start.to_string(), range.end.to_string()];
    let items = part.items.into_iter().map(|item| match item {
        Item::Record(record) => record,
        Item::Gap(offsets, why) => json!({ "gap": pair(&offsets), "why": why }),
    });
    Ok(json!({ "offsets": pair(&all), "covered": pair(&part.offsets), "items": Value::from_iter(items) }))
}
