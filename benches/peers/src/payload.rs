//! The records to append, and a check that finds wrong, missing, and misplaced records.
//!
//! The first 8 bytes of each payload are its number. The upper 24 bits of the number identify the
//! thread. The other bits count the records of this thread. The records of one thread must be in
//! order.
//!
//! The bytes after the number are pseudo-random, and are prepared before the measurement. So the
//! bench needs to write only 8 bytes to create a new payload.

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

/// The number of bits that count the records of one thread.
const COUNT_BITS: u32 = 40;

/// The size of a record number, in bytes.
pub const NUMBER_BYTES: usize = 8;

/// The number that identifies a thread's n-th record.
pub fn number(thread: usize, nth: u64) -> u64 {
    ((thread as u64) << COUNT_BITS) | nth
}

/// The number in a payload.
#[inline]
pub fn number_of(payload: &[u8]) -> Option<u64> {
    payload.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

/// Creates payloads that all have the same size.
pub struct Payloads {
    size: usize,
    slots: usize,
    ring: Vec<u8>,
}

impl Payloads {
    /// Creates payloads of `size` bytes. `size` must be at least 8.
    pub fn new(size: usize) -> Payloads {
        // Use at least 128 KiB of different data, so that compression finds no repetition. LZ4
        // looks back only 64 KiB. All payloads together fit into the second-level cache, so the
        // speed of the memory does not matter.
        let slots = (128 * 1024 / size).max(64).next_power_of_two();
        let mut state = 0x9E37_79B9_7F4A_7C15_u64 ^ size as u64;
        let words = (slots * size).div_ceil(8);
        let mut ring: Vec<u8> = (0..words).flat_map(|_| next_random(&mut state).to_le_bytes()).collect();
        ring.truncate(slots * size);
        Payloads { size, slots, ring }
    }

    /// The maximum number of payloads that `many` returns at once.
    pub fn most(&self) -> usize {
        self.slots
    }

    /// The payload with this number.
    #[inline]
    pub fn one(&mut self, number: u64) -> &[u8] {
        let start = (number as usize & (self.slots - 1)) * self.size;
        let payload = &mut self.ring[start..start + self.size];
        payload[..NUMBER_BYTES].copy_from_slice(&number.to_le_bytes());
        payload
    }

    /// `count` payloads. The first payload has the number `first`.
    pub fn many(&mut self, first: u64, count: usize) -> Vec<&[u8]> {
        assert!(count <= self.slots, "no two payloads of a batch may share a slot");
        for number in first..first + count as u64 {
            self.one(number);
        }
        (first..first + count as u64)
            .map(|number| {
                let start = (number as usize & (self.slots - 1)) * self.size;
                &self.ring[start..start + self.size]
            })
            .collect()
    }
}

/// The next number of a fast random number generator (SplitMix64).
pub fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// The records that a log must contain.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct Expected {
    /// The size of each payload in bytes.
    pub size: usize,
    /// The number of records of each thread.
    pub counts: Vec<u64>,
    /// Whether the last records may be missing, because the process was killed before a sync.
    pub tail_may_be_lost: bool,
    /// Records below this number were truncated, so they may be missing.
    pub given_up_below: u64,
}

impl Expected {
    /// The records that a log must contain after one thread has appended `count` records.
    pub fn all(size: usize, count: u64) -> Expected {
        Expected { size, counts: vec![count], tail_may_be_lost: false, given_up_below: 0 }
    }

    /// The number of records if no record is missing.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// Reads all records of a log and checks each byte.
pub struct Check {
    expected: Expected,
    payloads: Payloads,
    next: Vec<Option<u64>>,
    wrong: Option<String>,
    seen: u64,
}

impl Check {
    pub fn new(expected: Expected) -> Check {
        let payloads = Payloads::new(expected.size);
        let next = vec![None; expected.counts.len()];
        Check { expected, payloads, next, wrong: None, seen: 0 }
    }

    /// Checks the next record.
    pub fn visit(&mut self, payload: &[u8]) {
        if self.wrong.is_none() {
            self.wrong = self.judge(payload).err().map(|error| error.to_string());
        }
        self.seen += 1;
    }

