//! Searches one partition from its newest record down, within a budget. The browser merges the partitions.
//!
//! Invariant: an answer has every match from `reached` up. So the next request goes on there, and the node
//! remembers nothing about a search.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use serde_json::{Value, json};
use stonelog_cluster::kafka::Fate;
use stonelog_cluster::{Error, Record, ReplicatedLog};
use tokio::time::Instant;

use super::content;
use super::needle::Needle;
use super::query::Query;
use super::records::{Read, read_some};

const READ_BYTES: usize = 1 << 20;
/// What a record costs beside its bytes.
const OVERHEAD: usize = 64;

/// Where a record has the wanted text.
struct Hit<'a> {
    part: &'static str,
    field: Cow<'a, [u8]>,
    found: Range<usize>,
}

impl<'a> Hit<'a> {
    fn first(text: &Needle, record: &'a Record) -> Option<Hit<'a>> {
        let in_field =
            |part, field: &'a [u8]| Some(Hit { part, found: text.find(field)?, field: field.into() });
        let in_header = |(name, value): (&[u8], Option<&[u8]>)| {
            let (line, found) = text.find_in_header(name, value)?;
            Some(Hit { part: "header", field: line.into(), found })
        };
        let in_value = record.value().and_then(|value| in_field("value", value));
        in_value.or_else(|| in_field("key", record.key()?)).or_else(|| record.headers().find_map(in_header))
    }
}

/// A record must meet all conditions.
pub struct Wanted {
    key: Option<Needle>,
    text: Option<Needle>,
    times: RangeInclusive<i64>,
}

impl Wanted {
    pub fn of(query: &Query<'_>) -> Result<Wanted, String> {
        let key = query.get::<String>("key")?.as_deref().map(Needle::new);
        let text = query.get::<String>("text")?.filter(|text| !text.is_empty()).as_deref().map(Needle::new);
        let times = query.get("from")?.unwrap_or(i64::MIN)..=query.get("until")?.unwrap_or(i64::MAX);
        if times.is_empty() {
            return Err("the range of time ends before it begins".to_string());
        }
        Ok(Wanted { key, text, times })
    }

    fn matches(&self, record: &Record) -> bool {
        let has_key = |wanted: &Needle| record.key().is_some_and(|key| wanted.is_all_of(key));
        !record.is_marker()
            && self.times.contains(&record.timestamp().unwrap_or(i64::MIN))
            && self.key.as_ref().is_none_or(has_key)
            && self.text.as_ref().is_none_or(|text| Hit::first(text, record).is_some())
    }

    /// A matching record as JSON. The page may cut or fold the wanted text, so that comes as an `excerpt` too.
    fn show(&self, record: &Record, fate: Fate) -> Value {
        let mut shown = content::of(record, fate);
        if let Some(hit) = self.text.as_ref().and_then(|text| Hit::first(text, record))
            && let Some(fields) = shown.as_object_mut()
        {
            fields.insert("excerpt".to_string(), content::excerpt(hit.part, &hit.field, hit.found));
        }
        shown
    }

    /// Three offsets: the first record that is late enough, the first that is too late, and the end. Producers
    /// set the times, so a record between the last two can match too.
    pub async fn bounds(&self, log: &ReplicatedLog) -> Result<Value, Error> {
        let (mut first, mut late) = (0, u64::MAX);
        if *self.times.start() > i64::MIN {
            first = log.find_by_time(*self.times.start()).await?.map_or(u64::MAX, |record| record.offset);
        }
        if let Some(after) = self.times.end().checked_add(1) {
            late = log.find_by_time(after).await?.map_or(u64::MAX, |record| record.offset);
        }
        let all = log.offsets().await?;
        let bounds =
            [first, late.max(first), all.end].map(|offset| offset.max(all.start).min(all.end).to_string());
        Ok(json!({ "bounds": bounds }))
    }
}

/// What the search of one partition may take.
#[derive(Clone, Copy)]
pub struct Budget {
    pub matches: usize,
    pub bytes: usize,
    pub deadline: Instant,
}

/// The result for the offsets from `reached` up.
#[derive(Default)]
struct Window {
    reached: u64,
    /// The timestamp of the lowest record that was looked at.
    time: Option<i64>,
    /// The newest comes first.
    matches: VecDeque<(Fate, Record)>,
    unreadable: Vec<Range<u64>>,
}

struct Search<'a> {
    log: &'a ReplicatedLog,
    wanted: &'a Wanted,
    budget: Budget,
    read_bytes: usize,
    read_records: usize,
}

