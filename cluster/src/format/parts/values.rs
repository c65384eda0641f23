//! The named values of a log, and the changes to them. They are kept in sorted pages, which a large log
//! compresses. So an offset of a group takes about 15 bytes, and a clone shares all pages.
//!
//! Invariant: a change applies whole, or not at all. Whether it does never depends on the pages, because two
//! copies of a log may cut those differently.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::parts::block::HEAD_BYTES;
use crate::format::parts::page::{Item, Items, OVERHEAD, Page, Size, split, text};
use crate::support::seed::small_in_tests;

/// The format level from which a state may be larger than an entry.
pub const LARGE_STATES_LEVEL: u32 = 10;
/// The size limit of all names and values of a log, until it is lifted. It is also that of one change.
pub(crate) const MOST_BYTES: usize = 32 << 20;
/// An offline tool puts this much into one change.
const CHANGE_BYTES: usize = 4 << 20;

/// Smaller values are quicker to read without compression.
fn compressed_from() -> usize {
    small_in_tests(1 << 10, 4 << 20)
}

/// A name and its value. `None` means that there is no value.
pub(crate) type Pair = (String, Option<Vec<u8>>);

/// The named values of a log at one moment. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub struct Values {
    /// By their first names.
    pages: Arc<BTreeMap<Arc<str>, Page>>,
    size: Size,
    /// Whether [`MOST_BYTES`] is lifted.
    is_unlimited: bool,
}

impl PartialEq for Values {
    fn eq(&self, other: &Values) -> bool {
        self.is_unlimited == other.is_unlimited && self.starting_with("").eq(other.starting_with(""))
    }
}

impl Eq for Values {}

/// What a change does to the pages.
#[derive(Default)]
struct Edit {
    removed: Vec<Arc<str>>,
    removed_size: Size,
    added: Vec<(Arc<str>, Page)>,
}

impl Edit {
    fn add(&mut self, items: &[Item<'_>], compresses: bool) {
        for run in split(items) {
            let first = run.first().map_or("", |(name, _)| text(name));
            self.added.push((first.into(), Page::new(run, compresses)));
        }
    }
}

/// Applies rising `changes` to rising items.
fn merge<'a>(old: Items<'a>, changes: &'a [Pair]) -> Vec<Item<'a>> {
    let mut merged = Vec::new();
    let mut old = old.peekable();
    for (name, value) in changes {
        while let Some(earlier) = old.next_if(|(other, _)| *other < name.as_bytes()) {
            merged.push(earlier);
        }
        old.next_if(|(replaced, _)| *replaced == name.as_bytes());
        if let Some(value) = value {
            merged.push((name.as_bytes(), value));
        }
    }
    merged.extend(old);
    merged
}

impl Values {
    pub(crate) fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// That of all values.
    pub fn size(&self) -> Size {
        self.size
    }

    /// About their size in a snapshot. Only values without a limit stay compressed there.
    pub(crate) fn encoded_bytes(&self) -> usize {
        if self.is_unlimited { self.size.stored } else { self.size.bytes }
    }

    /// Whether the values may have more than 32 MiB.
    pub fn is_unlimited(&self) -> bool {
        self.is_unlimited
    }

    pub(crate) fn lift_limit(&mut self) {
        self.is_unlimited = true;
    }

    /// The page that has `name`, or would get it.
    fn page_for(&self, name: &str) -> Option<(&Arc<str>, &Page)> {
        let mut earlier = self.pages.range::<str, _>((Bound::Unbounded, Bound::Included(name)));
        earlier.next_back().or_else(|| self.pages.first_key_value())
    }

    /// The pages that may have names with this prefix.
    fn pages_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Page> {
        let start = self.page_for(prefix).map_or("", |(first, _)| first);
        let pages = self.pages.range::<str, _>((Bound::Included(start), Bound::Unbounded));
        pages.take_while(move |(first, _)| ***first < *prefix || first.starts_with(prefix)).map(|it| it.1)
    }

    /// The value `name`.
    pub fn get(&self, name: &str) -> Option<Vec<u8>> {
        let content = self.page_for(name)?.1.content();
        let (_, value) = Items::of(&content).find(|(other, _)| *other == name.as_bytes())?;
        Some(value.to_vec())
    }

    /// The values whose names begin with `prefix`, in the order of their names.
    pub fn starting_with<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (String, Vec<u8>)> + 'a {
        self.pages_with(prefix).flat_map(move |page| {
            let content = page.content();
            let items = Items::of(&content).filter(|(name, _)| name.starts_with(prefix.as_bytes()));
            Vec::from_iter(items.map(|(name, value)| (text(name).to_string(), value.to_vec())))
        })
    }

