//! A catalog is the object that describes one backup. It contains the log's MANIFEST and a list of
//! the backup's stores.
//!
//! All functions in this module are pure. Invariant: a catalog lists exactly one store for each
//! sealed segment in its MANIFEST. The list and the MANIFEST agree on the length of each store.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::manifest::{self, Reading, State};

/// The format version that this build writes and reads.
const VERSION: u32 = 1;
/// A catalog starts with this text, followed by the version number.
const TITLE: &str = "stonelog backup, version ";
/// The maximum size of a catalog. The MANIFEST inside it takes at most 64 MiB.
pub(super) const MOST_BYTES: u64 = 128 << 20;

/// Returns the catalog name for the backup id `number`.
pub(super) fn name(number: u64) -> String {
    format!("{number:016x}")
}

/// Parses the backup id in a catalog name.
pub(super) fn number_in(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|number| name(*number) == text)
}

/// An object that contains a copy of a store. The copy omits any bytes after the store's last
/// record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StoreObject {
    pub(super) length: u64,
    /// The CRC-32 of all bytes in the object.
    pub(super) checksum: u32,
}

impl StoreObject {
    /// Returns the object's name, which consists of the segment id, the length, and the checksum.
    pub(super) fn name(self, id: u64) -> String {
        format!("{id:016x}-{:x}-{:08x}", self.length, self.checksum)
    }
}

/// The description of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Catalog {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub(super) made_millis: u64,
    /// The stores of the backup. The keys are the segment ids.
    pub(super) stores: BTreeMap<u64, StoreObject>,
    /// The MANIFEST. All segments in this MANIFEST are sealed.
    pub(super) state: State,
}

impl Catalog {
    /// The offsets of the records in the backup.
    pub(super) fn offsets(&self) -> Range<u64> {
        self.state.front..self.state.closed.map_or(self.state.front, |close| close.next_offset)
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>> {
        let mut text = format!("{TITLE}{VERSION}\nmade {}\n", self.made_millis);
        for (id, StoreObject { length, checksum }) in &self.stores {
            text.push_str(&format!("store {id:016x} {length} {checksum:08x}\n"));
        }
        text.push_str(&format!("end {:08x}\n", crc32fast::hash(text.as_bytes())));
        let manifest = manifest::file::encode(Path::new(""), &self.state, 1)?;
        let mut bytes = text.into_bytes();
        bytes.extend(manifest.exact_bytes(&self.state.uuid, 1));
        Ok(bytes)
    }

    pub(super) fn decode(path: &Path, bytes: &[u8]) -> Result<Catalog> {
        let damaged = |what: &str| {
            let directory = path.parent().unwrap_or(path).to_path_buf();
            let (file, what) = (path.to_path_buf(), what.to_string());
            Error::from(Damage { directory, file, position: None, offsets: None, what, proof: None })
        };
        let mut lines = Lines { bytes, position: 0 };
        let version = lines.next().and_then(|line| line.strip_prefix(TITLE)?.parse().ok());
        match version.ok_or_else(|| damaged("it is not the catalog of a backup"))? {
            VERSION => {}
            version => {
                let path = path.to_path_buf();
                return Err(Error::UnsupportedVersion { path, version, supported: VERSION });
            }
        }
        let made_millis = lines.next().and_then(|line| line.strip_prefix("made ")?.parse().ok());
        let made_millis = made_millis.ok_or_else(|| damaged("its second line is damaged"))?;
        let mut stores = BTreeMap::new();
        loop {
            let start = lines.position;
            let line = lines.next().ok_or_else(|| damaged("its list of stores has no end"))?;
            if let Some(checksum) = line.strip_prefix("end ") {
                let before = bytes.get(..start).unwrap_or_default();
                if checksum != format!("{:08x}", crc32fast::hash(before)) {
                    return Err(damaged("the checksum of its list of stores does not match"));
                }
                break;
            }
            let (id, store) = store_in(line).ok_or_else(|| damaged("its list of stores is damaged"))?;
            stores.insert(id, store);
        }
        let manifest = bytes.get(lines.position..).unwrap_or_default();
        let state = match manifest::file::interpret(path, manifest)? {
            Reading::Whole { state, .. } => state,
            Reading::Damaged(damage) => {
                return Err(damaged(&format!("its MANIFEST is damaged: {}", damage.what)));
            }
            Reading::Absent => return Err(damaged("it has no MANIFEST")),
        };
        let sealed: Vec<_> = state.sealed().map(|(id, _, seal)| (id, seal.length)).collect();
        let listed: Vec<_> = stores.iter().map(|(id, store)| (*id, store.length)).collect();
        if sealed != listed || state.unsealed().next().is_some() || state.closed.is_none() {
            return Err(damaged("its MANIFEST and its list of stores contradict each other"));
        }
        Ok(Catalog { made_millis, stores, state })
    }
}

fn store_in(line: &str) -> Option<(u64, StoreObject)> {
    let mut words = line.strip_prefix("store ")?.split(' ');
    let id = names::id_of_store(&format!("{}.store", words.next()?))?;
    let length = words.next()?.parse().ok()?;
    let checksum = u32::from_str_radix(words.next()?, 16).ok()?;
    words.next().is_none().then_some((id, StoreObject { length, checksum }))
}

/// The lines of text at the start of an encoded catalog.
struct Lines<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Lines<'a> {
    fn next(&mut self) -> Option<&'a str> {
        /// The maximum length of a line.
        const MOST: usize = 100;
        let rest = self.bytes.get(self.position..)?;
        let length = rest.iter().take(MOST).position(|byte| *byte == b'\n')?;
        self.position += length + 1;
        std::str::from_utf8(rest.get(..length)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Close, Edit, Seal};

