//! Reads the consumers of a log. Each consumer has one or two named values in the MANIFEST.
//!
//! The key `consumer/NAME` stores the consumer's position. If the key `hold/NAME` exists, the log
//! keeps all records from that position onwards. The two keys are separate, so different workers
//! can update them at the same time.
//!
//! Invariant: programs may use these keys for their own values. A key belongs to a consumer only if
//! its value has the form that a consumer writes: a position, or no bytes for a hold.

use std::collections::BTreeMap;

use crate::position::Position;

/// The key prefix for a consumer's position.
const POSITION: &str = "consumer/";
/// The key prefix for a hold. A hold makes the log keep all records from a consumer's position
/// onwards.
const HOLD: &str = "hold/";
/// The prefixes of all keys that can belong to a consumer.
pub(crate) const PREFIXES: [&str; 2] = [POSITION, HOLD];
/// The maximum length of a consumer's name. The key prefix and the name together must fit into 255
/// bytes.
pub(crate) const MAX_NAME_BYTES: usize = 200;

/// A consumer of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// The name of the consumer.
    pub name: String,
    /// The position of the consumer's next record. `None` if the consumer has never committed a
    /// position.
    pub position: Option<Position>,
    /// If `true`, `truncate_front` keeps all records from the consumer's position onwards. If the
    /// consumer has no position yet, `truncate_front` keeps the whole log.
    pub holds: bool,
    /// Whether the consumer has a file of its own. See
    /// [`Log::outside_consumer`](crate::Log::outside_consumer).
    pub is_outside: bool,
    /// Set for the hold of a backup: the most bytes that it keeps.
    pub(crate) most_bytes: Option<u64>,
}

/// Returns the key of a consumer's position.
pub(crate) fn position_key(name: &str) -> String {
    format!("{POSITION}{name}")
}

/// Returns the key `hold/NAME` for a consumer.
pub(crate) fn hold_key(name: &str) -> String {
    format!("{HOLD}{name}")
}

/// Returns the name of the consumer that owns a named value. `None` means that the value is the
/// program's own.
pub(crate) fn owner_of<'a>(key: &'a str, value: &[u8]) -> Option<&'a str> {
    let position = key.strip_prefix(POSITION).filter(|_| Position::from_bytes(value).is_ok());
    let hold = key.strip_prefix(HOLD).filter(|_| value.is_empty());
    position.or(hold).filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()))
}

/// Returns the consumers of a log, sorted by name. `get` returns the named value for a key.
pub(crate) fn consumers(
    keys: impl Iterator<Item = String>,
    get: impl Fn(&str) -> Option<Vec<u8>>,
) -> Vec<ConsumerInfo> {
    let mut found: BTreeMap<String, ConsumerInfo> = BTreeMap::new();
    for key in keys {
        let Some(value) = get(&key) else { continue };
        let Some(name) = owner_of(&key, &value) else { continue };
        let entry = found.entry(name.to_string()).or_insert_with(|| ConsumerInfo {
            name: name.to_string(),
            position: None,
            holds: false,
            is_outside: false,
            most_bytes: None,
        });
        if key.starts_with(HOLD) {
            entry.holds = true;
        } else {
            entry.position = Position::from_bytes(&value).ok();
        }
    }
    found.into_values().collect()
}

/// Returns the consumers in `values`, sorted by name.
pub fn consumers_in(values: &BTreeMap<String, Vec<u8>>) -> Vec<ConsumerInfo> {
    consumers(values.keys().cloned(), |key| values.get(key).cloned())
}
