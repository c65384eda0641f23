//! Decides what the unsynced end of a file contains after a power loss. If only some appends
//! reached the disk, the gaps between them can contain stale bytes.
//!
//! [`UnwrittenBytes`] selects which stale bytes can appear. Invariant: they appear only in the
//! part of a file that was added since the last sync, and never overwrite a sector that was written
//! successfully.
//!
//! Stale bytes can come from deleted files on the same disk. These files contain frames with valid
//! checksums, so they test recovery better than random bytes do.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::capabilities::{Capabilities, UnwrittenBytes};
use super::change::Change;
use super::content::Content;
use super::loss::{Keep, Loss};
use super::random::{Chance, scramble};

/// The maximum number of deleted files to keep as a source of stale bytes.
const MOST_RECYCLED: usize = 8;

/// Applies a write or a length change to the durable version of a file.
pub(super) fn apply(durable: &mut Content, change: &Change) {
    match change {
        Change::Write { position, image, length, .. } => lay(durable, *position, image, *length),
        Change::SetLength { length, .. } => durable.set_length(*length),
        Change::Reserve { length, .. } => durable.reserve(*length),
        Change::Create { .. } | Change::Rename { .. } | Change::Remove { .. } => {}
    }
}

/// Applies the first half of a truncation.
fn zero_tail(durable: &mut Content, change: &Change) {
    let Some(tail) = change.zeroed_tail() else { return };
    let count = tail.end.min(durable.length()).saturating_sub(tail.start);
    if count > 0 {
        durable.write(tail.start, &vec![0; usize::try_from(count).unwrap_or(0)]);
    }
}

/// Writes whole sectors to the durable version of a file. The durable file does not grow beyond
/// `length`, which is the file's length in the cache.
pub(super) fn lay(durable: &mut Content, position: u64, image: &[u8], length: u64) {
    let end = position.saturating_add(image.len() as u64).min(durable.length().max(length));
    let count = usize::try_from(end.saturating_sub(position)).unwrap_or(usize::MAX);
    durable.write(position, image.get(..count).unwrap_or(image));
}

/// The content of deleted files, in order of deletion.
#[derive(Debug, Clone, Default)]
pub(super) struct Recycled {
    contents: Vec<Arc<Content>>,
}

impl Recycled {
    pub(super) fn take(&mut self, content: &Arc<Content>) {
        if content.length() == 0 {
            return;
        }
        if self.contents.len() == MOST_RECYCLED {
            self.contents.remove(0);
        }
        self.contents.push(Arc::clone(content));
    }

    fn any(&self, chance: &mut Chance) -> Option<&Content> {
        self.contents.get(chance.below_length(self.contents.len())).map(Arc::as_ref)
    }
}

/// Simulates how a power loss changes the contents of files.
#[derive(Debug)]
pub(super) struct Growth {
    unwritten: UnwrittenBytes,
    sector: u64,
    seed: u64,
    tears_keep_length: bool,
    files: BTreeMap<u64, Grown>,
}

/// Tracks which parts of a file survive a simulated power loss.
#[derive(Debug)]
struct Grown {
    /// The file's durable length before the power loss. If an unsynced truncation survives the
    /// power loss, it can lower this value.
    from: u64,
    /// The byte ranges that reached the disk before the power loss.
    written: Vec<(u64, u64)>,
}

impl Growth {
    pub(super) fn new(capabilities: Capabilities, loss: Loss, salt: u64, tears_keep_length: bool) -> Self {
        let unwritten = match (capabilities.unwritten_bytes, loss) {
            (UnwrittenBytes::Stale, Loss::KeepAll) => UnwrittenBytes::Zeros,
            (unwritten, _) => unwritten,
        };
        let choice = match loss {
            Loss::LoseAll | Loss::KeepAll => 0,
            Loss::Prefix(index) | Loss::DropOne(index) | Loss::TearOne(index) => index as u64,
            Loss::Seeded(seed) => seed,
        };
        let seed = scramble(salt ^ scramble(choice ^ 0x57a1e));
        Self {
            unwritten,
            sector: capabilities.sector_bytes.max(1),
            seed,
            tears_keep_length,
            files: BTreeMap::new(),
        }
    }

