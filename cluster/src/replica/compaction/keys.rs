//! Finds the last record of each key among the new records of a pass.
//!
//! A key is known only by 96 bits of a hash with a secret seed, so its length costs no memory. With a
//! full map, two keys are mistaken for each other in fewer than one of 10^14 passes.
//! Invariant: the map takes a run whole or not at all, so a pass never ends within a Kafka batch.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::ops::Range;

/// The map is split, because a table's size is a power of two. With [`MOST_KEYS`], each part stays
/// within 65,536 slots of 17 bytes: 128 MiB in all.
const PARTS: usize = 120;
const MOST_KEYS: u64 = if cfg!(test) { 48 } else { 6_700_000 };
/// With this many keys, the map takes its final size. The allocator would keep the smaller tables.
const FEW_KEYS: u64 = MOST_KEYS / 32;
/// Each offset of a pass costs one bit.
const MOST_OFFSETS: u64 = 1 << 27;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Digest([u32; 3]);

impl Hash for Digest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(u64::from(self.0[0]) << 32 | u64::from(self.0[1]));
    }
}

/// A digest needs no second hash.
#[derive(Debug, Default)]
struct Unchanged(u64);

impl Hasher for Unchanged {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |bytes| u64::from_ne_bytes(*bytes));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[derive(Debug)]
pub(super) struct Keys {
    /// Has hashed the seed.
    seeded: DefaultHasher,
    /// The last offset of each key, counted from `base`.
    parts: Vec<HashMap<Digest, u32, BuildHasherDefault<Unchanged>>>,
    count: u64,
    /// The pass cannot meet more keys than this.
    most: u64,
    base: Option<u64>,
    /// A bit for each offset from `base` on: whether it has a record that no later one replaces.
    alive: Vec<u64>,
    pub(super) records: u64,
    pub(super) replaced: u64,
}

impl Keys {
    pub(super) fn new(seed: [u64; 2], records: u64) -> Keys {
        let (mut seeded, parts) = (DefaultHasher::new(), (0..PARTS).map(|_| HashMap::default()).collect());
        seed.hash(&mut seeded);
        Keys {
            seeded,
            parts,
            count: 0,
            most: records.min(MOST_KEYS),
            base: None,
            alive: Vec::new(),
            records: 0,
            replaced: 0,
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "splits two hashes into halves")]
    fn digest(&self, key: &[u8]) -> (usize, Digest) {
        let mut hasher = self.seeded.clone();
        key.hash(&mut hasher);
        let one = hasher.finish();
        hasher.write_u8(1);
        let other = hasher.finish();
        ((other >> 32) as usize % PARTS, Digest([(one >> 32) as u32, one as u32, other as u32]))
    }

    /// Makes room for the records at `offsets`. Returns `false` if they might not fit.
    pub(super) fn admit(&mut self, offsets: &Range<u64>) -> bool {
        let is_first = self.base.is_none();
        let span = offsets.end - *self.base.get_or_insert(offsets.start);
        let fits =
            is_first || (span <= MOST_OFFSETS && self.count + (offsets.end - offsets.start) <= MOST_KEYS);
        if fits {
            self.alive.resize(usize::try_from(span.div_ceil(64)).unwrap_or_default(), 0);
        }
        fits
    }

    /// Notes the next record. Nothing replaces one without a key.
    pub(super) fn note(&mut self, offset: u64, key: Option<&[u8]>) {
        let place = u32::try_from(offset - self.base.unwrap_or(offset)).unwrap_or(u32::MAX);
        self.records += 1;
        self.flip(place);
        let Some((part, digest)) = key.map(|key| self.digest(key)) else { return };
        match self.parts.get_mut(part).and_then(|part| part.insert(digest, place)) {
            Some(earlier) => {
                self.replaced += 1;
                self.flip(earlier);
            }
            None => {
                self.count += 1;
                if self.count == FEW_KEYS {
                    let each = usize::try_from(self.most + self.most / 50).unwrap_or_default() / PARTS;
                    self.parts.iter_mut().for_each(|part| part.reserve(each.saturating_sub(part.len())));
                }
            }
        }
    }

    fn flip(&mut self, place: u32) {
        self.alive.get_mut(place as usize / 64).into_iter().for_each(|word| *word ^= 1 << (place % 64));
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.count > 0 && {
            let (part, digest) = self.digest(key);
            self.parts.get(part).is_some_and(|part| part.contains_key(&digest))
        }
    }

    /// Frees the map. Only [`Keys::first_alive`] works afterwards.
    pub(super) fn forget(&mut self) {
        self.parts = Vec::new();
    }

    /// The first of the `offsets` whose record no later one replaces.
    pub(super) fn first_alive(&self, offsets: Range<u64>) -> Option<u64> {
        let base = self.base?;
        let (mut place, end) = (offsets.start.saturating_sub(base), offsets.end.saturating_sub(base));
        while place < end {
            match self.alive.get(usize::try_from(place / 64).ok()?)? >> (place % 64) {
                0 => place = (place / 64 + 1) * 64,
                bits => {
                    return Some(base + place + u64::from(bits.trailing_zeros()))
                        .filter(|it| *it < offsets.end);
                }
            }
        }
        None
    }
}
