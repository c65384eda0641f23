//! The clients of a compacted log, and the model that judges them: every record that was ever committed.
//!
//! Invariant: each node is observed more often than it can purge, so the model has no gaps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use tokio::time::sleep;

use super::history::History;
use super::world::{LOG, World};
use super::{between, chance};
use crate::api::reads::record::{Part, each_part, each_record};
use crate::format::kafka::records::{Fields, put_fields, put_varint};
use crate::format::kafka::{self, Head, MOST_UNPACKED};
use crate::kafka::{Batch, Codec, Rules};
use crate::replica::group::Group;
use crate::support::runtime::{random, spawn};
use crate::tests::sized;
use crate::{Compaction, Error, Messages, Node, Record, ReplicatedLog, Stored, Wanted};

/// More than the map of a test holds.
const KEYS: u64 = 60;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Committed {
    record: Record,
    term: u64,
    is_log_append_time: bool,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    records: Mutex<BTreeMap<u64, Committed>>,
    /// The indexes of the entries that have been observed.
    indexes: Mutex<BTreeSet<u64>>,
    truncated: AtomicU64,
}

impl Model {
    pub(super) fn len(&self) -> usize {
        self.records.lock().unwrap().len()
    }

    /// Notes the applied entries from the index `from` on. Returns the next index.
    fn observe(&self, group: &Group, from: u64) -> u64 {
        let (end, mut all) = (group.applied.state().end(), self.records.lock().unwrap());
        let mut known = self.indexes.lock().unwrap();
        for index in from.max(group.store.indexes().start)..end {
            let Some(Ok(entry)) = (!known.contains(&index)).then(|| group.store.peek(index)) else {
                continue;
            };
            known.insert(index);
            let (term, mut stamped) = (entry.log_id.committed_leader_id().term, Vec::new());
            let note = |part| {
                let Part::Batch(batch) = part else { return true };
                stamped.extend(
                    batch.offsets.filter(|_| Head::split(&batch.bytes).unwrap().0.is_log_append_time()),
                );
                true
            };
            each_part(&entry, 0, note).unwrap();
            let note = |record: Record| {
                let is_log_append_time = stamped.contains(&record.offset);
                assert!(all.insert(record.offset, Committed { record, term, is_log_append_time }).is_none());
                true
            };
            each_record(&entry, 0, note).unwrap();
        }
        end.max(from)
    }

    /// Checks that a node calls only those records truncated that a client has truncated.
    fn judge_first(&self, first: u64) -> Result<(), String> {
        let is_allowed = first <= self.truncated.load(Ordering::Relaxed);
        is_allowed.then_some(()).ok_or(format!("nobody has truncated the records below offset {first}"))
    }

    /// Checks what a reader has got of `offsets`. It may lack tombstones, and records that one below the
    /// offset `end` replaces.
    fn judge(&self, offsets: Range<u64>, end: u64, seen: &[Record]) -> Result<(), String> {
        let (all, mut seen) = (self.records.lock().unwrap(), seen.iter().peekable());
        for offset in offsets {
            let own = &all.get(&offset).ok_or(format!("the model lacks offset {offset}"))?.record;
            let is_replaced = || all.range(offset + 1..end).any(|(_, it)| it.record.key() == own.key());
            match seen.next_if(|record| record.offset == offset) {
                Some(record) if record == own => {}
                Some(record) => return Err(format!("{record:?} differs from its original")),
                None if offset + 1 == end => return Err(format!("the last record, {offset}, is missing")),
                None if own.key().is_some() && (own.value().is_none() || is_replaced()) => {}
                None => return Err(format!("the record at offset {offset} is lost")),
            }
        }
        seen.next().map_or(Ok(()), |record| Err(format!("{record:?} is out of order")))
    }

