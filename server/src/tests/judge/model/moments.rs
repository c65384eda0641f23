//! What a restored moment of the archive must have, and may have.
//!
//! Invariant: what clients were told before the moment is demanded. What they had sent by its end is allowed.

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

    /// Judges a copy of the partition, which has offsets of its own. A deleted topic is copied up to its
    /// end, so only the model of `now` knows all that it may have.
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
        let is_replaced = |sent: &Sent| {
            let is_later =
                |other: &Sent| other.record.number > sent.record.number || other.offset > sent.offset;
            sent.record.value.is_none()
                || now
                    .sent
                    .iter()
                    .any(|it| it.partition == partition && it.record.key == sent.record.key && is_later(it))
        };
        let may_lack = |sent: &Sent| {
            let cleanup = now.sent[sent.record.number].cleanup;
            cleanup.expires()
                || cleanup.compacts && is_replaced(sent)
                || sent.offset < now.trims.get(partition).copied()
                || sent.recovered.is_some()
                || self.deletions.contains_key(&sent.id)
        };
        let mut stored = self
            .sent
            .iter()
            .filter(|sent| sent.partition == partition && matches!(sent.fate, Fate::Stored(_)));
        let lost = stored.find(|sent| !present.contains(&sent.record.number) && !may_lack(sent));
        lost.map_or(Ok(()), |sent| violation(10, format!("the copy lacks {sent}")))
    }
}
