//! The options for compacting a replicated log by key.

use std::time::Duration;

use crate::support::error::{Error, Result};

/// A ratio is stored in millionths.
pub(crate) const WHOLE: u32 = 1_000_000;

/// Makes a log drop each record that a later one with the same [key](crate::Record::key) replaces.
/// The others keep their offsets. See
/// [`ReplicatedLog::set_compaction`](crate::ReplicatedLog::set_compaction).
///
/// A record whose value is null is a *tombstone*. It deletes its key, and later goes itself. The
/// options and their defaults are those of Kafka. Ages count from the time of the append.
///
/// ```
/// use std::time::Duration;
/// use stonelog_cluster::Compaction;
///
/// let compaction = Compaction::new().min_lag(Duration::from_secs(60)).min_dirty_ratio(0.3);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    pub(crate) tombstone_millis: u64,
    pub(crate) min_lag_millis: u64,
    pub(crate) max_lag_millis: u64,
    pub(crate) ratio: u32,
    pub(crate) active: Option<ActiveSegment>,
}

/// The newest records of a topic, which no pass touches. Programs rely on Kafka not compacting its active
/// segment. This has nothing to do with the files of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ActiveSegment {
    /// A record leaves at this age, or at the age of [`Compaction::max_lag`].
    pub millis: u64,
    /// It also leaves when records of this size follow it.
    pub bytes: u64,
}

impl ActiveSegment {
    /// The format level from which a log can have one.
    pub const LEVEL: u32 = 8;

    /// That of these options. Only `stonelogd` sets one.
    pub fn of(compaction: Compaction) -> Option<ActiveSegment> {
        compaction.active
    }

    /// Adds this to options that have none.
    pub fn add_to(self, compaction: Compaction) -> Compaction {
        Compaction { active: compaction.active.or(Some(self)), ..compaction }
    }
}

impl Default for Compaction {
    fn default() -> Compaction {
        let day = 24 * 60 * 60 * 1000;
        Compaction {
            tombstone_millis: day,
            min_lag_millis: 0,
            max_lag_millis: u64::MAX,
            ratio: WHOLE / 2,
            active: None,
        }
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Compaction {
    /// The defaults.
    pub fn new() -> Compaction {
        Compaction::default()
    }

    /// How long a tombstone stays after the pass that first kept it. A reader that takes longer from
    /// the start of the log to its end can miss a deletion. The default is one day.
    pub fn delete_retention(mut self, time: Duration) -> Compaction {
        self.tombstone_millis = millis(time);
        self
    }

    /// A pass leaves younger records alone. The default is zero.
    pub fn min_lag(mut self, age: Duration) -> Compaction {
        self.min_lag_millis = millis(age);
        self
    }

    /// A record of this age that no pass has seen starts one. By default, there is no such limit.
    pub fn max_lag(mut self, age: Duration) -> Compaction {
        self.max_lag_millis = millis(age);
        self
    }

    /// A pass starts when the new records are more than this share of the bytes that it would read.
    /// The default is 0.5.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
    pub fn min_dirty_ratio(mut self, ratio: f64) -> Compaction {
        let is_valid = (0.0..=1.0).contains(&ratio);
        self.ratio = if is_valid { (ratio * f64::from(WHOLE)).round() as u32 } else { u32::MAX };
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        let why = match () {
            () if self.ratio > WHOLE => "min_dirty_ratio must be between 0 and 1",
            () if self.max_lag_millis < self.min_lag_millis => "max_lag is less than min_lag",
            () => return Ok(()),
        };
        Err(Error::Config(format!("compaction: {why}")))
    }
}
