//! A sorted collection for millions of small items. All functions are pure.
//!
//! A `BTreeMap` leaves its nodes half empty if keys arrive in order, as ids do. This keeps full arrays instead.
//! Invariant: no chunk is empty, and each knows the key of its last item.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::Range;

const CHUNK_BYTES: usize = 4096;

pub(crate) trait Keyed: Copy {
    type Key: Ord + Copy + Debug;

    fn key(&self) -> Self::Key;
}

impl Keyed for u64 {
    type Key = u64;

    fn key(&self) -> u64 {
        *self
    }
}

impl Keyed for (u64, u64) {
    type Key = (u64, u64);

    fn key(&self) -> (u64, u64) {
        *self
    }
}

/// Pairs of a value and an id.
pub(crate) type Index = Sorted<(u64, u64)>;

#[derive(Debug)]
struct Chunk<T: Keyed> {
    last: T::Key,
    items: Vec<T>,
}

impl<T: Keyed> Chunk<T> {
    fn of(items: Vec<T>) -> Option<Chunk<T>> {
        Some(Chunk { last: items.last()?.key(), items })
    }

    fn count_below(&self, key: T::Key) -> usize {
        if self.items.first().is_some_and(|first| key <= first.key()) {
            return 0;
        }
        self.items.partition_point(|item| item.key() < key)
    }
}

#[derive(Debug)]
pub(crate) struct Sorted<T: Keyed> {
    chunks: VecDeque<Chunk<T>>,
    len: usize,
    /// The chunk of the last change. The next search mostly ends there.
    recent: usize,
}

impl<T: Keyed> Default for Sorted<T> {
    fn default() -> Sorted<T> {
        Sorted { chunks: VecDeque::new(), len: 0, recent: 0 }
    }
}

impl Index {
    pub(crate) fn of(mut pairs: Vec<(u64, u64)>) -> Index {
        pairs.sort_unstable_by_key(|(value, id)| u128::from(*value) << 64 | u128::from(*id));
        let chunks = pairs.chunks(Self::CHUNK_ITEMS).filter_map(|items| Chunk::of(items.to_vec())).collect();
        Sorted { chunks, len: pairs.len(), recent: 0 }
    }

    /// The ids whose values are below `end`, by those values.
    pub(crate) fn ids_below(&self, end: u64) -> impl Iterator<Item = u64> {
        self.iter().take_while(move |(value, _)| *value < end).map(|(_, id)| *id)
    }

    pub(crate) fn least_value(&self) -> Option<u64> {
        self.first().map(|(value, _)| value)
    }
}

impl<T: Keyed> Sorted<T> {
    const CHUNK_ITEMS: usize = CHUNK_BYTES / size_of::<T>();

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn first(&self) -> Option<T> {
        self.chunks.front()?.items.first().copied()
    }

    pub(crate) fn get(&self, key: T::Key) -> Option<&T> {
        let chunk = self.chunks.get(self.place_of(key))?;
        chunk.items.get(chunk.count_below(key)).filter(|item| item.key() == key)
    }

