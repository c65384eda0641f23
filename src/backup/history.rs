//! Lists and prunes the backups of a vault.
//!
//! Invariants: a prune never removes the newest intact backup. It deletes a piece only after it has
//! read every catalog that stays.

use std::collections::BTreeSet;

use super::choose::info;
use super::kind::{Kind, Kinds};
use super::points::{Outline, restorable};
use super::report::BackupInfo;
use super::vault::{self, Access, Found, Location, MOST_ATTEMPTS, Needed, Trouble, Vault};
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::catalog::Catalog;
use crate::options::Options;
use crate::support::mutant::{self, Mutant};

/// Describes the backups, oldest first. Stops after the first one for which `is_last` is true.
fn describe(
    vault: &dyn Vault,
    pinned: &BTreeSet<u64>,
    mut info: impl FnMut(u64, &Catalog) -> Result<BackupInfo>,
    is_last: impl Fn(&BackupInfo) -> bool,
) -> Result<Vec<BackupInfo>> {
    let mut all: Vec<BackupInfo> = Vec::new();
    for number in vault.numbers().iter().copied() {
        let backup = match vault.catalog(number)? {
            Found::Backup(catalog) => info(number, &catalog)?,
            Found::Damaged(damage) => BackupInfo { number, damage: Some(*damage), ..BackupInfo::default() },
            Found::Claim | Found::Gone => continue,
        };
        if backup.damage.is_none() {
            let waiting = all.iter_mut().rev().take_while(|earlier| earlier.replaced_millis.is_none());
            waiting.for_each(|earlier| earlier.replaced_millis = Some(backup.made_millis));
        }
        let is_last = is_last(&backup);
        all.push(BackupInfo { is_pinned: pinned.contains(&number), ..backup });
        if is_last {
            break;
        }
    }
    Ok(all)
}

/// Describes the backup that follows `older`, and adds it to them.
fn with_points(number: u64, catalog: &Catalog, kind: Kind, older: &mut Vec<Outline>) -> BackupInfo {
    older.push(Outline::of(number, catalog, kind));
    let restorable = restorable(older).iter().map(|ends| ends.start..=ends.end - 1).collect();
    BackupInfo { restorable, ..info(number, catalog) }
}

/// See [`Backups::list`](crate::Backups::list).
pub(super) fn list(location: &dyn Location, options: &Options) -> Result<Vec<BackupInfo>> {
    let (vault, newest) = vault::open(location, options, Access::Read)?;
    let pinned = newest.backup.as_ref().map(|(_, it)| it.pinned.clone()).unwrap_or_default();
    let (mut kinds, mut outlines) = (Kinds::default(), Vec::new());
    let mut next = |number, catalog: &Catalog| {
        Ok(with_points(number, catalog, kinds.of_backup(vault.as_ref(), catalog)?, &mut outlines))
    };
    let mut all = describe(vault.as_ref(), &pinned, &mut next, |_| false)?;
    // Shipping may have replaced the newest catalog since it was read.
    if let Some((number, catalog)) =
        newest.backup.filter(|(number, _)| all.iter().all(|it| it.number != *number))
    {
        all.push(next(number, &catalog)?);
    }
    if all.is_empty() { Err(Error::NoLog { directory: vault.path().into() }) } else { Ok(all) }
}

/// Removes the backups that were replaced before `millis`, except pinned ones. Returns the number
/// of freed bytes.
pub(super) fn expire(location: &dyn Location, options: &Options, millis: u64) -> Result<u64> {
    let (vault, newest) = vault::open(location, options, Access::Read)?;
    let Some((_, newest)) = newest.backup else { return Ok(0) };
    let without_points = |number, catalog: &Catalog| Ok(info(number, catalog));
    let all =
        describe(vault.as_ref(), &newest.pinned, without_points, |backup| backup.made_millis >= millis)?;
    // The catalog that adopts an older release's backup has the time of its records, or none.
    let is_expired =
        |it: &&BackupInfo| !it.is_pinned && it.replaced_millis.is_some_and(|at| (1..millis).contains(&at));
    let numbers: Vec<u64> = all.iter().filter(is_expired).map(|backup| backup.number).collect();
    drop(vault);
    if numbers.is_empty() { Ok(0) } else { prune(location, options, &numbers) }
}

