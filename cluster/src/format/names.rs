//! The name under which a log is stored and sent: its *key*.
//!
//! Invariant: a log that is created again after a deletion gets a new key. So it never meets a file
//! or a message of its predecessor.

use std::collections::BTreeMap;

/// See [`epoch_counter`]. No user's name begins with a `_`.
pub(crate) const EPOCH: &str = "_epoch.";

/// How often each name was deleted.
pub(crate) type Deletions = BTreeMap<String, u64>;

/// The key of the log `name` after this many deletions. No user's name contains a `~`.
pub(crate) fn key(name: &str, deletions: u64) -> String {
    if deletions == 0 { name.to_string() } else { format!("{name}~{deletions}") }
}

/// The reverse of [`key`].
pub(crate) fn split(key: &str) -> (&str, u64) {
    key.split_once('~').and_then(|(name, count)| Some((name, count.parse().ok()?))).unwrap_or((key, 0))
}

pub(crate) fn is_deleted(deletions: &Deletions, key: &str) -> bool {
    let (name, before) = split(key);
    deletions.get(name).is_some_and(|count| before < *count)
}

/// The newest of the `keys` that belongs to `name`.
pub(crate) fn newest(keys: Vec<String>, name: &str) -> Option<String> {
    keys.into_iter().filter(|key| split(key).0 == name).max_by_key(|key| split(key).1)
}

/// The name whose deletions count the *epoch* of `name`. Names that differ only in their last number share
/// it.
pub(crate) fn epoch_counter(name: &str) -> String {
    format!("{EPOCH}{}", name.trim_end_matches(|last: char| last.is_ascii_digit()))
}

/// The name whose epoch counts the claims on the log `key`, and on those that differ in their last number.
pub(crate) fn claims(key: &str) -> String {
    format!("_{}", split(key).0)
}

pub(crate) fn epoch(deletions: &Deletions, name: &str) -> u64 {
    deletions.get(&epoch_counter(name)).copied().unwrap_or(0)
}
