//! One run of a backup: admit the log, gather its segments, and commit the catalog.
//!
//! Invariant: a run deletes no record, and a refused run writes nothing.

use std::collections::BTreeSet;
use std::ops::Range;

use super::admit::{self, Common};
use super::gather::{Gathered, Gatherer, OnProgress};
use super::hold::Hold;
use super::kind::{Kind, Kinds};
use super::part::{overlap, within, without};
use super::points::first_with_state;
use super::report::Backup;
use super::share::Contents;
use super::source::Origin;
use super::trail::Trail;
use super::vault::{self, Access, Location, MOST_ATTEMPTS, Newest, Round, Trouble, Vault};
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::manifest::catalog::{Catalog, length_of};
use crate::manifest::{State, snapshots};
use crate::options::Options;
use crate::support::mutant::{self, Mutant};

/// The settings of a run.
pub(super) struct Run<'a> {
    pub(super) location: &'a dyn Location,
    pub(super) options: &'a Options,
    pub(super) is_forced: bool,
    pub(super) links: bool,
    /// Set while shipping.
    pub(super) trail: Option<Trail>,
    pub(super) held_bytes: Option<u64>,
    /// Set once the vault is open, if there are `held_bytes`.
    pub(super) hold: Option<Hold>,
    pub(super) kinds: Kinds,
    /// The newest backup probably has the stores with lower ids, so the run does not open them
    /// ahead.
    pub(super) first_new: u64,
    /// When a round last verified a share of the backups.
    pub(super) verified_millis: Option<u64>,
}

/// A committed backup.
pub(super) struct Saved {
    pub(super) report: Backup,
    /// Damage in the log.
    pub(super) damage: Option<Damage>,
    /// Why the backup lacks an outside consumer.
    pub(super) outside_failure: Option<Error>,
    /// Whether no later round will discard the backup.
    pub(super) stays: bool,
    /// Set if the run should verify a share of the backups.
    pub(super) contents: Option<Contents>,
}

