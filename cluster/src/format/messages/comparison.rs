//! What the copies of a log tell each other after one has gone back in time, and the encoding of that.
//!
//! Invariant: a change of the encoding needs a new kind of request.

use std::cmp::Ordering;
use std::ops::Range;

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::ids::{LogId, log_id, put_log_id};
use crate::format::messages::inquiry::Wire;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Comparison {
    /// Asks for the [`Checksums`] of the first committed entries among those with these indexes.
    Checksums(Range<u64>),
    /// Tells the receiver to stop the log. The answer is empty.
    Stop(Dispute),
    /// Asks for the [`Extent`] of the copy.
    Extent,
}

/// Where the committed entries of a copy begin and end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) first_offset: u64,
    pub(crate) last: Option<LogId>,
}

impl Extent {
    /// Whether the two copies must differ. Along one log, the id of the leader never decreases. So if the last
    /// entries have different leaders, the later leader must have the higher index.
    pub(crate) fn contradicts(&self, other: &Extent) -> bool {
        let Some((one, other)) = self.last.zip(other.last) else { return false };
        // Each initial member writes its own entry 0.
        if one.index().min(other.index()) == 0 {
            return false;
        }
        let by_leader = one.committed_leader_id().cmp(other.committed_leader_id());
        by_leader != Ordering::Equal && by_leader != one.index().cmp(&other.index())
    }
}

/// The checksums of consecutive committed entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checksums {
    /// The index of the first one. It is above the wanted one if the node has deleted that entry.
    pub(crate) start: u64,
    pub(crate) sums: Vec<u32>,
}

/// Two nodes have committed different entries at one index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Dispute {
    /// Their raft ids.
    pub(crate) nodes: [u64; 2],
    /// The offset at which those entries begin. If they are deleted, the first offset that either node has.
    pub(crate) offset: u64,
}

impl Checksums {
    pub(crate) fn end(&self) -> u64 {
        self.start.saturating_add(self.sums.len() as u64)
    }

    fn at(&self, index: u64) -> Option<u32> {
        self.sums.get(usize::try_from(index.checked_sub(self.start)?).ok()?).copied()
    }

    /// The first index for which both have a checksum, but not the same.
    pub(crate) fn first_difference(&self, other: &Checksums) -> Option<u64> {
        let mut common = self.start.max(other.start)..self.end().min(other.end());
        common.find(|index| self.at(*index) != other.at(*index))
    }
}

impl Wire for Checksums {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.start.put(bytes);
        self.sums.put(bytes);
    }

    fn take(reader: &mut Reader) -> Result<Checksums, Malformed> {
        Ok(Checksums { start: reader.u64()?, sums: Wire::take(reader)? })
    }
}

impl Wire for Extent {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.first_offset.put(bytes);
        put_log_id(bytes, self.last.as_ref());
    }

    fn take(reader: &mut Reader) -> Result<Extent, Malformed> {
        Ok(Extent { first_offset: reader.u64()?, last: log_id(reader)? })
    }
}

impl Wire for Dispute {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.nodes.iter().for_each(|node| node.put(bytes));
        self.offset.put(bytes);
    }

    fn take(reader: &mut Reader) -> Result<Dispute, Malformed> {
        Ok(Dispute { nodes: [reader.u64()?, reader.u64()?], offset: reader.u64()? })
    }
}

impl Wire for Comparison {
    fn put(&self, bytes: &mut Vec<u8>) {
        match self {
            Comparison::Checksums(indexes) => {
                bytes.put_u8(1);
                (indexes.start, indexes.end).put(bytes);
            }
            Comparison::Stop(dispute) => {
                bytes.put_u8(2);
                dispute.put(bytes);
            }
            Comparison::Extent => bytes.put_u8(3),
        }
    }

    fn take(reader: &mut Reader) -> Result<Comparison, Malformed> {
        Ok(match reader.u8()? {
            1 => Comparison::Checksums(reader.u64()?..reader.u64()?),
            2 => Comparison::Stop(Dispute::take(reader)?),
            3 => Comparison::Extent,
            _ => return Err(Malformed("comparison: its kind is unknown")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::ids::LeaderId;

    #[test]
    fn only_the_entries_that_both_have_can_differ() {
        let from = |start, sums: &[u32]| Checksums { start, sums: sums.to_vec() };
        let ours = from(5, &[50, 60, 70]);
        assert_eq!(ours.first_difference(&from(6, &[60, 70, 80])), None);
        assert_eq!(ours.first_difference(&from(4, &[40, 50, 61, 71])), Some(6));
        assert_eq!(ours.first_difference(&from(8, &[80])), None);
        assert_eq!(ours.first_difference(&from(u64::MAX, &[1, 2])), None);
    }

    #[test]
    fn a_copy_that_is_only_behind_contradicts_none() {
        let ending = |term, node_id, index| Extent {
            first_offset: 0,
            last: Some(LogId::new(LeaderId { term, node_id }, index)),
        };
        let ours = ending(2, 5, 70);
        let empty = Extent { first_offset: 0, last: None };
        for fits in [ours, ending(2, 5, 9), ending(1, 9, 69), ending(3, 1, 71), ending(9, 9, 0), empty] {
            assert!(!ours.contradicts(&fits) && !fits.contradicts(&ours), "{fits:?}");
        }
        for differs in [ending(2, 4, 70), ending(2, 4, 89), ending(3, 1, 69)] {
            assert!(ours.contradicts(&differs) && differs.contradicts(&ours), "{differs:?}");
        }
    }
}
