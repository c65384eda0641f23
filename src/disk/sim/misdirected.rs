//! Simulates lost and misdirected writes. The faulty device reports success for both.
//!
//! Invariant: these faults affect only the durable bytes. The cached bytes and the file's length
//! are the same as after a normal write.

use std::io;
use std::sync::Arc;

use super::change::Change;
use super::growth;
use super::medium::{File, Medium};
use super::random::Chance;

impl Medium {
    /// Reports a write as successful, but the bytes never reach the disk.
    pub(super) fn lose_write(&mut self, file: u64, bytes: &[u8], position: u64) -> io::Result<usize> {
        let (count, change) = self.write_to_cache(file, bytes, position)?;
        if let Some(change) = &change {
            self.keep_length(change);
        }
        Ok(count)
    }

    /// Simulates a misdirected write. The bytes overwrite durable data at a random position,
    /// instead of going to `position`.
    pub(super) fn misdirect(
        &mut self,
        file: u64,
        bytes: &[u8],
        position: u64,
        chance: &mut Chance,
    ) -> io::Result<usize> {
        let (count, change) = self.write_to_cache(file, bytes, position)?;
        let Some(change) = change else { return Ok(count) };
        self.keep_length(&change);
        if let Change::Write { position, image, .. } = change
            && let Some((target, elsewhere)) = self.place_elsewhere(file, position, chance)
            && let Some(durable) = self.durable_mut(target)
        {
            let length = durable.length();
            growth::lay(durable, elsewhere, &image, length);
        }
        Ok(count)
    }

    /// Chooses the target of a misdirected write: a random sector of durable data. The sector can
    /// be in any file.
    fn place_elsewhere(&self, file: u64, position: u64, chance: &mut Chance) -> Option<(u64, u64)> {
        let sector = self.sector();
        let own = position / sector;
        // Count the sectors that the write could hit. Exclude the write's intended sector, which is
        // at `position`.
        let places = |(id, node): (&u64, &Arc<File>)| {
            let sectors = node.durable.length().div_ceil(sector);
            (*id, sectors.saturating_sub(u64::from(*id == file && own < sectors)))
        };
        let mut files: Vec<(u64, u64)> = self.files.iter().map(places).filter(|(_, n)| *n > 0).collect();
        if chance.coin() && files.iter().any(|(id, _)| *id == file) {
            files.retain(|(id, _)| *id == file);
        }
        let (target, places) = files.get(chance.below_length(files.len())).copied()?;
        let choice = chance.below(places);
        let choice = if target == file && choice >= own { choice + 1 } else { choice };
        Some((target, choice.saturating_mul(sector)))
    }

    fn keep_length(&mut self, write: &Change) {
        if let Change::Write { file, length, before, .. } = *write
            && length > before
        {
            self.pending.push(Change::SetLength { file, length, before });
        }
    }
}