    /// Like [`Values::starting_with`], without a copy of each value.
    pub fn for_each(&self, prefix: &str, mut visit: impl FnMut(&str, &[u8])) {
        for page in self.pages_with(prefix) {
            let content = page.content();
            for (name, value) in Items::of(&content).filter(|(name, _)| name.starts_with(prefix.as_bytes())) {
                visit(text(name), value);
            }
        }
    }

    /// The size of the values whose names begin with `prefix`. This unpacks at most two pages.
    pub fn size_of(&self, prefix: &str) -> Size {
        let mut pages = self.pages_with(prefix).peekable();
        let mut size = pages.next().map(|first| first.size_of(prefix)).unwrap_or_default();
        while let Some(page) = pages.next() {
            let is_last = pages.peek().is_none();
            size = size + if is_last { page.size_of(prefix) } else { page.size() };
        }
        size
    }

    /// Applies the changes, unless the values would become too large. Returns whether it did.
    pub(crate) fn change(&mut self, changes: Vec<Pair>) -> bool {
        // The last change of a name counts.
        let changes = Vec::from_iter(BTreeMap::from_iter(changes));
        let edit = self.plan(&changes);
        let size = self.size - edit.removed_size + edit.added.iter().map(|(_, page)| page.size()).sum();
        if size.bytes > MOST_BYTES && !self.is_unlimited {
            return false;
        }
        let pages = Arc::make_mut(&mut self.pages);
        for first in edit.removed {
            pages.remove(&first);
        }
        pages.extend(edit.added);
        self.size = size;
        true
    }

    /// Whether [`Values::change`] would refuse these changes.
    pub(crate) fn would_exceed_limit(&self, changes: &[Pair]) -> bool {
        let is_near = self.size.bytes + changes.iter().map(cost).sum::<usize>() > MOST_BYTES;
        is_near && !self.is_unlimited && !self.clone().change(changes.to_vec())
    }

    /// The names of `changes` must rise.
    fn plan(&self, changes: &[Pair]) -> Edit {
        let added_bytes: usize = changes.iter().map(cost).sum();
        let compresses = self.size.bytes + added_bytes >= compressed_from();
        let mut edit = Edit::default();
        let mut rest = changes;
        while let Some((name, _)) = rest.first() {
            let Some((first, page)) = self.page_for(name) else {
                edit.add(&merge(Items::of(&[]), rest), compresses);
                break;
            };
            let next = self.pages.range::<str, _>((Bound::Excluded(&**first), Bound::Unbounded)).next();
            let count = rest.partition_point(|(name, _)| next.is_none_or(|(next, _)| **name < **next));
            let (own, later) = rest.split_at(count);
            edit.add(&merge(Items::of(&page.content()), own), compresses);
            edit.removed.push(first.clone());
            edit.removed_size = edit.removed_size + page.size();
            rest = later;
        }
        edit
    }

    /// The encoding of the state versions up to 9.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.size.count));
        self.for_each("", |name, value| put_pair(bytes, name, Some(value)));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Values, Malformed> {
        let mut values = Values::default();
        values.change(pairs(reader)?).then_some(values).ok_or(Malformed("state: its values are too large"))
    }

    pub(crate) fn encode_pages(&self, bytes: &mut Vec<u8>) {
        // Growing step by step would copy a large state several times. The rest of a state follows.
        bytes.reserve(self.size.stored + self.size.stored / 64 + self.pages.len() * HEAD_BYTES);
        bytes.put_u8(self.is_unlimited.into());
        bytes.put_u32(length(self.pages.len()));
        for page in self.pages.values() {
            page.encode(bytes);
        }
    }

    pub(crate) fn decode_pages(reader: &mut Reader) -> Result<Values, Malformed> {
        let is_unlimited = reader.flag()?;
        let mut pages = Vec::new();
        let mut previous = None;
        for _ in 0..reader.count(HEAD_BYTES)? {
            let (page, [first, last]) = Page::decode(reader)?;
            if previous.is_some_and(|previous| previous >= first) {
                return Err(Malformed("state: the order of its pages"));
            }
            previous = Some(last);
            pages.push((Arc::from(first), page));
        }
        let size = pages.iter().map(|(_, page)| page.size()).sum();
        Ok(Values { pages: Arc::new(BTreeMap::from_iter(pages)), size, is_unlimited })
    }
}

/// What a change adds to the size of the values, at most.
pub(crate) fn cost((name, value): &Pair) -> usize {
    OVERHEAD + name.len() + value.as_ref().map_or(0, Vec::len)
}

