//! The options for deleting old records of replicated logs.

use std::time::Duration;

use crate::support::error::{Error, Result};

/// The retention limits for each log of a cluster. When a log exceeds a limit, all nodes delete the
/// oldest records of that log. Without a limit, a log keeps all records. See
/// [`Config::retention`](crate::Config::retention) and
/// [`ReplicatedLog::set_retention`](crate::ReplicatedLog::set_retention).
///
/// Retention keeps a record until every [`Consumer`](crate::Consumer) has processed it. To let
/// retention delete unprocessed records too, set [`max_held_bytes`](Retention::max_held_bytes) or
/// [`max_held_age`](Retention::max_held_age).
///
/// ```
/// use std::time::Duration;
/// use stonelog_cluster::{Config, Retention};
///
/// const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// let retention = Retention::new()
///     .max_age(7 * DAY)
///     .max_bytes(10 << 30)
///     .max_held_bytes(20 << 30); // even if a consumer still needs them
/// let config = Config::new("data").retention(retention);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// Records that exceed these limits are deleted.
    pub(crate) usual: Limits,
    /// Records that exceed these limits are deleted even if a consumer still needs them.
    pub(crate) held: Limits,
}

/// `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Limits {
    pub(crate) bytes: Option<u64>,
    pub(crate) age: Option<Duration>,
    pub(crate) records: Option<u64>,
}

impl Retention {
    /// No limits.
    pub fn new() -> Retention {
        Retention::default()
    }

    /// The maximum size of a log on the leader's disk. Retention deletes only whole, sealed
    /// segments. They have at most a quarter of this size, but at least 1 MiB, unless
    /// [`Config::segment_bytes`](crate::Config::segment_bytes) is smaller.
    pub fn max_bytes(mut self, bytes: u64) -> Retention {
        self.usual.bytes = Some(bytes);
        self
    }

    /// The maximum age of a record. The age is measured from the time when the leader wrote the
    /// record to its own disk.
    pub fn max_age(mut self, age: Duration) -> Retention {
        self.usual.age = Some(age);
        self
    }

    /// The maximum number of records.
    pub fn max_records(mut self, records: u64) -> Retention {
        self.usual.records = Some(records);
        self
    }

    /// Like [`max_bytes`](Retention::max_bytes), but applies to records that a consumer still
    /// needs. Set this limit or [`max_held_age`](Retention::max_held_age). Otherwise, a stopped
    /// consumer blocks deletion, and the disks can become full.
    pub fn max_held_bytes(mut self, bytes: u64) -> Retention {
        self.held.bytes = Some(bytes);
        self
    }

    /// Like [`max_age`](Retention::max_age), but applies to records that a consumer still needs.
    pub fn max_held_age(mut self, age: Duration) -> Retention {
        self.held.age = Some(age);
        self
    }

    /// Rejects limits that contradict each other.
    pub(crate) fn check(&self) -> Result<()> {
        let (usual, held) = (&self.usual, &self.held);
        let is_less =
            held.bytes.is_some() && held.bytes < usual.bytes || held.age.is_some() && held.age < usual.age;
        if is_less {
            let why =
                "retention: max_held_bytes is less than max_bytes, or max_held_age is less than max_age";
            return Err(Error::Config(why.to_string()));
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn max_held_limits_below_the_normal_limits_are_rejected() {
        let second = Duration::from_secs(1);
        let wrong = [
            Retention::new().max_bytes(2).max_held_bytes(1),
            Retention::new().max_age(2 * second).max_held_age(second),
        ];
        for wrong in wrong {
            assert!(matches!(wrong.check(), Err(Error::Config(_))));
        }
        let right = Retention::new().max_bytes(1).max_held_bytes(1).max_held_age(second).max_records(1);
        right.check().unwrap();
    }
}
