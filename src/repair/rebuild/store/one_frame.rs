//! Restores the assembler's current record if no run of intact frames provides it.
//!
//! Invariant: a valid checksum alone does not prove that a frame is of this store, because a damaged
//! ordinal makes a frame valid for another one. So its position or a neighbour must confirm the frame.
//! Everything else here is a guess, and runs only for a record that may be guessed.

use std::ops::Range;

use super::{Assembler, Back, Before, How, MOST_FILES, OWN, Part, Stream};
use crate::format::scan::correct::{self, Evidence};
use crate::repair::files::corrected_view::{From, Patch};
use crate::repair::rebuild::fix_frame::{self, Half};
use crate::repair::rebuild::join_fragments::Reassembled;
use crate::repair::search::block::Block;
use crate::repair::search::fragments::SECTOR;
use crate::segment::store::FileSource;

impl Assembler<'_> {
    /// Adds a guess for the current record, if that is allowed.
    pub(super) fn guess(&mut self) -> bool {
        self.guessing.allows(self.lacking.id, self.ordinal)
            && (self.correct() || self.join() || self.insert() || self.take_lone())
    }

    /// Where the frame at the current position may be: in the store's own file, after the previous record,
    /// or at its usual position in the file that has the next intact record.
    fn likely_streams(&self) -> Vec<Stream> {
        let own = self.has_own.then_some(OWN);
        let next = self.doubted_frames(self.ordinal.saturating_add(1)).first().or(self.parts.get(self.seen));
        let of_next = next.map(|next| Stream { file: next.file, shift: 0 });
        let mut streams = Vec::new();
        for stream in [own, Some(self.stream), of_next].into_iter().flatten() {
            if !streams.contains(&stream) {
                streams.push(stream);
            }
        }
        streams
    }

    /// What can confirm a correction of the current frame, which begins at `at` in the file of `stream`.
    fn evidence(&self, stream: Stream, at: u64) -> Evidence {
        let follows_previous = self.before == Before::RecordInStream && stream == self.stream;
        if follows_previous && !at.is_multiple_of(SECTOR as u64) {
            return Evidence::PreviousRecord;
        }
        let is_last = self.lacking.count.is_some_and(|count| count == self.ordinal + 1);
        let end = self.lacking.length.filter(|_| is_last);
        Evidence::of_end(end.and_then(|end| stream.at(end)))
    }

    /// The next intact records that lie after the current position in the file of `stream`.
    fn next_part_in(&self, stream: Stream) -> Option<&Part> {
        let at = stream.at(self.position)?;
        let mut next = self.parts.iter().skip(self.seen).take(MOST_FILES);
        next.find(|part| part.file == stream.file && part.block.positions.start > at)
    }

    /// The file of `stream`, as far as the current frame and the one that confirms it can reach. A wrong
    /// length would otherwise have the intact records after them hashed again, for each damaged frame.
    fn source_of_frame(&self, stream: Stream) -> Option<FileSource<'_>> {
        let whole = self.files.get(stream.file)?.source();
        let next = self.next_part_in(stream);
        let end = next.and_then(|next| self.locate(next, next.block.ordinals.start + 1));
        Some(FileSource { length: end.unwrap_or(whole.length), ..whole })
    }

    /// Whether `stream` has a part of an intact neighbour at these positions of the store.
    fn has_neighbour(&self, stream: Stream, positions: Range<u64>) -> bool {
        let follows_record = self.before == Before::RecordInStream && self.stream.file == stream.file;
        let previous = self.stream.at(self.position - 1).filter(|_| follows_record);
        let next = self.next_part_in(stream).map(|next| next.block.positions.start);
        let [start, end] = [positions.start, positions.end].map(|at| at.saturating_add_signed(stream.shift));
        previous.into_iter().chain(next).any(|at| (start..end).contains(&at))
    }

    /// Corrects one flipped bit of the frame at the current position.
    fn correct(&mut self) -> bool {
        for stream in self.likely_streams() {
            let (Some(source), Some(at)) = (self.source_of_frame(stream), stream.at(self.position)) else {
                continue;
            };
            let evidence = self.evidence(stream, at);
            let found = correct::corrected(&source, at, self.lacking.seed, self.ordinal, evidence);
            let Some(corrected) = found.filter(|found| self.is_plausible(found.lag)) else { continue };
            let byte = self.position + corrected.flip.byte;
            let next = self.position.saturating_add(corrected.bytes);
            self.patch(self.position..byte, stream, 0);
            self.patch(byte..byte + 1, stream, corrected.flip.mask);
            self.patch(byte + 1..next, stream, 0);
            self.back.push(Back {
                ordinals: self.ordinal..self.ordinal + 1,
                how: How::Corrected { position: byte, odds: corrected.odds },
            });
            self.advance(next, self.ordinal + 1, stream);
            return true;
        }
        false
    }

    /// Checks that `lag` does not exceed the record's offset. The lag counts the unsynced records
    /// before a frame. For example, at most 5 records come before offset 5, so a lag of 6 is
    /// impossible there.
    fn is_plausible(&self, lag: Option<u32>) -> bool {
        match (self.lacking.base, lag) {
            (Some(base), Some(lag)) => u64::from(lag) <= base.saturating_add(u64::from(self.ordinal)),
            _ => true,
        }
    }

    /// Joins a frame whose two halves were found separately.
    fn join(&mut self) -> bool {
        let own = self.has_own.then_some(OWN);
        let before = Some(self.stream).filter(|stream| Some(*stream) != own && !self.files.is_empty());
        let mut trials = 0;
        for first in before.into_iter().chain(own) {
            let Some(half) = self.half(first) else { continue };
            let Some(length) = fix_frame::frame_bytes(&half) else { continue };
            let end = self.position.saturating_add(length);
            // The second half ends where the next record begins. So also try the bytes before each
            // copy of that record.
            let next = self.parts.iter().skip(self.seen);
            let next = next.take_while(|part| part.block.ordinals.start == self.ordinal + 1);
            let next = next.chain(self.doubted_frames(self.ordinal.saturating_add(1)));
            let next = next.map(|part| Stream::of(part.file, end, part.block.positions.start));
            let seconds: Vec<Stream> = own.into_iter().chain(before).chain(next).collect();
            for second in seconds.into_iter().filter(|second| *second != first) {
                let Some(other) = self.half(second) else { continue };
                let is_aligned = (first.shift.wrapping_sub(second.shift)) % 512 == 0;
                trials += fix_frame::most_cuts(length, is_aligned);
                // Wherever the cut is, one file has half of the frame. That rules out most damaged lengths.
                let middle = self.position.saturating_add(length / 2);
                if self.has_neighbour(first, self.position..middle) && self.has_neighbour(second, middle..end)
                {
                    continue;
                }
                let cut =
                    fix_frame::cut(&half, &other, self.position, is_aligned, self.lacking.seed, self.ordinal);
                let Some(cut) = cut else { continue };
                let found = if self.is_own(second) { (first, self.position) } else { (second, cut) };
                let Some((file, position)) = self.files.get(found.0.file).zip(found.0.at(found.1)) else {
                    continue;
                };
                let how = How::Joined { file: file.at.clone(), position, odds: (1 << 32) / trials };
                self.back.push(Back { ordinals: self.ordinal..self.ordinal + 1, how });
                self.patch(self.position..cut, first, 0);
                self.patch(cut..end, second, 0);
                self.advance(end, self.ordinal + 1, second);
                return true;
            }
        }
        false
    }

    fn half(&self, stream: Stream) -> Option<Half<'_>> {
        let file = self.files.get(stream.file)?;
        Some(Half { source: file.source(), at: self.position.cast_signed().checked_add(stream.shift)? })
    }

    /// If `frames` has a reassembled frame for the next record, adds that frame.
    fn insert(&mut self) -> bool {
        let Some(Reassembled { bytes, file, odds }) = self.frames.get(&self.ordinal).cloned() else {
            return false;
        };
        let end = self.position.saturating_add(bytes.len() as u64);
        self.patches.push(Patch { at: self.position..end, from: From::Memory(bytes), flip: 0 });
        self.note(self.ordinal..self.ordinal + 1, How::Reassembled { file, odds });
        self.advance(end, self.ordinal + 1, self.stream);
        self.before = Before::StartOrReassembled;
        true
    }

    /// If the only copy of the current record is a lone frame at a wrong position of the store's own file, that
    /// frame is a guess too. Two halves at the right position are then the better guess.
    pub(super) fn replace_misplaced_frame(&mut self) -> bool {
        let [number] = self.active[..] else { return false };
        let is_misplaced = self.parts.get(number).is_some_and(|Part { block, is_known, .. }| {
            *is_known
                && self.lacking.lone.binary_search(&block.ordinals.start).is_ok()
                && block.positions.start != self.position
        });
        is_misplaced && self.guessing.allows(self.lacking.id, self.ordinal) && self.join()
    }

    fn doubted_frames(&self, ordinal: u32) -> &[Part] {
        self.doubted.get(&ordinal).map_or(&[], Vec::as_slice)
    }

    /// Adds a doubted frame if it lies exactly where the previous record says that it must.
    pub(super) fn take_doubted(&mut self) -> bool {
        let stream_of = |part: &Part| Stream::of(part.file, self.position, part.block.positions.start);
        let is_confirmed = |part: &&Part| match self.before {
            Before::Gap => false,
            Before::RecordInStream => stream_of(part).shift == 0 || stream_of(part) == self.stream,
            Before::StartOrReassembled => stream_of(part).shift == 0,
        };
        let Some(part) = self.doubted_frames(self.ordinal).iter().find(is_confirmed) else { return false };
        let (stream, block) = (stream_of(part), part.block.clone());
        let how = if self.is_own(stream) {
            How::Hidden
        } else {
            How::Found(block.file.clone(), block.positions.start)
        };
        self.take_frame(&block, stream, how);
        true
    }

    /// The lone frame for record `ordinal`, if that record may be guessed. No neighbour contradicts that frame.
    pub(super) fn lone_guess(&self, ordinal: u32) -> Option<&Part> {
        let lone = self.doubted_frames(ordinal).iter().find(|part| part.block.is_lone);
        lone.filter(|_| self.guessing.allows(self.lacking.id, ordinal))
    }

    fn take_lone(&mut self) -> bool {
        let Some(part) = self.lone_guess(self.ordinal) else { return false };
        let block = part.block.clone();
        let stream = Stream::of(part.file, self.position, block.positions.start);
        self.take_frame(&block, stream, How::Lone(Some((block.file.clone(), block.positions.start))));
        true
    }

    fn take_frame(&mut self, block: &Block, stream: Stream, how: How) {
        let next = self.position.saturating_add(block.end - block.positions.start);
        self.patch(self.position..next, stream, 0);
        self.note(block.ordinals.clone(), how);
        self.advance(next, block.ordinals.end, stream);
    }
}
