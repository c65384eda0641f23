//! What a node knows about the archive.
//!
//! Invariant: the lag grows by itself. So a node that hears nothing never looks healthy for long.

use std::time::Duration;

use tokio::time::Instant;

use super::messages::Reports;

/// A coordinator polls more often than this.
const SILENCE: Duration = Duration::from_secs(30);

/// How far the archive is behind.
#[derive(Debug, Clone)]
pub struct Lag {
    /// The age of the newest restorable moment. Without one, the time since this node has started.
    pub age: Duration,
    /// Whether this node knows of such a moment.
    pub has_moment: bool,
    /// What fails at the moment.
    pub trouble: Option<String>,
}

#[derive(Debug)]
pub(super) struct ArchiveStatus {
    /// The age that the newest restorable moment had at the time `learned`.
    age: Duration,
    learned: Instant,
    has_moment: bool,
    pub(super) polls: u64,
    last_poll: Instant,
    /// What the coordinator has said in that poll.
    trouble: Option<String>,
    /// The sum of the ends of this node's logs in that poll, and the first poll that had this sum.
    ends: (u64, Instant),
    /// Why this node has not reached the bucket since its start.
    pub(super) unreached: Option<String>,
}

fn sum_of_ends(reports: &Reports) -> u64 {
    reports.values().fold(0, |sum, report| sum.wrapping_add(report.end))
}

impl ArchiveStatus {
    pub(super) fn new() -> ArchiveStatus {
        let now = Instant::now();
        ArchiveStatus {
            age: Duration::ZERO,
            learned: now,
            has_moment: false,
            polls: 0,
            last_poll: now,
            trouble: None,
            ends: (u64::MAX, now),
            unreached: None,
        }
    }

    /// The newest restorable moment has this age now.
    pub(super) fn note_moment(&mut self, age: Duration) {
        self.age = age;
        self.learned = Instant::now();
        self.has_moment = true;
    }

    pub(super) fn note_poll(&mut self, trouble: Option<String>, reports: &Reports) {
        self.polls += 1;
        self.last_poll = Instant::now();
        self.trouble = trouble;
        if self.ends.0 != sum_of_ends(reports) {
            self.ends = (sum_of_ends(reports), Instant::now());
        }
    }

    /// Whether a restorable moment is later than the last entry of these logs.
    pub(super) fn has_all(&self, reports: &Reports) -> bool {
        let (sum, since) = self.ends;
        sum == sum_of_ends(reports) && self.has_moment && self.lag().age < since.elapsed()
    }

    pub(super) fn lag(&self) -> Lag {
        let silence =
            "the registry has no leader that this node reaches, or its leader runs without --archive";
        let of_coordinator = match self.last_poll.elapsed() > SILENCE {
            true => Some(silence.to_string()),
            false => self.trouble.clone(),
        };
        Lag {
            age: self.age.saturating_add(self.learned.elapsed()),
            has_moment: self.has_moment,
            trouble: self.unreached.clone().or(of_coordinator),
        }
    }
}
