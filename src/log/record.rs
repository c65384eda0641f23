//! A record as a program gets it: its bytes, its offset, its time, and whether it ends its batch.
//!
//! Invariant: a record keeps no log open.
#![expect(clippy::disallowed_types, reason = "only converts times. `Disk::now_nanos` reads the clock")]

use std::fmt;
use std::ops::Deref;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::engine::{CoreRef, Stored, WeakCore};
use crate::error::Result;
use crate::segment::store::Payload;

/// One record. It dereferences to its bytes, which are not copied if the log uses memory maps.
#[derive(Clone)]
pub struct Record {
    offset: u64,
    payload: Payload,
    ends_batch: bool,
    time: Time,
}

#[derive(Clone)]
enum Time {
    /// In nanoseconds since the Unix epoch.
    Read(Option<u64>),
    /// The time is in an earlier frame. A random read does not pay for finding that.
    Unread {
        core: WeakCore,
        /// The sequence number of the last truncation before the read.
        truncations: u64,
    },
}

impl Record {
    /// A record of a scan, which has passed its time.
    #[inline]
    pub(super) fn scanned(offset: u64, Stored { payload, ends_batch, nanos }: Stored) -> Record {
        Record { offset, payload, ends_batch, time: Time::Read(nanos) }
    }

    /// Reads the record at `offset`, and no other.
    #[inline]
    pub(super) fn read(core: &CoreRef, offset: u64) -> Result<Record> {
        let truncations = core.check()?.shared.truncations.epoch();
        let Stored { payload, ends_batch, nanos } = core.reads.read(offset)?;
        let time = match nanos {
            Some(_) => Time::Read(nanos),
            None => Time::Unread { core: core.downgrade(), truncations },
        };
        Ok(Record { offset, payload, ends_batch, time })
    }

    /// The record's offset.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Whether this is the last record of its batch. A single append is a batch of one. If
    /// [`truncate_back`](crate::Log::truncate_back) cuts a batch, the last remaining record ends it.
    pub fn ends_batch(&self) -> bool {
        self.ends_batch
    }

    /// When the record was written, as [`Log::written_at`](crate::Log::written_at) gives it.
    ///
    /// A record from a reader or a follower has its time already. For one from
    /// [`Log::read`](crate::Log::read), this call may have to ask the log. It then returns `None` if
    /// that fails, for example because the record has been removed, or the log dropped.
    pub fn time(&self) -> Option<SystemTime> {
        match &self.time {
            Time::Read(nanos) => time_of((*nanos)?),
            Time::Unread { core, truncations } => {
                let core = core.upgrade()?;
                let nanos = core.check().ok()?.reads.written_at(self.offset).ok()??;
                let lowest_end = core.shared.truncations.lowest_since(*truncations);
                let is_replaced = lowest_end.is_some_and(|end| end <= self.offset);
                time_of(nanos).filter(|_| !is_replaced)
            }
        }
    }
}

impl Deref for Record {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.payload.bytes()
    }
}

impl AsRef<[u8]> for Record {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Record {{ offset: {}, bytes: {} }}", self.offset, self.len())
    }
}

/// A record from a [`Reader`](crate::Reader). It is valid until the reader's next call.
#[derive(Debug, Clone, Copy)]
pub struct RecordRef<'a> {
    pub(super) offset: u64,
    pub(super) bytes: &'a [u8],
    pub(super) ends_batch: bool,
    pub(super) nanos: Option<u64>,
}

impl<'a> RecordRef<'a> {
    /// The record's offset.
    #[inline]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The record's bytes.
    #[inline]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// See [`Record::ends_batch`].
    #[inline]
    pub fn ends_batch(&self) -> bool {
        self.ends_batch
    }

    /// When the record was written, as [`Log::written_at`](crate::Log::written_at) gives it.
    #[inline]
    pub fn time(&self) -> Option<SystemTime> {
        time_of(self.nanos?)
    }
}

impl Deref for RecordRef<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

pub(super) fn time_of(nanos: u64) -> Option<SystemTime> {
    UNIX_EPOCH.checked_add(Duration::from_nanos(nanos))
}
