//! Chooses the offset at which a restore stops, the backup that gives the moment, and the backups
//! that give the records.
//!
//! Invariant: a restore to a point gives the program's state at that point, or is refused before
//! anything is written. [`points`](super::points) has the rules.

mod refusal;

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use super::batches::batch_across;
use super::join::{Joined, join};
use super::kind::{Kind, Kinds};
use super::part::{Part, parts};
use super::points::{self, Chain, Link, Outline};
use super::report::{Backup, BackupInfo};
use super::vault::{Found, Newest, Vault};
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::log::nanos_of;
use crate::manifest::Seal;
use crate::manifest::catalog::Catalog;
use crate::support::mutant::{self, Mutant};

const NANOS_EACH_MILLI: u64 = 1_000_000;

/// The state that [`Backups::restore`](crate::Backups::restore) brings back.
///
/// ```
/// use stonelog::RestorePoint;
///
/// RestorePoint::newest(); // all of the newest backup
/// RestorePoint::newest().offset(5000); // the records below 5000, from the newest backup with them
/// RestorePoint::backup(17).offset(5000); // the same, from backup 17
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RestorePoint {
    number: Option<u64>,
    end: Option<End>,
    is_records_only: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Offset(u64),
    Nanos(u64),
}

impl RestorePoint {
    /// The newest backup. With an offset or a time, the backup that has those records.
    pub fn newest() -> RestorePoint {
        RestorePoint::default()
    }

    /// The backup with this number. See [`Backups::list`](crate::Backups::list).
    pub fn backup(number: u64) -> RestorePoint {
        RestorePoint { number: Some(number), ..RestorePoint::default() }
    }

    /// Restores only the records below `end`, which must not lie inside a batch. Replaces a time.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{Backups, Change, Log, RestorePoint};
    ///
    /// let log = Log::open(directory.path().join("orders"))?;
    /// let backups = Backups::new(directory.path().join("backups"));
    /// log.append_batch(["+5", "+7"])?;
    /// log.change(Change::truncate_front(1).put("balance", "5"))?;
    /// backups.save(&log)?;
    /// log.append("-2")?;
    /// log.append("+900")?; // a mistake
    /// log.change(Change::truncate_front(2).put("balance", "12"))?;
    /// backups.save(&log)?;
    ///
    /// let path = directory.path().join("restored");
    /// backups.restore(&path, RestorePoint::newest().offset(3))?;
    /// let restored = Log::open(&path)?;
    /// assert_eq!(restored.meta("balance")?, Some(b"5".to_vec())); // from the first backup
    /// assert_eq!(restored.offsets(), 1..3); // "+7" and "-2"
    /// # Ok(log.close()?)
    /// # }
    /// ```
    #[must_use]
    pub fn offset(self, end: u64) -> RestorePoint {
        RestorePoint { end: Some(End::Offset(end)), ..self }
    }

    /// Restores the records that the log had at `time`. Replaces an offset.
    #[must_use]
    #[expect(clippy::disallowed_types, reason = "only converts a time")]
    pub fn time(self, time: std::time::SystemTime) -> RestorePoint {
        RestorePoint { end: Some(End::Nanos(nanos_of(time))), ..self }
    }

    /// Restores the records that exist, even if that cuts a batch, or if the backups lack the program's
    /// state at this point.
    /// [`Backup::lacks_snapshot`], [`Backup::may_lack_jobs`] and [`Backup::missed`] then say what
    /// is missing.
    #[must_use]
    pub fn records_only(self) -> RestorePoint {
        RestorePoint { is_records_only: true, ..self }
    }

    fn nanos(&self) -> Option<u64> {
        match self.end? {
            End::Nanos(nanos) => Some(nanos),
            End::Offset(_) => None,
        }
    }
}

/// What a restore copies.
pub(super) struct Choice {
    pub(super) joined: Joined,
    /// The number and the front of each backup whose files it needs.
    pub(super) needs: Vec<(u64, u64)>,
    pub(super) report: Backup,
}

type Numbered = (u64, Rc<Catalog>);

/// The offset at which a restore stops.
struct Target {
    /// The backups that have the last record, or begin after it. The best comes first.
    tops: Vec<Numbered>,
    end: u64,
    /// Set if the point lies in records that no backup has. `end` is then the start of that gap.
    gap: Option<Gap>,
}

/// Records that the log deleted before a run copied them.
struct Gap {
    offsets: Range<u64>,
    /// The backup after the gap.
    next: u64,
}

