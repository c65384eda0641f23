//! Splits the standard output into promises.
//!
//! Without its buffer, Python prints one line in several writes, so the lines of two threads could mix. Invariant:
//! a line that a thread writes in consecutive calls gets no bytes of another thread.

use std::collections::BTreeMap;

use crate::crash_test::recording::strace::Call;

#[derive(Default)]
pub(super) struct Lines {
    /// In the order of their first bytes.
    pub(super) lines: Vec<Vec<u8>>,
    pub(super) bytes: u64,
    /// The unfinished line that any thread can continue, as in `printf 'saved at '; date`.
    open: Option<usize>,
    /// The unfinished line of each thread that continues it with its next call.
    reserved: BTreeMap<u32, usize>,
}

impl Lines {
    /// Returns the number of lines that `bytes` begin.
    pub(super) fn add(&mut self, call: &Call<'_>, bytes: &[u8]) -> usize {
        let earlier = self.lines.len();
        self.bytes += bytes.len() as u64;
        let mut unfinished = self.reserved.remove(&call.thread).or_else(|| self.open.take());
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = piece.strip_suffix(b"\n").unwrap_or(piece);
            let index = unfinished.unwrap_or(self.lines.len());
            match self.lines.get_mut(index) {
                Some(line) => line.extend(text),
                None => self.lines.push(text.to_vec()),
            }
            unfinished = (!piece.ends_with(b"\n")).then_some(index);
        }
        match unfinished {
            Some(index) if call.is_continued => {
                self.reserved.insert(call.thread, index);
            }
            Some(index) => self.open = Some(index),
            None => {}
        }
        self.lines.len() - earlier
    }
}
