//! Consecutive intact frames in one file, and the position of each record among them.
//!
//! Only the headers before a record lead to its position. Invariant: a block remembers where it has been,
//! so that any number of lookups, in any order, read it about once.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::format::frame::HEADER_LENGTH;
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{PROBE_BYTES, Run, Source};
use crate::repair::files::places::FileAt;

/// A lookup leaves a landmark after this many bytes.
const LANDMARK_BYTES: u64 = 16 << 10;

/// Consecutive frames in one file. All of them belong to the same segment.
#[derive(Debug, Clone)]
pub(crate) struct Block {
    pub(crate) file: FileAt,
    pub(crate) positions: Range<u64>,
    pub(crate) ordinals: Range<u32>,
    /// The position after the last record. A mark (a frame without a record) may follow.
    pub(crate) end: u64,
    /// The epoch from the base sector that precedes these frames in the file.
    pub(super) epoch: Option<u64>,
    /// See [`CarvedRun::is_lone`](super::carve::CarvedRun::is_lone).
    pub(crate) is_lone: bool,
    /// The results of [`Block::locate`] for some ordinals.
    landmarks: RefCell<BTreeMap<u32, u64>>,
}

impl Block {
    pub(crate) fn of(file: &FileAt, run: &Run, epoch: Option<u64>) -> Block {
        let end = if run.whole_ordinal == run.ordinals.end { run.whole_position } else { run.positions.end };
        Block {
            file: file.clone(),
            positions: run.positions.clone(),
            ordinals: run.ordinals.clone(),
            end,
            epoch,
            is_lone: false,
            landmarks: RefCell::default(),
        }
    }

    /// Returns the position after the record before `ordinal`. `source` has the bytes of the block's file.
    pub(crate) fn locate(&self, source: &impl Source, ordinal: u32) -> Option<u64> {
        let mut landmarks = self.landmarks.borrow_mut();
        let nearest =
            landmarks.range(..=ordinal).next_back().map(|(ordinal, position)| (*ordinal, *position));
        let (mut next, mut position) = nearest.unwrap_or((self.ordinals.start, self.positions.start));
        let mut window = Window::new(source, source.length(), self.read_bytes(next..ordinal), Ahead::Yes);
        let mut last_landmark = position;
        while next < ordinal {
            let header = window.header(position).ok().filter(|header| header.ordinal == next)?;
            position = position.checked_add(header.frame_bytes())?;
            if !header.kind.is_record() {
                continue;
            }
            next += 1;
            if next == ordinal || position - last_landmark >= LANDMARK_BYTES {
                landmarks.insert(next, position);
                last_landmark = position;
            }
        }
        Some(position)
    }

    /// The size of a read that probably has the headers of these records.
    fn read_bytes(&self, ordinals: Range<u32>) -> usize {
        let bytes = self.positions.end.saturating_sub(self.positions.start);
        let average = bytes / self.ordinals.len().max(1) as u64;
        let likely = average.saturating_mul(ordinals.len() as u64);
        usize::try_from(likely).unwrap_or(PROBE_BYTES).clamp(HEADER_LENGTH, PROBE_BYTES)
    }
}