    fn catalog() -> Catalog {
        let mut state = State::begin([7; 16], 5, 0);
        let seal = |next_offset, length| Seal { next_offset, length, first_millis: 0, last_millis: 0 };
        for edit in [
            Edit::Create { id: 1, base: Some(0), born: None },
            Edit::Seal { id: 1, seal: seal(20, 4000) },
            Edit::Create { id: 3, base: None, born: None },
            Edit::Seal { id: 3, seal: seal(30, 2000) },
            Edit::Copied { end: 30 },
            Edit::Close(Close { length: 0, next_offset: 30 }),
        ] {
            state.apply(edit).unwrap();
        }
        let store = |length, checksum| StoreObject { length, checksum };
        let stores = [(1, store(4000, 9)), (3, store(2000, u32::MAX))].into();
        Catalog { made_millis: 1_700_000_000_000, stores, state }
    }

    #[test]
    fn a_catalog_is_read_as_it_was_written() {
        let bytes = catalog().encode().unwrap();
        assert_eq!(Catalog::decode(Path::new("a"), &bytes).unwrap(), catalog());
        let text = "stonelog backup, version 1\nmade 1700000000000\nstore 0000000000000001 4000 00000009\n";
        assert!(bytes.starts_with(text.as_bytes()));
    }

    #[test]
    fn damage_is_an_error() {
        let bytes = catalog().encode().unwrap();
        let decode = |bytes: &[u8]| Catalog::decode(Path::new("backups/1"), bytes);
        for end in 0..bytes.len() {
            assert!(decode(&bytes[..end]).is_err(), "cut at {end}");
        }
        let whole = decode(&bytes).unwrap();
        for (position, bit) in (0..bytes.len()).flat_map(|position| [(position, 0), (position, 6)]) {
            let mut bytes = bytes.clone();
            bytes[position] ^= 1 << bit;
            // Decoding may succeed if the flipped bit is in the padding. In that case, expect the
            // original catalog.
            assert!(decode(&bytes).map_or(true, |read| read == whole), "bit {bit} of byte {position}");
        }
        let newer = [b"stonelog backup, version 2", &bytes[26..]].concat();
        assert!(matches!(decode(&newer), Err(Error::UnsupportedVersion { version: 2, .. })));
    }

    #[test]
    fn only_canonical_catalog_names_are_accepted() {
        assert_eq!((name(26), number_in(&name(26))), ("000000000000001a".to_string(), Some(26)));
        for text in ["1a", "000000000000001A", "+00000000000001a", ""] {
            assert_eq!(number_in(text), None, "{text}");
        }
    }
}
