//! Stonelog is a crash-safe, append-only log that runs inside your program, with a job queue built on
//! top of it. A log lives in one directory. Each record is a sequence of bytes, and is identified by its
//! *offset*, which is its sequence number in the log.
//!
//! ```
//! # fn main() -> stonelog::Result<()> {
//! # let directory = tempfile::tempdir().unwrap();
//! # let directory = directory.path().join("orders");
//! use stonelog::Log;
//!
//! let log = Log::open(&directory)?; // creates the log, or recovers it after a crash
//! let offset = log.append(b"paid 42")?; // on disk when this returns
//! assert_eq!(&*log.read(offset)?, b"paid 42");
//! log.close()?;
//! # Ok(())
//! # }
//! ```
//!
//! # What is guaranteed
//!
//! A record is *acknowledged* once the log has told your program that the record is fsynced. With the
//! default options, that is when `append` returns. With a weaker [`Durability`], it is when a later
//! [`Log::sync`] or [`Log::close`] returns, or when the record's [`Ticket`] completes.
//!
//! - **Acknowledged records survive every crash, unchanged,** whether the process is killed or the
//!   machine loses power. So do acknowledged truncations.
//! - **A crash loses only the newest records.** Afterwards the log holds a prefix of what was appended,
//!   in order and without gaps, and each batch is either complete or absent.
//! - **Readers see only durable records,** so they never act on a record that a crash then removes,
//!   unless you set [`Options::readers_see_appended`].
//! - **Damage is detected.** By default, every read verifies the record's checksum, and returns
//!   [`Error::Damaged`] instead of wrong bytes.
//! - **A failed fsync is never retried,** because the kernel may already have dropped the unwritten data.
//!   All waiting and later writes fail with [`Error::Poisoned`] until you reopen the log.
//! - **A full disk loses no accepted record.** The log reserves space before it accepts a record, so an
//!   append fails with [`Error::NoSpace`], and works again once there is space.
//!
//! These guarantees have limits:
//!
//! - They need a local filesystem with a working fsync, and a disk that keeps what it has synced and
//!   writes each sector of 512 bytes atomically.
//! - If the last records are damaged and the log also crashes, the damage can look exactly like an
//!   interrupted write, and is then not reported. The checksum is a CRC-32, so it does not detect
//!   deliberate forgery either.
//! - A copy-on-write filesystem, such as btrfs, APFS or ZFS, needs free space even to overwrite a block,
//!   so a full disk can poison the log there.
//!
//! `docs/library/GUARANTEES.md` in the repository lists every guarantee with its exceptions, including
//! those of repairs and backups. It leads to the pages for queues and streams.
//!
//! # How recovery works
//!
//! You never run recovery yourself, because [`Log::open`] does so whenever the log was not closed.
//!
//! The records are stored in *segments*. A segment consists of a data file, called a *store*, and an
//! index. When a segment is full, the log *seals* it and starts the next one. The file `MANIFEST` is a
//! write-ahead log of these changes, so it says which segments exist. Each record carries a checksum and
//! a *watermark*, which is the offset up to which the log had been synced when the record was written.
//!
//! After a crash, `open` does the following:
//!
//! 1. It reads the manifest, and scans only the segments that were not sealed. So recovery does not have
//!    to read all the records of a large log.
//! 2. It finds where the intact records end, and compares that offset with the one up to which the
//!    watermarks and the manifest prove that the log was synced.
//! 3. If the intact records reach at least that far, any broken bytes after them are a *torn write*
//!    that the crash interrupted, and recovery cuts them off the log. The bytes stay in their file or
//!    move to the folder `quarantine/`, which keeps only its newest files. If the intact records end
//!    earlier, acknowledged data is missing, so `open` changes nothing and returns [`Error::Damaged`].
//!    [`DamagePolicy`] and [`Options::auto_repair`] offer alternatives.
//! 4. It copies the intact records that may not have been synced into a new store, and fsyncs that
//!    store. It never appends to a file that was open during the crash.
//! 5. It rebuilds the missing indexes, and replaces the manifest with an atomic rename. Recovery can
//!    itself be interrupted any number of times, and still gives the same result.
//!
//! [`Log::recovery`] reports what was found and done. Because `open` does not read the records of sealed
//! segments, call [`Log::scrub`] regularly to find damage in older records.
//!
//! # Where to look
//!
//! - [`Log`] appends, reads, truncates, and syncs. [`Options`] decides how a log is opened.
//! - [`Queue`] hands out jobs to workers, until each one is acknowledged.
//! - [`Streams`] reads the events of one key, and appends only if they have not changed.
//! - [`QueueOptions::shared`] and [`Appender`] are for several processes.
//! - [`Durability`] decides when an append returns, and which records a crash can lose.
//! - [`Log::submit`] appends without waiting for the disk. A [`Ticket`] shows when the records are
//!   durable.
//! - [`Log::offset_at`] and [`Log::records_between`] find records by time.
//! - [`Records::batches`] and [`Follower::next_batch`] return whole batches.
//! - [`Log::follow`] waits for new records. A follower works with blocking calls, with `.await`,
//!   and as a `Stream`.
//! - [`Retention`] decides which old records are deleted. [`Log::scrub`] finds damaged records
//!   before you need them.
//! - [`Consumer`] saves the position of a program that processes the records.
//! - [`Log::save_snapshot`] and [`Log::put_meta`] store your state beside the records.
//! - [`Journal`] lets many logs share their syncs.
//! - [`Backups`] saves, ships, verifies and restores copies of a log.
//! - [`Error`] says what happened and what to do next.
//! - With [`Options::auto_repair`], opening a log repairs it. The command line tool `log-repair` finds
//!   and repairs damage under an operator's control.
//!
//! # Features
//!
//! Four features are on by default. A program that needs only the log builds faster without them.
//!
//! - `queue`: [`Queue`] and [`Appender`]. It turns on `repair`.
//! - `streams`: [`Streams`].
//! - `backup`: [`Backups`].
//! - `repair`: [`Options::auto_repair`], and [`Journal`], which repairs itself. Recovery after a crash
//!   needs no feature.
//!
//! The others are off by default.
//!
//! - `metrics`: reports counters and latencies through the `metrics` crate. The log updates them
//!   after each write and commit, and when its segments or named values change. It reads the
//!   positions of outside consumers when retention runs, and in [`Log::consumers`].
//! - `object-store`: `Backups::in_object_store`, for backups in object storage such as S3.
//! - `sim`: `disk::sim::CrashTest` crashes your own program at each step, and checks its restart. It
//!   runs on `disk::SimDisk`, a simulated disk that can fail or crash at any call.
//! - `internals`: the inner modules, which `log-repair` uses. The API of these modules may change
//!   in any release.

