//! Sorting that a user's build compiles only once.
//!
//! `std` compiles its whole sort again for each closure, and for each `collect` into a `BTreeMap` or a
//! `BTreeSet`. Each copy has 5 to 12 kB of code, and takes 4 KiB of stack. No append or read sorts
//! anything, so here a shorter build and a smaller program are worth more than speed.
//!
//! Invariant: like those of `std`, these sorts are stable.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Like `slice::sort_by`.
pub(crate) fn by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    let compare_places = |one: usize, other: usize| match (items.get(one), items.get(other)) {
        (Some(one), Some(other)) => compare(one, other),
        _ => Ordering::Equal,
    };
    for (one, other) in sorting_swaps(items.len(), &compare_places) {
        items.swap(one, other);
    }
}

/// Like `slice::sort_by_key`.
pub(crate) fn by_key<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) {
    by(items, |one, other| key(one).cmp(&key(other)));
}

/// Like `collect`. The last entry of a key counts.
pub(crate) fn into_map<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(entries);
    map
}

/// Like `collect`.
pub(crate) fn into_set<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    set.extend(items);
    set
}

/// Returns swaps that sort `count` items. `compare` gets their places before the first swap.
fn sorting_swaps(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut sources = Vec::from_iter(0..count);
    sources.sort_unstable_by(|one, other| compare(*one, *other).then(one.cmp(other)));

    let mut swaps = Vec::new();
    for start in 0..count {
        // The item from `start` travels along its cycle, until it reaches the place that wants it.
        let mut place = start;
        while let Some(source) = sources.get_mut(place) {
            let source = std::mem::replace(source, place);
            if source == start || source == place {
                break;
            }
            swaps.push((place, source));
            place = source;
        }
    }
    swaps
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(crate::property::config(256, None))]

        #[test]
        fn the_result_is_that_of_the_standard_library(items: Vec<(u8, u16)>) {
            let mut expected = items.clone();
            expected.sort_by_key(|(key, _)| key % 16);
            let mut sorted = items;
            super::by_key(&mut sorted, |(key, _)| key % 16);
            prop_assert_eq!(sorted, expected);
        }
    }
}
