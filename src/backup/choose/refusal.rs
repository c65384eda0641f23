//! Explains why a restore is refused, and names what works instead.
//!
//! Invariant: a restore to each point or time that a refusal names is not refused.

use super::{NANOS_EACH_MILLI, Numbered, RestorePoint, Walk, refused, seal_of};
use crate::backup::batches::batch_across;
use crate::backup::part::parts;
use crate::backup::points::{self, Outline, Point};
use crate::error::{Error, Result};
use crate::manifest::catalog::Catalog;

/// The intact backups up to some number, oldest first.
struct Known {
    backups: Vec<Numbered>,
    outlines: Vec<Outline>,
}

impl Walk<'_> {
    /// Returns the error for a point near the offset `near` that does not work. It names points in
    /// the backups up to `number` that do.
    pub(super) fn refuse(&mut self, number: u64, near: u64, why: &str) -> Result<Error> {
        let known = self.known_up_to(number)?;
        let nearest = [self.point_below(&known, near)?, self.point_above(&known, near)?];
        let flags = |Point { number, end }| format!("--backup {number} --offset {end}");
        let points: Vec<String> = nearest.into_iter().flatten().map(flags).collect();
        let advice = match &points[..] {
            [] => format!("No point has the program's state. --backup {number} restores that whole backup"),
            [point] => format!("The nearest point that works is {point}"),
            _ => format!("The nearest points that work are {}", points.join(", and ")),
        };
        Ok(refused(self.vault.path(), "from", &format!("{why}. Nothing was written. {advice}")))
    }

    fn known_up_to(&mut self, number: u64) -> Result<Known> {
        let mut backups = Vec::new();
        let mut next = number.saturating_add(1);
        while let Some(backup) = self.before(next)? {
            next = backup.0;
            backups.push(backup);
        }
        backups.reverse();
        let outlines = backups.iter().map(|backup| self.outline(backup)).collect::<Result<_>>()?;
        Ok(Known { backups, outlines })
    }

    /// The last point at or below `end` that cuts no batch.
    fn point_below(&self, known: &Known, mut end: u64) -> Result<Option<Point>> {
        while let Some(point) = points::nearest(&known.outlines, end).below {
            let Some(batch) = self.batch_at(known, point)? else { return Ok(Some(point)) };
            end = batch.start;
        }
        Ok(None)
    }

    /// The first point above `end` that cuts no batch.
    fn point_above(&self, known: &Known, mut end: u64) -> Result<Option<Point>> {
        while let Some(point) = points::nearest(&known.outlines, end).above {
            let Some(batch) = self.batch_at(known, point)? else { return Ok(Some(point)) };
            end = batch.end - 1;
        }
        Ok(None)
    }

    fn batch_at(&self, known: &Known, point: Point) -> Result<Option<std::ops::Range<u64>>> {
        let backup = known.backups.iter().find(|(number, _)| *number == point.number);
        backup.map_or(Ok(None), |(_, catalog)| batch_across(self.vault, catalog, point.end))
    }

    /// Adds the earliest time that works to `why`, if `point` asks for an earlier one. `start` is the
    /// newest backup that may give records.
    pub(super) fn with_earliest_time(
        &self,
        why: &str,
        start: &Numbered,
        point: RestorePoint,
    ) -> Result<String> {
        let Some(asked) = point.nanos() else { return Ok(why.to_string()) };
        // The search must not change which damaged backups the refusal names.
        let earliest = Walk::new(self.vault, self.uuid).earliest_millis(start, point)?;
        Ok(match earliest.filter(|millis| *millis > asked / NANOS_EACH_MILLI) {
            Some(millis) => format!("{why}. The earliest time that works is {}", in_utc(millis)),
            None => why.to_string(),
        })
    }

    fn earliest_millis(&mut self, start: &Numbered, point: RestorePoint) -> Result<Option<u64>> {
        let Known { backups, outlines } = self.known_up_to(start.0)?;
        for (count, (number, catalog)) in (1..).zip(&backups) {
            if point.number.is_some_and(|wanted| wanted != *number) {
                continue;
            }
            let first_end = points::restorable(outlines.get(..count).unwrap_or_default()).iter().next();
            let of_record = first_end.map(|ends| self.millis_of_end(catalog, ends.start)).transpose()?;
            for millis in of_record.flatten().into_iter().chain([catalog.made_millis]) {
                let target = self.at_time(start, point.number, millis.saturating_mul(NANOS_EACH_MILLI))?;
                if let Some(target) = target
                    && self.plan_for(&target, millis)?.is_ok()
                {
                    return Ok(Some(millis));
                }
            }
        }
        Ok(None)
    }

    /// The first whole millisecond at which the backup shows that the log had reached `end`.
    fn millis_of_end(&self, catalog: &Catalog, end: u64) -> Result<Option<u64>> {
        let Some(part) = parts(&catalog.state).find(|part| part.end >= end) else { return Ok(None) };
        let copy = part.read(self.vault.open(part.id, catalog.pieces(part.id))?.slice(0..part.length))?;
        let nanos = copy.written_at(end.saturating_sub(1).max(part.base))?;
        let of_record = nanos.map(|nanos| nanos.div_ceil(NANOS_EACH_MILLI));
        Ok(of_record.or(seal_of(catalog, &part).map(|seal| seal.first_millis)))
    }
}

/// Formats milliseconds since 1970 as RFC 3339. One message is not worth a dependency of the core.
fn in_utc(millis: u64) -> String {
    const DAY: u64 = 86_400_000;
    const DAYS_IN_400_YEARS: u64 = 146_097;
    let is_leap =
        |year: u64| year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    let mut day = millis / DAY % DAYS_IN_400_YEARS;
    let mut year = 1970 + millis / DAY / DAYS_IN_400_YEARS * 400;
    while let Some(rest) = day.checked_sub(365 + u64::from(is_leap(year))) {
        day = rest;
        year += 1;
    }
    let mut month = 1;
    for length in [31, 28 + u64::from(is_leap(year)), 31, 30, 31, 30, 31, 31, 30, 31, 30] {
        let Some(rest) = day.checked_sub(length) else { break };
        day = rest;
        month += 1;
    }
    let seconds = millis % DAY / 1000;
    let time =
        format!("{:02}:{:02}:{:02}.{:03}", seconds / 3600, seconds / 60 % 60, seconds % 60, millis % 1000);
    format!("{year}-{month:02}-{:02}T{time}Z", day + 1)
}

#[cfg(test)]
mod tests {
    use super::in_utc;

    #[test]
    fn a_time_is_written_as_in_rfc_3339() {
        assert_eq!(in_utc(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(in_utc(951_868_799_999), "2000-02-29T23:59:59.999Z");
        assert_eq!(in_utc(1_798_761_599_001), "2026-12-31T23:59:59.001Z");
        assert_eq!(in_utc(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
    }
}
