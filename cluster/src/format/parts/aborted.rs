//! The aborted transactions of a log. A long list keeps its older items in compressed blocks. All is pure.
//!
//! Invariant: the items are in the order of their markers. A list that an older release can have has no block.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::parts::block::{Block, HEAD_BYTES};
use crate::support::seed::small_in_tests;

const ITEM_BYTES: usize = 25;

/// Below the level of large states, a log has at most this many open and aborted transactions.
pub(crate) fn most_aborted() -> usize {
    small_in_tests(4, 1 << 20)
}

fn items_per_block() -> usize {
    small_in_tests(2, 1024)
}

/// The records of a producer between two offsets are aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aborted {
    /// The producer's id.
    pub producer: u64,
    /// The offset of the first record.
    pub first: u64,
    /// The offset of the marker.
    pub last: u64,
    /// `false` if the abort marker is lost. A Kafka client then cannot see where the transaction ends.
    pub has_marker: bool,
}

impl Aborted {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        [self.producer, self.first, self.last].into_iter().for_each(|number| bytes.put_u64(number));
        bytes.put_u8(self.has_marker.into());
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Aborted, Malformed> {
        Ok(Aborted {
            producer: reader.u64()?,
            first: reader.u64()?,
            last: reader.u64()?,
            has_marker: reader.flag()?,
        })
    }
}

/// Some old items. They have their offsets as differences, because those compress well.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sealed {
    /// That of the last item.
    last: u64,
    block: Block,
}

impl Sealed {
    fn of(items: impl Iterator<Item = Aborted>) -> Sealed {
        let mut content = Vec::new();
        let mut previous = 0;
        for item in items {
            let span = item.last.wrapping_sub(item.first);
            let step = item.last.wrapping_sub(previous);
            Aborted { first: span, last: step, ..item }.encode(&mut content);
            previous = item.last;
        }
        Sealed { last: previous, block: Block::compressed(&content) }
    }

    fn parse(content: bytes::Bytes) -> Result<Vec<Aborted>, Malformed> {
        let mut reader = Reader::new(content);
        let mut items = Vec::new();
        let mut last = 0_u64;
        while !reader.is_empty() {
            let differences = Aborted::decode(&mut reader)?;
            last = last.wrapping_add(differences.last);
            items.push(Aborted { first: last.wrapping_sub(differences.first), last, ..differences });
        }
        Ok(items)
    }

    fn items(&self) -> Vec<Aborted> {
        // It was parsed when it was decoded.
        Sealed::parse(self.block.unpack()).unwrap_or_default()
    }

    fn decode(reader: &mut Reader) -> Result<Sealed, Malformed> {
        let (block, content) = Block::decode(reader)?;
        let last = Sealed::parse(content)?.last().ok_or(Malformed("state: an empty block of aborts"))?.last;
        Ok(Sealed { last, block })
    }
}

/// Clones share the items.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct AbortedList {
    sealed: Arc<VecDeque<Sealed>>,
    newest: Arc<VecDeque<Aborted>>,
}

impl AbortedList {
    pub(crate) fn has_blocks(&self) -> bool {
        !self.sealed.is_empty()
    }

    /// Whether the list takes `more` items, and still needs no block.
    pub(crate) fn has_room(&self, more: usize) -> bool {
        !self.has_blocks() && self.newest.len() + more <= most_aborted()
    }

    /// About what it takes in a checkpoint. This looks at each block.
    pub(crate) fn stored_bytes(&self) -> usize {
        let sealed: usize = self.sealed.iter().map(|sealed| sealed.block.stored_bytes()).sum();
        sealed + self.newest.len() * ITEM_BYTES
    }

    pub(crate) fn push(&mut self, aborted: Aborted) {
        let is_long = !self.has_room(1);
        let newest = Arc::make_mut(&mut self.newest);
        newest.push_back(aborted);
        while is_long && newest.len() > items_per_block() {
            Arc::make_mut(&mut self.sealed).push_back(Sealed::of(newest.drain(..items_per_block())));
        }
        if is_long {
            newest.shrink_to(2 * items_per_block());
        }
    }

    /// Forgets items whose markers are below `front`. A block goes only as a whole.
    pub(crate) fn trim(&mut self, front: u64) {
        if let count @ 1.. = self.sealed.partition_point(|sealed| sealed.last < front) {
            Arc::make_mut(&mut self.sealed).drain(..count);
        }
        if let count @ 1.. = self.newest.partition_point(|aborted| aborted.last < front) {
            Arc::make_mut(&mut self.newest).drain(..count);
        }
    }

    /// The items whose markers are at `offset` or later.
    pub(crate) fn since(&self, offset: u64) -> impl Iterator<Item = Aborted> {
        let blocks = self.sealed.range(self.sealed.partition_point(|sealed| sealed.last < offset)..);
        let older = blocks.flat_map(Sealed::items).skip_while(move |aborted| aborted.last < offset);
        let newer = self.newest.range(self.newest.partition_point(|aborted| aborted.last < offset)..);
        older.chain(newer.copied())
    }

    /// Leaves out the blocks, which only the state version 10 has.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.newest.len()));
        self.newest.iter().for_each(|aborted| aborted.encode(bytes));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<AbortedList, Malformed> {
        let newest = (0..reader.count(ITEM_BYTES)?).map(|_| Aborted::decode(reader));
        Ok(AbortedList { sealed: Arc::default(), newest: Arc::new(newest.collect::<Result<_, _>>()?) })
    }

    pub(crate) fn encode_blocks(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.sealed.len()));
        self.sealed.iter().for_each(|sealed| sealed.block.encode(bytes));
    }

    pub(crate) fn decode_blocks(&mut self, reader: &mut Reader) -> Result<(), Malformed> {
        let sealed = (0..reader.count(HEAD_BYTES)?).map(|_| Sealed::decode(reader));
        self.sealed = Arc::new(sealed.collect::<Result<_, _>>()?);
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn a_list_in_blocks_has_the_same_items() {
        let item = |number: u64| Aborted {
            producer: number % 3,
            first: number * 10 - number % 7,
            last: number * 10,
            has_marker: number != 4,
        };
        let mut list = AbortedList::default();
        for count in 1..=12 {
            list.push(item(count));
            assert_eq!(list.has_blocks(), count > most_aborted() as u64);
            let mut bytes = Vec::new();
            list.encode(&mut bytes);
            list.encode_blocks(&mut bytes);
            let mut reader = Reader::new(bytes.into());
            let mut decoded = AbortedList::decode(&mut reader).unwrap();
            decoded.decode_blocks(&mut reader).unwrap();
            for front in 0..=count * 10 + 1 {
                decoded.trim(front);
                assert!(decoded.since(front).eq((1..=count).map(item).filter(|it| it.last >= front)));
            }
            assert_eq!(decoded, AbortedList::default());
        }
    }
}
