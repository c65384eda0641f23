//! The model of a log. The model knows which records must exist, which records may exist, and which
//! operations were in progress.
//!
//! Acknowledged records must exist. Records that were only submitted may exist, and must be in
//! order. If an operation was in progress during a crash, it may have happened or not.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;
use std::time::SystemTime;

use stonelog::{Error, Log, Position};

use super::batches;
use super::snapshots::Snapshots;

/// The expected state of a log.
#[derive(Debug, Clone, Default)]
pub struct Model {
    pub front: u64,
    /// The offset of the first entry in `records`. Each following entry has the next offset.
    pub start: u64,
    pub records: Vec<Arc<[u8]>>,
    /// The offsets of each batch that has more than one record.
    pub batches: Vec<Range<u64>>,
    pub acknowledged: u64,
    /// The records below this offset survive a kill, but not a power cut. See [`Model::after_kills`].
    pub flushed: u64,
    pub meta: BTreeMap<String, Vec<u8>>,
    /// The offset of a truncation that was in progress during the crash.
    pub front_under_way: Option<u64>,
    pub back_under_way: Option<u64>,
    /// Whether the truncation at the back also changes a named value. If so, that value is the last
    /// entry of `values_under_way`.
    pub back_has_value: bool,
    pub reset_under_way: Option<u64>,
    /// Named values that were submitted, but may not be durable yet. The oldest value comes first.
    pub values_under_way: Vec<Put>,
    pub saved: Vec<Saved>,
    pub snapshots: Snapshots,
    /// The last complete backup.
    pub backup: Option<Copied>,
    /// Backups that failed or were in progress. The directory may contain one of these backups
    /// instead of the last complete backup.
    pub backups_under_way: Vec<Copied>,
    /// Names for which a value was submitted, but no value exists.
    refused: BTreeSet<String>,
    counter: u64,
}

/// A saved position. After the position was saved, truncations may have removed records at the end
/// of the log. `holds_to` is the lowest end of the log after these truncations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Saved {
    pub position: Position,
    pub holds_to: u64,
}

/// The content of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Copied {
    pub front: u64,
    pub records: Vec<Arc<[u8]>>,
}

impl Copied {
    pub fn of(log: &Log) -> Result<Copied, Error> {
        let records = log.records(..).map(|record| record.map(|record| Arc::from(&*record)));
        Ok(Copied { front: log.offsets().start, records: records.collect::<Result<_, _>>()? })
    }
}

/// A value that may not be durable yet.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Put {
    pub key: String,
    pub value: Vec<u8>,
    /// If this value is durable, all records below this offset must be durable too.
    pub after: u64,
}

/// The content of a recovered log. If the same disk is recovered twice, the content must be the
/// same.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Found {
    pub offsets: Range<u64>,
    pub meta: Vec<(String, Option<Vec<u8>>)>,
}

impl Model {
    pub fn end(&self) -> u64 {
        self.start + self.records.len() as u64
    }

    /// What the log must have if processes have died, but the power has stayed on.
    pub fn after_kills(&self) -> Model {
        Model { acknowledged: self.acknowledged.max(self.flushed), ..self.clone() }
    }

    /// Returns the bytes for the next record. Each record gets different bytes.
    pub fn content(&mut self, length: u16) -> Arc<[u8]> {
        self.counter += 1;
        let mut bytes = format!("<{}>", self.counter).into_bytes();
        while bytes.len() < usize::from(length) {
            let next = bytes[bytes.len() - 1].wrapping_mul(31).wrapping_add(self.counter as u8);
            bytes.push(next);
        }
        bytes.truncate(usize::from(length));
        bytes.into()
    }

    pub fn record(&self, offset: u64) -> Option<&[u8]> {
        self.records.get(usize::try_from(offset.checked_sub(self.start)?).ok()?).map(|record| &**record)
    }

    pub fn truncate_back(&mut self, end: u64) {
        self.records.truncate((end - self.start) as usize);
        self.acknowledged = end;
        self.flushed = end;
        self.end_batches_at(end);
    }

    /// What a truncation leaves of a batch stays together.
    pub fn end_batches_at(&mut self, end: u64) {
        self.batches.retain(|batch| batch.start < end);
        self.batches.iter_mut().for_each(|batch| batch.end = batch.end.min(end));
    }

    /// Removes all records from the model. The next record will be at `offset`.
    pub fn restart(&mut self, offset: u64) {
        self.records.clear();
        self.batches.clear();
        self.start = offset;
        self.acknowledged = offset;
        self.flushed = offset;
    }

    /// Updates the model after the log was opened again and checked. The model then has the same
    /// content as the log.
    pub fn adopt(&mut self, log: &Log) {
        let offsets = log.offsets();
        if offsets.is_empty() {
            self.restart(offsets.start);
        } else {
            self.records.truncate((offsets.end - self.start) as usize);
            self.end_batches_at(offsets.end);
        }
        // A truncation may have been in progress. The end of the log shows whether the truncation
        // happened. If the end did not change, it does not matter whether the truncation happened.
        let cut = [self.back_under_way, self.reset_under_way].into_iter().flatten();
        cut.filter(|end| *end == offsets.end)
            .for_each(|end| self.saved.retain(|saved| saved.position.offset() <= end));
        self.front = offsets.start;
        self.acknowledged = offsets.end;
        self.flushed = offsets.end;
        self.front_under_way = None;
        self.back_under_way = None;
        self.reset_under_way = None;
        self.adopt_values(log);
        self.snapshots.adopt(log);
    }