impl Run<'_> {
    /// Returns `None` if another process took the backup's number.
    pub(super) fn save(
        &mut self,
        mut origin: Origin<'_>,
        on_progress: &mut OnProgress<'_>,
    ) -> Result<Option<Saved>> {
        let first_front = origin.capture.state.front;
        for _ in 0..MOST_ATTEMPTS {
            origin = origin.opened(self.first_new)?;
            match self.attempt(&origin, first_front, on_progress) {
                Ok(saved) => return Ok(Some(saved)),
                Err(Trouble::Changed) => origin = origin.again()?,
                Err(Trouble::Raced) => return Ok(None),
                Err(Trouble::Failed(error)) => return Err(error),
            }
        }
        Err(Error::Busy { path: origin.place().directory.clone() })
    }

    /// Opens the vault, and returns an error if the log must not follow its newest backup.
    pub(super) fn admit(&self, origin: &Origin<'_>) -> Result<(Box<dyn Vault>, Newest, Common)> {
        let trail = self.trail.unwrap_or_default();
        let access = Access::Save { uuid: origin.capture.state.uuid, from: trail.kept };
        let (vault, newest) = vault::open(self.location, self.options, access)?;
        let Some((number, old)) = &newest.backup else { return Ok((vault, newest, Common::default())) };
        let common = admit::compare(origin, vault.as_ref(), old, *number == trail.newest)?;
        // A restored log shows its restore in an epoch only from its first opening on. Until then,
        // the run goes on like a forced one.
        let goes_on = self.is_forced || common.is_behind && origin.is_unopened_restore()?;
        if let Some(why) = common.refusal.as_ref().filter(|_| !goes_on) {
            let why = format!(
                "{why}. Nothing was changed. Choose a new directory or prefix. To go on here and keep the old \
                 backup in the history, force the run (--force)"
            );
            return Err(Error::save_refused(vault.path(), &why));
        }
        Ok((vault, newest, common))
    }

    fn attempt(
        &mut self,
        origin: &Origin<'_>,
        first_front: u64,
        on_progress: &mut OnProgress<'_>,
    ) -> Result<Saved, Trouble> {
        // Read the clock after the capture: the backup has nothing that is newer than its time.
        let made_millis = origin.place().disk.now_millis();
        let (mut vault, newest, common) = self.admit(origin)?;
        self.hold = self.held_bytes.map(|bytes| Hold::of(self.location, self.options, bytes)).transpose()?;
        let (old, old_catalog) = (newest.backup.as_ref(), newest.backup.as_ref().map(|(_, catalog)| catalog));
        self.first_new = common.identical.unwrap_or(0);
        origin.open_from(self.first_new);
        let kind = self.kind_of(origin)?;
        self.hold_during_copy(origin, old_catalog.filter(|_| common.refusal.is_none()), kind)?;
        let is_own = self.trail.zip(old).is_some_and(|(trail, (number, _))| trail.newest == *number);
        let trail = self.trail.map(|trail| trail.resume(old, vault.numbers()));
        let is_passing = trail.is_some_and(|trail| trail.is_passing(made_millis));
        // A round that stays looks again at everything, such as records that were damaged.
        let is_quick = is_own && is_passing;
        let number = vault::next_number(vault.as_ref());
        vault.settle(old)?;
        let (kept, links) = (trail.map(|trail| trail.kept), self.links);
        let round = Round { number, kept, is_passing, is_quick, links };
        vault.begin(&origin.capture.state, round)?;
        let mut gatherer =
            Gatherer { origin, vault: vault.as_mut(), old: old_catalog, common: &common, is_quick };
        let Gathered { state, stores, mut report, damage, has_replaced } = gatherer.run(on_progress)?;

        let is_pinning = common.is_unusual
            || damage.is_some()
                && old_catalog.is_some_and(|old| has_snapshot(&old.state))
                && !has_snapshot(&state)
            || old_catalog.is_some_and(|old| loses(&old.state, &state, &common));
        let pinned = pinned(&newest, is_pinning, vault.numbers());
        let since = if common.refusal.is_some() { number } else { old_catalog.map_or(0, |old| old.since) };
        let outside = origin.outside.clone();
        let mut catalog = Catalog { made_millis, since, pinned, stores, outside, generation: 1, state };
        let is_same = |old: &Catalog| {
            (&old.state, &old.stores, &old.outside) == (&catalog.state, &catalog.stores, &catalog.outside)
        };
        let same = old.filter(|(_, old)| newest.skipped.is_empty() && is_same(old));
        if let Some((_, old)) = same {
            catalog = old.clone();
        }
        vault.commit(&mut catalog, same.is_none(), &mut report)?;

        report.number = same.map_or(number, |(number, _)| *number);
        report.offsets = catalog.offsets();
        report.skipped = newest.skipped.iter().map(|(number, _)| *number).collect();
        report.missed = missed(old_catalog, &catalog.state, first_front);
        report.lacks_snapshot = first_with_state(&catalog).is_none();
        self.trail = trail.map(|trail| match old {
            _ if same.is_some() => trail,
            Some(old) => {
                let is_superset = !is_pinning && !has_replaced && common.agreed_end >= old.1.offsets().end;
                trail.advance(vault.as_mut(), old, (number, &catalog), is_superset, kind)
            }
            None => Trail::keeping(number, &catalog),
        });
        self.hold_after(origin, Some(&catalog))?;
        let damage = damage.map(|damage| explained(damage, vault.as_ref(), &catalog));
        // Object storage has its own checksums, and charges for reads.
        let contents = (!vault.is_remote() && !vault.numbers().is_empty()).then(|| Contents {
            bytes: catalog
                .stores
                .values()
                .map(|it| length_of(it))
                .fold(report.history_bytes, u64::saturating_add),
            backups: vault.numbers().len() as u64,
            new_number: number,
        });
        let outside_failure = origin.outside_failure.clone();
        Ok(Saved { report, damage, outside_failure, stays: !is_passing, contents })
    }

    /// The kind matters only to shipping and to a hold, so any other run reads nothing for it.
    fn kind_of(&mut self, origin: &Origin<'_>) -> Result<Kind> {
        if self.trail.is_none() && self.hold.is_none() {
            return Ok(Kind::Plain);
        }
        self.kinds.of(&origin.capture.state, &|part| origin.bytes(part))
    }

    /// Holds what the run is about to copy. A failure must not stop the copy, so only the call after
    /// the commit reports it.
    fn hold_during_copy(
        &self,
        origin: &Origin<'_>,
        old: Option<&Catalog>,
        kind: Kind,
    ) -> Result<(), Trouble> {
        let Some(hold) = self.hold.as_ref().filter(|_| kind == Kind::Queue) else {
            let _ = self.hold_after(origin, old);
            return Ok(());
        };
        let front = origin.capture.state.front;
        let is_unbroken = || hold.is_unbroken(origin.place(), front).unwrap_or(false);
        let was_unbroken = is_unbroken();
        // A queue ignores a hold that begins before its front. So after a gap, hold all records.
        let _ = self.hold_after(origin, old.filter(|old| old.durable_end() >= front));
        // Until now, the queue was free to delete the records that follow this capture.
        if !was_unbroken && is_unbroken() { Err(Trouble::Changed) } else { Ok(()) }
    }

    fn hold_after(&self, origin: &Origin<'_>, newest: Option<&Catalog>) -> Result<()> {
        let hold = self.hold.as_ref().filter(|_| !mutant::on(Mutant::BackupUnheld));
        hold.map_or(Ok(()), |hold| hold.keep_after(origin.place(), newest))
    }
}

