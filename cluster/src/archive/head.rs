//! Sums the journals up, so that a coordinator knows where to go on, and a pruning what must stay. All is pure.
//!
//! Invariant: `reading::timeline` chooses no base below [`Tail::needed`] for a later moment.

use super::journal::{Head, Journal, Mark, Piece, Tail};
use crate::support::rules::{Rule, broken};

impl Tail {
    fn covers(&self, mark: Mark) -> bool {
        mark.is_sure && mark.end <= self.end && (self.needed == 0 || self.begun <= mark.end)
    }
}

impl Head {
    /// Whether the newest moment can be restored.
    pub(super) fn is_whole(&self) -> bool {
        self.marks.iter().all(|(key, mark)| self.tails.get(key).is_some_and(|tail| tail.covers(*mark)))
    }

    /// Whether the piece begins a stream that replaces another one.
    pub(super) fn is_restart(&self, piece: &Piece) -> bool {
        self.tails.get(&piece.key).is_some_and(|tail| tail.stream != piece.stream)
    }

    /// Whether the journal leaves no hole in any stream.
    pub(super) fn is_continued_by(&self, journal: &Journal) -> bool {
        let mut head = self.clone();
        for piece in journal.bundles.iter().flat_map(|bundle| &bundle.pieces) {
            let tail = head.tails.get(&piece.key).filter(|tail| tail.stream == piece.stream);
            if !piece.is_base && tail.is_none_or(|tail| tail.end != piece.first) {
                return false;
            }
            head.add(0, piece);
        }
        true
    }

    /// Whether a later moment can need a piece of an earlier journal.
    pub(super) fn needs(&self, piece: &Piece) -> bool {
        self.tails.get(&piece.key).filter(|tail| tail.stream == piece.stream).is_some_and(|tail| {
            match piece.is_base || broken(Rule::PruningKeepsNeeded) {
                true => piece.first >= tail.needed,
                false => piece.end > tail.needed,
            }
        })
    }

    pub(super) fn apply(&mut self, number: u64, journal: &Journal) {
        journal.bundles.iter().flat_map(|bundle| &bundle.pieces).for_each(|piece| self.add(number, piece));
        for moment in &journal.moments {
            moment.apply_to(&mut self.marks);
            if self.is_whole() {
                self.whole_millis = Some(moment.begun_millis);
            }
        }
        for (key, tail) in &mut self.tails {
            if self.marks.get(key).is_some_and(|mark| mark.is_sure && mark.end >= tail.base.1) {
                tail.needed = tail.base.0;
            }
        }
        journal.ended.iter().for_each(|key| _ = self.tails.remove(key));
    }

    fn add(&mut self, number: u64, piece: &Piece) {
        let Piece { stream, first, end, .. } = *piece;
        match self.tails.get_mut(&piece.key).filter(|tail| tail.stream == stream) {
            Some(tail) if piece.is_base => {
                (tail.base, tail.base_journal, tail.bytes) = ((first, end), number, 0)
            }
            Some(tail) => {
                (tail.end, tail.last_checksum) = (end, Some(piece.last_checksum));
                tail.bytes = tail.bytes.saturating_add(piece.bytes.into());
            }
            None => {
                let (base, base_journal, last_checksum) = ((first, end), number, None);
                let tail = Tail {
                    stream,
                    begun: end,
                    end: first,
                    last_checksum,
                    needed: first,
                    base,
                    base_journal,
                    bytes: 0,
                };
                self.tails.insert(piece.key.clone(), tail);
            }
        }
    }
}
