//! The stored encoding, which `docs/FORMAT.md` promises for ever.
//!
//! Invariant: fields and variants are stored with their names. So a type can gain a field, and both
//! versions of openraft read the same bytes.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The keys of the named values.
pub(crate) const MARKER: &str = "openraft.store";
pub(crate) const VOTE: &str = "openraft.vote";
pub(crate) const PURGED: &str = "openraft.purged";
pub(crate) const COMMITTED: &str = "openraft.committed";

const VERSION: u8 = 1;

/// What the value of [`MARKER`] says.
#[derive(Debug)]
pub(crate) enum Marker {
    /// The log is a store, and must begin at this index.
    Start(u64),
    NewerVersion(u8),
    Malformed,
}

impl Marker {
    pub(crate) fn encode(start: u64) -> Vec<u8> {
        [&[VERSION][..], &start.to_le_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Marker {
        match bytes {
            [VERSION, start @ ..] => {
                start.try_into().map(u64::from_le_bytes).map_or(Marker::Malformed, Marker::Start)
            }
            [version, ..] if *version > VERSION => Marker::NewerVersion(*version),
            _ => Marker::Malformed,
        }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Result<Vec<u8>, rmp_serde::encode::Error> {
    rmp_serde::to_vec_named(value)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, rmp_serde::decode::Error> {
    rmp_serde::from_slice(bytes)
}