#![warn(
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    clippy::disallowed_types,
    clippy::disallowed_methods
)]
// Without `internals`, the code that only our other packages use looks dead. `.ci/dead-code` finds
// the code that nobody uses.
#![cfg_attr(not(feature = "internals"), allow(dead_code, unreachable_pub, unused_imports))]

#[cfg(feature = "queue")]
mod appender;
#[cfg(feature = "backup")]
mod backup;
mod change;
pub mod disk;
mod engine;
mod error;
mod format;
mod log;
mod manifest;
#[cfg(feature = "object-store")]
mod objects;
mod options;
mod position;
#[cfg(test)]
#[path = "../tests/support/property.rs"]
#[allow(unreachable_pub, reason = "shared with the tests outside of the library")]
mod property;
#[cfg(feature = "queue")]
mod queue;
mod recovery;
#[cfg(feature = "repair")]
mod repair;
#[cfg(test)]
#[path = "../tests/support/search.rs"]
#[allow(unreachable_pub, clippy::disallowed_types, clippy::disallowed_methods, reason = "test code")]
mod search;
mod segment;
#[cfg(any(feature = "queue", feature = "streams"))]
mod sharing;
#[cfg(feature = "streams")]
mod streams;
mod support;

#[cfg(feature = "_bench")]
#[doc(hidden)]
pub use segment::bench;
#[cfg(feature = "_mutants")]
#[doc(hidden)]
pub use support::mutant;

