//! What producers were told about each transaction, and the checks of invariant 9.
//!
//! Invariant: any sign of a commit makes all records of the transaction count as acknowledged. So the checks
//! for lost records also find torn transactions.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{Fate, Model};
use crate::protocol::wire::Uuid;
use crate::tests::judge::{Verdict, violation};

/// A group, and the topic and the partition of an offset.
pub type Place = (char, Uuid, i32);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Outcome {
    /// No rightful producer has asked for its commit, or the answer was no.
    #[default]
    Hidden,
    Unknown,
    Committed,
}

#[derive(Debug, Clone, Default)]
pub struct Transaction {
    pub outcome: Outcome,
    /// The offset of each acknowledged record, by its number.
    pub records: BTreeMap<usize, i64>,
    /// Where it has stored its own number, as the metadata of an offset.
    pub offset: Option<Place>,
    pub(super) has_met_recovery: bool,
    /// Whether a recovery has said that it may be partial.
    pub(super) is_doubtful: bool,
    pub(super) has_loss: bool,
}

impl Model {
    pub fn begin(&mut self) -> usize {
        self.transactions.push(Transaction::default());
        self.transactions.len() - 1
    }

    pub fn include(&mut self, transaction: usize, record: usize) {
        self.sent[record].transaction = Some(transaction);
    }

    /// A client has seen `sign`.
    pub fn commit(&mut self, number: usize, sign: &str) -> Verdict {
        let transaction = &mut self.transactions[number];
        match std::mem::replace(&mut transaction.outcome, Outcome::Committed) {
            Outcome::Hidden => {
                return violation(9, format!("transaction {number} is open or aborted, but {sign}"));
            }
            Outcome::Committed => {}
            Outcome::Unknown => {
                for (record, offset) in &transaction.records {
                    let sent = &mut self.sent[*record];
                    (sent.offset, sent.fate) = (Some(*offset), Fate::Stored(Instant::now()));
                }
            }
        }
        Ok(())
    }

    /// All partitions were judged. `published` has the transaction of each offset, for all partitions.
    pub fn judge_transactions(&self, published: &BTreeMap<Place, Option<usize>>) -> Verdict {
        let is_due = |(_, it): &(_, &Transaction)| it.outcome == Outcome::Committed && !it.is_doubtful;
        for (number, transaction) in self.transactions.iter().enumerate().filter(is_due) {
            let place = transaction.offset.filter(|(_, topic, _)| !self.deletions.contains_key(topic));
            let last = place.and_then(|place| published.get(&place).copied());
            let has_output =
                transaction.records.keys().any(|it| matches!(self.sent[*it].fate, Fate::Stored(_)));
            if transaction.has_loss && (has_output || last == Some(Some(number))) {
                return violation(9, format!("transaction {number} is torn, and no command has said so"));
            }
            if (has_output || !transaction.has_met_recovery) && last.is_some_and(|last| last < Some(number)) {
                return violation(
                    9,
                    format!("transaction {number} is committed, but the offset is of {last:?}"),
                );
            }
        }
        Ok(())
    }
}
