//! Copies into a writable map of a simulated file.
//!
//! A copy counts as a write, and meets the same faults. But a write that is stopped leaves its first
//! bytes, and a copy can leave any. Invariant: a copy that would need free space panics, where a real
//! process would get SIGBUS.

use std::io;

use super::State;
use super::fault::Fate;
use super::random::{Chance, scramble};

impl State {
    pub(super) fn copy(&mut self, fate: Fate, file: u64, bytes: &[u8], position: u64) -> io::Result<()> {
        let content = self.medium.content(file)?;
        let end = position.saturating_add(bytes.len() as u64);
        assert!(end <= content.length() && content.missing(position, end) == 0, "SIGBUS at byte {position}");
        drop(content);
        match fate {
            Fate::Proceed | Fate::Short => {
                self.keep_moment(self.mutations, true, |state| state.copy_partly(file, bytes, position));
                self.watch_copy(file, bytes, position);
                self.medium.write(file, bytes, position).map(drop)
            }
            Fate::Crash => {
                if self.crash_mid_write {
                    self.copy_partly(file, bytes, position);
                }
                fate.plain()
            }
            _ => self.write(fate, file, bytes, position).map(drop),
        }
    }

    pub(super) fn copy_partly(&mut self, file: u64, bytes: &[u8], position: u64) {
        let mut torn = vec![0; bytes.len()];
        let Ok(content) = self.medium.content(file) else { return };
        content.read(&mut torn, position);
        drop(content);
        // The moments of one run all begin with the same `chance`.
        let mut chance = Chance::new(self.chance.next() ^ scramble(self.mutations));
        let cut = chance.below_length(bytes.len() + 1);
        let hole = cut..cut + 1 + chance.below_length(bytes.len() - cut);
        let piece = 1 << chance.below(7);
        let pieces = chance.next();
        let order = chance.below(4);
        for (at, (old, new)) in torn.iter_mut().zip(bytes).enumerate() {
            let has_arrived = match order {
                0 => at < cut,
                1 => at >= cut,
                2 => !hole.contains(&at),
                _ => (pieces >> (at / piece % 64)) & 1 == 1,
            };
            if has_arrived {
                *old = *new;
            }
        }
        // The file has these pages, so the write cannot fail.
        drop(self.medium.write(file, &torn, position));
    }
}
