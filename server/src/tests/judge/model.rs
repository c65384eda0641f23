//! What clients were told about each record, topic and rule, and what may therefore be missing.
//!
//! Invariant: a request allows its effect from the moment at which it is sent. It demands its effect
//! only once it is answered.

mod moments;
mod retention;
pub mod transactions;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tokio::time::Instant;

use super::losses::{Copies, Numbers, Recovery};
use super::{Verdict, Violation, violation};
use crate::protocol::wire::Uuid;
use crate::tests::clients::admin::Cleanup;
use crate::tests::clients::batch::Record;
use crate::tests::clients::connection::{Content, Partition};
use retention::{Passed, Skew};
use transactions::{Outcome, Transaction};

pub type Shared = Rc<RefCell<Model>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    Alone,
    Group,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// No client knows whether it is stored.
    Unknown,
    /// A client was told at this time that it is stored.
    Stored(Instant),
    Gone,
}

#[derive(Debug, Clone)]
struct Sent {
    record: Record,
    topic: String,
    id: Uuid,
    partition: String,
    offset: Option<i64>,
    fate: Fate,
    transaction: Option<usize>,
    /// All that any config has allowed since it was sent.
    cleanup: Cleanup,
    /// Whether it may have been absent for a time, so that consumers may have passed it.
    may_be_passed: bool,
    /// The time of day at which it was first sent.
    sent_millis: u64,
    /// Set once its partition has begun beyond it. A repair can lower the first offset again.
    passed: Option<Passed>,
    /// When its producer has last repeated it, and when it has first met a recovery.
    repeated: Option<Instant>,
    recovered: Option<Instant>,
    readers: BTreeSet<Reader>,
}

#[derive(Clone, Default)]
pub struct Model {
    /// The time of day, in milliseconds.
    clock: Rc<Cell<u64>>,
    skews: Vec<Skew>,
    sent: Vec<Sent>,
    pub transactions: Vec<Transaction>,
    /// All that was ever asked of each topic. A recovery can bring any of it back.
    asked: BTreeMap<String, Cleanup>,
    /// For the partitions that have had time to follow their topic: its name, and what they may do since.
    shown: BTreeMap<(Uuid, i32), (String, Cleanup)>,
    /// What the settings have declared for each topic, with the id that the topic had then.
    declared: Vec<(String, Cleanup, Option<Uuid>)>,
    /// The highest offset of DeleteRecords for each partition.
    trims: BTreeMap<String, i64>,
    /// The topics that a client wanted to delete, each with whether it must be gone.
    deletions: BTreeMap<Uuid, bool>,
    /// Whether each rule exists, if that is known.
    pub rules: BTreeMap<String, Option<bool>>,
    /// The logs of failed creations whose nodes did not run. Nobody could check that they are empty, so they stay.
    pub leftovers: BTreeSet<String>,
    /// The records in an entry that a fault has destroyed on some disk.
    pub damaged: Numbers,
    /// Those since all partitions were last judged.
    pub recoveries: Vec<Recovery>,
    earlier: Vec<Recovery>,
    /// The first one that a client has met.
    pub violation: Option<Violation>,
}

/// What clients do and hear.
impl Model {
    pub fn new(clock: Rc<Cell<u64>>) -> Model {
        Model { clock, ..Model::default() }
    }

    pub fn count(&self) -> usize {
        self.sent.len()
    }

    /// The offset below which a repair has said that replaced records of this partition may be back.
    pub fn uncompacted(&self, name: &str) -> i64 {
        let all = self.earlier.iter().chain(&self.recoveries);
        all.filter_map(|recovery| recovery.partitions.get(name)?.uncompacted).max().unwrap_or(0)
    }

    pub fn has_cleanup(&self) -> bool {
        let declared = self.declared.iter().map(|(_, cleanup, _)| cleanup);
        self.asked.values().chain(declared).any(|cleanup| *cleanup != Cleanup::default())
    }

    /// The settings count only for a topic that a node creates, and never for the `existing` one.
    pub fn declare(&mut self, topic: &str, cleanup: Cleanup, existing: Option<Uuid>) {
        self.asked.entry(topic.to_string()).or_default();
        self.declared.push((topic.to_string(), cleanup, existing));
    }

