//! A catalog describes one backup: the log's MANIFEST, and the pieces that hold its stores. Backup
//! directories and object storage use the same catalogs.
//!
//! All functions are pure. Invariant: each segment of the MANIFEST is sealed, and its pieces hold
//! at least the bytes that the seal names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Range;
use std::path::Path;

use super::consumers::MAX_NAME_BYTES;
use super::{ConsumerInfo, Reading, State, file};
use crate::error::{Damage, Error, Oversized, Result};
use crate::format::names;
use crate::position::Position;

/// What follows from any damage to a catalog.
pub(crate) const UNRESTORABLE: &str = "This backup cannot be restored";
/// The newest format version. This build reads all versions.
const VERSION: u32 = 3;
/// The version of a catalog without `since` and `consumer` lines. Older releases can read it.
const PLAIN_VERSION: u32 = 2;
/// A catalog starts with this text, followed by the version number.
const TITLE: &str = "stonelog backup, version ";
/// The maximum size of a catalog. The MANIFEST inside it takes at most 64 MiB.
pub(crate) const MOST_BYTES: u64 = 128 << 20;

/// Returns the name of the catalog of backup `number`.
pub(crate) fn name(number: u64) -> String {
    format!("{number:016x}")
}

/// Parses the name of a catalog.
pub(crate) fn number_in(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok().filter(|number| name(*number) == text)
}

/// Consecutive bytes of a store, in one file or object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Piece {
    /// The number of the backup that first stored this piece. It is 0 in version 1.
    pub(crate) number: u64,
    pub(crate) length: u64,
    /// The CRC-32 of the bytes. `None` for a store that entered a directory without a catalog.
    pub(crate) checksum: Option<u32>,
}

/// The number of bytes in `pieces`.
pub(crate) fn length_of(pieces: &[Piece]) -> u64 {
    pieces.iter().map(|piece| piece.length).fold(0, u64::saturating_add)
}

/// The description of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Catalog {
    /// The time of the backup, in milliseconds since the Unix epoch.
    pub(crate) made_millis: u64,
    /// The number of the last forced run, or 0. The backups before it may have other records under
    /// the same epoch.
    pub(crate) since: u64,
    /// The consumers that have files of their own, sorted by name.
    pub(crate) outside: Vec<ConsumerInfo>,
    /// Earlier backups that never expire.
    pub(crate) pinned: BTreeSet<u64>,
    /// The pieces of each segment's store, in order, and the one piece of each snapshot.
    pub(crate) stores: BTreeMap<u64, Vec<Piece>>,
    /// The generation of the MANIFEST.
    pub(crate) generation: u64,
    pub(crate) state: State,
}

/// Returns a claim: a catalog that takes a number, but describes no backup. `token` makes the claim
/// unique.
#[cfg(feature = "object-store")]
pub(crate) fn claim(token: u64) -> Vec<u8> {
    with_end(format!("{TITLE}{PLAIN_VERSION}\nclaim {token}\n"))
}

fn with_end(mut text: String) -> Vec<u8> {
    let checksum = crc32fast::hash(text.as_bytes());
    let _ = writeln!(text, "end {checksum:08x}");
    text.into_bytes()
}

