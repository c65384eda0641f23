//! Finds records in arbitrary files, such as a disk image or the result of an undelete tool.
//!
//! This module finds out which log and segment each record belongs to. If a record's log or segment
//! is uncertain, the record goes into a separate output log, `DEST-unplaced`. The module ignores
//! any MANIFEST that it finds, because that MANIFEST may be outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::found::{Found, Loose, Manifest, Piece, Segment, SourceFile};
use super::records::Records;
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::Source;
use crate::manifest::Edit;
use crate::repair::search::carve::{self, Carved};
use crate::repair::words;
use crate::support::sort;

/// The maximum directory depth of the search.
const MOST_DEPTH: usize = 16;
/// The highest plausible MANIFEST generation.
const MOST_GENERATIONS: u64 = 1 << 24;

/// Searches for records in one file, or in all files of a directory.
pub(super) fn files(disk: &dyn Disk, source: &Path, wanted: Option<[u8; 16]>) -> Result<Found> {
    let why = "with --carve, the MANIFEST is ignored".to_string();
    let mut found = Found::new(Manifest::Unusable { word: "not looked for", why });
    let mut paths = Vec::new();
    list(disk, source, 0, &mut paths).map_err(|error| Error::RepairRefused {
        why: format!("{} cannot be read: {error}", names::shell(source)),
    })?;
    let mut carved = Vec::new();
    for path in paths {
        let name = path.strip_prefix(source).ok().filter(|name| !name.as_os_str().is_empty());
        let name = name.unwrap_or(&path).display().to_string();
        let source = SourceFile { path, name: name.clone() };
        let (opened, file) = (source.open(disk), found.add_file(source));
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => {
                found.unknown.push(format!("{name} cannot be read ({error})"));
                continue;
            }
        };
        let result = carve::carve(&opened, 0..opened.length());
        if let Some(position) = result.stopped_at {
            found.unknown.push(format!(
                "{name} is too fragmented, so the search stopped at byte {position}. Split the file at \
                 that byte, and salvage \
                 the second part separately"
            ));
        }
        found.unreadable.extend(result.unreadable.iter().map(|range| (file, range.clone())));
        carved.push((file, result));
    }
    choose_log(&carved, wanted, &mut found);
    assign(disk, &carved, &mut found);
    Ok(found)
}

fn list(disk: &dyn Disk, path: &Path, depth: usize, paths: &mut Vec<PathBuf>) -> std::io::Result<()> {
    // If the path cannot be listed, it is a file, not a directory.
    let Ok(entries) = disk::retry_interrupted(|| disk.list(path)) else {
        disk::retry_interrupted(|| disk.open(path, disk::OpenMode::Read))?;
        paths.push(path.to_path_buf());
        return Ok(());
    };
    for entry in entries {
        let inner = path.join(&entry.name);
        if !entry.is_directory {
            paths.push(inner);
        } else if depth < MOST_DEPTH {
            list(disk, &inner, depth + 1, paths)?;
        }
    }
    Ok(())
}

/// Chooses the log to salvage. If `wanted` is `None`, chooses the log with the most records.
fn choose_log(carved: &[(usize, Carved)], wanted: Option<[u8; 16]>, found: &mut Found) {
    let names = heads(carved);
    let mut records: BTreeMap<[u8; 16], u64> = BTreeMap::new();
    for (_, carved) in carved {
        for uuid in carved.heads.iter().map(|head| head.head.uuid).chain(carved.manifests.iter().map(|m| m.1))
        {
            records.entry(uuid).or_default();
        }
        for run in &carved.runs {
            if let Some((uuid, _)) = names.get(&run.seed.value()) {
                *records.entry(*uuid).or_default() +=
                    u64::from(run.run.ordinals.end - run.run.ordinals.start);
            }
        }
    }
    found.uuid = wanted.or_else(|| records.iter().max_by_key(|(_, count)| **count).map(|(uuid, _)| *uuid));
    let others: Vec<&[u8; 16]> = records.keys().filter(|uuid| Some(**uuid) != found.uuid).collect();
    for other in &others {
        found.notes.push(format!(
            "the source contains parts of another log, {0}. Its records are in the unplaced log. To \
             salvage the other log, run the same \
             command with --uuid {0}",
            words::uuid(other)
        ));
    }
    let of_log =
        carved.iter().flat_map(|(_, carved)| &carved.heads).filter(|h| Some(h.head.uuid) == found.uuid);
    found.created_millis = of_log.map(|head| head.head.created_millis).min();
}