    /// All that a client or the settings have ever asked of this topic.
    fn ever_asked(&self, topic: &str, id: Uuid) -> Cleanup {
        let declared =
            self.declared.iter().filter(|(name, _, existing)| name == topic && *existing != Some(id));
        declared.fold(self.asked[topic], |all, (_, cleanup, _)| all.or(*cleanup))
    }

    pub fn send(&mut self, to: &Partition, key: String, length: Option<usize>) -> Record {
        let number = self.count();
        let value = length.map(|length| format!("{number:-<length$}").into_bytes());
        let record = Record { number, key: key.into_bytes(), value };
        let shown = self.shown.get(&(to.id, to.index)).map(|(_, cleanup)| *cleanup);
        let cleanup = shown.unwrap_or_else(|| self.ever_asked(&to.topic, to.id));
        self.sent.push(Sent {
            record: record.clone(),
            topic: to.topic.clone(),
            id: to.id,
            partition: to.name(),
            offset: None,
            fate: Fate::Unknown,
            transaction: None,
            cleanup,
            may_be_passed: false,
            sent_millis: self.clock.get(),
            passed: None,
            repeated: None,
            recovered: None,
            readers: BTreeSet::new(),
        });
        record
    }

    pub fn repeat(&mut self, number: usize) {
        self.sent[number].repeated = Some(Instant::now());
    }

    /// Leaves out the copies of failed attempts: only a repetition after the time `taken` was acknowledged.
    pub fn unless_repeated(&self, mut copies: Copies, taken: Instant) -> Copies {
        let is_later = |sent: &Sent| {
            sent.repeated > Some(taken) && !matches!(sent.fate, Fate::Stored(at) if at <= taken)
        };
        copies.retain(|(number, _)| !is_later(&self.sent[*number]));
        copies
    }

    /// A producer can repeat a batch whose first copy a consumer has read, and a recovery has lost.
    pub fn acknowledge(&mut self, number: usize, offset: i64) {
        let Sent { fate, offset: known, .. } = self.sent[number];
        if fate == Fate::Gone && known == Some(offset) {
            return;
        }
        if fate == Fate::Gone {
            self.sent[number].fate = Fate::Unknown;
        }
        let seen = self.see(offset, &self.sent[number].record.clone());
        self.violation = self.violation.take().or(seen.err());
    }

    pub fn deliver(&mut self, reader: Reader, offset: i64, record: &Record) {
        self.sent[record.number].readers.insert(reader);
        // The fetch may have begun before the deletion.
        if self.sent[record.number].fate != Fate::Gone {
            let seen = self.see(offset, record);
            self.violation = self.violation.take().or(seen.err());
        }
    }

    fn see(&mut self, offset: i64, record: &Record) -> Verdict {
        if let Sent { transaction: Some(transaction), partition, .. } = &self.sent[record.number] {
            self.commit(*transaction, &format!("{partition} shows it at offset {offset}"))?;
        }
        let sent = &self.sent[record.number];
        match sent.fate {
            _ if sent.record != *record => return violation(1, format!("{sent} has changed to {record:?}")),
            // Its producer has brought it back, and it can get its old offset by chance.
            Fate::Gone if sent.recovered.is_some() && sent.repeated > sent.recovered => {}
            Fate::Gone if sent.offset == Some(offset) => {
                return violation(3, format!("{sent} was gone, and is back"));
            }
            Fate::Stored(_) if sent.offset == Some(offset) => return Ok(()),
            Fate::Stored(_) if self.may_be_stored_twice(sent) => {}
            Fate::Stored(_) if !self.deletions.contains_key(&sent.id) && self.loss(sent, true).is_err() => {
                return violation(1, format!("{sent} is also at offset {offset}"));
            }
            _ => {}
        }
        let sent = &mut self.sent[record.number];
        sent.offset = Some(offset);
        sent.fate = Fate::Stored(Instant::now());
        sent.passed = None;
        Ok(())
    }

    pub fn allow(&mut self, topic: &str, more: Cleanup) {
        let sent = self.sent.iter_mut().filter(|sent| sent.topic == topic).map(|sent| &mut sent.cleanup);
        let shown = self.shown.values_mut().filter(|(name, _)| name == topic).map(|(_, cleanup)| cleanup);
        for cleanup in sent.chain(shown).chain([self.asked.entry(topic.to_string()).or_default()]) {
            *cleanup = cleanup.or(more);
        }
    }

