//! Writes a complete new segment, for a recovery or an import. No other code reads the segment
//! until it is complete.
//!
//! Invariants: the base sector is written together with the first frames. The segment's records
//! become durable only when the MANIFEST lists the segment. So the `lag` field of each frame counts
//! these records as unsynced.

use crate::disk::Disk;
use crate::error::{Error, Oversized, Result};
use crate::format::frame::{
    self, HEADER_LENGTH, Header, Kind, Lag, MAX_PAYLOAD_BYTES, PayloadChecksum, TIME_BYTES,
};
use crate::segment::index::{self, MemoryIndex};
use crate::segment::store::{self, Base, FIRST_FRAME, Store};

/// The size of the write buffer, in bytes.
const BUFFER_BYTES: usize = 1 << 20;
/// The maximum number of records in a segment.
pub(crate) const MOST_RECORDS: u64 = u32::MAX as u64 - 1;

/// A segment that is being written.
pub(crate) struct SegmentWriter {
    store: Store,
    index: MemoryIndex,
    base: u64,
    next: u64,
    /// The position in the store at which the buffer starts.
    position: u64,
    buffer: Vec<u8>,
    first_nanos: Option<u64>,
}

impl SegmentWriter {
    /// Starts a segment. `store` must contain only its head sector.
    pub(crate) fn new(store: Store, base: Base) -> SegmentWriter {
        SegmentWriter {
            index: MemoryIndex::new(),
            base: base.offset,
            next: base.offset,
            position: store::BASE_POSITION,
            first_nanos: None,
            buffer: store::encode_base(base, store.seed()).to_vec(),
            store,
        }
    }

    /// Sets a default timestamp for the first record. A timestamp passed to [`SegmentWriter::push`]
    /// overrides the default.
    pub(crate) fn begin_at(&mut self, nanos: Option<u64>) {
        self.first_nanos = nanos;
    }

    /// Appends a record. The caller supplies the checksum of the payload. `nanos` is the record's
    /// timestamp, if known.
    pub(crate) fn push(
        &mut self,
        kind: Kind,
        record: &[u8],
        checksum: PayloadChecksum,
        nanos: Option<u64>,
    ) -> Result<()> {
        let too_many = |_| Error::TooLarge {
            what: Oversized::Batch,
            bytes: self.next - self.base,
            limit: u64::from(u32::MAX),
        };
        let length = u32::try_from(record.len()).map_err(too_many)?;
        let first_nanos = self.first_nanos.take();
        let nanos = nanos.or(first_nanos).filter(|_| length <= MAX_PAYLOAD_BYTES - TIME_BYTES);
        let header = Header {
            kind,
            timed: nanos.is_some(),
            length: if nanos.is_some() { length + TIME_BYTES } else { length },
            ordinal: u32::try_from(self.next - self.base).map_err(too_many)?,
            lag: Lag::between(self.next, self.base),
        };
        self.add_to_index(self.length())?;
        let seed = self.store.seed();
        match nanos {
            None => frame::push_frame(&mut self.buffer, &header, record, checksum, seed),
            Some(nanos) => {
                let at = self.buffer.len();
                frame::push_untimed(&mut self.buffer, record);
                self.buffer
                    .get_mut(at..)
                    .and_then(|frame| frame::set_time(frame, &header, checksum, nanos, seed))
                    .ok_or_else(|| Error::internal(self.store.path(), "a buffered frame is incomplete"))?;
            }
        }
        self.next += 1;
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn add_to_index(&self, position: u64) -> Result<u32> {
        self.index
            .push(position)
            .ok_or_else(|| Error::internal(self.store.path(), "a position does not fit into the index"))
    }

    /// Skips `count` missing records. Writes 16 bytes of zeros in place of each one. Scans need
    /// this padding, because they assume at least 16 bytes per record.
    pub(crate) fn skip(&mut self, count: u32) -> Result<()> {
        for _ in 0..count {
            self.add_to_index(index::NO_FRAME)?;
            self.buffer.extend_from_slice(&[0; HEADER_LENGTH]);
        }
        self.next += u64::from(count);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Returns the number of records. Skipped records are counted too.
    pub(crate) fn count(&self) -> u64 {
        self.next - self.base
    }

    /// Returns the position after the last frame.
    pub(crate) fn length(&self) -> u64 {
        self.position + self.buffer.len() as u64
    }

    pub(crate) fn flush(&mut self) -> Result<()> {
        let end = self.length();
        self.store.reserve(end, end)?;
        self.store.write(&self.buffer, self.position)?;
        self.position = end.max(FIRST_FRAME);
        self.buffer.clear();
        Ok(())
    }

    /// Frees the unused preallocated space.
    pub(crate) fn trim(&self) -> Result<()> {
        self.store.trim(self.position)
    }

    /// Syncs the store. The caller must sync the directory.
    #[track_caller]
    pub(crate) fn sync_file(&self, disk: &dyn Disk) -> Result<()> {
        self.store.sync_file(disk)
    }

    /// Returns the finished store and its index. Readers can then use the records.
    pub(crate) fn publish(self) -> (Store, MemoryIndex) {
        self.store.publish(self.position);
        (self.store, self.index)
    }
}