    /// Checks that a reader of the whole log has the model's state.
    fn judge_state(&self, offsets: Range<u64>, seen: &[Record]) -> Result<(), String> {
        fn state<'a>(records: impl Iterator<Item = &'a Record>) -> BTreeMap<&'a [u8], &'a Record> {
            let mut last: BTreeMap<_, _> = records.filter_map(|it| Some((it.key()?, it))).collect();
            last.retain(|_, record| record.value().is_some());
            last
        }
        self.judge_first(offsets.start)?;
        self.judge(offsets.clone(), offsets.end, seen)?;
        let all = self.records.lock().unwrap();
        let (ours, theirs) = (state(all.range(offsets).map(|(_, it)| &it.record)), state(seen.iter()));
        (ours == theirs).then_some(()).ok_or(format!("a reader has {theirs:?}, not {ours:?}"))
    }

    /// Checks a batch as a Kafka consumer would, and returns its records.
    fn open(&self, term: u64, offsets: Range<u64>, bytes: &Bytes) -> Vec<Record> {
        let ((head, records), all) =
            (kafka::open(bytes, MOST_UNPACKED as u32).unwrap(), self.records.lock().unwrap());
        assert_eq!(head.join(Head::split(bytes).unwrap().1)[17..], bytes[17..]);
        let mut rest = &records[..];
        let record = |_| {
            let fields = Fields::take(&mut rest).unwrap();
            let own = &all[&(offsets.start + u64::try_from(fields.offset_delta).unwrap())];
            assert_eq!(
                (fields.key, fields.value, head.timestamp(&fields), term, head.is_log_append_time()),
                (
                    own.record.key(),
                    own.record.value(),
                    own.record.timestamp(),
                    own.term,
                    own.is_log_append_time
                )
            );
            own.record.clone()
        };
        let records: Vec<Record> = (0..head.count).map(record).collect();
        let last = offsets.start + u64::try_from(head.last_delta).unwrap();
        assert_eq!((records[records.len() - 1].offset, offsets.end, rest.len()), (last, last + 1, 0));
        assert_eq!(head.highest(), records.iter().map(Record::timestamp).max().unwrap());
        records
    }

    async fn read(&self, log: &ReplicatedLog, offset: u64, is_stored: bool) -> Result<Vec<Record>, Error> {
        let bytes = random() as usize % 3000;
        if !is_stored {
            return log.read_many(offset, bytes).await;
        }
        let parts = log
            .read_stored(Wanted {
                offset,
                end: u64::MAX,
                bytes,
                first_bytes: 1 << 20,
                knows_zstd: chance(2),
                epoch: None,
            })
            .await?;
        let group = log.group().await?;
        self.observe(&group, 0);
        let records = parts.into_iter().flat_map(|part| match part {
            Stored::Batch { term, offsets, bytes } => self.open(term, offsets, &bytes),
            Stored::Records { records, .. } => records,
            Stored::Complete { .. } => unreachable!(),
        });
        Ok(records.filter(|record| record.offset >= offset).collect())
    }

    /// Reads the whole log on one node, and judges that. Returns `false` if the log changed meanwhile.
    async fn scan(&self, log: &ReplicatedLog, history: &History) -> Result<bool, Error> {
        let group = log.group().await?;
        let now = || *group.applied.progress().borrow();
        // Only a copy that serves all the time is the one that the reads use.
        let version =
            || log.host().logs.serves(LOG).then(|| log.host().shared.map.get(LOG).map(|it| it.version));
        let Some(placed) = version() else { return Ok(false) };
        let (before, is_stored, time) = (now(), chance(2), (random() % 1000).cast_signed());
        self.observe(&group, 0);
        let (mut seen, mut next) = (Vec::<Record>::new(), before.first_offset);
        while next < before.next_offset {
            seen.extend(self.read(log, next, is_stored).await?);
            next = seen[seen.len() - 1].offset + 1;
        }
        seen.retain(|record| record.offset < before.next_offset);
        let is_same = || {
            (now().pass, now().first_offset, now().stopped) == (before.pass, before.first_offset, false)
                && version() == Some(placed)
        };
        if !is_same() || before.is_partial {
            return Ok(false);
        }
        self.judge_state(before.offsets(), &seen).unwrap_or_else(|why| history.fail(why));
        if let Some(expected) = seen.iter().find(|record| record.timestamp() >= Some(time)) {
            let found = log.find_by_time(time).await?;
            if is_same() && found.as_ref() != Some(expected) {
                history.fail(format!("the search for the time {time} finds {found:?}, not {expected:?}"));
            }
        }
        Ok(true)
    }
}

/// A Kafka batch with these timestamps, keys and values. Each record has one header.
pub(super) fn keyed_batch(codec: Codec, records: &[(i64, String, Option<String>)]) -> Bytes {
    let mut body = Vec::new();
    for ((time, key, value), delta) in records.iter().zip(0..) {
        let mut content = Vec::new();
        for (place, text) in [Some(key), value.as_ref(), Some(key), value.as_ref()].into_iter().enumerate() {
            content.extend((place == 2).then_some(2));
            put_varint(&mut content, text.map_or(-1, |text| text.len().try_into().unwrap()));
            content.extend(text.into_iter().flat_map(|text| text.bytes()));
        }
        put_fields(&mut body, *time, delta, &content);
    }
    let (count, max_timestamp) =
        (i32::try_from(records.len()).unwrap(), records.iter().map(|it| it.0).max().unwrap());
    let head = Head {
        attributes: codec as i16,
        last_delta: count - 1,
        count,
        max_timestamp,
        producer: -1,
        ..Head::default()
    };
    head.pack(&body).unwrap()
}

/// Observes a node, and lets its clock run.
pub(super) async fn observe(node: Weak<Node>, disk: SimDisk, model: Arc<Model>) {
    let Some(host) = node.upgrade().map(|node| node.host.clone()) else { return };
    let mut next = 0;
    loop {
        next = host.logs.running(LOG).map_or(next, |group| model.observe(&group, next));
        disk.set_now_millis(disk.now_millis() + 20);
        sleep(Duration::from_millis(20)).await;
    }
}