/// Cuts many changes into lists of which each fits into an entry.
pub(crate) fn in_entries(mut changes: impl Iterator<Item = Pair>) -> impl Iterator<Item = Vec<Pair>> {
    std::iter::from_fn(move || {
        let mut some = Vec::new();
        let mut bytes = 0;
        while bytes < small_in_tests(200, CHANGE_BYTES)
            && let Some(change) = changes.next()
        {
            bytes += cost(&change);
            some.push(change);
        }
        (!some.is_empty()).then_some(some)
    })
}

fn put_pair(bytes: &mut Vec<u8>, name: &str, value: Option<&[u8]>) {
    bytes.put_bytes(name.as_bytes());
    bytes.put_u8(u8::from(value.is_some()));
    if let Some(value) = value {
        bytes.put_bytes(value);
    }
}

pub(crate) fn put_pairs(bytes: &mut Vec<u8>, pairs: &[Pair]) {
    bytes.put_u32(length(pairs.len()));
    for (name, value) in pairs {
        put_pair(bytes, name, value.as_deref());
    }
}

pub(crate) fn pairs(reader: &mut Reader) -> Result<Vec<Pair>, Malformed> {
    let pair = |reader: &mut Reader| {
        Ok((reader.string()?, if reader.flag()? { Some(reader.bytes()?.to_vec()) } else { None }))
    };
    (0..reader.count(5)?).map(|_| pair(reader)).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn half(name: &str) -> Pair {
        (name.to_string(), Some(vec![0; MOST_BYTES / 2]))
    }

    fn in_pages(values: &Values) -> Vec<u8> {
        let mut bytes = Vec::new();
        values.encode_pages(&mut bytes);
        bytes
    }

    #[test]
    fn a_change_above_the_limit_changes_nothing_until_that_is_lifted() {
        let mut values = Values::default();
        assert!(values.change(vec![half("a"), half("a")]));
        assert!(!values.change(vec![("c".to_string(), Some(Vec::new())), half("b")]));
        assert_eq!(values.starting_with("").count(), 1);
        assert!(values.change(vec![half("b"), ("a".to_string(), None)]));
        assert_eq!(values.starting_with("").map(|(name, _)| name).collect::<Vec<_>>(), ["b"]);
        values.lift_limit();
        assert!(values.change(vec![half("a")]));
        assert_eq!(values.size().count, 2);
    }

    #[test]
    fn changed_pages_give_an_error_or_values_that_work() {
        let mut values = Values::default();
        values.change((0..40).map(|number| (format!("name/{number}"), Some(vec![number; 9]))).collect());
        let bytes = in_pages(&values);
        assert!(values.pages.len() > 2 && bytes.len() < values.size().bytes / 2);
        for (place, bit) in (0..bytes.len()).flat_map(|place| [1, 2, 128].map(|bit| (place, bit))) {
            let mut changed = bytes.clone();
            *changed.get_mut(place).unwrap() ^= bit;
            let Ok(mut decoded) = Values::decode_pages(&mut Reader::new(changed.into())) else { continue };
            assert!(decoded.change(vec![("name/17".to_string(), Some(vec![1]))]));
            assert_eq!(decoded.get("name/17"), Some(vec![1]));
            assert_eq!(decoded.starting_with("").count(), decoded.size().count);
        }
    }

    fn any_change() -> impl Strategy<Value = Vec<Pair>> {
        let value = (any::<u8>(), prop_oneof![9 => 0..40_usize, 1 => 0..900_usize]);
        let value = prop::option::weighted(0.7, value.prop_map(|(byte, count)| vec![byte; count]));
        prop::collection::vec(("[abé]{0,4}", value), 0..30)
    }

    proptest! {
        #[test]
        fn the_pages_act_like_one_map(changes in prop::collection::vec(any_change(), 1..12)) {
            let mut values = Values::default();
            let mut model = BTreeMap::new();
            for change in changes {
                let before = (values.clone(), model.clone());
                for (name, value) in change.clone() {
                    model.remove(&name);
                    model.extend(value.map(|value| (name, value)));
                }
                assert!(values.change(change.clone()));
                assert!(before.0.starting_with("").eq(before.1));
                for (prefix, _) in change {
                    assert_eq!(values.get(&prefix).as_ref(), model.get(&prefix));
                    let mut expected = Vec::from_iter(model.clone());
                    expected.retain(|(name, _)| name.starts_with(&prefix));
                    let bytes = expected.iter().map(|(name, value)| 32 + name.len() + value.len()).sum();
                    let size = values.size_of(&prefix);
                    assert_eq!((size.count, size.bytes), (expected.len(), bytes));
                    assert!(values.starting_with(&prefix).eq(expected));
                }
            }
            assert!(values.starting_with("").eq(model));
            let decoded = Values::decode_pages(&mut Reader::new(in_pages(&values).into())).unwrap();
            assert_eq!((decoded.size(), &decoded), (values.size(), &values));
        }
    }
}
