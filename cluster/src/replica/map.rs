//! Where the placed logs are and who leads them, as far as this node knows.
//!
//! Invariant: the placements never go back, not even while the catalogue is copied again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::format::messages::inquiry::ByLog;
use crate::format::parts::placement::{Placement, Placements};
use crate::net::peers::Peers;
use crate::support::runtime::watch;

#[derive(Debug, Default)]
pub(crate) struct Map {
    pub(crate) placements: watch::Sender<Placements>,
    /// The index after the catalogue's entry that the placements are from.
    end: Mutex<u64>,
    /// For each node, this one too: the terms of the placed logs that it says it leads.
    leads: Mutex<BTreeMap<u64, ByLog>>,
    /// Whether the cluster comes from a recovery. A node knows that before it begins a log.
    is_recovered: AtomicBool,
}

impl Map {
    pub(crate) fn note_recovery(&self) {
        self.is_recovered.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_recovered(&self) -> bool {
        self.is_recovered.load(Ordering::Relaxed)
    }

    /// Takes over the placements of a catalogue. Returns whether they are new.
    pub(crate) fn learn(&self, placements: &Placements, end: u64) -> bool {
        let mut known = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = end > *known && !Arc::ptr_eq(placements, &self.placements.borrow());
        *known = end.max(*known);
        if is_new {
            let _ = self.placements.send_replace(placements.clone());
        }
        is_new
    }

    pub(crate) fn all(&self) -> Placements {
        self.placements.borrow().clone()
    }

    pub(crate) fn get(&self, key: &str) -> Option<Arc<Placement>> {
        self.placements.borrow().get(key).cloned()
    }

    /// The other nodes that may have entries of the log.
    pub(crate) fn others(&self, key: &str, peers: &Peers) -> BTreeSet<u64> {
        let others = peers.addresses.others();
        self.get(key).map(|placement| &others & &placement.holders).unwrap_or(others)
    }

    fn leads(&self) -> MutexGuard<'_, BTreeMap<u64, ByLog>> {
        self.leads.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn led_by(&self, raft: u64) -> ByLog {
        self.leads().get(&raft).cloned().unwrap_or_default()
    }

    /// Returns whether that is news.
    pub(crate) fn set_led_by(&self, raft: u64, terms: ByLog) -> bool {
        let mut leads = self.leads();
        let known = leads.entry(raft).or_default();
        std::mem::replace(known, terms) != *known
    }

    /// The raft id and the term of the newest leader that is not down.
    pub(crate) fn leader(&self, key: &str, peers: &Peers) -> Option<(u64, u64)> {
        let (placement, leads) = (self.get(key)?, self.leads());
        let claims = placement.holders.iter().filter_map(|raft| Some((*leads.get(raft)?.get(key)?, *raft)));
        claims.filter(|(_, raft)| !peers.pulses.is_down(*raft)).max().map(|(term, raft)| (raft, term))
    }
}