impl Target {
    fn at(top: Numbered, end: u64) -> Target {
        Target { tops: vec![top], end, gap: None }
    }
}

/// The backups for one restore.
struct Plan {
    /// The backups with the records, newest first.
    sources: Vec<Numbered>,
    /// The backup with the front, the named values, the consumers and the snapshots.
    moment: Numbered,
    joined: Joined,
}

impl Plan {
    /// Returns `None` if the stores do not fit into one log.
    fn new(sources: &[Numbered], moment: &Numbered, end: u64) -> Option<Plan> {
        let catalogs: Vec<&Catalog> = sources.iter().map(|(_, catalog)| catalog.as_ref()).collect();
        let joined = join(&catalogs, &moment.1, end)?;
        Some(Plan { sources: sources.to_vec(), moment: moment.clone(), joined })
    }
}

/// Returns the error for a restore that cannot do what the caller asked for.
pub(super) fn refused(path: &std::path::Path, direction: &str, why: &str) -> Error {
    let why = format!("cannot restore {direction} {}: {why}", names::shell(path));
    Error::BackupRefused { directory: path.to_path_buf(), why }
}

/// Describes a backup. The caller fills in what only later backups know.
pub(super) fn info(number: u64, catalog: &Catalog) -> BackupInfo {
    BackupInfo {
        number,
        offsets: catalog.offsets(),
        made_millis: catalog.made_millis,
        ..BackupInfo::default()
    }
}

/// Reads the catalogs of one log, from the newest to the oldest.
struct Walk<'a> {
    vault: &'a dyn Vault,
    uuid: [u8; 16],
    /// The damaged catalogs that the walk has passed, and that may have had a better answer.
    damaged: BTreeMap<u64, Damage>,
    /// The times of the backups that were read.
    seen: BTreeMap<u64, u64>,
    kinds: Kinds,
}