/// The inner modules, for `log-repair` and the tests. The API of these modules may change in any
/// release.
#[cfg(feature = "internals")]
pub mod internals {
    pub use crate::backup::view::BackupsInternals;
    pub use crate::disk::handles::{Closing, Pool};
    pub use crate::disk::host::Fate;
    pub use crate::disk::refusal::is_busy;
    #[cfg(feature = "sim")]
    pub use crate::disk::sim::{crash_test::recorded, fingerprint::fingerprint, loss::each_loss};
    #[cfg(feature = "sim")]
    pub use crate::disk::sim::{
        internals::SimInternals,
        moment::Moment,
        trace::{Outcome, TraceEntry},
    };
    pub use crate::error::read_error;
    pub use crate::format::event::{StoredEvent, has_streams};
    pub use crate::format::{frame, names, scan};
    pub use crate::log::internals::{LogInternals, OptionsInternals};
    pub use crate::log::journal::JournalInternals;
    #[cfg(feature = "object-store")]
    pub use crate::objects::in_object_store_on;
    pub use crate::queue::{
        ForeignRecords, Forwarded, Gap, Lateness, MissingJobs, OpenLosses, OutsideJobs, QueueInternals,
        QueueReport, QueueSettings, Recovering, dismiss_losses, missing_jobs, open_for_forwarder,
        open_for_operator, push_within, pushed_millis, put_back, queue_report, queue_stats,
        running_jobs_of_owner, stats_of_owner, try_push_with,
    };
    pub use crate::repair::salvage::{Imported, Importer};
    pub use crate::repair::search::{carve, identify::uuid_of_stores};
    pub use crate::repair::words::{count, records, uuid};
    pub use crate::segment::store;
    pub use crate::sharing::Visit;
    pub use crate::support::inbox::Inbox;

    /// What processes need from their machine to share a log.
    pub mod host {
        pub use crate::disk::host::*;
    }

    /// Wrappers that pass calls on to another disk or file.
    pub mod wrap {
        pub use crate::disk::wrap::*;
    }

    /// Plans, applies and undoes the repair of a damaged log.
    pub mod repair {
        pub use crate::repair::*;
    }

    /// The manifest lists the log's segments. The manifest file contains a sequence of edits.
    pub mod manifest {
        pub use crate::manifest::*;
    }

    /// Copies every intact record of a damaged log into a new log.
    pub mod salvage {
        pub use crate::repair::salvage::*;
    }

    /// Recovers a log after a crash. Recovery has three steps: inspect the files, plan the changes,
    /// and apply the changes.
    pub mod recovery {
        pub use crate::recovery::*;
    }
}

#[cfg(feature = "queue")]
pub use appender::Appender;
#[cfg(feature = "backup")]
pub use backup::{Backup, BackupInfo, Backups, RestorePoint, Verified};
pub use change::Change;
pub use error::{Damage, Error, IoFailure, Oversized, QueueLimit, Result};
#[cfg(feature = "repair")]
pub use log::journal::Journal;
pub use log::{
    Batches, Consumer, Follower, Log, Reader, Record, RecordRef, Records, Scrub, SegmentInfo, Snapshot,
    SnapshotInfo, SnapshotWriter, Stats, Submit, Ticket,
};
pub use manifest::ConsumerInfo;
#[cfg(feature = "object-store")]
pub use object_store;
#[cfg(feature = "repair")]
pub use options::AutoRepair;
pub use options::retention::{Held, Retention};
pub use options::{
    DamagePolicy, Durability, MAX_BATCH_BYTES, MAX_OFFSET, MAX_SEGMENT_BYTES, MIN_SEGMENT_BYTES, Options,
    ReadMode,
};
pub use position::{InvalidPosition, Misfit, Position};
#[cfg(feature = "queue")]
pub use queue::{Job, JobInfo, JobState, PushOptions, Pushed, Queue, QueueOptions, QueueStats, WhenFull};
pub use recovery::verdict::Verdict;
pub use recovery::{CutTail, Recovery};
#[cfg(feature = "repair")]
pub use repair::automatic::Repaired;
#[cfg(feature = "streams")]
pub use {
    format::event::MAX_STREAM_NAME_BYTES,
    streams::{Event, EventFollower, Events, Expected, StreamNames, Streams},
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/library/GUIDE.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../docs/library/QUEUE.md")]
struct QueueGuide;

#[cfg(doctest)]
#[doc = include_str!("../docs/library/STREAMS.md")]
struct StreamsGuide;

#[cfg(all(doctest, feature = "sim"))]
#[doc = include_str!("../docs/library/CRASH-TESTS.md")]
struct CrashTests;