    /// Applies `change` to `durable`. `keep` decides whether to apply all, part, or none of the
    /// change.
    pub(super) fn apply(&mut self, durable: &mut Content, change: &Change, keep: Keep) {
        let Some(file) = change.writes_to() else { return };
        let from = durable.length();
        let grown = self.files.entry(file).or_insert_with(|| Grown { from, written: Vec::new() });
        let together = self.unwritten == UnwrittenBytes::Never;
        match (change, keep) {
            (_, Keep::No) => {}
            (_, Keep::ZeroedTail) => zero_tail(durable, change),
            (
                Change::Write { position, image, length, before, .. },
                Keep::Sectors { .. } | Keep::Gap { .. },
            ) => {
                let first = Self::reach(durable, *position, *before);
                let sectors = image.chunks(usize::try_from(self.sector).unwrap_or(usize::MAX));
                let tear = Tear::new(keep, sectors.len(), self.tears_keep_length);
                let mut at = *position;
                for (bytes, kept) in sectors.zip(tear.kept_sectors) {
                    let end = at.saturating_add(bytes.len() as u64);
                    if kept && (!together || at <= first.max(durable.length())) {
                        lay(durable, at, bytes, *length);
                        grown.written.push((at, end));
                    }
                    at = end;
                }
                if length > before && tear.keeps_length && !together {
                    durable.extend(*length);
                }
            }
            (Change::Write { position, image, length, before, .. }, Keep::Whole) => {
                if !together || *position <= Self::reach(durable, *position, *before) {
                    lay(durable, *position, image, *length);
                    grown.written.push((*position, position.saturating_add(image.len() as u64)));
                }
            }
            (Change::SetLength { length, before, .. } | Change::Reserve { length, before, .. }, _) => {
                let alone = durable.length() < *before && *length > durable.length();
                if !(together && alone) {
                    apply(durable, change);
                }
                if matches!(change, Change::SetLength { .. }) {
                    grown.cut(*length);
                }
            }
            (Change::Create { .. } | Change::Rename { .. } | Change::Remove { .. }, _) => {}
        }
    }

    /// Returns the highest allowed start position of a write. With `UnwrittenBytes::Never`, a power
    /// loss must not leave a gap in the file. So in that mode, a power loss discards any write that
    /// starts beyond this position.
    fn reach(durable: &Content, position: u64, before: u64) -> u64 {
        if durable.length() >= before { durable.length().max(position) } else { durable.length() }
    }

    /// Returns the files that may contain stale data after a power loss. If `self.unwritten` is not
    /// `UnwrittenBytes::Stale`, the list is empty.
    pub(super) fn stale_files(&self) -> Vec<u64> {
        if self.unwritten == UnwrittenBytes::Stale {
            self.files.keys().copied().collect()
        } else {
            Vec::new()
        }
    }

    /// Fills the newly added part of a file with stale bytes. Skips sectors whose data reached the
    /// disk.
    pub(super) fn fill(&self, file: u64, durable: &mut Content, recycled: &Recycled) {
        let Some(grown) = self.files.get(&file) else { return };
        let mut chance = Chance::new(scramble(self.seed ^ scramble(file)));
        // `way` selects the source of the stale bytes. With 0, the bytes stay zero. With 1, all
        // bytes come from the same positions in one deleted file. With 2 or 3, the source is chosen
        // at random for each sector.
        let way = chance.below(4);
        let whole = if way == 1 { recycled.any(&mut chance) } else { None };
        let mut at = grown.from.div_ceil(self.sector).saturating_mul(self.sector);
        while way != 0 && at < durable.length() {
            let end = at.saturating_add(self.sector).min(durable.length());
            let covered = grown.written.iter().any(|(from, to)| *from <= at && at < *to);
            let mut bytes = vec![0; usize::try_from(end - at).unwrap_or(0)];
            match whole {
                Some(content) => drop(content.read(&mut bytes, at)),
                None => self.stale_sector(&mut bytes, recycled, &mut chance),
            }
            if !covered {
                durable.write(at, &bytes);
            }
            at = end;
        }
    }

    /// Fills a sector with zeros, random bytes, or data from a deleted file.
    fn stale_sector(&self, bytes: &mut [u8], recycled: &Recycled, chance: &mut Chance) {
        match (chance.below(4), recycled.any(chance)) {
            (0, _) => {}
            (1, _) | (_, None) => {
                let noise = chance.next();
                for (index, byte) in bytes.iter_mut().enumerate() {
                    *byte = scramble(noise ^ index as u64).to_le_bytes()[0];
                }
            }
            (_, Some(content)) => {
                let sectors = content.length().div_ceil(self.sector);
                content.read(bytes, chance.below(sectors).saturating_mul(self.sector));
            }
        }
    }
}

/// What survives of one write.
struct Tear {
    kept_sectors: Vec<bool>,
    keeps_length: bool,
}

impl Tear {
    fn new(keep: Keep, sectors: usize, tears_keep_length: bool) -> Tear {
        match keep {
            Keep::No | Keep::ZeroedTail => Tear { kept_sectors: vec![false; sectors], keeps_length: false },
            Keep::Whole => Tear { kept_sectors: vec![true; sectors], keeps_length: true },
            Keep::Gap { first, end } => {
                let kept_sectors = (0..sectors).map(|index| !(first..end).contains(&index)).collect();
                Tear { kept_sectors, keeps_length: true }
            }
            Keep::Sectors { seed, spoilt } => {
                let mut chance = Chance::new(seed);
                let lost = spoilt.then(|| chance.below_length(sectors));
                let kept_sectors = (0..sectors).map(|index| chance.coin() && Some(index) != lost).collect();
                Tear { kept_sectors, keeps_length: chance.coin() || (spoilt && tears_keep_length) }
            }
        }
    }
}

impl Grown {
    fn cut(&mut self, length: u64) {
        self.from = self.from.min(length);
        for (from, to) in &mut self.written {
            *from = (*from).min(length);
            *to = (*to).min(length);
        }
    }
}
