//! Adds partitions and groups to a transaction. Any node can do that.
//!
//! Invariant: an enlistment leaves the head as it is. So the leaders of several partitions can enlist at
//! once, and none can after the decision.

use std::sync::Arc;

use futures_util::TryFutureExt;
use stonelog_cluster::Change;

use super::head::Instance;
use super::stored::{COMMITS, Enlistment, Target, Transaction, Values, head_key};
use super::{ATTEMPTS, check_room, refuse, unknown};
use crate::groups::group::Claim;
use crate::groups::stored::{pending_key, pending_prefix};
use crate::groups::{Coordinator, Offset};
use crate::protocol::codes::{self, Code};
use crate::registry::Registry;
use crate::support::limits::TRANSACTION_BYTES;
use crate::support::system::now_millis;

/// A producer that wants to write within its transaction.
pub struct Writer<'a> {
    pub registry: &'a Registry,
    pub id: &'a str,
    pub instance: Instance,
    /// In the classic protocol, a write only checks what an earlier request has enlisted.
    pub may_add: bool,
}

impl Writer<'_> {
    /// Returns the transaction, as it was at some moment during the call. Check it for each target.
    pub async fn enlist(&self, targets: &[Target]) -> Result<Transaction, Code> {
        self.change(targets, &[], |change| Ok(self.registry.log.change(change).map_err(unknown))).await
    }

    /// Stores offsets that count once the transaction commits. Call `Coordinator::enter` first.
    pub async fn add_offsets(
        &self,
        groups: &Arc<Coordinator>,
        claim: &Claim,
        offsets: &[Offset],
    ) -> Result<(), Code> {
        let group = [Target::Group(claim.group.clone())];
        let now = self.change(&group, offsets, |change| groups.commit_pending(claim, change)).await?;
        group
            .iter()
            .all(|group| now.enlisted.contains_key(group))
            .then_some(())
            .ok_or(codes::TRANSACTION_ABORTABLE)
    }

    async fn change<F: Future<Output = Result<bool, Code>>>(
        &self,
        targets: &[Target],
        offsets: &[Offset],
        store: impl Fn(Change) -> Result<F, Code>,
    ) -> Result<Transaction, Code> {
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                self.registry.catch_up().await.map_err(unknown)?;
            }
            let mut now = self.registry.transaction(self.id).map_err(unknown)?;
            match self.plan(&mut now, targets, offsets) {
                Ok(Some(change)) => {
                    if store(change)?.await? {
                        return Ok(now);
                    }
                }
                _ if attempt == 0 => {}
                unchanged => return unchanged.map(|_| now),
            }
        }
        Err(codes::CONCURRENT_TRANSACTIONS)
    }

    /// Adds the targets to `now`. Returns the change for that, if it needs one.
    fn plan(
        &self,
        now: &mut Transaction,
        targets: &[Target],
        offsets: &[Offset],
    ) -> Result<Option<Change>, Code> {
        let head = now.head.ok_or(codes::INVALID_PRODUCER_ID_MAPPING)?;
        head.check(self.instance)?;
        if now.decision().is_some() {
            return Err(codes::CONCURRENT_TRANSACTIONS);
        }
        let millis = now.started_millis().unwrap_or_else(now_millis);
        let (new, mut values) =
            (Enlistment { instance: head.instance, serial: head.serial(), millis }, Vec::new());
        for target in targets {
            let is_needed =
                if now.enlisted.contains_key(target) { !offsets.is_empty() } else { self.may_add };
            if !is_needed {
                continue;
            }
            now.enlisted.insert(target.clone(), new);
            values.push((target.enlisted_key(self.id), new.encode()));
            if let Target::Group(group) = target {
                let key = |offset: &Offset| pending_key(group, &offset.topic, offset.partition, &new.owner());
                values.extend(offsets.iter().map(|offset| (key(offset), offset.committed.encode())));
            }
        }
        if values.is_empty() {
            return Ok(None);
        }
        self.check_size(now, &new.owner(), size(&values))?;
        let mut change = Change::default().only_if(head_key(self.id), Some(head.encode()));
        // The first commit must find its counter, because it may not enlarge the registry.
        if self.registry.value(COMMITS).map_err(unknown)?.is_none() {
            change = change.only_if(COMMITS, None).set(COMMITS, Some(vec![0; 8]));
        }
        Ok(Some(values.into_iter().fold(change, |change, (key, value)| change.set(key, Some(value)))))
    }

    fn check_size(&self, now: &Transaction, owner: &str, more: usize) -> Result<(), Code> {
        let mut bytes = more;
        for target in now.enlisted.keys() {
            bytes += target.enlisted_key(self.id).len() + OVERHEAD;
            if let Target::Group(group) = target {
                let mut pending = self.registry.values(&pending_prefix(group)).map_err(unknown)?;
                pending.retain(|(key, _)| key.ends_with(owner));
                bytes += size(&pending);
            }
        }
        if bytes > TRANSACTION_BYTES {
            return Err(
                refuse(codes::POLICY_VIOLATION, "it has too many partitions and offsets. Split it").code
            );
        }
        check_room(self.registry, more)
    }
}

/// What the registry counts for a value, beside its name and its bytes.
const OVERHEAD: usize = 32;

fn size(values: &[(String, Vec<u8>)]) -> usize {
    values.iter().map(|(key, value)| key.len() + value.len() + OVERHEAD).sum()
}