impl Catalog {
    /// The offsets of the records in the backup.
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.state.front..self.state.closed.map_or(self.state.front, |close| close.next_offset)
    }

    /// The records below this offset were durable in the log. A crash may have replaced the others.
    pub(crate) fn durable_end(&self) -> u64 {
        self.offsets().end.min(self.state.copied.unwrap_or(u64::MAX)).max(self.state.front)
    }

    pub(crate) fn pieces(&self, id: u64) -> &[Piece] {
        self.stores.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn encode(&self, path: &Path) -> Result<Vec<u8>> {
        let version = if self.since == 0 && self.outside.is_empty() { PLAIN_VERSION } else { VERSION };
        let mut text = format!("{TITLE}{version}\nmade {}\n", self.made_millis);
        if self.since > 0 {
            let _ = writeln!(text, "since {}", self.since);
        }
        for ConsumerInfo { name, position, holds, .. } in &self.outside {
            let position = position.map_or("-".to_string(), |position| hex::encode(position.to_bytes()));
            let _ =
                writeln!(text, "consumer {} {position} {}", hex::encode(name.as_bytes()), u8::from(*holds));
        }
        for number in &self.pinned {
            let _ = writeln!(text, "pinned {number}");
        }
        for (id, pieces) in &self.stores {
            for Piece { number, length, checksum } in pieces {
                let checksum = checksum.map_or("-".to_string(), |checksum| format!("{checksum:08x}"));
                let _ = writeln!(text, "store {id:016x} {length} {checksum} {number}");
            }
        }
        let mut bytes = with_end(text);
        let manifest = file::encode(path, &self.state, self.generation)?;
        bytes.extend(manifest.exact_bytes(&self.state.uuid, self.generation));
        match bytes.len() as u64 {
            0..=MOST_BYTES => Ok(bytes),
            bytes => Err(Error::TooLarge { what: Oversized::Catalog, bytes, limit: MOST_BYTES }),
        }
    }

    /// Returns `None` for a claim.
    pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<Option<Catalog>> {
        let damaged = |what: &str| {
            let directory = path.parent().unwrap_or(path);
            Error::from(Damage::of(directory, path, what).advise(UNRESTORABLE))
        };
        // Check the text first, so that a damaged digit does not look like a newer version.
        let (text, manifest) = split(bytes).ok_or_else(|| damaged("its list of stores is damaged"))?;
        let mut lines = text.lines();
        let version = lines.next().and_then(|line| line.strip_prefix(TITLE)?.parse().ok());
        let version: u32 = version.ok_or_else(|| damaged("it is not the catalog of a backup"))?;
        if !(1..=VERSION).contains(&version) {
            return Err(Error::UnsupportedVersion { path: path.to_path_buf(), version, supported: VERSION });
        }
        let second = lines.next().unwrap_or_default();
        if second.starts_with("claim ") {
            return Ok(None);
        }
        let made_millis = second.strip_prefix("made ").and_then(|millis| millis.parse().ok());
        let made_millis = made_millis.ok_or_else(|| damaged("its second line is invalid"))?;
        let (state, generation) = match super::interpret(path, manifest, None)? {
            Reading::Whole { state, generation, .. } => (state, generation),
            Reading::Damaged(damage) => {
                return Err(damaged(&format!("its MANIFEST is damaged: {}", damage.what)));
            }
            Reading::Absent => return Err(damaged("it has no MANIFEST")),
        };
        let (since, outside, pinned, stores) = Default::default();
        let mut catalog = Catalog { made_millis, since, outside, pinned, stores, generation, state };
        lines.try_for_each(|line| catalog.add(line)).ok_or_else(|| damaged("a line is invalid"))?;
        if !catalog.is_consistent() {
            return Err(damaged("its MANIFEST and its list of stores contradict each other"));
        }
        Ok(Some(catalog))
    }

    fn add(&mut self, line: &str) -> Option<()> {
        let words: Vec<&str> = line.splitn(6, ' ').collect();
        let (id, length, checksum, number) = match words[..] {
            ["pinned", number] => return number.parse().ok().map(|number| _ = self.pinned.insert(number)),
            ["since", number] => return number.parse().ok().map(|number| self.since = number),
            ["consumer", name, position, holds @ ("0" | "1")] => {
                return consumer(name, position, holds == "1").map(|consumer| self.outside.push(consumer));
            }
            ["store", id, length, checksum] => (id, length, checksum, "0"),
            ["store", id, length, checksum, number] => (id, length, checksum, number),
            _ => return None,
        };
        let checksum = if checksum == "-" { None } else { Some(u32::from_str_radix(checksum, 16).ok()?) };
        let piece = Piece { number: number.parse().ok()?, length: length.parse().ok()?, checksum };
        self.stores.entry(number_in(id)?).or_default().push(piece);
        Some(())
    }

    fn is_consistent(&self) -> bool {
        let state = &self.state;
        state.closed.is_some()
            && state.unsealed().next().is_none()
            && state.segments.keys().eq(self.stores.keys().filter(|id| !names::is_snapshot(**id)))
            && state.sealed().all(|(id, _, seal)| seal.length <= length_of(self.pieces(id)))
    }
}