    /// From now on, the partition may do to new records only what its topic shows.
    pub fn show(&mut self, partition: &Partition, cleanup: Cleanup) -> Verdict {
        let Partition { topic, id, index, .. } = partition;
        let asked = self.ever_asked(topic, *id);
        if asked.or(cleanup) != asked {
            return violation(
                4,
                format!("topic {topic} shows {cleanup:?}, but only {asked:?} was asked of it"),
            );
        }
        // A recovery can bring an earlier config back, or give the topic another id.
        for sent in self.sent.iter_mut().filter(|sent| sent.topic == *topic) {
            sent.cleanup = sent.cleanup.or(cleanup);
        }
        self.shown.insert((*id, *index), (topic.clone(), cleanup));
        Ok(())
    }

    /// The partition has no majority, so it may have missed a change.
    pub fn doubt(&mut self, partition: &Partition, from: usize) {
        self.shown.remove(&(partition.id, partition.index));
        let asked = self.ever_asked(&partition.topic, partition.id);
        for sent in self.sent[from..].iter_mut().filter(|sent| sent.partition == partition.name()) {
            sent.cleanup = asked;
        }
    }

    pub fn trim(&mut self, partition: &Partition, offset: i64, is_done: bool) {
        let highest = self.trims.entry(partition.name()).or_default();
        *highest = offset.max(*highest);
        let is_below = |sent: &&mut Sent| {
            sent.partition == partition.name() && sent.offset.is_some_and(|own| own < offset)
        };
        self.sent
            .iter_mut()
            .filter(is_below)
            .filter(|sent| is_done && sent.id == partition.id)
            .for_each(|sent| sent.fate = Fate::Gone);
    }

    pub fn delete(&mut self, id: Uuid, is_done: bool) {
        *self.deletions.entry(id).or_default() |= is_done;
        self.sent
            .iter_mut()
            .filter(|sent| is_done && sent.id == id && sent.offset.is_some())
            .for_each(|sent| sent.fate = Fate::Gone);
    }

    pub fn stored_before(&self, time: Instant) -> Numbers {
        (0..self.count())
            .filter(|number| matches!(self.sent[*number].fate, Fate::Stored(at) if at < time))
            .collect()
    }

    /// What a recovery names may also come back.
    pub fn recover(&mut self, recovery: Recovery) {
        for sent in &mut self.sent {
            let is_named = recovery.names_topics || recovery.partitions.contains_key(&sent.partition);
            let is_plain = sent.cleanup == Cleanup::default() && !self.trims.contains_key(&sent.partition);
            sent.may_be_passed |= !is_plain || !matches!(sent.fate, Fate::Stored(_));
            sent.recovered.get_or_insert(Instant::now());
            if sent.fate == Fate::Gone && is_named {
                sent.fate = Fate::Unknown;
            }
        }
        self.deletions.values_mut().for_each(|is_done| *is_done &= !recovery.names_topics);
        for exists in self.rules.values_mut() {
            exists.take_if(|exists| recovery.names_rules || (*exists && recovery.names_topics));
        }
        for transaction in &mut self.transactions {
            (transaction.has_met_recovery, transaction.has_loss) = (true, false);
            transaction.is_doubtful |= recovery.names_transactions;
        }
        self.shown.clear();
        let sent_before = self.count();
        self.recoveries.push(Recovery { concerns: (0..sent_before).collect(), sent_before, ..recovery });
    }

    /// All partitions were judged. But a producer may yet learn the offset of a batch whose loss was named.
    pub fn close_recoveries(&mut self) {
        self.earlier.append(&mut self.recoveries);
        for recovery in &mut self.earlier {
            recovery.concerns.retain(|number| self.sent[*number].offset.is_none());
        }
    }
}

