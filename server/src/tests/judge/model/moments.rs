//! What a restored moment of the archive must have, and may have.
//!
//! Invariant: what clients were told before the moment is demanded. What they had sent by its end is allowed.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::transactions::Outcome;
use super::{Fate, Model, Sent};
use crate::tests::clients::batch::Record;
use crate::tests::judge::losses::{Numbers, Recovery};
use crate::tests::judge::{Verdict, violation};

impl Model {
    pub fn between(before: &Model, after: &Model) -> Model {
        let mut model = after.clone();
        for (number, sent) in model.sent.iter_mut().enumerate() {
            if before.sent.get(number).is_none_or(|earlier| earlier.fate != sent.fate) {
                sent.fate = Fate::Unknown;
            }
        }
        for (number, transaction) in model.transactions.iter_mut().enumerate() {
            let earlier = before.transactions.get(number).map(|earlier| earlier.outcome);
            if transaction.outcome == Outcome::Committed && earlier != Some(Outcome::Committed) {
                transaction.outcome = Outcome::Unknown;
            }
        }
        model
            .deletions
            .iter_mut()
            .for_each(|(id, is_done)| *is_done &= before.deletions.get(id) == Some(&true));
        for (rule, exists) in &mut model.rules {
            exists.take_if(|exists| before.rules.get(rule) != Some(&Some(*exists)));
        }
        model.shown.clear();
        // It names no loss.
        model.recoveries.push(Recovery::default());
        model
    }

    /// A restored node starts with the settings of `now`. So it creates topics that were declared later.
    pub fn adopt_settings(&mut self, now: &Model) {
        for (topic, cleanup, existing) in &now.declared[self.declared.len()..] {
            let at_the_moment = self.sent.iter().rfind(|sent| sent.topic == *topic).map(|sent| sent.id);
            self.declare(topic, *cleanup, at_the_moment.or(*existing));
        }
    }

    /// The records outside of transactions that are stored: since when a client knows that, and their places.
    pub fn acknowledged(&self) -> Vec<(Duration, String, i64)> {
        let acknowledged = |sent: &Sent| match sent.fate {
            Fate::Stored(at) if sent.transaction.is_none() => {
                Some((at.elapsed(), sent.partition.clone(), sent.offset?))
            }
            _ => None,
        };
        self.sent.iter().filter_map(acknowledged).collect()
    }

    /// This model, with a clock that stands at `millis`.
    pub fn at(&self, millis: u64) -> Model {
        Model { clock: Rc::new(Cell::new(millis)), ..self.clone() }
    }

    /// Judges a copy of the partition, which has offsets of its own. This is the model of its moment. A deleted
    /// topic is copied up to its end, so only the model of `now` knows all that the copy may have.
    pub fn judge_copy(&self, partition: &str, records: &[(i64, Record)], now: &Model) -> Verdict {
        let (mut present, mut last) = (Numbers::new(), None);
        for (_, record) in records {
            let sent = &now.sent[record.number];
            let is_hidden =
                sent.transaction.is_some_and(|it| now.transactions[it].outcome == Outcome::Hidden);
            let offset = sent.offset.filter(|_| sent.recovered.is_none());
            let is_misplaced = sent.partition != partition || offset.is_some() && offset <= last;
            if sent.record != *record || is_hidden || is_misplaced || !present.insert(record.number) {
                return violation(10, format!("the copy has {sent} changed, aborted, misplaced or twice"));
            }
            last = last.max(offset);
        }
        // The copy of a topic that was deleted right after the moment shows its end. So that counts too.
        let has_ended = |sent: &Sent| now.deletions.contains_key(&sent.id);
        let may_lack = |sent: &Sent| {
            let end = if has_ended(sent) { now } else { self };
            end.may_have_removed(&end.sent[sent.record.number]) || self.deletions.contains_key(&sent.id)
        };
        let mut stored = self
            .sent
            .iter()
            .filter(|sent| sent.partition == partition && matches!(sent.fate, Fate::Stored(_)));
        let lost = stored.find(|sent| !present.contains(&sent.record.number) && !may_lack(sent));
        lost.map_or(Ok(()), |sent| violation(10, format!("the copy lacks {sent}")))
    }

    /// Whether the record may be gone at the time of this model.
    fn may_have_removed(&self, sent: &Sent) -> bool {
        let replaces = |other: &Sent| {
            let is_later = other.record.number > sent.record.number || other.offset > sent.offset;
            other.partition == sent.partition && other.record.key == sent.record.key && is_later
        };
        let is_replaced = sent.record.value.is_none() || self.sent.iter().any(replaces);
        self.limits_reached(sent, self.clock.get()).is_allowed_by(sent.cleanup)
            || sent.cleanup.compacts && is_replaced
            || sent.offset < self.trims.get(&sent.partition).copied()
            || sent.recovered.is_some()
    }
}

#[test]
fn a_copy_may_lack_only_what_had_expired_at_its_moment() {
    use crate::tests::clients::admin::{Cleanup, RETENTION_MILLIS};
    use crate::tests::clients::connection::Partition;

    let by_age = Cleanup { by_age: true, ..Cleanup::default() };
    let partition = Partition {
        topic: "a".to_string(),
        id: Default::default(),
        index: 0,
        leader: String::new(),
        epoch: 0,
        replicas: Vec::new(),
    };
    let mut plain = Model::default();
    plain.allow("a", Cleanup::default());
    plain.send(&partition, "key".to_string(), Some(8));
    plain.acknowledge(0, 0);
    let mut limited = plain.clone();
    limited.allow("a", by_age);
    let now = limited.at(10 * RETENTION_MILLIS);
    let may_be_empty = |then: Model| then.judge_copy("a-0", &[], &now).is_ok();
    assert!(may_be_empty(limited.at(RETENTION_MILLIS)));
    assert!(!may_be_empty(limited.at(RETENTION_MILLIS / 2)));
    assert!(!may_be_empty(plain.at(RETENTION_MILLIS)));
}
