//! The results of the backup calls, as plain data.

use std::ops::{Range, RangeInclusive};

use crate::error::Damage;

/// The result of saving or restoring a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Backup {
    /// The offsets of the records in the backup.
    pub offsets: Range<u64>,
    /// The number of files that the backup shares with the log. See
    /// [`Backups::hard_links`](crate::Backups::hard_links).
    pub linked_files: u64,
    /// The number of bytes in the linked files.
    pub linked_bytes: u64,
    /// The number of copied or extended files.
    pub copied_files: u64,
    /// The number of copied bytes.
    pub copied_bytes: u64,
    /// The number of files that were already there, from an earlier run.
    pub kept_files: u64,
    /// The number of the backup that was saved or restored.
    pub number: u64,
    /// After a save: the number of bytes that only earlier backups need.
    pub history_bytes: u64,
    /// After a save: records that the log deleted before any run copied them. After a restore of
    /// the [records only](crate::RestorePoint::records_only): the gap in which the point lies.
    pub missed: Range<u64>,
    /// After a save: records that a repair marked as lost in the log, but that the backup has.
    pub preserved: Vec<Range<u64>>,
    /// After a restore: the backup that gave the first offset, the named values, the consumers and
    /// the snapshots.
    pub values_from: Option<BackupInfo>,
    /// After a restore: whether [`values_from`](Self::values_from) is later than the point. Its
    /// values may then describe records that were not restored.
    pub has_newer_values: bool,
    /// Whether the log saved snapshots, but none in this copy reaches its first record. Then
    /// [`Log::load_snapshot`](crate::Log::load_snapshot) fails on the copy.
    pub lacks_snapshot: bool,
    /// After a restore of the [records only](crate::RestorePoint::records_only): whether the log is a
    /// queue, and begins later than it did at that point. It then lacks the jobs in between.
    pub may_lack_jobs: bool,
    /// Newer backups that the call ignored, because their catalogs are damaged. A restore does that
    /// only if it is [forced](crate::Backups::force).
    pub skipped: Vec<u64>,
    /// After a save: damage in earlier backups that the call has healed from the log.
    pub healed: Vec<Damage>,
}

/// One backup in a history. See [`Backups::list`](crate::Backups::list).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct BackupInfo {
    /// Later backups have higher numbers. The numbers can have gaps.
    pub number: u64,
    /// The offsets of the records.
    pub offsets: Range<u64>,
    /// When the backup was made, in milliseconds since the Unix epoch. 0 means unknown.
    pub made_millis: u64,
    /// When the next backup was made. `None` for the newest backup.
    pub replaced_millis: Option<u64>,
    /// Whether the backup never expires, because later backups lack some of its durable records for
    /// an unusual reason. A forced run and a restored log pin the backup before them.
    pub is_pinned: bool,
    /// Set if the backup's catalog is damaged. Its offsets and its time are then unknown.
    pub damage: Option<Damage>,
    /// This backup can be restored, with the program's state, to each offset in these ranges that is
    /// not inside a batch. Only [`Backups::list`](crate::Backups::list) sets this.
    pub restorable: Vec<RangeInclusive<u64>>,
}

/// The result of [`Backups::verify`](crate::Backups::verify).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
#[must_use = "a damaged backup is no error, so check that `damage` is empty"]
pub struct Verified {
    /// The number of backups that were read.
    pub backups: u64,
    /// The number of bytes in their stores. Bytes that several backups share count once.
    pub bytes: u64,
    /// Damage that the call has healed.
    pub healed: Vec<Damage>,
    /// Damage that remains. If this list is empty, every backup can be restored, with the
    /// program's state.
    pub damage: Vec<Damage>,
}

impl Backup {
    pub(crate) fn copied(&mut self, bytes: u64) {
        self.copied_files += 1;
        self.copied_bytes = self.copied_bytes.saturating_add(bytes);
    }

    /// Returns the result of a later run that had nothing to do.
    pub(super) fn unchanged(self) -> Backup {
        let Backup { offsets, number, history_bytes, preserved, lacks_snapshot, .. } = self;
        Backup { offsets, number, history_bytes, preserved, lacks_snapshot, ..Backup::default() }
    }
}