/// The checks.
impl Model {
    /// Whether a clock that was ahead has set this leader epoch, and a recovery may have lost it. The manual
    /// then asks for a restart of the client.
    pub fn may_have_lost_future_epoch(&self, epoch: i32) -> bool {
        const START_OF_2026: u64 = 1_767_225_600;
        /// This is more than the elections of a run, and less than any error of a clock.
        const MARGIN_SECONDS: u64 = 1800;
        let true_epoch = (self.clock.get() / 1000).saturating_sub(START_OF_2026);
        let is_ahead = u64::try_from(epoch).is_ok_and(|epoch| epoch > true_epoch + MARGIN_SECONDS);
        let has_recovered = !self.recoveries.is_empty() || !self.earlier.is_empty();
        is_ahead && has_recovered
    }

    /// Judges the partitions that the cluster does not list, and the topics that it does.
    pub fn judge_list(&mut self, all: &[Partition]) -> Verdict {
        if let Some(back) = all.iter().find(|partition| self.deletions.get(&partition.id) == Some(&true)) {
            return violation(3, format!("the deleted topic {} is back", back.topic));
        }
        let mut absent: BTreeSet<String> = self.sent.iter().map(|sent| sent.partition.clone()).collect();
        absent.retain(|name| all.iter().all(|partition| partition.name() != *name));
        absent.iter().try_for_each(|name| self.judge(name, None, &Content::default()))
    }

    /// No client may be writing to the partition.
    pub fn judge(&mut self, partition: &str, id: Option<Uuid>, content: &Content) -> Verdict {
        let mut present = Numbers::new();
        for (offset, record) in &content.records {
            if record.number >= self.count() {
                return violation(1, format!("{partition} has {record:?}, which was not sent yet"));
            }
            if self.sent[record.number].partition != partition || !present.insert(record.number) {
                return violation(
                    1,
                    format!("{} is also in {partition} at {offset}", self.sent[record.number]),
                );
            }
            self.see(*offset, record)?;
            // A recovery can give a topic another id.
            self.sent[record.number].id = id.unwrap();
        }
        self.show_start(partition, content.start);
        let is_missing = |sent: &&Sent| {
            sent.partition == partition
                && matches!(sent.fate, Fate::Stored(_))
                && !present.contains(&sent.record.number)
                && content.held.is_none_or(|held| sent.offset < Some(held))
        };
        let missing: Vec<usize> =
            self.sent.iter().filter(is_missing).map(|sent| sent.record.number).collect();
        for number in missing {
            let sent = &self.sent[number];
            let is_trimmed = sent.offset < self.trims.get(partition).copied();
            let has_expired =
                sent.passed.is_some_and(|passed| is_trimmed || passed.is_allowed_by(sent.cleanup));
            let is_deleted =
                self.deletions.contains_key(&sent.id) && (id != Some(sent.id) || !self.recoveries.is_empty());
            if !(has_expired || is_deleted || sent.cleanup.compacts && self.is_replaced(sent, content)) {
                self.loss(sent, id == Some(sent.id)).map_err(|lost| self.explain(sent, content, lost))?;
                sent.transaction.into_iter().for_each(|number| self.transactions[number].has_loss = true);
            }
            self.sent[number].fate = Fate::Gone;
        }
        Ok(())
    }

    /// Whether compaction has a reason to remove the record.
    fn is_replaced(&self, old: &Sent, content: &Content) -> bool {
        let is_later = |other: &Sent| other.record.number > old.record.number || other.offset > old.offset;
        let has_key = |other: &&Sent| other.partition == old.partition && other.record.key == old.record.key;
        // A pass drops a tombstone together with the older values. A repair can bring only those back.
        let uncompacted = self.uncompacted(&old.partition);
        let mut compacted = content.records.iter().filter(|(offset, _)| *offset >= uncompacted);
        let hides_older =
            compacted.any(|(offset, other)| other.key == old.record.key && Some(*offset) < old.offset);
        let may_count = |other: &&Sent| {
            other.transaction.is_none_or(|it| self.transactions[it].outcome != Outcome::Hidden)
        };
        self.sent.iter().filter(has_key).filter(may_count).any(is_later)
            || (old.record.value.is_none() && !hides_older)
    }