/// Builds a map from checksum seed to `(log uuid, segment id)`. The data comes from the stores'
/// head sectors.
fn heads(carved: &[(usize, Carved)]) -> BTreeMap<u32, ([u8; 16], u64)> {
    let heads = carved.iter().flat_map(|(_, carved)| &carved.heads);
    heads.map(|h| (Seed::of_segment(&h.head.uuid, h.head.id).value(), (h.head.uuid, h.head.id))).collect()
}

/// Assigns each group of consecutive records to its segment.
fn assign(disk: &dyn Disk, carved: &[(usize, Carved)], found: &mut Found) {
    let names = heads(carved);
    let uuids: BTreeSet<[u8; 16]> = carved
        .iter()
        .flat_map(|(_, carved)| {
            let heads = carved.heads.iter().map(|head| head.head.uuid);
            heads.chain(carved.manifests.iter().map(|manifest| manifest.1))
        })
        .chain(found.uuid)
        .collect();
    // `segment_of` needs the highest known segment id. So first collect the ids from the store
    // heads.
    let heads = carved.iter().flat_map(|(_, carved)| &carved.heads).map(|found| found.head);
    for head in heads.filter(|head| Some(head.uuid) == found.uuid) {
        found.segments.entry(head.id).or_default().head = Some(head);
    }
    let mut nameless: BTreeMap<u32, Segment> = BTreeMap::new();
    for (file, carved) in carved {
        for run in carved.runs.iter().filter(|run| !run.run.ordinals.is_empty()) {
            let piece = Piece::carved(*file, run);
            let named = names.get(&run.seed.value()).copied();
            match named.or_else(|| found.uuid.zip(found.segment_of(run.seed))) {
                Some((uuid, id)) if Some(uuid) == found.uuid => {
                    found.segments.entry(id).or_default().add_carved(*file, carved, run);
                }
                Some(of) => found.loose.push(Loose { piece, of: Some(of) }),
                None if is_of_a_manifest(disk, &piece, &uuids, found) => {}
                None if found.uuid.is_none() => {
                    nameless.entry(run.seed.value()).or_default().add_carved(*file, carved, run);
                }
                None => found.loose.push(Loose { piece, of: None }),
            }
        }
    }
    for (_, carved) in carved {
        for base in &carved.bases {
            let named = names.get(&base.seed.value()).filter(|(uuid, _)| Some(*uuid) == found.uuid);
            if let Some(segment) = named.and_then(|(_, id)| found.segments.get_mut(id)) {
                segment.bases.insert(base.base);
            }
        }
    }
    number_by_base(nameless, found);
}

/// Whether the frames in `piece` are MANIFEST entries. MANIFEST entries and records use the same
/// frame format.
fn is_of_a_manifest(disk: &dyn Disk, piece: &Piece, uuids: &BTreeSet<[u8; 16]>, found: &Found) -> bool {
    let solved = uuids.iter().filter_map(|uuid| piece.seed.generation(uuid));
    if !solved.into_iter().any(|generation| generation <= MOST_GENERATIONS) {
        return false;
    }
    let Ok(mut records) = Records::open(disk, found, piece) else { return false };
    records.payload().is_ok_and(|payload| Edit::decode(&payload).is_ok())
}

/// Assigns new segment ids in offset order. The original ids are unknown because no store head was
/// found. Segments with overlapping offsets may come from different logs. If any segments overlap,
/// all records go into the separate log `DEST-unplaced`.
fn number_by_base(nameless: BTreeMap<u32, Segment>, found: &mut Found) {
    let (mut with, mut without): (Vec<_>, Vec<_>) =
        nameless.into_values().partition(|it| it.base().is_some());
    sort::by_key(&mut with, Segment::base);
    let end = |segment: &Segment| segment.base().map(|base| base.saturating_add(segment.end().into()));
    let apart = with.iter().zip(with.iter().skip(1)).all(|(first, second)| end(first) <= second.base());
    if !apart {
        found.unknown.push(
            "all file headers are damaged, and the offsets overlap. The records may belong to several logs, so \
             all records are in the unplaced log"
                .to_string(),
        );
        without.append(&mut with);
    }
    found.ids_are_known = with.is_empty();
    if !with.is_empty() {
        found.notes.push(
            "all file headers are damaged. The offsets do not overlap, so the salvage treats all records as one log"
                .to_string(),
        );
    }
    for (id, segment) in (1..).zip(with) {
        found.segments.insert(id, segment);
    }
    let loose = without.into_iter().flat_map(|segment| segment.pieces);
    found.loose.extend(loose.map(|piece| Loose { piece, of: None }));
}
