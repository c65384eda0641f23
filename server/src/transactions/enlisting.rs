//! Adds partitions and groups to a transaction. Any node can do that.
//!
//! Invariant: an enlistment needs the metadata unchanged, and leaves it as it is. So the leaders of several
//! partitions can enlist at once, and none can after the decision.

use std::sync::Arc;

use futures_util::TryFutureExt;
use stonelog_cluster::Change;

use super::metadata::ProducerIdAndEpoch;
use super::refusals::{ATTEMPTS, ask_again, check_disk, refuse};
use super::stored::{COMMITS, Enlistment, Target, Transaction, Values, metadata_key, set_last_commit};
use crate::budgets::Claimant;
use crate::groups::classic::Claim;
use crate::groups::stored::{pending_key, pending_prefix};
use crate::groups::{Coordinator, Offset};
use crate::protocol::codes::{self, Code};
use crate::registry::Registry;
use crate::registry::room::Kind;
use crate::support::limits::TRANSACTION_BYTES;

/// What the registry counts for a value, beside its name and its bytes.
const OVERHEAD: usize = 32;

fn size_of(values: &[(String, Vec<u8>)]) -> usize {
    values.iter().map(|(key, value)| key.len() + value.len() + OVERHEAD).sum()
}

/// A producer that wants to write within its transaction.
pub struct Writer<'a> {
    pub registry: &'a Registry,
    pub id: &'a str,
    pub producer: ProducerIdAndEpoch,
    /// In the classic protocol, a write only checks what an earlier request has enlisted.
    pub may_add: bool,
}

impl Writer<'_> {
    /// Returns the transaction, as it was at some moment during the call. Check it for each target.
    pub async fn enlist(&self, targets: &[Target]) -> Result<Transaction, Code> {
        let store = |change| Ok(self.registry.log.change(change).map_err(ask_again));
        self.add(targets, &[], store).await
    }

    /// Stores offsets that count once the transaction commits. Call `Coordinator::enter` first.
    pub async fn add_offsets(
        &self,
        groups: &Arc<Coordinator>,
        claim: &Claim,
        offsets: &[Offset],
    ) -> Result<(), Code> {
        let group = Target::Group(claim.group.clone());
        // The group's coordinator stores the change, because it must check the member in the same step.
        let store = |change| groups.commit_pending(claim, offsets, change);
        let transaction = self.add(std::slice::from_ref(&group), offsets, store).await?;
        if !transaction.enlisted.contains_key(&group) {
            return Err(codes::TRANSACTION_ABORTABLE);
        }
        Ok(())
    }

    /// `store` queues a change. Its future says whether the conditions have held.
    async fn add<F: Future<Output = Result<bool, Code>>>(
        &self,
        targets: &[Target],
        offsets: &[Offset],
        store: impl Fn(Change) -> Result<F, Code>,
    ) -> Result<Transaction, Code> {
        for attempt in 0..ATTEMPTS {
            // The first attempt saves this round trip. Its change fails if the copy was stale.
            let is_current = attempt > 0;
            if is_current {
                self.registry.catch_up().await.map_err(ask_again)?;
            }
            let mut transaction = self.registry.transaction(self.id).map_err(ask_again)?;
            let change = match self.plan(&mut transaction, targets, offsets) {
                Ok(Some(change)) => change,
                // No change would show that the copy is stale.
                _ if !is_current => continue,
                Ok(None) => return Ok(transaction),
                Err(code) => return Err(code),
            };
            let is_stored = store(change)?.await?;
            if is_stored {
                return Ok(transaction);
            }
        }
        Err(codes::CONCURRENT_TRANSACTIONS)
    }

    /// Adds the targets to `transaction`. Returns the change for that, if it needs one.
    fn plan(
        &self,
        transaction: &mut Transaction,
        targets: &[Target],
        offsets: &[Offset],
    ) -> Result<Option<Change>, Code> {
        let metadata = transaction.metadata.ok_or(codes::INVALID_PRODUCER_ID_MAPPING)?;
        metadata.check(self.producer)?;
        if transaction.decision().is_some() {
            return Err(codes::CONCURRENT_TRANSACTIONS);
        }
        let enlistment = Enlistment {
            producer: metadata.producer,
            serial: metadata.open_serial(),
            started_millis: transaction.started_millis().unwrap_or_else(|| self.registry.now_millis()),
        };
        let mut values = Vec::new();
        for target in targets {
            // New offsets write the enlistment again, so that they share its condition.
            let is_needed =
                if transaction.enlisted.contains_key(target) { !offsets.is_empty() } else { self.may_add };
            if is_needed {
                transaction.enlisted.insert(target.clone(), enlistment);
                values.extend(self.values_for(target, &enlistment, offsets));
            }
        }
        if values.is_empty() {
            return Ok(None);
        }
        debug_assert!(transaction.is_open() && transaction.decision().is_none());
        self.check_size(transaction, &enlistment.owner(), size_of(&values))?;

        let mut change = Change::default().only_if(metadata_key(self.id), Some(metadata.encode()));
        // The first commit must find its counter, because it may not enlarge the registry.
        if self.registry.value(COMMITS).map_err(ask_again)?.is_none() {
            change = set_last_commit(change.only_if(COMMITS, None), 0);
        }
        for (key, value) in values {
            change = change.set(key, Some(value));
        }
        Ok(Some(change))
    }

    fn values_for(
        &self,
        target: &Target,
        enlistment: &Enlistment,
        offsets: &[Offset],
    ) -> Vec<(String, Vec<u8>)> {
        let mut values = vec![(target.enlisted_key(self.id), enlistment.encode())];
        if let Target::Group(group) = target {
            for offset in offsets {
                let key = pending_key(group, &offset.topic, offset.partition, &enlistment.owner());
                values.push((key, offset.committed.encode()));
            }
        }
        values
    }

    /// One change completes the whole transaction, so it must fit into one entry.
    fn check_size(&self, transaction: &Transaction, owner: &str, more_bytes: usize) -> Result<(), Code> {
        let mut bytes = more_bytes;
        for target in transaction.enlisted.keys() {
            bytes += target.enlisted_key(self.id).len() + OVERHEAD;
            if let Target::Group(group) = target {
                let mut pending = self.registry.values(&pending_prefix(group)).map_err(ask_again)?;
                pending.retain(|(key, _)| key.ends_with(owner));
                bytes += size_of(&pending);
            }
        }
        if bytes > TRANSACTION_BYTES {
            return Err(
                refuse(codes::POLICY_VIOLATION, "it has too many partitions and offsets. Split it").code
            );
        }
        check_disk(self.registry)?;
        let has_committed = transaction.metadata.is_some_and(|metadata| metadata.commit_number > 0);
        let claimant = if has_committed { Claimant::Running } else { Claimant::Newcomer };
        let fill = self.registry.fill(Kind::Transactions)?;
        self.registry.admit(fill.plus(more_bytes), self.id, || Some(claimant))
    }
}