pub(super) fn start(log: &ReplicatedLog, model: &Arc<Model>, history: &Arc<History>, truncates: bool) {
    spawn(write(log.clone()));
    spawn(configure(log.clone(), model.clone(), truncates));
    spawn(follow(log.clone(), model.clone(), history.clone()));
    let (log, model, history) = (log.clone(), model.clone(), history.clone());
    spawn(async move {
        loop {
            sleep(between(50, sized(2000, 900))).await;
            model.scan(&log, &history).await.map_or_else(|error| excuse(&error, &history), drop);
        }
    });
}

/// Faults cause many errors, but not these.
fn excuse(error: &Error, history: &History) {
    if matches!(error, Error::Lost { .. } | Error::Compacted { .. })
        || error.to_string().ends_with("no survivors")
    {
        history.fail(error.to_string());
    }
}

async fn write(log: ReplicatedLog) {
    loop {
        sleep(between(5, sized(160, 80))).await;
        let record = |_| {
            let value = (!chance(5)).then(|| format!("{:x}", random()));
            ((random() % 1000).cast_signed(), format!("key {}", random() % KEYS), value)
        };
        let records: Vec<_> = (0..=random() % 4).map(record).collect();
        if chance(2) {
            let rules = Rules { is_log_append_time: chance(8), ..Rules::default() };
            let codec = if chance(2) { Codec::Uncompressed } else { Codec::ALL[random() as usize % 5] };
            drop(Batch::check(&keyed_batch(codec, &records), &rules).unwrap().send(&log, false).await);
        } else if chance(40) {
            drop(log.append("no key").await);
        } else {
            let mut messages = Messages::default();
            for (time, key, value) in &records {
                let value = value.as_ref().map(String::as_bytes);
                messages.push(
                    (*time > 50).then_some(*time),
                    Some(key.as_bytes()),
                    value,
                    &[(b"name", value)],
                );
            }
            drop(log.send(if chance(2) { messages.compressed() } else { messages }).await);
        }
    }
}

async fn configure(log: ReplicatedLog, model: Arc<Model>, truncates: bool) {
    loop {
        let policy = Compaction::new().delete_retention(between(0, 2000)).min_lag(between(0, 400));
        let policy = policy.min_dirty_ratio([0.0, 0.2, 0.5][random() as usize % 3]);
        let active = crate::kafka::ActiveSegment { millis: random() % 3000, bytes: random() % 20_000 };
        let policy = if chance(2) { active.add_to(policy) } else { policy };
        drop(log.set_compaction((!chance(8)).then_some(policy)).await);
        sleep(between(500, 6000)).await;
        if let (true, Ok(offsets)) = (truncates, log.offsets().await) {
            let offset = offsets.end.saturating_sub(random() % 200);
            model.truncated.fetch_max(offset, Ordering::Relaxed);
            drop(log.truncate_front(offset).await);
        }
    }
}

/// Follows the log, at times slowly, and begins again now and then.
async fn follow(log: ReplicatedLog, model: Arc<Model>, history: Arc<History>) {
    let (mut follower, mut next) = (log.follow(0), 0);
    loop {
        match follower.next().await {
            Ok(record) => {
                if let Ok(group) = log.host().logs.running(LOG) {
                    model.observe(&group, 0);
                }
                // The observers may not have seen the newest records yet.
                if record.offset > next || chance(8) {
                    sleep(between(25, 40)).await;
                    let offsets = next..record.offset + 1;
                    model
                        .judge(offsets, u64::MAX, std::slice::from_ref(&record))
                        .unwrap_or_else(|why| history.fail(why));
                }
                next = if chance(300) { 0 } else { record.offset + 1 };
            }
            Err(Error::OutOfRange { first, .. }) => {
                model.judge_first(first).unwrap_or_else(|why| history.fail(why));
                next = first;
            }
            Err(error) => {
                excuse(&error, &history);
                sleep(between(20, 100)).await;
            }
        }
        if next == 0 || chance(4) || log.offsets().await.is_ok_and(|offsets| offsets.start >= next) {
            follower.seek(next);
        }
    }
}

impl World {
    /// Waits for one more pass, and then reads the whole log on every node.
    pub(super) async fn judge_compaction(&self) {
        // For a leader whose clock has jumped back, all records are too young.
        self.align_clocks();
        let passes = |id| self.group(id).map_or(0, |group| group.applied.state().kept.passes);
        let before = (1..=self.plan.nodes).map(passes).max().unwrap();
        for (log, id) in self.logs().await.iter().zip(1..) {
            while log.host().logs.holds(LOG)
                && (passes(id) <= before || !matches!(self.model.scan(log, &self.history).await, Ok(true)))
            {
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