/// Parses the words of a `consumer` line.
fn consumer(name: &str, position: &str, holds: bool) -> Option<ConsumerInfo> {
    let name = hex::decode(name).ok().filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()))?;
    let position = match position {
        "-" => None,
        text => Some(Position::from_bytes(&hex::decode(text).ok()?).ok()?),
    };
    Some(ConsumerInfo {
        name: String::from_utf8(name).ok()?,
        position,
        holds,
        is_outside: true,
        most_bytes: None,
    })
}

/// Splits a catalog at its `end` line. Returns `None` if the checksum in that line does not match.
fn split(bytes: &[u8]) -> Option<(&str, &[u8])> {
    const END: &[u8] = b"\nend ";
    let (text, rest) = bytes.split_at_checked(bytes.windows(END.len()).position(|it| it == END)? + 1)?;
    let manifest = rest.strip_prefix(format!("end {:08x}\n", crc32fast::hash(text)).as_bytes())?;
    Some((std::str::from_utf8(text).ok()?, manifest))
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
        let piece = |number, length, checksum| Piece { number, length, checksum };
        let last = vec![piece(4, 1500, Some(u32::MAX)), piece(6, 500, Some(9))];
        let stores = [(1, vec![piece(2, 4000, None)]), (3, last)].into();
        let (since, outside) = Default::default();
        Catalog {
            made_millis: 1_700_000_000_000,
            since,
            outside,
            pinned: [3].into(),
            stores,
            generation: 8,
            state,
        }
    }

    fn decode(bytes: &[u8]) -> Result<Option<Catalog>> {
        Catalog::decode(Path::new("backups/1"), bytes)
    }

    #[test]
    fn a_catalog_is_read_as_it_was_written() {
        let bytes = catalog().encode(Path::new("")).unwrap();
        assert_eq!(decode(&bytes).unwrap(), Some(catalog()));
        let text = "stonelog backup, version 2\nmade 1700000000000\npinned 3\n\
                    store 0000000000000001 4000 - 2\nstore 0000000000000003 1500 ffffffff 4\n";
        assert!(bytes.starts_with(text.as_bytes()));
    }

    #[test]
    fn a_forced_run_and_outside_consumers_need_version_3() {
        let position = format!("{}{:016x}0500000000000000", "07".repeat(16), 9u64.swap_bytes());
        let outside = vec![consumer("610a62", &position, true).unwrap(), consumer("63", "-", false).unwrap()];
        assert_eq!((outside[0].name.as_str(), outside[0].position.unwrap().offset), ("a\nb", 5));
        let catalog = Catalog { since: 4, outside, ..catalog() };
        let bytes = catalog.encode(Path::new("")).unwrap();
        let text = format!(
            "{TITLE}3\nmade 1700000000000\nsince 4\nconsumer 610a62 {position} 1\nconsumer 63 - 0\npinned 3\n"
        );
        assert!(bytes.starts_with(text.as_bytes()));
        assert_eq!(decode(&bytes).unwrap(), Some(catalog));
    }

    #[test]
    fn damage_is_reported_as_damage() {
        let bytes = catalog().encode(Path::new("")).unwrap();
        for end in 0..bytes.len() {
            assert!(matches!(decode(&bytes[..end]), Err(Error::Damaged(_))), "cut at {end}");
        }
        for (position, bit) in (0..bytes.len()).flat_map(|position| [(position, 0), (position, 6)]) {
            let mut bytes = bytes.clone();
            bytes[position] ^= 1 << bit;
            match decode(&bytes) {
                // The flipped bit is in the padding.
                Ok(read) => assert_eq!(read, Some(catalog()), "bit {bit} of byte {position}"),
                Err(error) => assert!(matches!(error, Error::Damaged(_)), "byte {position}: {error}"),
            }
        }
        let newer = with_end(format!("{TITLE}4\n"));
        assert!(matches!(decode(&newer), Err(Error::UnsupportedVersion { version: 4, .. })));
    }

    #[test]
    fn only_canonical_catalog_names_are_accepted() {
        assert_eq!((name(26), number_in(&name(26))), ("000000000000001a".to_string(), Some(26)));
        for text in ["1a", "000000000000001A", "+00000000000001a", ""] {
            assert_eq!(number_in(text), None, "{text}");
        }
    }
}
