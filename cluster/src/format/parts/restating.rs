//! A state that is too large for one entry, on its way through several. All is pure.
//!
//! Invariant: only a run of parts without a hole gives a state. After a lost part, the others change nothing.

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, Reader, length};

/// A part of an encoded state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Part {
    /// It counts from 0.
    number: u32,
    count: u32,
    bytes: Bytes,
}

impl Part {
    pub(crate) fn all_of(state: &Bytes, part_bytes: usize) -> Vec<Part> {
        let count = length(state.len().div_ceil(part_bytes));
        let part = |(number, bytes)| Part { number, count, bytes: state.slice_ref(bytes) };
        (0..).zip(state.chunks(part_bytes)).map(part).collect()
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(self.number);
        bytes.put_u32(self.count);
        bytes.put_bytes(&self.bytes);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Part, Malformed> {
        Ok(Part { number: reader.u32()?, count: reader.u32()?, bytes: reader.bytes()? })
    }
}

/// The parts that have come so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Restating(Vec<Bytes>);

impl Restating {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `part` gives the whole state.
    pub(crate) fn is_completed_by(&self, part: &Part) -> bool {
        let is_next = part.number == 0 || part.number as usize == self.0.len();
        is_next && part.number.checked_add(1) == Some(part.count)
    }

    /// Returns the state, once it is whole.
    pub(crate) fn add(&mut self, part: Part) -> Option<Bytes> {
        let is_last = self.is_completed_by(&part);
        if part.number as usize != self.0.len() {
            self.0.clear();
        }
        if part.number as usize == self.0.len() {
            self.0.push(part.bytes);
        }
        is_last.then(|| std::mem::take(&mut self.0).concat().into())
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.0.len()));
        self.0.iter().for_each(|part| bytes.put_bytes(part));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Restating, Malformed> {
        (0..reader.count(4)?).map(|_| reader.bytes()).collect::<Result<_, _>>().map(Restating)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_all_parts_give_the_state() {
        let state = Bytes::from_static(b"a whole state");
        let parts = Part::all_of(&state, 4);
        for lost in &parts {
            let mut restating = Restating::default();
            for part in parts.iter().filter(|part| *part != lost) {
                assert_eq!(restating.add(part.clone()), None);
            }
            let results = Vec::from_iter(parts.iter().map(|part| restating.add(part.clone())));
            assert_eq!(results, [None, None, None, Some(state.clone())]);
            assert!(restating.is_empty());
        }
    }
}