    /// Returns the content that a new backup would have.
    pub fn copied(&self) -> Copied {
        let first = usize::try_from(self.front.saturating_sub(self.start)).unwrap();
        Copied { front: self.front, records: self.records[first.min(self.records.len())..].to_vec() }
    }

    /// Checks a backup directory. The directory must contain the last complete backup, or a backup
    /// that was in progress.
    pub fn check_backup(&self, opened: Result<Log, Error>) -> Result<(), String> {
        let found = match opened {
            Ok(log) => Some(Copied::of(&log).map_err(|error| format!("a backup cannot be read: {error}"))?),
            Err(Error::NoLog { .. } | Error::BackupUnfinished { .. }) => None,
            Err(error) => return Err(format!("a backup does not open: {error}")),
        };
        match &found {
            _ if found == self.backup => Ok(()),
            Some(found) if self.backups_under_way.contains(found) => Ok(()),
            _ => Err(format!("the backup is {found:?}, not {:?}", self.backup)),
        }
    }

    /// Saves a position. All later checks test this position too.
    pub fn save(&mut self, position: Position) {
        if self.saved.len() < 8 {
            self.saved.push(Saved { position, holds_to: u64::MAX });
        }
    }

    /// Updates the saved positions after a truncation. The truncation has removed all records at or
    /// after `end`.
    pub fn cut(&mut self, end: u64) {
        self.snapshots.cut(end);
        for saved in &mut self.saved {
            saved.holds_to = saved.holds_to.min(end);
        }
    }

    /// Checks for each saved position whether the log accepts this position. `unsure` is true if a
    /// truncation was in progress. In that case, accepting and rejecting can both be correct.
    pub fn check_positions(&self, log: &Log, unsure: bool) -> Result<(), String> {
        for Saved { position, holds_to } in &self.saved {
            let fits = match log.resume(*position) {
                Ok(_) | Err(Error::OutOfRange { .. }) => true,
                Err(Error::PositionMismatch { .. }) => false,
                Err(error) => return Err(format!("{position} cannot be resumed: {error}")),
            };
            if !unsure && fits != (position.offset() <= *holds_to) {
                return Err(format!("{position} fits: {fits}, though the log was cut to {holds_to} since"));
            }
        }
        Ok(())
    }

    /// Remembers a named value that was submitted, but may not be durable yet.
    pub fn put(&mut self, key: &str, value: &[u8]) {
        let put = Put { key: key.to_string(), value: value.to_vec(), after: self.end() };
        self.values_under_way.push(put);
    }

    /// The log has refused the truncation. So its value must never appear, although later ones can.
    pub fn refuse_value_of_truncation(&mut self) {
        assert!(std::mem::take(&mut self.back_has_value));
        self.refused.extend(self.values_under_way.pop().map(|put| put.key));
    }

    /// For each name in `values_under_way`, copies the log's value into the model. Clears
    /// `values_under_way`.
    pub fn adopt_values(&mut self, log: &Log) {
        for Put { key, .. } in std::mem::take(&mut self.values_under_way) {
            match log.meta(&key).expect("meta") {
                Some(value) => drop(self.meta.insert(key, value)),
                // When the log was opened, it had no value with this name. So no such value may
                // appear later.
                None => drop(self.refused.insert(key)),
            }
        }
    }

    /// Checks the named values of the log. The log must show all durable values. The log may also
    /// show the first few pending values. If a value is visible, all records submitted before it
    /// must exist too. Returns the number of pending values that are visible.
    ///
    /// A truncation can also change named values. `cut` is true if the last step was a truncation.
    /// `counts` is the allowed range for the return value.
    pub fn check_values(&self, log: &Log, cut: bool, counts: RangeInclusive<usize>) -> Result<usize, String> {
        let mut expected = self.meta.clone();
        let mut shown = BTreeMap::new();
        for key in self.keys() {
            let value = log.meta(key).map_err(|error| error.to_string())?;
            shown.extend(value.map(|value| (key.clone(), value)));
        }
        // The same value may have been submitted twice. So more than one `count` can match the log.
        // Use the highest one.
        let mut fit = (expected == shown && counts.contains(&0)).then_some(0);
        let end = log.offsets().end;
        for (count, put) in (1..).zip(&self.values_under_way) {
            expected.insert(put.key.clone(), put.value.clone());
            let follows = cut || put.after <= end.max(self.acknowledged);
            if expected == shown && follows && counts.contains(&count) {
                fit = Some(count);
            }
        }
        fit.ok_or_else(|| {
            let under_way = &self.values_under_way;
            format!(
                "G1: values are {shown:?} and records end at {end}, known {:?}, under way {under_way:?}, \
                 of which {counts:?} can be stored",
                self.meta
            )
        })
    }