/// See [`Backups::prune`](crate::Backups::prune).
pub(super) fn prune(location: &dyn Location, options: &Options, numbers: &[u64]) -> Result<u64> {
    let (mut attempts, mut numbers) = (0, numbers.to_vec());
    // Set after a pass that had no space for its own writes.
    let mut freed: Option<u64> = None;
    loop {
        let (mut vault, newest) = vault::open(location, options, Access::Change)?;
        let Some(newest) = newest.backup else { return Err(Error::NoLog { directory: vault.path().into() }) };
        check(vault.as_ref(), newest.0, &numbers)?;
        attempts += 1;
        let settled = vault.settle(Some(&newest)).map_err(Trouble::from);
        match (settled.and_then(|()| vault.claim(options.disk.random())), freed) {
            (Ok(()), _) => return Ok(freed.unwrap_or(0) + remove(vault.as_mut(), &newest, &numbers, true)?),
            // Each service has its own error for a full bucket.
            (Err(Trouble::Failed(error)), None) if error.is_no_space() || vault.is_remote() => {
                let older: Vec<u64>;
                (older, numbers) = numbers.iter().partition(|number| **number < newest.0);
                freed = Some(remove(vault.as_mut(), &newest, &older, false)?);
            }
            (Err(Trouble::Failed(error)), Some(freed)) if freed > 0 && numbers.is_empty() => {
                tracing::warn!(%error, "the backups were pruned, but the storage still refuses writes");
                return Ok(freed);
            }
            (Err(Trouble::Failed(error)), _) => return Err(error),
            _ if attempts < MOST_ATTEMPTS => {}
            _ => return Err(Error::Busy { path: vault.path().into() }),
        }
    }
}

fn check(vault: &dyn Vault, newest: u64, numbers: &[u64]) -> Result<()> {
    let why = match numbers.iter().find(|number| vault.numbers().binary_search(number).is_err()) {
        Some(number) => format!("there is no backup {number}"),
        None if numbers.contains(&newest) => {
            format!("backup {newest} is the newest intact backup, so it must stay")
        }
        None => return Ok(()),
    };
    let why = format!(
        "cannot prune {}: {why}. Nothing was deleted. List the backups, and choose others",
        names::shell(vault.path())
    );
    Err(Error::BackupRefused { directory: vault.path().into(), why })
}

/// Without a claim, this deletes only what no run that is under way can need.
fn remove(vault: &mut dyn Vault, newest: &(u64, Catalog), numbers: &[u64], has_claim: bool) -> Result<u64> {
    let mut removed: BTreeSet<u64> = numbers.iter().copied().collect();
    let mut needed = Needed::default();
    let mut need = |catalog: &Catalog| {
        let pieces = catalog.stores.iter().flat_map(|(id, pieces)| pieces.iter().map(|piece| (*id, *piece)));
        needed.pieces.extend(pieces);
    };
    need(&newest.1);
    let (mut claims, mut unknown_to) = (Vec::new(), None);
    for number in vault.numbers().iter().filter(|number| !removed.contains(number) && **number != newest.0) {
        match vault.catalog(*number)? {
            Found::Backup(_) if mutant::on(Mutant::BackupPrunedTooMuch) => {}
            Found::Backup(catalog) => need(&catalog),
            Found::Damaged(_) => unknown_to = Some(*number),
            Found::Claim => claims.push(*number),
            Found::Gone => {}
        }
    }
    needed.unknown_to = unknown_to;
    needed.unclaimed_above = (!has_claim).then_some(newest.0);
    removed.extend(claims.into_iter().filter(|_| has_claim));
    vault.remove(&removed.into_iter().collect::<Vec<u64>>(), &needed)
}
