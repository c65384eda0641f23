//! Says where a write can stop on a real machine. A cut is the number of bytes that have arrived.
//!
//! Invariant: a crash test makes no other cut, because that would blame a correct program. The edges come
//! first, since that is where a header or a checksum is incomplete.

use crate::disk::sim::FaultError;
use crate::disk::sim::content::PAGE;
use crate::disk::sim::random::Chance;

/// Where a write lies in its file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) position: u64,
    pub(super) length: u64,
    /// The length of the file before the write.
    pub(super) file_length: u64,
    pub(super) sector: u64,
    /// Whether it is a copy into a map, instead of a call.
    pub(super) is_copy: bool,
}

impl Span {
    /// The kernel looks for a fatal signal only between two pages.
    pub(super) fn cuts_by_kill(self) -> Cuts {
        self.boundaries(if self.is_copy { 1 } else { PAGE }, 1, self.length)
    }

    pub(super) fn cuts_by_power_cut(self) -> Cuts {
        self.boundaries(if self.is_copy { 1 } else { self.sector }, 1, self.length)
    }

    /// A lack of space can stop the new bytes of a file anywhere. An I/O error leaves whole sectors.
    pub(super) fn cuts_by_fault(self, error: FaultError) -> Cuts {
        let first_new = self.overwritten() + 1;
        match error {
            FaultError::StorageFull => self.boundaries(1, first_new, self.length),
            _ => self.boundaries(self.sector, 1, self.length.min(first_new)),
        }
    }

    pub(super) fn extends_file(self) -> bool {
        self.overwritten() < self.length
    }

    fn overwritten(self) -> u64 {
        self.file_length.saturating_sub(self.position).min(self.length)
    }

    /// The cuts in `start..end` that fall on a multiple of `unit` in the file.
    fn boundaries(self, unit: u64, start: u64, end: u64) -> Cuts {
        let excess = self.position.saturating_add(start) % unit;
        let first = start.saturating_add((unit - excess) % unit);
        Cuts { first, stride: unit, count: end.saturating_sub(first).div_ceil(unit) }
    }
}

/// Cuts at equal distances.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cuts {
    first: u64,
    stride: u64,
    count: u64,
}

impl Cuts {
    /// Whether there are others than those of round 0.
    pub(super) const fn has_more_than_edges(self) -> bool {
        self.count > 2
    }

    /// Round 0 has the first cut and the last. Each further round moves inwards by one, and adds a random cut.
    pub(super) fn of_round(self, round: u64, seed: u64) -> Vec<u64> {
        if round >= self.count.div_ceil(2) {
            return Vec::new();
        }
        let mut indexes = vec![round, self.count - 1 - round];
        if round > 0 {
            // Each order of magnitude is equally likely, so a short header gets its share.
            let mut chance = Chance::new(seed);
            let bits = 1 + chance.below(u64::from(self.count.ilog2()) + 1);
            indexes.push(chance.below(self.count.min(1 << bits)));
        }
        indexes.sort_unstable();
        indexes.dedup();
        indexes.into_iter().map(|index| self.first + index * self.stride).collect()
    }

    /// The last cut up to `wanted`, or else 0. With threads, another write can take the place of the one for
    /// which the search chose a cut.
    pub(super) fn at_most(self, wanted: u64) -> usize {
        let (Some(distance), Some(last)) = (wanted.checked_sub(self.first), self.count.checked_sub(1)) else {
            return 0;
        };
        let cut = self.first + (distance / self.stride).min(last) * self.stride;
        usize::try_from(cut).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn all(cuts: Cuts) -> Vec<u64> {
        let found: BTreeSet<u64> = (0..100).flat_map(|round| cuts.of_round(round, round)).collect();
        for wanted in 0..10_000 {
            let expected = found.range(..=wanted).next_back().copied().unwrap_or(0);
            assert_eq!(cuts.at_most(wanted) as u64, expected);
        }
        found.into_iter().collect()
    }

    #[test]
    fn each_cause_has_its_own_cuts() {
        let span = Span { position: 3500, length: 1200, file_length: 4696, sector: 512, is_copy: false };
        assert_eq!(all(span.cuts_by_kill()), [596]);
        assert_eq!(all(span.cuts_by_power_cut()), [84, 596, 1108]);
        assert_eq!(all(span.cuts_by_fault(FaultError::Io)), [84, 596, 1108]);
        assert_eq!(all(span.cuts_by_fault(FaultError::StorageFull)), [1197, 1198, 1199]);
        assert_eq!(all(Span { file_length: 4096, ..span }.cuts_by_fault(FaultError::Io)), [84, 596]);

        let small = Span { position: 508, length: 4, ..span };
        for cuts in [
            small.cuts_by_kill(),
            small.cuts_by_power_cut(),
            small.cuts_by_fault(FaultError::Io),
            small.cuts_by_fault(FaultError::StorageFull),
        ] {
            assert!(all(cuts).is_empty());
        }
        assert_eq!(all(Span { is_copy: true, ..small }.cuts_by_kill()), [1, 2, 3]);
    }
}