    fn judge(&mut self, payload: &[u8]) -> Result<()> {
        let at = self.seen;
        if payload.len() != self.expected.size {
            bail!("record {at} has {} bytes, not {}", payload.len(), self.expected.size);
        }
        let Some(number) = number_of(payload) else { bail!("record {at} has no number") };
        let (thread, nth) = ((number >> COUNT_BITS) as usize, number & ((1 << COUNT_BITS) - 1));
        let Some(next) = self.next.get_mut(thread) else {
            bail!("record {at} is of thread {thread}: there was none")
        };
        match *next {
            Some(next) if nth != next => bail!("record {at} is number {nth}, not {next}"),
            None if nth > self.expected.given_up_below => bail!("the first record is number {nth}"),
            _ => *next = Some(nth + 1),
        }
        if payload != self.payloads.one(number) {
            bail!("record {at} (number {nth}) has other bytes than were appended");
        }
        Ok(())
    }

    /// Call this function after the last record. Returns how many records are missing at the end of
    /// the log. Returns an error if records are missing and `tail_may_be_lost` is false.
    pub fn finish(self, said: u64) -> Result<u64> {
        if let Some(wrong) = self.wrong {
            bail!("{wrong}");
        }
        if said != self.seen {
            bail!("the scan says {said} records and gave {}", self.seen);
        }
        let mut lost = 0;
        for (thread, (&count, next)) in self.expected.counts.iter().zip(&self.next).enumerate() {
            let reached = next.unwrap_or(0);
            if reached > count {
                bail!("thread {thread} appended {count} records, the log has {reached}");
            }
            lost += count - reached;
        }
        if lost > 0 && !self.expected.tail_may_be_lost {
            bail!("{lost} of {} records are missing", self.expected.count());
        }
        Ok(lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(expected: Expected, numbers: &[u64]) -> Result<u64> {
        let mut payloads = Payloads::new(expected.size);
        let mut check = Check::new(expected);
        for &number in numbers {
            check.visit(payloads.one(number));
        }
        check.finish(numbers.len() as u64)
    }

    #[test]
    fn complete_and_ordered_records_pass_verification() {
        assert_eq!(judged(Expected::all(128, 5), &[0, 1, 2, 3, 4]).unwrap(), 0);
    }

    #[test]
    fn missing_duplicate_and_swapped_records_are_detected() {
        for numbers in [&[0, 1, 3][..], &[0, 1, 1, 2], &[0, 2, 1], &[1, 2], &[0, 1, 2, 3], &[0, 1]] {
            assert!(judged(Expected::all(128, 3), numbers).is_err(), "{numbers:?}");
        }
    }

    #[test]
    fn a_wrong_byte_and_a_wrong_length_are_detected() {
        for change in [|bytes: &mut Vec<u8>| bytes[100] ^= 1, |bytes: &mut Vec<u8>| bytes.truncate(127)] {
            let mut bytes = Payloads::new(128).one(0).to_vec();
            change(&mut bytes);
            let mut check = Check::new(Expected::all(128, 1));
            check.visit(&bytes);
            assert!(check.finish(1).is_err());
        }
    }

    #[test]
    fn threads_may_interleave_and_keep_their_order() {
        let expected = Expected { counts: vec![2, 2], ..Expected::all(128, 0) };
        let (a, b) = (number(0, 0), number(1, 0));
        assert_eq!(judged(expected.clone(), &[b, a, a + 1, b + 1]).unwrap(), 0);
        assert!(judged(expected, &[b + 1, a, a + 1, b]).is_err());
    }

    #[test]
    fn a_lost_tail_is_accepted_only_if_allowed() {
        let expected = Expected { tail_may_be_lost: true, ..Expected::all(128, 5) };
        assert_eq!(judged(expected, &[0, 1, 2]).unwrap(), 2);
        assert!(judged(Expected::all(128, 5), &[0, 1, 2]).is_err());
    }

    #[test]
    fn only_truncated_records_may_be_missing_at_the_front() {
        let expected = Expected { given_up_below: 3, ..Expected::all(128, 5) };
        assert!(judged(expected.clone(), &[3, 4]).is_ok());
        assert!(judged(expected.clone(), &[2, 3, 4]).is_ok());
        assert!(judged(expected, &[4]).is_err());
    }

    #[test]
    fn payloads_in_a_batch_have_consecutive_numbers() {
        let mut payloads = Payloads::new(128);
        let most = payloads.most();
        let numbers: Vec<_> = payloads.many(7, most).into_iter().filter_map(number_of).collect();
        assert_eq!(numbers, (7..7 + most as u64).collect::<Vec<_>>());
    }
}
