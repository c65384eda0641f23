//! The bytes that wait in a connection. A large frame waits without a copy. All functions are pure.
//!
//! Invariant: bytes leave in the order in which they came.

use std::collections::VecDeque;
use std::sync::Arc;

/// Copying a smaller frame costs less than a write of its own. An empty buffer keeps at most this much memory.
pub(super) const LARGE_BYTES: usize = 256 << 10;

/// A frame with its length.
pub(super) type SharedFrame = Arc<Vec<u8>>;

#[derive(Debug, Default)]
pub(super) struct Chunks {
    /// The copies before the first large frame.
    small: VecDeque<u8>,
    large: VecDeque<Large>,
}

#[derive(Debug)]
struct Large {
    frame: SharedFrame,
    /// How many of its bytes have left.
    removed: usize,
    /// The copies before the next large frame.
    then: VecDeque<u8>,
}

impl Large {
    fn rest(&self) -> &[u8] {
        self.frame.get(self.removed..).unwrap_or_default()
    }
}

impl Chunks {
    pub(super) fn is_empty(&self) -> bool {
        self.small.is_empty() && self.large.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.small.len() + self.large.iter().map(|it| it.rest().len() + it.then.len()).sum::<usize>()
    }

    pub(super) fn push_copy(&mut self, bytes: &[u8]) {
        self.large.back_mut().map_or(&mut self.small, |last| &mut last.then).extend(bytes);
    }

    pub(super) fn push_frame(&mut self, frame: &SharedFrame) {
        if frame.len() < LARGE_BYTES {
            return self.push_copy(frame);
        }
        self.large.push_back(Large { frame: frame.clone(), removed: 0, then: VecDeque::new() });
    }

    /// The first copies. There are none if a large frame comes first.
    pub(super) fn first_copies(&self) -> &[u8] {
        self.small.as_slices().0
    }

    /// Some of the first bytes.
    pub(super) fn first(&self) -> &[u8] {
        match self.large.front() {
            Some(large) if self.small.is_empty() => large.rest(),
            _ => self.first_copies(),
        }
    }

    /// Removes bytes of [`Chunks::first`].
    pub(super) fn remove(&mut self, count: usize) {
        let Some(large) = self.large.front_mut().filter(|_| self.small.is_empty()) else {
            return drop(self.small.drain(..count));
        };
        large.removed += count;
        if large.rest().is_empty() {
            self.small = std::mem::take(&mut large.then);
            self.large.pop_front();
        }
    }

    /// Removes a large frame, if a whole one comes first.
    pub(super) fn pop_frame(&mut self) -> Option<SharedFrame> {
        let large = self.large.pop_front_if(|large| self.small.is_empty() && large.removed == 0)?;
        self.small = large.then;
        Some(large.frame)
    }

    pub(super) fn shrink(&mut self) {
        self.small.shrink_to(LARGE_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_leave_in_order_and_a_large_frame_is_not_copied() {
        let frames = [3, LARGE_BYTES, LARGE_BYTES + 1, 5, 7, LARGE_BYTES + 2, 9];
        let frames = frames.map(|length| Arc::new((0..=250).cycle().skip(length).take(length).collect()));
        let mut chunks = Chunks::default();
        frames.iter().for_each(|frame| chunks.push_frame(frame));
        assert_eq!(frames.each_ref().map(Arc::strong_count), [1, 2, 2, 1, 1, 2, 1]);
        let all: Vec<u8> = frames.iter().flat_map(|frame| frame.iter().copied()).collect();
        let mut left: Vec<u8> = Vec::new();
        while !chunks.is_empty() {
            assert_eq!(chunks.len(), all.len() - left.len());
            let count = chunks.first().len().min(1000);
            left.extend(chunks.first().iter().take(count));
            chunks.remove(count);
        }
        assert_eq!(left, all);
    }

    #[test]
    fn only_a_whole_frame_that_comes_first_leaves_at_once() {
        let frame = Arc::new(vec![7; LARGE_BYTES]);
        let mut chunks = Chunks::default();
        chunks.push_copy(b"a");
        chunks.push_frame(&frame);
        chunks.push_frame(&frame);
        assert_eq!(chunks.pop_frame(), None);
        chunks.remove(1);
        assert_eq!(chunks.pop_frame(), Some(frame));
        chunks.remove(1);
        assert_eq!(chunks.pop_frame(), None);
    }
}