impl Walk<'_> {
    fn new(vault: &dyn Vault, uuid: [u8; 16]) -> Walk<'_> {
        Walk { vault, uuid, damaged: BTreeMap::new(), seen: BTreeMap::new(), kinds: Kinds::default() }
    }

    fn outline(&mut self, (number, catalog): &Numbered) -> Result<Outline> {
        Ok(Outline::of(*number, catalog, self.kinds.of_backup(self.vault, catalog)?))
    }

    /// Whether a queue with the front of `moment` can lack jobs that it had at `end`.
    fn may_lack_jobs(&mut self, moment: &Catalog, end: u64) -> Result<bool> {
        Ok(points::first_end(moment, Kind::Queue) > Some(end)
            && self.kinds.of_backup(self.vault, moment)? == Kind::Queue)
    }

    /// Returns the newest intact backup below `number`.
    fn before(&mut self, number: u64) -> Result<Option<Numbered>> {
        let numbers = self.vault.numbers();
        for number in numbers.iter().take(numbers.partition_point(|other| *other < number)).rev() {
            match self.vault.catalog(*number)? {
                Found::Backup(catalog) if catalog.state.uuid == self.uuid => {
                    self.seen.insert(*number, catalog.made_millis);
                    return Ok(Some((*number, catalog.into())));
                }
                Found::Damaged(damage) => _ = self.damaged.insert(*number, *damage),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Finds the newest backup that has the record before `end`, and newer ones that start at
    /// `end`.
    fn with_offset(&mut self, newest: Numbered, end: u64) -> Result<Target> {
        let (offsets, mut next) = (newest.1.offsets(), Some(newest));
        let (mut tops, mut above, mut around) = (Vec::new(), None, None);
        while let Some(backup) = next {
            let held = backup.1.offsets();
            if held.start < end && end <= held.end {
                tops.insert(0, backup);
                break;
            }
            next = self.before(backup.0)?;
            if held.start == end {
                tops.push(backup);
            } else if held.start > end {
                above = Some((backup.0, held.start));
            } else if let (None, Some((next, start))) = (&around, above) {
                around = Some((backup, Gap { offsets: held.end..start, next }));
            }
        }
        match around {
            _ if !tops.is_empty() => Ok(Target { tops, end, gap: None }),
            Some((below, gap)) => Ok(Target { tops: vec![below], end: gap.offsets.start, gap: Some(gap) }),
            None => Err(Error::out_of_range(end, offsets)),
        }
    }

    /// Finds the end at the time `nanos`, in the backup `number` or in any up to `start`. Returns `None`
    /// if no record is that old.
    fn at_time(&mut self, start: &Numbered, number: Option<u64>, nanos: u64) -> Result<Option<Target>> {
        let target = match number {
            Some(_) => self.with_time_in(start.clone(), nanos)?,
            None => self.with_time(start.clone(), nanos)?,
        };
        let Some(target) = target else { return Ok(None) };
        // The records of an imported batch can have different times.
        let end = self.cut_batch(&target)?.map_or(target.end, |batch| batch.start);
        Ok(Some(Target { end, ..target }))
    }

    /// The batch inside which `target` lies.
    fn cut_batch(&self, target: &Target) -> Result<Option<Range<u64>>> {
        target.tops.first().map_or(Ok(None), |(_, top)| batch_across(self.vault, top, target.end))
    }

    /// Finds the backup that knows most about the log at the time `nanos`, and the end then.
    fn with_time(&mut self, newest: Numbered, nanos: u64) -> Result<Option<Target>> {
        let millis = nanos / NANOS_EACH_MILLI;
        let (mut later, mut earlier) = (None, Some(newest));
        while let Some(backup) = earlier.take_if(|(_, it)| it.made_millis > millis) {
            // This backup is later than the point already, so newer ones do not matter.
            self.damaged.retain(|number, _| *number < backup.0);
            earlier = self.before(backup.0)?;
            later = Some(backup);
        }
        let with_end = |backup: Numbered| end_at(self.vault, &backup.1, nanos).map(|end| (backup, end));
        let (later, earlier) = (later.map(with_end).transpose()?, earlier.map(with_end).transpose()?);
        let Some((earlier, earlier_end)) = earlier else {
            let later = later.filter(|(later, end)| is_known(&later.1, *end));
            return Ok(later.map(|(later, end)| Target::at(later, end)));
        };
        let earlier_end = earlier_end.max(earlier.1.state.front);
        let Some((later, end)) = later else { return Ok(Some(Target::at(earlier, earlier_end))) };
        let valid_end = later.1.state.history.holds_to(earlier.1.state.history.current().id);
        // The later backup counts if it has a record of that time which the earlier one lacks.
        let front = later.1.state.front;
        let shared_end = valid_end.unwrap_or(0).min(earlier_end);
        if end > shared_end && is_known(&later.1, end) {
            return Ok(Some(Target::at(later, end)));
        }
        let start = valid_end.unwrap_or(u64::MAX).min(earlier.1.offsets().end);
        let is_in_gap = start < front.min(end) && millis > earlier.1.made_millis;
        let is_refused = is_in_gap && !mutant::on(Mutant::RestoreIntoGap);
        let gap = is_refused.then_some(Gap { offsets: start..front, next: later.0 });
        Ok(Some(Target { gap, ..Target::at(earlier, earlier_end) }))
    }

    /// Finds the end of one backup at the time `nanos`.
    fn with_time_in(&self, backup: Numbered, nanos: u64) -> Result<Option<Target>> {
        let (end, state) = (end_at(self.vault, &backup.1, nanos)?, &backup.1.state);
        let front = state.front;
        let is_after = backup.1.made_millis <= nanos / NANOS_EACH_MILLI;
        let has_time = is_after || front <= state.first_offset || is_known(&backup.1, end);
        Ok(has_time.then(|| Target::at(backup, end.max(front))))
    }

    /// Takes the moment of the newest backup that ends, and was made, at or before the point.
    /// Without one, takes that of the oldest later backup. Returns `None` if none gives the state
    /// at `end`.
    fn plan(&mut self, top: &Numbered, end: u64, millis: u64) -> Result<Option<Plan>> {
        let mut chain = Chain::of(&self.outline(top)?);
        let (mut sources, mut found, mut next) = (vec![top.clone()], None, Some(top.clone()));
        while let Some(backup) = next {
            let front = chain.front;
            let ends = match chain.link(&self.outline(&backup)?) {
                Link::Joins(ends) => ends,
                Link::Apart => 0..0,
                Link::Broken => break,
            };
            if chain.front < front {
                sources.push(backup.clone());
            }
            if let Some(plan) = ends.contains(&end).then(|| Plan::new(&sources, &backup, end)).flatten() {
                found = Some(plan);
                if !is_newer(&backup.1, end, millis) || mutant::on(Mutant::RestoreValuesNewer) {
                    break;
                }
            }
            next = self.before(backup.0)?;
        }
        Ok(found)
    }

    /// Returns the plan for `target`, or the reason why no plan gives the program's state.
    fn plan_for(&mut self, target: &Target, millis: u64) -> Result<Result<Plan, String>> {
        if let Some(Gap { offsets, .. }) = &target.gap {
            let (start, end) = (offsets.start, offsets.end);
            return Ok(Err(format!("that point lies in the offsets {start}..{end}, which no backup has")));
        }
        for top in &target.tops {
            if let Some(plan) = self.plan(top, target.end, millis)? {
                return Ok(Ok(plan));
            }
        }
        let end = target.end;
        if let Some((_, top)) = target.tops.first()
            && self.may_lack_jobs(top, end)?
        {
            return Ok(Err(format!(
                "jobs could be missing at offset {end}, because the queue deleted their records, and no earlier \
                 backup continues to that offset. To avoid this, back up with --hold"
            )));
        }
        Ok(Err(format!("no backup has a snapshot that its records continue to offset {end}")))
    }
}

/// Whether a backup shows the log after the point.
fn is_newer(catalog: &Catalog, end: u64, millis: u64) -> bool {
    catalog.offsets().end > end || catalog.made_millis > millis
}

/// Passes over a damaged backup only if `point` has a number, or if the restore is forced.
pub(super) fn choose(
    vault: &dyn Vault,
    newest: Newest,
    point: RestorePoint,
    is_forced: bool,
) -> Result<Choice> {
    let (number, catalog) = match (point.number, newest.backup, newest.skipped.first()) {
        (Some(number), ..) => (number, numbered(vault, number)?),
        (None, Some(backup), _) => backup,
        (None, None, Some((_, damage))) => return Err(damage.clone().into()),
        (None, None, None) => return Err(Error::NoLog { directory: vault.path().into() }),
    };
    let damaged = newest.skipped.into_iter().collect();
    let seen = [(number, catalog.made_millis)].into();
    let mut walk = Walk { damaged, seen, ..Walk::new(vault, catalog.state.uuid) };
    let offsets = catalog.offsets();
    let choice = choose_from(&mut walk, (number, Rc::new(catalog)), point);
    if point.number.is_some() || is_forced {
        return choice;
    }
    let (skipped, older, offsets) = match &choice {
        Ok(Choice { report, .. }) => (report.skipped.first().copied(), report.number, report.offsets.clone()),
        // A newer backup may have had the point.
        Err(Error::OutOfRange { .. } | Error::BackupRefused { .. }) => {
            (walk.damaged.keys().next_back().copied().filter(|damaged| *damaged > number), number, offsets)
        }
        Err(_) => return choice,
    };
    match skipped.and_then(|number| walk.damaged.remove(&number)) {
        Some(damage) => Err(with_alternative(damage, older, &offsets, point)),
        None => choice,
    }
}

/// Adds to the damage in a catalog what the intact backup `number` can restore instead.
fn with_alternative(damage: Damage, number: u64, offsets: &Range<u64>, point: RestorePoint) -> Error {
    let Range { start, end } = offsets;
    let until = point.end.map_or(String::new(), |_| format!(" --offset {end}"));
    let advice = format!(
        "Nothing was written. Backup {number} has the offsets {start}..{end}. To restore it \
         instead, ask for it by its number (--backup {number}{until})"
    );
    damage.advise(&advice).into()
}

/// Finds where a restore to `point` ends. `start` is the newest backup that may give records.
fn target_of(walk: &mut Walk<'_>, start: &Numbered, point: RestorePoint) -> Result<Target> {
    let (number, offsets) = (start.0, start.1.offsets());
    let target = match (point.number, point.end) {
        (_, None) => return Ok(Target::at(start.clone(), offsets.end)),
        (_, Some(End::Nanos(nanos))) => return target_at_time(walk, start, point, nanos),
        (None, Some(End::Offset(end))) => walk.with_offset(start.clone(), end)?,
        (Some(_), Some(End::Offset(end))) if (offsets.start..=offsets.end).contains(&end) => {
            Target::at(start.clone(), end)
        }
        (Some(_), Some(End::Offset(offset))) => return Err(Error::out_of_range(offset, offsets)),
    };
    let batch = if point.is_records_only { None } else { walk.cut_batch(&target)? };
    let Some(batch) = batch else { return Ok(target) };
    let why = format!(
        "offset {} is inside the batch {batch:?}, whose records belong together. To cut that batch, add --records-only",
        target.end
    );
    Err(walk.refuse(number, target.end, &why)?)
}

fn target_at_time(walk: &mut Walk<'_>, start: &Numbered, point: RestorePoint, nanos: u64) -> Result<Target> {
    if let Some(target) = walk.at_time(start, point.number, nanos)? {
        return Ok(target);
    }
    let (why, near) = match point.number {
        Some(number) => {
            (format!("backup {number} has no record that is that old"), start.1.state.front.saturating_sub(1))
        }
        None => ("no backup has a record that is that old".to_string(), 0),
    };
    let why = walk.with_earliest_time(&why, start, point)?;
    Err(walk.refuse(start.0, near, &why)?)
}

/// `start` is the newest backup that may give records.
fn choose_from(walk: &mut Walk<'_>, start: Numbered, point: RestorePoint) -> Result<Choice> {
    let number = start.0;
    let target = target_of(walk, &start, point)?;
    let millis = point.nanos().map_or(u64::MAX, |nanos| nanos / NANOS_EACH_MILLI);
    let (top, end) = (target.tops.first().unwrap_or(&start), target.end);
    let alone = || {
        let why = || format!("the catalog of backup {} describes no valid log", top.0);
        Plan::new(std::slice::from_ref(top), top, end).ok_or_else(why)
    };
    let plan = if point.end.is_none() { alone() } else { walk.plan_for(&target, millis)? };
    let plan = plan.or_else(|why| if point.is_records_only { alone() } else { Err(why) });
    let Plan { sources, moment, joined } = match plan {
        Ok(plan) => plan,
        Err(why) => {
            let last = match (&target.gap, point.end) {
                (_, Some(End::Offset(_))) => number,
                (gap, _) => gap.as_ref().map_or(top.0, |gap| gap.next),
            };
            let why = format!("{why}. To get only the records, add --records-only");
            let why = walk.with_earliest_time(&why, &start, point)?;
            return Err(walk.refuse(last, end, &why)?);
        }
    };
    let number = sources.first().map_or(top.0, |(number, _)| *number);
    let replaced_millis = walk.seen.range(moment.0.saturating_add(1)..).next().map(|(_, millis)| *millis);
    let report = Backup {
        offsets: joined.state.front..end,
        number,
        missed: target.gap.map_or(0..0, |gap| gap.offsets),
        values_from: Some(BackupInfo { replaced_millis, ..info(moment.0, &moment.1) }),
        has_newer_values: is_newer(&moment.1, end, millis),
        may_lack_jobs: walk.may_lack_jobs(&moment.1, end)?,
        skipped: walk
            .damaged
            .keys()
            .rev()
            .copied()
            .filter(|it| point.number.is_none() && *it > moment.0)
            .collect(),
        ..Backup::default()
    };
    let needs = sources.iter().chain([&moment]).map(|(number, it)| (*number, it.state.front)).collect();
    Ok(Choice { joined, needs, report })
}

fn numbered(vault: &dyn Vault, number: u64) -> Result<Catalog> {
    match vault.catalog(number)? {
        Found::Backup(catalog) => Ok(*catalog),
        Found::Damaged(damage) => Err(Error::Damaged(damage)),
        Found::Claim | Found::Gone => Err(refused(
            vault.path(),
            "from",
            &format!("there is no backup {number}. List the backups, and choose one"),
        )),
    }
}

/// Whether `end`, a result of [`end_at`], is in the backup and was the log's end. If the first
/// stored record is too new, earlier ones may have been too.
fn is_known(catalog: &Catalog, end: u64) -> bool {
    end >= catalog.state.front && parts(&catalog.state).next().is_some_and(|first| first.base < end)
}

/// Returns the offset of the first stored record that was written after the time `nanos`. It can
/// lie below the backup's front.
fn end_at(vault: &dyn Vault, catalog: &Catalog, nanos: u64) -> Result<u64> {
    let millis = nanos / NANOS_EACH_MILLI;
    let is_older =
        |part: &Part| seal_of(catalog, part).is_some_and(|seal| (1..millis).contains(&seal.last_millis));
    // Times never decrease, so nothing before an older segment needs to be read.
    let start = parts(&catalog.state).rev().find(is_older).map_or(0, |part| part.end);
    for part in parts(&catalog.state).filter(|part| part.end > start) {
        let copy = part.read(vault.open(part.id, catalog.pieces(part.id))?.slice(0..part.length))?;
        if let Some(offset) = copy.first_after(nanos)? {
            return Ok(offset);
        }
        // Imported records can lack times. The seal then says when they came into the log.
        let is_newer = seal_of(catalog, &part).is_some_and(|seal| seal.first_millis > millis);
        if is_newer && copy.first_after(0)?.is_none() {
            return Ok(part.base);
        }
    }
    Ok(catalog.offsets().end)
}

fn seal_of(catalog: &Catalog, part: &Part) -> Option<Seal> {
    catalog.state.segments.get(&part.id)?.seal
}