impl Search<'_> {
    /// Keeps the newest `most` matches. Returns `None` if the budget ends within the offsets.
    async fn window(&mut self, offsets: Range<u64>, most: usize) -> Result<Option<Window>, Error> {
        let (mut window, mut next) = (Window { reached: offsets.start, ..Window::default() }, offsets.start);
        while next < offsets.end {
            // The first read always happens, so that each request gets further.
            if self.read_bytes >= self.budget.bytes
                || self.read_bytes > 0 && Instant::now() > self.budget.deadline
            {
                return Ok(None);
            }
            let count = usize::try_from(offsets.end - next).unwrap_or(usize::MAX);
            let bytes = (self.read_bytes / self.read_records.max(1)).saturating_mul(count);
            self.read_bytes += OVERHEAD;
            match read_some(self.log, next..offsets.end, bytes.min(READ_BYTES)).await? {
                Read::Gap(end, why) => {
                    window.unreadable.extend(["lost", "damaged"].contains(&why).then_some(next..end));
                    next = end;
                }
                Read::Records(records) => {
                    for (fate, record) in records {
                        next = record.offset.saturating_add(1);
                        (record.offset < offsets.end).then(|| self.look(&mut window, fate, record, most));
                    }
                }
            }
        }
        Ok(Some(window))
    }

    fn look(&mut self, window: &mut Window, fate: Fate, record: Record, most: usize) {
        self.read_bytes += content::size(&record) + OVERHEAD;
        self.read_records += 1;
        window.time = window.time.or(record.timestamp().filter(|_| !record.is_marker()));
        if self.wanted.matches(&record) {
            window.matches.push_front((fate, record));
        }
        if window.matches.len() > most
            && let Some((_, surplus)) = window.matches.pop_back()
        {
            (window.reached, window.time) = (surplus.offset + 1, surplus.timestamp());
        }
    }
}

/// A log can be read only forward, so this reads ever wider windows below the end.
pub async fn search(
    log: &ReplicatedLog,
    offsets: Range<u64>,
    wanted: &Wanted,
    budget: Budget,
) -> Result<Value, Error> {
    let mut search = Search { log, wanted, budget, read_bytes: 0, read_records: 0 };
    let (mut reached, mut time, mut unreadable) = (offsets.end, None, 0);
    let (mut matches, mut span) = (Vec::new(), 1_u64);
    while reached > offsets.start && matches.len() < budget.matches {
        let (start, before) = (reached.saturating_sub(span).max(offsets.start), search.read_bytes);
        let Some(window) = search.window(start..reached, budget.matches - matches.len()).await? else {
            break;
        };
        (reached, time) = (window.reached, window.time.or(time));
        matches.extend(window.matches.iter().map(|(fate, record)| wanted.show(record, *fate)));
        unreadable +=
            window.unreadable.iter().map(|gap| gap.end.saturating_sub(gap.start.max(reached))).sum::<u64>();
        if search.read_bytes - before < budget.bytes / 16 {
            span = span.saturating_mul(4);
        }
    }
    Ok(json!({
        "reached": reached.to_string(),
        "time": time,
        "matches": matches,
        "bytes": search.read_bytes,
        "unreadable": unreadable,
    }))
}
