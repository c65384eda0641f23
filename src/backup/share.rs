//! Verifies a share of a backup directory after a run, because a run reads only new bytes.
//!
//! A pass goes from the newest store to the oldest backup, and each share begins where the last one
//! stopped. Invariant: new backups appear behind the bookmark, so every pass ends.

use std::path::PathBuf;

use super::folder::Folder;
use super::source::Origin;
use super::vault::{self, Access, Location};
use super::verify::{self, Bookmark, CATALOG_BYTES, Scope, Share};
use crate::engine::Core;
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::options::Options;

const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;
/// A pass takes this long, unless the runs are more than a day apart.
const PASS_MILLIS: u64 = 7 * DAY_MILLIS;
/// A directory up to this size is verified completely in each run.
const LEAST_BYTES: u64 = 16 << 20;
/// The file in `history/` that says where the last share stopped, and when.
const BOOKMARK: &str = "verified.txt";

/// What a backup directory contains after a run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contents {
    pub(super) bytes: u64,
    pub(super) backups: u64,
    /// The run has just checked the pieces with this number.
    pub(super) new_number: u64,
}

/// Returns the number of bytes to verify, `elapsed_millis` after the last share.
fn share_bytes(contents: Contents, elapsed_millis: u64) -> u64 {
    let total = contents.bytes.saturating_add(contents.backups.saturating_mul(CATALOG_BYTES));
    let due = u128::from(total) * u128::from(elapsed_millis.min(DAY_MILLIS)) / u128::from(PASS_MILLIS);
    u64::try_from(due).unwrap_or(total).max(LEAST_BYTES)
}

/// Verifies the next share, and heals it from the log. Returns the damage that it has healed.
///
/// If damage remains, the bookmark stays too, so that the next run does not report success.
pub(super) fn verify_next(
    location: &dyn Location,
    options: &Options,
    log: &Core,
    contents: Contents,
    now_millis: u64,
) -> Result<Vec<Damage>> {
    let no_backup = || Error::NoLog { directory: location.path() };
    let folder = Folder::open(&options.disk_to_use(), &location.path())?.ok_or_else(no_backup)?;
    let stored = folder.read_note(&path_in(&folder))?.as_deref().and_then(parse);
    let (start, last_millis) = stored.unwrap_or((Bookmark::START, now_millis));
    let bytes = share_bytes(contents, now_millis.saturating_sub(last_millis));
    let scope = Scope::Share(Share { start, bytes, new_number: contents.new_number });

    let (vault, _) = vault::open(location, options, Access::Read)?;
    let mut found = verify::find(vault, scope, &mut |_, _| {})?;
    if !found.report.damage.is_empty() {
        found = verify::heal(location, options, &Origin::look(log)?, scope, &mut |_, _| {})?;
    }
    if let Some(damage) = found.report.damage.into_iter().next() {
        return Err(explained(damage, &folder).into());
    }
    if (found.next.is_some() || stored.is_some())
        && let Err(error) = store(&folder, found.next.unwrap_or(Bookmark::START), now_millis)
    {
        tracing::warn!(%error, "the next backup run cannot continue the verification where this one stopped");
    }
    Ok(found.report.healed)
}

fn path_in(folder: &Folder) -> PathBuf {
    folder.path(names::HISTORY).join(BOOKMARK)
}

fn parse(text: &str) -> Option<(Bookmark, u64)> {
    let numbers: Vec<u64> = text.split(' ').map(|word| word.parse().ok()).collect::<Option<_>>()?;
    let [number, id, millis] = numbers[..] else { return None };
    Some((Bookmark { number, id }, millis))
}

fn store(folder: &Folder, Bookmark { number, id }: Bookmark, millis: u64) -> Result<()> {
    folder.write_note(&path_in(folder), &format!("{number} {id} {millis}"))
}

fn explained(damage: Damage, folder: &Folder) -> Damage {
    let to = names::shell(&folder.directory);
    damage.advise(&format!(
        "The new backup was made, but the log cannot heal this damage. Prune the damaged backups, or back up to \
         a new directory if the newest one is among them. To see all damage, run: log-repair verify {to}"
    ))
}
