//! Seeded random numbers (splitmix64), and a fast hash to compare disk states.
//!
//! Invariant: a seed gives the same numbers on every platform and in every version. Tests rely on
//! saved seeds to replay old failures. Do not use a generator from another crate: an update could
//! change its output.

/// A splitmix64 generator.
#[derive(Debug, Clone)]
pub(super) struct Chance {
    state: u64,
}

impl Chance {
    pub(super) const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    pub(super) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        scramble(self.state)
    }

    pub(super) fn coin(&mut self) -> bool {
        self.next() >> 63 == 1
    }

    /// Returns a random number that is less than `bound`. If `bound` is 0, returns 0.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.next().checked_rem(bound).unwrap_or(0)
    }

    /// Returns a random length that is less than `bound`. If `bound` is 0, returns 0.
    pub(super) fn below_length(&mut self, bound: usize) -> usize {
        usize::try_from(self.below(bound as u64)).unwrap_or(0)
    }
}

/// Hashes `word`. Every output bit depends on all input bits.
pub(super) const fn scramble(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

/// Hashes a state incrementally. The hash is not cryptographic: an attacker could find collisions.
#[derive(Debug, Clone)]
pub(super) struct Digest {
    state: u64,
}

impl Digest {
    pub(super) const fn new() -> Self {
        Self { state: 0x5a17_ed0c_ea11_f00d }
    }

    pub(super) const fn word(&mut self, word: u64) {
        self.state = scramble(self.state.rotate_left(5) ^ word);
    }

    /// Hashes both the length and the bytes, so that `["ab", "c"]` and `["a", "bc"]` have different
    /// hashes.
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.word(bytes.len() as u64);
        // Four independent hashes, which the processor computes in parallel.
        let mut lanes = [1_u64, 2, 3, 4];
        let step = |lane: u64, word| {
            (lane.rotate_left(29) ^ u64::from_le_bytes(word)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let (blocks, rest) = bytes.split_at(bytes.len() - bytes.len() % 32);
        for [a, b, c, d] in blocks.as_chunks().0.as_chunks().0 {
            lanes = [step(lanes[0], *a), step(lanes[1], *b), step(lanes[2], *c), step(lanes[3], *d)];
        }
        for lane in lanes {
            self.word(lane);
        }
        for chunk in rest.chunks(8) {
            self.word(little_endian(chunk));
        }
    }

    pub(super) const fn finish(&self) -> u64 {
        self.state
    }
}

/// The hash of some bytes.
pub(super) fn hash(bytes: &[u8]) -> u64 {
    let mut digest = Digest::new();
    digest.bytes(bytes);
    digest.finish()
}

/// Reads up to 8 bytes as a number.
fn little_endian(bytes: &[u8]) -> u64 {
    if let Ok(word) = bytes.try_into() {
        return u64::from_le_bytes(word);
    }
    let mut word = [0_u8; 8];
    for (into, from) in word.iter_mut().zip(bytes) {
        *into = *from;
    }
    u64::from_le_bytes(word)
}
