//! The history of a log's epochs. The log uses the history to check whether a saved position is
//! still valid.
//!
//! After `truncate_back`, new records reuse the offsets of the removed records. Each
//! `truncate_back` starts a new *epoch*, so that the log can distinguish old and new records.
//! Invariant: an invalid position stays invalid, even after old epochs are removed from the
//! history.

use crate::position::{Misfit, Position};

/// An epoch of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Epoch {
    /// The id of the epoch, which is a random number.
    pub id: u64,
    /// The offset at which this epoch's records start.
    pub start: u64,
}

impl Epoch {
    /// The id of an epoch that a restored backup began has these lowest 16 bits.
    const RESTORED: u64 = 0x5253;

    /// Returns the first epoch of a backup that is opened for writing.
    pub(crate) fn of_restored(random: u64, start: u64) -> Epoch {
        Epoch { id: random << 16 | Epoch::RESTORED, start }
    }

    /// Whether a restore began this epoch. A truncation's random id can match by chance.
    pub(crate) fn is_restored(&self) -> bool {
        self.id & 0xffff == Epoch::RESTORED
    }
}

/// The epochs of a log, from the oldest to the newest. There is always at least one epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    first: Epoch,
    later: Vec<Epoch>,
}

/// The maximum number of epochs in the history. The log's first epoch does not count toward this
/// limit.
const MOST_EPOCHS: usize = 256;

impl History {
    /// Creates the history of a new log. The first 8 bytes of the uuid become the id of the first
    /// epoch.
    pub fn begin(uuid: &[u8; 16], first_offset: u64) -> History {
        let id = uuid.first_chunk::<8>().map_or(0, |id| u64::from_le_bytes(*id));
        History { first: Epoch { id, start: first_offset }, later: Vec::new() }
    }

    /// The epoch in which the log was created.
    pub fn first(&self) -> Epoch {
        self.first
    }

    /// The current epoch.
    pub fn current(&self) -> Epoch {
        self.later.last().copied().unwrap_or(self.first)
    }

    /// Starts an epoch. If the history is full, drops the second-oldest epoch. The log's first
    /// epoch is always kept.
    pub fn push(&mut self, epoch: Epoch) {
        self.later.push(epoch);
        if self.later.len() > MOST_EPOCHS {
            let oldest = self.later.remove(0);
            if let Some(next) = self.later.first_mut() {
                next.start = next.start.min(oldest.start);
            }
        }
    }

    /// All epochs except the first one.
    pub fn later(&self) -> &[Epoch] {
        &self.later
    }

    /// Whether a restore began an epoch that `earlier` lacks.
    pub(crate) fn is_restored_since(&self, earlier: &History) -> bool {
        self.later.iter().any(|epoch| epoch.is_restored() && earlier.holds_to(epoch.id).is_none())
    }

    /// Returns `true` if the history contains the epoch `id`. If the history has reached its size
    /// limit, old epochs may have been dropped. Any `id` may then be a dropped epoch, so the result
    /// is always `true`.
    pub fn may_know(&self, id: u64) -> bool {
        self.holds_to(id).is_some() || self.later.len() >= MOST_EPOCHS
    }

    /// Returns the offset where the valid records of epoch `id` end. The result is the lowest start
    /// offset of all later epochs. Returns `u64::MAX` for the current epoch, and `None` for an
    /// unknown epoch.
    pub fn holds_to(&self, id: u64) -> Option<u64> {
        let after = match self.later.iter().rposition(|epoch| epoch.id == id) {
            Some(place) => self.later.get(place + 1..)?,
            None if self.first.id == id => &self.later,
            None => return None,
        };
        Some(after.iter().map(|epoch| epoch.start).min().unwrap_or(u64::MAX))
    }

    /// Checks that a saved position is valid for the log `uuid`. `front` is the log's first offset.
    ///
    /// # Errors
    /// Returns a `Misfit` if the position is invalid. `Misfit::CutBack` contains the offset at
    /// which the reader must continue.
    pub fn check(&self, uuid: &[u8; 16], position: Position, front: u64) -> Result<(), Misfit> {
        if position.uuid != *uuid {
            return Err(Misfit::OtherLog);
        }
        match self.holds_to(position.epoch) {
            None => Err(Misfit::UnknownEpoch),
            Some(end) if end < position.offset => Err(Misfit::CutBack { end, next: end.max(front) }),
            Some(_) => Ok(()),
        }
    }

    /// Returns the offset at which a reader should continue. Normally, this is the offset in
    /// `position`. If `truncate_back(end)` invalidated the position, the result is `end`. If the
    /// position is `None` or unknown to this log, the result is `front`. The result is never below
    /// `front`, the log's first offset.
    pub fn unseen_from(&self, uuid: &[u8; 16], position: Option<Position>, front: u64) -> u64 {
        match position.map(|position| self.check(uuid, position, front).map(|()| position.offset)) {
            Some(Ok(offset)) => offset.max(front),
            Some(Err(Misfit::CutBack { next, .. })) => next,
            Some(Err(_)) | None => front,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(cuts: &[u64]) -> History {
        let mut history = History::begin(&[0; 16], 0);
        for (id, start) in (1..).zip(cuts) {
            history.push(Epoch { id, start: *start });
        }
        history
    }

    #[test]
    fn an_epoch_is_valid_up_to_the_lowest_later_truncation() {
        let history = history(&[50, 30, 40]);
        let held: Vec<_> = (0..5).map(|id| history.holds_to(id)).collect();
        assert_eq!(held, [Some(30), Some(30), Some(40), Some(u64::MAX), None]);
    }

    #[test]
    fn dropping_old_epochs_never_makes_an_invalid_position_valid() {
        let cuts: Vec<u64> = (0..1000).map(|number| (number * 7919) % 1000).collect();
        let history = history(&cuts);
        assert_eq!(history.later().len(), MOST_EPOCHS);
        for (place, id) in (0..=1000usize).zip(0u64..) {
            let true_end = cuts[place..].iter().copied().min().unwrap_or(u64::MAX);
            assert!(history.holds_to(id).is_none_or(|end| end <= true_end), "epoch {id}");
        }
        assert_eq!(history.holds_to(0), Some(0), "the first is never forgotten");
        assert_eq!(history.holds_to(1000), Some(u64::MAX));
    }

    #[test]
    fn the_resume_offset_is_inside_the_log() {
        let history = history(&[6, 1000]);
        let position = |epoch, offset| Position { uuid: [0; 16], epoch, offset };
        let cases = [
            (position(0, 5), 1000, Ok(()), 1000),
            (position(0, 8), 0, Err(Misfit::CutBack { end: 6, next: 6 }), 6),
            (position(0, 8), 1000, Err(Misfit::CutBack { end: 6, next: 1000 }), 1000),
            (position(1, 1001), 1005, Err(Misfit::CutBack { end: 1000, next: 1005 }), 1005),
            (position(2, 2000), 1005, Ok(()), 2000),
            (position(3, 8), 7, Err(Misfit::UnknownEpoch), 7),
            (Position { uuid: [1; 16], epoch: 0, offset: 8 }, 7, Err(Misfit::OtherLog), 7),
        ];
        for (position, front, fits, unseen) in cases {
            assert_eq!(history.check(&[0; 16], position, front), fits, "{position} {front}");
            assert_eq!(history.unseen_from(&[0; 16], Some(position), front), unseen, "{position} {front}");
        }
        assert_eq!(history.unseen_from(&[0; 16], None, 7), 7);
    }
}