    /// A record that is gone as an earlier config would have it breaks another invariant than a loss.
    fn explain(&self, sent: &Sent, content: &Content, lost: Violation) -> Violation {
        let asked = self.ever_asked(&sent.topic, sent.id);
        let fits = sent.passed.is_some_and(|passed| passed.is_allowed_by(asked))
            || asked.compacts && self.is_replaced(sent, content);
        match lost.invariant == 1 && fits {
            true => Violation {
                invariant: 4,
                why: format!("{sent} is gone, but its topic shows {:?}", sent.cleanup),
            },
            false => lost,
        }
    }

    /// Whether the record's producer has retried it after a repair that has warned of that.
    fn may_be_stored_twice(&self, sent: &Sent) -> bool {
        let has_warned = |recovery: &Recovery| {
            let named = recovery.partitions.get(&sent.partition);
            sent.record.number < recovery.sent_before && named.is_some_and(|named| named.may_repeat)
        };
        let is_retried = sent.recovered.is_some() && sent.repeated > sent.recovered;
        is_retried && self.recoveries.iter().chain(&self.earlier).any(has_warned)
    }

    /// Fails unless a recovery has named the loss of the record, and could not avoid it.
    fn loss(&self, sent: &Sent, has_topic: bool) -> Verdict {
        let (number, mut verdict) = (sent.record.number, violation(1, format!("{sent} is lost")));
        for recovery in self.recoveries.iter().chain(&self.earlier).filter(|it| it.concerns.contains(&number))
        {
            let named = recovery.partitions.get(&sent.partition).unwrap_or(&recovery.others);
            let is_listed = named.offsets.iter().any(|offsets| offsets.contains(&sent.offset.unwrap()));
            let is_beyond = named.from.is_some() && sent.offset >= named.from;
            let (is_damaged, copy) = (self.damaged.contains(&number), (number, sent.offset.unwrap()));
            let is_aborted = sent.transaction.and(named.aborted).is_some() && sent.offset >= named.aborted;
            let why = match () {
                () if is_aborted && (recovery.names_transactions || !recovery.promised.contains(&number)) => {
                    return Ok(());
                }
                () if is_listed && (is_damaged || !recovery.intact_here.contains(&copy)) => return Ok(()),
                () if !(is_listed
                    || is_beyond
                    || named.is_given_up
                    || recovery.names_topics && !has_topic) =>
                {
                    continue;
                }
                () if recovery.intact_anywhere.contains(&copy) => "it was intact on a disk",
                () if recovery.promised.contains(&number) && !named.is_given_up => {
                    "it is older than the backups"
                }
                () => return Ok(()),
            };
            verdict = violation(2, format!("{sent} is lost, although {why}"));
        }
        verdict
    }

    /// The reader has read all partitions to their ends, and then they were judged.
    pub fn judge_reader(&self, reader: Reader) -> Verdict {
        let is_due = |sent: &&Sent| matches!(sent.fate, Fate::Stored(_)) && !sent.may_be_passed;
        match (self.sent.iter().filter(is_due).find(|sent| !sent.readers.contains(&reader)), reader) {
            (None, _) => Ok(()),
            (Some(sent), Reader::Alone) => violation(7, format!("a consumer has skipped {sent}")),
            (Some(sent), Reader::Group) => violation(8, format!("the group has skipped {sent}")),
        }
    }

    pub fn judge_rules(&mut self, working: &BTreeSet<String>) -> Verdict {
        for (rule, exists) in &mut self.rules {
            match (exists.replace(working.contains(rule)), working.contains(rule)) {
                (Some(false), true) => return violation(3, format!("the revoked rule {rule} is back")),
                (Some(true), false) => return violation(1, format!("the rule {rule} is lost")),
                _ => {}
            }
        }
        Ok(())
    }

    /// A hash of all offsets, and of what each reader has got.
    pub fn digest(&self) -> u32 {
        crc32c::crc32c(
            format!("{:?}", Vec::from_iter(self.sent.iter().map(|sent| (sent.offset, &sent.readers))))
                .as_bytes(),
        )
    }
}

impl std::fmt::Display for Sent {
    fn fmt(&self, out: &mut std::fmt::Formatter) -> std::fmt::Result {
        let Sent { record: Record { number, key, value }, partition, offset, .. } = self;
        let (kind, key) = (if value.is_some() { "record" } else { "tombstone" }, key.escape_ascii());
        write!(out, "{kind} {number} (key {key}, offset {} of {partition})", offset.unwrap_or(-1))
    }
}
