//! A run of named values in one [`Block`]. All is pure.
//!
//! Invariant: a page has at least one value, and its names rise.

use std::iter::Sum;
use std::ops::{Add, Sub};

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::parts::block::Block;
use crate::support::seed::small_in_tests;

/// What a value counts beside its name and its bytes.
pub(crate) const OVERHEAD: usize = 32;

/// Each read and each change unpacks a whole page. Smaller ones would compress badly.
fn usual_bytes() -> usize {
    small_in_tests(256, 8 << 10)
}

/// The size of some named values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// Their number.
    pub count: usize,
    /// Their names and bytes, and 32 more for each.
    pub bytes: usize,
    /// About what they take in memory and in a snapshot. Two copies of a log can differ in this.
    pub stored: usize,
}

impl Add for Size {
    type Output = Size;

    fn add(self, other: Size) -> Size {
        Size {
            count: self.count + other.count,
            bytes: self.bytes + other.bytes,
            stored: self.stored + other.stored,
        }
    }
}

impl Sub for Size {
    type Output = Size;

    fn sub(self, other: Size) -> Size {
        Size {
            count: self.count - other.count,
            bytes: self.bytes - other.bytes,
            stored: self.stored - other.stored,
        }
    }
}

impl Sum for Size {
    fn sum<I: Iterator<Item = Size>>(sizes: I) -> Size {
        sizes.fold(Size::default(), Add::add)
    }
}

/// A name and its value.
pub(super) type Item<'a> = (&'a [u8], &'a [u8]);

/// The items in the content of a page.
pub(super) struct Items<'a>(&'a [u8]);

impl<'a> Items<'a> {
    pub(super) fn of(content: &'a [u8]) -> Items<'a> {
        Items(content)
    }
}

fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u32::from_le_bytes(*length) as usize)
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    fn next(&mut self) -> Option<Item<'a>> {
        let (name, rest) = split_field(self.0)?;
        let (value, rest) = split_field(rest)?;
        self.0 = rest;
        Some((name, value))
    }
}

/// A name of a page. Those were checked.
pub(super) fn text(name: &[u8]) -> &str {
    std::str::from_utf8(name).unwrap_or_default()
}

fn encoded_bytes((name, value): &Item<'_>) -> usize {
    8 + name.len() + value.len()
}

fn counted_bytes((name, value): &Item<'_>) -> usize {
    OVERHEAD + name.len() + value.len()
}

/// Cuts rising items into the runs for their pages. A page grows to twice the usual size before it splits.
pub(super) fn split<'a, 'b>(items: &'a [Item<'b>]) -> Vec<&'a [Item<'b>]> {
    let total: usize = items.iter().map(encoded_bytes).sum();
    let most = if total <= 2 * usual_bytes() { total } else { usual_bytes() };
    let mut runs = Vec::new();
    let mut rest = items;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fitting = rest.iter().take_while(|item| {
            bytes += encoded_bytes(item);
            bytes <= most
        });
        // A large value gets a page of its own, so its neighbours change without it.
        let (run, later) = rest.split_at(fitting.count().max(1));
        runs.push(run);
        rest = later;
    }
    runs
}

#[derive(Debug, Clone)]
pub(super) struct Page {
    block: Block,
    count: usize,
    bytes: usize,
}

impl Page {
    pub(super) fn new(items: &[Item<'_>], compresses: bool) -> Page {
        debug_assert!(!items.is_empty() && items.is_sorted_by(|one, next| one.0 < next.0));
        let mut content = Vec::with_capacity(items.iter().map(encoded_bytes).sum());
        for (name, value) in items {
            content.put_bytes(name);
            content.put_bytes(value);
        }
        let block = if compresses { Block::compressed(&content) } else { Block::plain(&content) };
        Page { block, count: items.len(), bytes: items.iter().map(counted_bytes).sum() }
    }

    /// Read it with [`Items`].
    pub(super) fn content(&self) -> Bytes {
        self.block.unpack()
    }

    pub(super) fn size(&self) -> Size {
        Size { count: self.count, bytes: self.bytes, stored: self.block.stored_bytes() }
    }

    /// The share of the values whose names begin with `prefix`.
    pub(super) fn size_of(&self, prefix: &str) -> Size {
        let content = self.content();
        let items: Vec<Item<'_>> =
            Items::of(&content).filter(|(name, _)| name.starts_with(prefix.as_bytes())).collect();
        let bytes: usize = items.iter().map(counted_bytes).sum();
        let stored = self.block.stored_bytes() as u64 * bytes as u64 / self.bytes as u64;
        Size { count: items.len(), bytes, stored: stored.try_into().unwrap_or(usize::MAX) }
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        self.block.encode(bytes);
    }

    /// Also returns the first and the last name.
    pub(super) fn decode(reader: &mut Reader) -> Result<(Page, [String; 2]), Malformed> {
        const WRONG: Malformed = Malformed("state: a page of its values");
        let (block, content) = Block::decode(reader)?;
        let items: Vec<Item<'_>> = Items::of(&content).collect();
        let (Some((first, _)), Some((last, _))) = (items.first(), items.last()) else { return Err(WRONG) };
        let is_whole = items.iter().map(encoded_bytes).sum::<usize>() == content.len();
        let are_names = items.iter().all(|(name, _)| std::str::from_utf8(name).is_ok());
        if !is_whole || !are_names || !items.is_sorted_by(|one, next| one.0 < next.0) {
            return Err(WRONG);
        }
        let page = Page { block, count: items.len(), bytes: items.iter().map(counted_bytes).sum() };
        Ok((page, [first, last].map(|name| text(name).to_string())))
    }
}