/// Damage must not let the last backup expire for which this is true.
fn has_snapshot(state: &State) -> bool {
    snapshots::listed(state).iter().any(|entry| entry.offset >= state.front)
}

/// Returns the records that the log deleted before a run copied them. `first_front` is the log's
/// first offset when this run began.
fn missed(old: Option<&Catalog>, new: &State, first_front: u64) -> Range<u64> {
    let start = old.filter(|old| old.state.uuid == new.uuid).map_or(first_front, |old| old.offsets().end);
    if start < new.front { start..new.front } else { 0..0 }
}

/// Whether `new` marks a record as damaged or lost that `old` has.
fn loses(old: &State, new: &State, common: &Common) -> bool {
    let shared = overlap(&(old.front..common.agreed_end), &(new.front..u64::MAX));
    let is_new = |marks| !without(without(within(marks, &shared), &old.damaged), &old.lost).is_empty();
    is_new(&new.damaged) || is_new(&new.lost)
}

/// Returns the backups that the new catalog pins.
fn pinned(newest: &Newest, is_pinning: bool, numbers: &[u64]) -> BTreeSet<u64> {
    let Some((number, old)) = &newest.backup else { return BTreeSet::new() };
    // The vault may have left out low numbers.
    let exists =
        |pinned: &&u64| numbers.first().is_some_and(|first| *pinned < first) || numbers.contains(pinned);
    // A damaged catalog may have pinned the backup before it.
    let is_pinning = is_pinning || !newest.skipped.is_empty();
    let new = (is_pinning && !mutant::on(Mutant::BackupUnpinned)).then_some(*number);
    old.pinned.iter().filter(exists).copied().chain(new).collect()
}

/// Adds to damage in the log what the backup now has.
fn explained(damage: Damage, vault: &dyn Vault, catalog: &Catalog) -> Damage {
    let (offsets, to, log) = (catalog.offsets(), names::shell(vault.path()), names::shell(&damage.directory));
    let holds = format!("The backup in {to} was made, and has offsets {}..{}", offsets.start, offsets.end);
    let rest = match catalog.state.damaged.count() {
        0 if damage.file.extension().is_some_and(|kind| kind == "snapshot") => {
            "It lacks this snapshot. Let the program save a new one".to_string()
        }
        0 => {
            format!("All its records are intact. To repair the log, run: log-repair plan {log} --search {to}")
        }
        count => {
            format!("It lacks the damaged records: {count} in all. To see them, run: log-repair check {log}")
        }
    };
    damage.advise(&format!("{holds}. {rest}"))
}
