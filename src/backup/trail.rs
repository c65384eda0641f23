//! Decides which backups of continuous shipping stay. Most rounds make the one before redundant.
//!
//! Invariant: a backup is discarded only if the last kept backup and the new one together hold all
//! its records in the same files, and can be restored to all its points.

use super::kind::Kind;
use super::part::parts;
use super::points::{first_end, first_with_state};
use super::vault::Vault;
use crate::manifest::catalog::Catalog;
use crate::support::mutant::{self, Mutant};

/// Shipping keeps one backup for each period of this length.
const KEEP_EVERY_MILLIS: u64 = 60 * 60 * 1000;

/// What shipping remembers between its rounds. All fields are 0 before the first backup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Trail {
    /// The newest backup after the last round.
    pub(super) newest: u64,
    /// The newest backup that stays, and its time.
    pub(super) kept: u64,
    kept_millis: u64,
    /// Backup `kept` has the log's records below this offset.
    kept_end: u64,
    /// Whether backup `kept` has the program's state.
    kept_has_state: bool,
    kept_epoch: u64,
}

impl Trail {
    pub(super) fn keeping(number: u64, catalog: &Catalog) -> Trail {
        let (kept_millis, kept_end) = (catalog.made_millis, catalog.durable_end());
        let (kept_has_state, kept_epoch) =
            (first_with_state(catalog).is_some(), catalog.state.history.current().id);
        Trail { newest: number, kept: number, kept_millis, kept_end, kept_has_state, kept_epoch }
    }

    /// Returns the trail for a new round. If another process has saved or pruned, the newest backup
    /// stays.
    pub(super) fn resume(self, newest: Option<&(u64, Catalog)>, numbers: &[u64]) -> Trail {
        match newest {
            Some((number, _)) if *number == self.newest && numbers.contains(&self.kept) => self,
            Some((number, catalog)) => Trail::keeping(*number, catalog),
            None => Trail::default(),
        }
    }

    /// Whether a backup of this time may be discarded later.
    pub(super) fn is_passing(&self, millis: u64) -> bool {
        self.kept > 0 && millis.abs_diff(self.kept_millis) < KEEP_EVERY_MILLIS
    }

    /// Discards the backup `old` if `new` has made it redundant, and otherwise keeps it.
    /// `is_superset` says that `new` has all records of `old` from the new front on.
    pub(super) fn advance(
        self,
        vault: &mut dyn Vault,
        (old_number, old): &(u64, Catalog),
        (number, new): (u64, &Catalog),
        is_superset: bool,
        kind: Kind,
    ) -> Trail {
        let has_records = new.state.front <= old.state.front.max(self.kept_end);
        // A new epoch at the front could be a reset, which no restore crosses.
        let is_joined = self.kept_has_state
            && new.state.front <= self.kept_end
            && new
                .state
                .history
                .holds_to(self.kept_epoch)
                .is_some_and(|end| new.state.front < end && self.kept_end <= end);
        let has_points = is_joined
            || first_end(old, kind).is_none_or(|first| first_end(new, kind).is_some_and(|it| it <= first));
        let is_covered = has_records && (has_points || mutant::on(Mutant::BackupPointLost))
            || mutant::on(Mutant::BackupRoundLost);
        let kept = if *old_number == self.kept {
            self
        } else if is_superset && is_covered {
            if let Err(error) = vault.discard(*old_number, old, new) {
                tracing::warn!(%error, "a redundant backup could not be deleted. A prune will delete it");
            }
            self
        } else {
            Trail::keeping(*old_number, old)
        };
        if !self.is_passing(new.made_millis) {
            return Trail::keeping(number, new);
        }
        // After a truncation, the kept backup has other records at the offsets of the new ones. After a
        // recovery, it has them in another file. No round reads that file, so it may be damaged.
        let stands_in = is_superset && !has_second_copy(new, old);
        Trail { newest: number, kept_end: if stands_in { kept.kept_end } else { 0 }, ..kept }
    }
}

/// Whether `new` has records of `old` in a store that `old` lacks.
fn has_second_copy(new: &Catalog, old: &Catalog) -> bool {
    parts(&new.state).any(|part| part.base < old.offsets().end && !old.stores.contains_key(&part.id))
}