    /// Compares a reopened log with the model. This function checks promises G1 to G4 and G8.
    pub fn check(&self, log: &Log) -> Result<(), String> {
        let offsets = log.offsets();
        if log.durable_end() != offsets.end {
            return Err(format!("G8: reopened with durable end {} below {}", log.durable_end(), offsets.end));
        }
        let fronts = [Some(self.front), self.front_under_way, self.reset_under_way];
        if !fronts.contains(&Some(offsets.start)) {
            return Err(format!("G4: front is {}, may be {fronts:?}", offsets.start));
        }
        let reset = self.reset_under_way.is_some_and(|to| offsets == (to..to));
        let cut = self.back_under_way == Some(offsets.end);
        if !reset && !cut {
            if offsets.end < self.acknowledged {
                return Err(format!("G1: end is {}, {} was acknowledged", offsets.end, self.acknowledged));
            }
            if offsets.end > self.end().max(self.front) {
                return Err(format!("G2: end is {}, only {} was submitted", offsets.end, self.end()));
            }
            for batch in &self.batches {
                if batch.start < offsets.end && offsets.end < batch.end {
                    return Err(format!("G3: end {} lies inside batch {batch:?}", offsets.end));
                }
            }
        }
        for offset in offsets.clone() {
            let read = log.read(offset).map_err(|error| format!("G1: {offset} cannot be read: {error}"))?;
            if Some(&*read) != self.record(offset) {
                return Err(format!("G2: the record at {offset} is not what was submitted"));
            }
        }
        let listed: Vec<u64> = log
            .records(..)
            .map(|record| record.map(|r| r.offset()))
            .collect::<Result<_, _>>()
            .map_err(|e| e.to_string())?;
        if listed != offsets.clone().collect::<Vec<_>>() {
            return Err(format!("G2: records() gives {listed:?} of {offsets:?}"));
        }
        let backwards = log.records(..).rev().take(3).map(|record| record.ok().map(|record| record.to_vec()));
        if !backwards.eq(offsets.clone().rev().take(3).map(|offset| self.record(offset).map(<[u8]>::to_vec)))
        {
            return Err(format!("G2: reading {offsets:?} backwards gives other records"));
        }
        check_times(log)?;
        batches::check(log, &batches::expected(&self.batches, offsets.clone()))?;
        self.snapshots.check(log, reset || cut)?;
        self.check_positions(log, reset || cut)?;
        let all = self.values_under_way.len();
        let counts = match self.back_under_way {
            // The truncation also changes a named value. The end of the log shows whether the
            // truncation happened. The log must have the new value if and only if the truncation
            // happened.
            Some(end) if self.back_has_value && end < self.acknowledged => {
                if cut {
                    all..=all
                } else {
                    0..=all.saturating_sub(1)
                }
            }
            _ => 0..=all,
        };
        self.check_values(log, reset || cut, counts).map(drop)
    }

    /// Returns all names that can have a value.
    fn keys(&self) -> impl Iterator<Item = &String> {
        let under_way = self.values_under_way.iter().map(|put| &put.key);
        self.meta.keys().chain(self.refused.iter()).chain(under_way)
    }

    /// Returns the content of the log. The content includes the values of all names that the model
    /// knows.
    pub fn found(&self, log: &Log) -> Found {
        let meta = self.keys().map(|key| (key.clone(), log.meta(key).expect("meta"))).collect();
        Found { offsets: log.offsets(), meta }
    }

    /// Returns a hash of everything that the checks depend on. If two crash states have equal disks
    /// and equal hashes, it is enough to check one of them.
    pub fn signature(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.front, self.start, self.acknowledged, &self.records, &self.batches).hash(&mut hasher);
        (self.flushed.max(self.acknowledged), &self.refused, &self.meta, &self.values_under_way, &self.saved)
            .hash(&mut hasher);
        (self.front_under_way, self.back_under_way, self.back_has_value, self.reset_under_way)
            .hash(&mut hasher);
        (&self.backup, &self.backups_under_way, &self.snapshots).hash(&mut hasher);
        hasher.finish()
    }
}

/// Checks the times of all records. Every record has a time. This time is not earlier than the time
/// of the previous record. Searching for a time finds the first record with this time. These rules
/// must hold although the simulated clock goes back at each restart.
pub fn check_times(log: &Log) -> Result<(), String> {
    let mut first = (log.offsets().start, SystemTime::UNIX_EPOCH);
    for offset in log.offsets() {
        let time = log.written_at(offset).map_err(|error| format!("time of {offset}: {error}"))?;
        let time = time.ok_or_else(|| format!("the time of {offset} is unknown"))?;
        if time < first.1 {
            return Err(format!("{offset} was written at {time:?}, before {}", first.0));
        }
        if time > first.1 {
            first = (offset, time);
            let found = log.offset_at(time).map_err(|error| format!("offset at {time:?}: {error}"))?;
            if found != offset {
                return Err(format!("offset_at({time:?}) gives {found}, not {offset}"));
            }
        }
    }
    Ok(())
}
