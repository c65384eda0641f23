//! Recognises a frame that only seems to belong to another segment. All functions are pure.
//!
//! A frame's checksum covers its ordinal and its segment's id, and CRC-32 is linear. So if damage
//! flips some bits of the ordinal, the frame is valid for the segment whose id differs in the same
//! bits. Invariant: a lone frame is not used if it could be the damaged successor or predecessor of
//! the intact frame that it touches.

use std::collections::BTreeMap;

use crate::format::frame::Seed;
use crate::format::scan::Run;

/// The record that an intact frame or head expects beside itself.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected {
    pub(super) seed: Seed,
    pub(super) ordinal: u32,
}

/// The expected records of one file.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    by_start: BTreeMap<u64, Expected>,
    by_end: BTreeMap<u64, Expected>,
}

impl Neighbours {
    pub(super) fn expect_from(&mut self, start: u64, expected: Expected) {
        self.by_start.insert(start, expected);
    }

    pub(super) fn expect_until(&mut self, end: u64, expected: Expected) {
        self.by_end.insert(end, expected);
    }

    /// Whether `run` is one frame, which is a neighbour's expected record with a damaged ordinal.
    pub(super) fn claim(&self, seed: Seed, run: &Run) -> bool {
        let explains = |expected: &Expected| {
            let flipped_bits = run.ordinals.start ^ expected.ordinal;
            flipped_bits != 0 && expected.seed.with_flipped_id(flipped_bits) == seed
        };
        let before = self.by_start.get(&run.positions.start);
        let after = self.by_end.get(&run.positions.end);
        run.ordinals.len() == 1 && (before.is_some_and(explains) || after.is_some_and(explains))
    }
}
