//! The store's named values, which `docs/FORMAT.md` promises for ever.
//!
//! Invariant: the marker's version rises before the store writes anything that an older release
//! would misread.

use crate::encoding::{Encoding, MessagePack};

/// The keys of the named values.
pub(crate) const MARKER: &str = "openraft.store";
pub(crate) const VOTE: &str = "openraft.vote";
pub(crate) const PURGED: &str = "openraft.purged";
pub(crate) const COMMITTED: &str = "openraft.committed";
/// The store removes this key after each vote, and never sets it.
pub(crate) const PROOF: &str = "openraft.proof";

pub(crate) const VERSION: u8 = 2;

/// The value of [`MARKER`].
#[derive(Debug)]
pub(crate) struct Marker<'a> {
    pub(crate) version: u8,
    /// The log must begin at this index.
    pub(crate) start: u64,
    /// The name of the store's [`Encoding`].
    pub(crate) encoding: &'a str,
}

#[derive(Debug)]
pub(crate) enum BadMarker {
    NewerVersion(u8),
    Malformed,
}

impl Marker<'_> {
    pub(crate) fn encode(start: u64, encoding: &str) -> Vec<u8> {
        [&[VERSION][..], &start.to_le_bytes(), encoding.as_bytes()].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Marker<'_>, BadMarker> {
        let (&version, rest) = bytes.split_first().ok_or(BadMarker::Malformed)?;
        if version > VERSION {
            return Err(BadMarker::NewerVersion(version));
        }
        let (start, name) = rest.split_first_chunk().ok_or(BadMarker::Malformed)?;
        let encoding = match version {
            1 if name.is_empty() => MessagePack::NAME,
            VERSION => str::from_utf8(name).map_err(|_| BadMarker::Malformed)?,
            _ => return Err(BadMarker::Malformed),
        };
        Ok(Marker { version, start: u64::from_le_bytes(*start), encoding })
    }
}