    /// The caller must not change the key.
    pub(crate) fn get_mut(&mut self, key: T::Key) -> Option<&mut T> {
        self.recent = self.place_of(key);
        let chunk = self.chunks.get_mut(self.recent)?;
        let at = chunk.count_below(key);
        chunk.items.get_mut(at).filter(|item| item.key() == key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flat_map(|chunk| &chunk.items)
    }

    pub(crate) fn iter_from(&self, key: T::Key) -> impl Iterator<Item = &T> {
        let chunks = self.chunks.range(self.place_of(key)..);
        chunks.flat_map(move |chunk| chunk.items.split_at(chunk.count_below(key)).1)
    }

    pub(crate) fn count_below(&self, key: T::Key) -> usize {
        let place = self.place_of(key);
        let in_earlier: usize = self.chunks.range(..place).map(|chunk| chunk.items.len()).sum();
        in_earlier + self.chunks.get(place).map_or(0, |chunk| chunk.count_below(key))
    }

    /// The number of chunks whose items are all below `key`.
    fn place_of(&self, key: T::Key) -> usize {
        let is_below = |chunk: &Chunk<T>| chunk.last < key;
        if self.chunks.back().is_none_or(is_below) {
            return self.chunks.len();
        }
        let before = self.recent.checked_sub(1).and_then(|place| self.chunks.get(place));
        if self.chunks.get(self.recent).is_some_and(|chunk| !is_below(chunk)) && before.is_none_or(is_below) {
            return self.recent;
        }
        self.chunks.partition_point(is_below)
    }

    /// Adds an item whose key is not there.
    pub(crate) fn insert(&mut self, item: T) {
        let key = item.key();
        let place = self.place_of(key);
        let Some(chunk) = self.chunks.get_mut(place) else { return self.push(item) };
        if chunk.items.len() == Self::CHUNK_ITEMS {
            self.split(place);
            return self.insert(item);
        }
        if chunk.items.len() == chunk.items.capacity() {
            chunk.items.reserve_exact(Self::CHUNK_ITEMS / 8);
        }
        let at = chunk.count_below(key);
        debug_assert!(chunk.items.get(at).is_some_and(|next| next.key() != key), "{key:?} is there");
        chunk.items.insert(at, item);
        self.len += 1;
        self.recent = place;
    }

    fn push(&mut self, item: T) {
        self.len += 1;
        let Some(chunk) = self.chunks.back_mut() else { return self.chunks.extend(Chunk::of(vec![item])) };
        if chunk.items.len() < Self::CHUNK_ITEMS {
            chunk.last = item.key();
            return chunk.items.push(item);
        }
        chunk.items.shrink_to_fit();
        let mut items = Vec::with_capacity(Self::CHUNK_ITEMS);
        items.push(item);
        self.chunks.extend(Chunk::of(items));
    }

    fn split(&mut self, place: usize) {
        let Some(chunk) = self.chunks.get_mut(place) else { return };
        let Some(front) = Chunk::of(chunk.items.drain(..Self::CHUNK_ITEMS / 2).collect()) else { return };
        chunk.items.shrink_to_fit();
        self.chunks.insert(place, front);
    }

    pub(crate) fn remove(&mut self, key: T::Key) -> Option<T> {
        let place = self.place_of(key);
        let chunk = self.chunks.get_mut(place)?;
        let at = chunk.count_below(key);
        chunk.items.get(at).filter(|item| item.key() == key)?;
        let item = chunk.items.remove(at);
        self.len -= 1;
        self.compact(place);
        Some(item)
    }

    /// Calls `removed` with each item.
    pub(crate) fn remove_range(&mut self, keys: &Range<T::Key>, removed: &mut dyn FnMut(T)) {
        loop {
            let place = self.place_of(keys.start);
            let Some(chunk) = self.chunks.get_mut(place) else { return };
            let items = chunk.count_below(keys.start)..chunk.count_below(keys.end);
            if items.is_empty() {
                return;
            }
            self.len -= items.len();
            chunk.items.drain(items).for_each(&mut *removed);
            self.compact(place);
        }
    }

    /// Frees the memory that a removal from this chunk has left unused.
    fn compact(&mut self, place: usize) {
        self.recent = place;
        let may_grow = place + 1 == self.chunks.len();
        let Some(chunk) = self.chunks.get_mut(place) else { return };
        let Some(last) = chunk.items.last() else {
            self.chunks.remove(place);
            return;
        };
        chunk.last = last.key();
        if !may_grow && chunk.items.capacity() - chunk.items.len() > Self::CHUNK_ITEMS / 8 {
            chunk.items.shrink_to_fit();
        }
        self.join_if_small(place);
        if let Some(before) = place.checked_sub(1) {
            self.join_if_small(before);
        }
    }

    fn join_if_small(&mut self, place: usize) {
        let (Some(chunk), Some(next)) = (self.chunks.get(place), self.chunks.get(place + 1)) else { return };
        if chunk.items.len() + next.items.len() <= Self::CHUNK_ITEMS / 4 * 3
            && let Some(next) = self.chunks.remove(place + 1)
            && let Some(chunk) = self.chunks.get_mut(place)
        {
            chunk.items.reserve_exact(next.items.len());
            chunk.items.extend(next.items);
            chunk.last = next.last;
        }
    }
}

/// Joins two sorted sequences.
pub(crate) fn merge<T>(
    one: impl Iterator<Item = T>,
    other: impl Iterator<Item = T>,
    key: impl Fn(&T) -> u64,
) -> impl Iterator<Item = T> {
    let mut one = one.peekable();
    let mut other = other.peekable();
    std::iter::from_fn(move || {
        let Some(rival) = other.peek() else { return one.next() };
        if one.peek().is_some_and(|item| key(item) < key(rival)) { one.next() } else { other.next() }
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// A chunk has only eight of these.
    type Large = [u64; 64];

    impl Keyed for Large {
        type Key = u64;

        fn key(&self) -> u64 {
            self[0]
        }
    }

    proptest! {
        #![proptest_config(crate::property::config(256, None))]

        #[test]
        fn it_agrees_with_a_tree(steps in prop::collection::vec((0..10, 0..120u64, 0..30u64), 0..300)) {
            let mut sorted = Sorted::<Large>::default();
            let mut tree = BTreeSet::new();
            for (action, key, length) in steps {
                match action {
                    0 => {
                        let keys = key..key + length;
                        let mut removed = Vec::new();
                        sorted.remove_range(&keys, &mut |item| removed.push(item[0]));
                        prop_assert_eq!(removed, Vec::from_iter(keys.filter(|key| tree.remove(key))));
                    }
                    1..3 => prop_assert_eq!(sorted.remove(key).is_some(), tree.remove(&key)),
                    _ if tree.insert(key) => sorted.insert([key; 64]),
                    _ => {}
                }
                let probe = length * 4;
                prop_assert!(sorted.iter_from(probe).map(|item| &item[0]).eq(tree.range(probe..)));
                prop_assert_eq!(sorted.count_below(probe), tree.range(..probe).count());
                prop_assert_eq!(sorted.get(probe).is_some(), tree.contains(&probe));
                prop_assert_eq!(sorted.len(), tree.len());
            }
        }
    }

    #[test]
    fn it_takes_little_more_memory_than_its_items() {
        let percent = |index: &Index| {
            let chunks = index.chunks.iter().map(|chunk| size_of_val(chunk) + 16 * chunk.items.capacity());
            100 * chunks.sum::<usize>() / (16 * index.len())
        };
        for factor in [1, u64::MAX, 0x9E37_79B9_7F4A_7C15] {
            let pair = |id: u64| (id.wrapping_mul(factor), id);
            let mut index = Index::default();
            (0..50_000).for_each(|id| index.insert(pair(id)));
            assert!(percent(&index) <= 115, "{}", percent(&index));
            assert!(index.iter().eq(Index::of((0..50_000).map(pair).collect()).iter()));
            assert!((0..50_000).filter(|id| id % 20 != 0).all(|id| index.remove(pair(id)).is_some()));
            assert!(percent(&index) <= 140, "{}", percent(&index));
        }
    }
}
