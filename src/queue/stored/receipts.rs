//! The receipts of a shared queue, which prove that a call has taken effect. All functions are pure.
//!
//! Invariant: each slot of a client has at most one, that of its last call.

use std::collections::{BTreeMap, BTreeSet};

use super::record::{Caller, Receipt};
use crate::support::mutant::{self, Mutant};

#[derive(Debug, Default)]
pub(crate) struct Receipts {
    by_client_and_slot: BTreeMap<(u32, u8), Receipt>,
}

impl Receipts {
    pub(crate) fn all(&self) -> impl ExactSizeIterator<Item = Receipt> {
        self.by_client_and_slot.values().copied()
    }

    /// The result of a call that has already taken effect.
    pub(crate) fn result_of(&self, caller: Caller) -> Option<u64> {
        let receipt = self.by_client_and_slot.get(&(caller.client, caller.slot))?;
        (receipt.caller == caller && !mutant::on(Mutant::QueueReceiptIgnored)).then_some(receipt.result)
    }

    pub(super) fn keep(&mut self, receipt: &Receipt) {
        self.by_client_and_slot.insert((receipt.caller.client, receipt.caller.slot), *receipt);
    }

    /// Returns whether there was one.
    pub(crate) fn forget(&mut self, client: u32, slot: u8) -> bool {
        self.by_client_and_slot.remove(&(client, slot)).is_some()
    }

    pub(crate) fn keep_only(&mut self, living: &BTreeSet<u32>) {
        self.by_client_and_slot.retain(|(client, _), _| living.contains(client));
    }
}
