//! Chooses some of the crash points of a run, without knowing how many there are.
//!
//! Invariant: the two halves of a share have each of its points once. A share that was halved n times has one
//! point of each 2^n in a row. The seed decides which, so a loop in the program cannot hide one of its steps.

use crate::disk::sim::random::scramble;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sample {
    /// The point with this number.
    One(u64),
    /// The point after the end of the run.
    End,
    /// Bit n of `halves` says which half was taken at halving n.
    Share { halvings: u32, halves: u64 },
}

impl Sample {
    pub(super) const ALL: Sample = Sample::Share { halvings: 0, halves: 0 };

    /// For [`Sample::End`], the number of a point does not tell.
    pub(super) fn contains(self, point: u64, seed: u64) -> bool {
        match self {
            Sample::End => false,
            Sample::One(number) => point == number,
            Sample::Share { halvings, halves } => (0..halvings).all(|bit| {
                let pair = point >> bit >> 1;
                let swap = scramble(scramble(seed ^ scramble(pair)) ^ u64::from(bit));
                ((point >> bit) ^ swap) & 1 == (halves >> bit) & 1
            }),
        }
    }

    pub(super) fn halve(self) -> Option<[Sample; 2]> {
        let Sample::Share { halvings, halves } = self else { return None };
        let bit = 1_u64.checked_shl(halvings)?;
        Some([halves, halves | bit].map(|halves| Sample::Share { halvings: halvings + 1, halves }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_have_each_point_once_and_are_spread_evenly() {
        let mut shares = vec![Sample::ALL];
        for _ in 0..4 {
            shares = shares.into_iter().flat_map(|share| share.halve().unwrap()).collect();
        }
        for point in 0..1600 {
            assert_eq!(shares.iter().filter(|share| share.contains(point, 7)).count(), 1);
        }
        for share in shares {
            let points: Vec<u64> = (0..1600).filter(|point| share.contains(*point, 7)).collect();
            assert!(points.iter().map(|point| point / 16).eq(0..100));
            assert!((0..4).all(|phase| points.iter().any(|point| point % 4 == phase)));
            assert!(points.iter().any(|point| !share.contains(*point, 8)));
        }
    }
}
