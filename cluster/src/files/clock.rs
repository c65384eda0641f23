//! The node's wall clock, and the times that it has jumped over. The file `clock` remembers those.
//!
//! The wall clock should advance as much as the boot clock. What it gains is no time that has passed.
//! Invariant: nothing here makes a record look older than its timestamp says.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use stonelog::disk::Disk;

use crate::files::sidecar::Sidecar;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::support::io::{damaged, is_damage};
use crate::support::lock;

/// A smaller gain may be a pause of the thread between its two readings.
const LEAST_JUMP_MILLIS: u64 = 1000;
const MOST_JUMPS: usize = 64;

/// One reading of the wall clock. All times are milliseconds since the Unix epoch.
#[derive(Debug, Clone)]
pub(crate) struct Moment {
    pub(crate) millis: u64,
    /// What the clock has jumped over, in order. No range ends after `millis`.
    skipped: Vec<Range<u64>>,
}

impl Moment {
    /// Returns a time such that whatever has an earlier timestamp is really older than `age` milliseconds.
    pub(crate) fn before(&self, age: u64) -> Option<u64> {
        let mut time = self.millis.checked_sub(age)?;
        for skipped in self.skipped.iter().rev() {
            if time < skipped.end {
                time = time.checked_sub(skipped.end - skipped.start)?;
            }
        }
        Some(time)
    }

    /// Moves on to the reading `millis`, for which the boot clock predicts `expected`. Returns whether
    /// the jumps have changed.
    fn advance(&mut self, millis: u64, expected: u64) -> bool {
        // Setting the clock back undoes a jump as far as it goes.
        let is_undone = self.skipped.last().is_some_and(|last| last.end > millis);
        self.skipped.iter_mut().for_each(|skipped| skipped.end = skipped.end.min(millis));
        self.skipped.retain(|skipped| !skipped.is_empty());
        let has_jumped = millis.saturating_sub(expected) >= LEAST_JUMP_MILLIS;
        if has_jumped {
            self.skipped.push(expected..millis);
        }
        if self.skipped.len() > MOST_JUMPS {
            self.merge_shortest();
        }
        self.millis = millis;
        is_undone || has_jumped
    }

    /// Adds the shortest jump to the next one. The records between the two then stay that much longer.
    fn merge_shortest(&mut self) {
        let lengths = self.skipped.array_windows().map(|[skipped, _]| skipped.end - skipped.start);
        let Some((shortest, place)) = lengths.zip(0..).min() else { return };
        self.skipped.remove(place);
        if let Some(next) = self.skipped.get_mut(place) {
            next.start = next.start.saturating_sub(shortest);
        }
    }
}

fn encode(skipped: &[Range<u64>]) -> Vec<u8> {
    let mut bytes = vec![1];
    bytes.put_u32(length(skipped.len()));
    for range in skipped {
        bytes.put_u64(range.start);
        bytes.put_u64(range.end);
    }
    bytes
}

fn decode(bytes: Bytes) -> Result<Vec<Range<u64>>, Malformed> {
    let mut reader = Reader::new(bytes);
    if reader.u8()? != 1 {
        return Err(Malformed("file `clock`: a newer version of Stonelog wrote it. Upgrade this node"));
    }
    let ranges = (0..reader.count(16)?).map(|_| Ok(reader.u64()?..reader.u64()?));
    let skipped = ranges.collect::<Result<_, Malformed>>()?;
    reader.end()?;
    Ok(skipped)
}

#[derive(Debug)]
struct Last {
    moment: Moment,
    boot_millis: u64,
    is_unsaved: bool,
}

#[derive(Debug)]
pub(crate) struct WallClock {
    disk: Arc<dyn Disk>,
    file: Sidecar,
    last: Mutex<Last>,
}

impl WallClock {
    /// The time since the node's last run counts in full, because no clock can confirm it. Blocks.
    pub(crate) fn open(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<WallClock> {
        let file = Sidecar::new(disk.clone(), directory, "clock".to_string()).with_copy();
        let millis = disk.now_millis();
        let boot_millis = disk.boot_millis();
        let (skipped, is_lost) = match file.load() {
            Ok(bytes) => (bytes.map(decode).transpose().map_err(damaged)?.unwrap_or_default(), false),
            Err(error) if is_damage(&error) => {
                tracing::warn!(name: "stonelog.cluster.damage", %error,
                    "this node has forgotten the jumps of its clock. The age of its records counts from now");
                (vec![0..millis], true)
            }
            Err(error) => return Err(error),
        };
        let mut moment = Moment { millis, skipped };
        let is_unsaved = moment.advance(millis, millis) || is_lost;
        Ok(WallClock { disk: disk.clone(), file, last: Mutex::new(Last { moment, boot_millis, is_unsaved }) })
    }

    /// An age must count from such a reading, which knows of any jump before it.
    pub(crate) fn read(&self) -> Moment {
        let mut last = lock(&self.last);
        let millis = self.disk.now_millis();
        let boot_millis = self.disk.boot_millis();
        let expected = last.moment.millis.saturating_add(boot_millis.saturating_sub(last.boot_millis));
        last.boot_millis = boot_millis;
        last.is_unsaved |= last.moment.advance(millis, expected);
        last.moment.clone()
    }

    pub(crate) fn is_unsaved(&self) -> bool {
        lock(&self.last).is_unsaved
    }

    /// Writes the file, if the jumps have changed. Blocks.
    pub(crate) fn save(&self) {
        if !std::mem::take(&mut lock(&self.last).is_unsaved) {
            return;
        }
        if let Err(error) = self.file.save_newest(|| encode(&lock(&self.last).moment.skipped)) {
            lock(&self.last).is_unsaved = true;
            tracing::warn!(%error, "a jump of the clock could not be saved. The node tries again");
        }
    }

    /// Makes all later saves fail. See [`Sidecar::close`].
    pub(crate) fn close(&self) {
        self.file.close();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn no_order_of_jumps_makes_a_record_older_than_it_is() {
        let jumps = [0, 2, -2, 9, -9].map(|hours: i64| hours * HOUR.cast_signed());
        for case in 0..5_usize.pow(5) {
            let mut moment = Moment { millis: 100 * HOUR, skipped: Vec::new() };
            let mut timestamps = Vec::new();
            for step in 0..5 {
                timestamps.push(moment.millis);
                let expected = moment.millis + HOUR;
                moment.advance(expected.saturating_add_signed(jumps[case / 5_usize.pow(step) % 5]), expected);
                for (hours, timestamp) in (1..).zip(timestamps.iter().rev()) {
                    assert!(moment.before(hours * HOUR).unwrap() <= *timestamp, "{timestamps:?}, {moment:?}");
                }
            }
        }
    }

    #[test]
    fn many_jumps_stay_few_and_keep_their_sum() {
        let mut moment = Moment { millis: HOUR, skipped: Vec::new() };
        for _ in 0..500 {
            moment.advance(moment.millis + HOUR + 2000, moment.millis + HOUR);
        }
        assert_eq!(moment.skipped.len(), MOST_JUMPS);
        assert_eq!(moment.before(500 * HOUR), Some(HOUR));
        assert_eq!(decode(encode(&moment.skipped).into()), Ok(moment.skipped));
    }
}
