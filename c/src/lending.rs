//! Gives records and batches to C, and owns what C then points to.
//!
//! Invariant: what a pointer names stays in place until the reader drops its [`Lent`].
#![expect(clippy::disallowed_types, reason = "it only passes on stored times, and reads no clock")]

use std::ffi::c_void;
use std::time::SystemTime;

use stonelog::Record;

use crate::pointers::{Out, address_of, lend};
use crate::units::unix_millis;

/// A record, or the records of a batch with the two arrays that describe them.
#[expect(dead_code, reason = "only C reads it")]
pub enum Lent {
    Record(Record),
    Batch { records: Vec<Record>, data: Vec<Address>, lengths: Vec<usize> },
}

/// The address of a record's bytes.
#[repr(transparent)]
pub struct Address(*const c_void);

// SAFETY: Rust never follows the pointer, and the record that owns its bytes can move between threads.
unsafe impl Send for Address {}

pub struct RecordOutputs<'call> {
    pub offset: Out<'call, u64>,
    pub data: Out<'call, *const c_void>,
    pub length: Out<'call, usize>,
}

impl RecordOutputs<'_> {
    #[inline]
    pub fn set(&self, offset: u64, bytes: &[u8]) {
        self.offset.set(offset);
        lend(bytes, &self.data, &self.length);
    }

    pub fn lend(&self, record: Record, place: &mut Option<Lent>) {
        if let Lent::Record(record) = place.insert(Lent::Record(record)) {
            self.set(record.offset(), record);
        }
    }
}

pub struct BatchOutputs<'call> {
    pub first_offset: Out<'call, u64>,
    pub data: Out<'call, *const *const c_void>,
    pub lengths: Out<'call, *const usize>,
    pub count: Out<'call, usize>,
}

impl BatchOutputs<'_> {
    pub fn lend(&self, records: Vec<Record>, place: &mut Option<Lent>) {
        let data: Vec<Address> = records.iter().map(|record| Address(address_of(record))).collect();
        let lengths: Vec<usize> = records.iter().map(|record| record.len()).collect();
        if let Some(first) = records.first() {
            self.first_offset.set(first.offset());
        }
        self.data.set(data.as_ptr().cast());
        self.lengths.set(lengths.as_ptr());
        self.count.set(records.len());
        // The elements of a vector stay where they are when it moves.
        *place = Some(Lent::Batch { records, data, lengths });
    }
}

/// What a reader remembers of the last record that it has given.
#[derive(Clone, Copy)]
pub struct LastRecord {
    pub ends_batch: bool,
    pub time: Option<SystemTime>,
}

impl LastRecord {
    pub fn of(record: &Record) -> LastRecord {
        LastRecord { ends_batch: record.ends_batch(), time: record.time() }
    }

    pub fn set(self, ends_batch: Out<bool>, time_ms: Out<i64>) {
        ends_batch.set(self.ends_batch);
        time_ms.set(self.time.and_then(unix_millis).unwrap_or(-1));
    }
}
