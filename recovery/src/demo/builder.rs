//! Writes a practice log, and damages its files.
//!
//! This module writes the log through the public `Log` API. Each time it damages a file, it adds a
//! `Change` to a list.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use stonelog::disk::{self, Disk, DiskFile, OpenMode, OsDisk};
use stonelog::internals::frame::Seed;
use stonelog::internals::names;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::scan::{self, Extent, Frame};
use stonelog::internals::store::FIRST_FRAME;
use stonelog::{DamagePolicy, Log, MIN_SEGMENT_BYTES, Options};

use super::disk::DemoDisk;
use crate::exit::Failure;
use crate::read_only::StoreSource;

/// A change that damages a file of the practice log.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    /// The name of the file.
    pub(super) file: String,
    /// The position of the first changed byte.
    pub(super) position: Option<u64>,
    /// The position after the last changed byte.
    pub(super) position_end: Option<u64>,
    /// The offset of the first damaged record.
    pub(super) offset: Option<u64>,
    /// A description of the change.
    pub(super) what: String,
}

/// A record and its position in a store.
pub(super) struct Found {
    pub(super) id: u64,
    pub(super) frame: Frame,
}

impl Found {
    /// The byte range of the record's frame in the file.
    pub(super) fn bytes(&self) -> Range<u64> {
        self.frame.position..self.frame.position.saturating_add(self.frame.header.frame_bytes())
    }
}

/// A practice log.
pub(super) struct Builder {
    directory: PathBuf,
    disk: DemoDisk,
    records: u64,
    closed: bool,
    changes: Vec<Change>,
}

impl Builder {
    pub(super) fn new(directory: &Path, seed: u64) -> Builder {
        Builder {
            directory: directory.to_path_buf(),
            disk: DemoDisk::new(seed),
            records: 0,
            closed: false,
            changes: Vec::new(),
        }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn records(&self) -> u64 {
        self.records
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed
    }

    pub(super) fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// The number of segments that contain records.
    pub(super) fn segments(&self) -> Result<usize, Failure> {
        let with_frames = |id: &u64| {
            let source = StoreSource::open(&OsDisk, &self.directory, *id);
            source.is_ok_and(|source| {
                let mut first = [0; 8];
                scan::Source::read(&source, FIRST_FRAME, &mut first).is_ok() && first != [0; 8]
            })
        };
        let entries = said(OsDisk.list(&self.directory))?;
        let stores = entries.iter().filter_map(|entry| names::id_of_store(&entry.name)).filter(with_frames);
        Ok(stores.count() + stonelog::internals::repair::strays(&OsDisk, &self.directory).len())
    }

    // ---- writing ----

    /// Opens the log, even after a crash.
    pub(super) fn open(&mut self, policy: DamagePolicy) -> Result<Log, Failure> {
        // The disk is writable even after a simulated power cut, because `Self::crash` turns the
        // power back on.
        self.closed = false;
        let options = Options::new()
            .segment_bytes(MIN_SEGMENT_BYTES)
            .on_damage(policy)
            .disk(Arc::new(self.disk.clone()));
        Ok(options.open(&self.directory)?)
    }

    /// Appends records until the next offset is `end`. Some of the records are in batches of three.
    pub(super) fn append(&mut self, log: &Log, end: u64) -> Result<(), Failure> {
        let mut next = log.offsets().end;
        while next < end {
            if next % 16 == 12 && next + 3 <= end {
                log.append_batch((next..next + 3).map(payload))?;
                next += 3;
            } else {
                log.append(payload(next))?;
                next += 1;
            }
        }
        self.records = self.records.max(next);
        Ok(())
    }

    /// Writes a log of `count` records and closes it.
    pub(super) fn closed(&mut self, count: u64) -> Result<(), Failure> {
        let log = self.open(DamagePolicy::Refuse)?;
        self.append(&log, count)?;
        self.close(&log)
    }

    pub(super) fn close(&mut self, log: &Log) -> Result<(), Failure> {
        log.close()?;
        self.closed = true;
        Ok(())
    }

    /// Writes a log of `count` records, and then simulates a power cut.
    pub(super) fn killed(&mut self, count: u64) -> Result<(), Failure> {
        let log = self.open(DamagePolicy::Refuse)?;
        self.append(&log, count)?;
        self.crash(log);
        Ok(())
    }

    /// Simulates a crash: cuts the power, drops `log`, and restores the power.
    pub(super) fn crash(&mut self, log: Log) {
        self.disk.cut_power();
        drop(log);
        self.disk = self.disk.powered_again();
    }

    /// Undoes all writes to the file `WATERMARK`, as a power cut can.
    pub(super) fn lose_watermark(&self) -> Result<(), Failure> {
        self.write(names::WATERMARK, &[])
    }

    // ---- looking ----

    /// The ids of all segments that contain records, in order.
    pub(super) fn ids(&self) -> Result<Vec<u64>, Failure> {
        let findings = inspect(&OsDisk, &self.directory, Depth::Everything)?;
        let used =
            findings.segments.iter().filter(|s| s.scan.as_ref().is_some_and(|scan| !scan.runs.is_empty()));
        Ok(used.map(|segment| segment.id).collect())
    }

    /// The id of the `nth` non-empty segment, counted from 0.
    pub(super) fn id(&self, nth: usize) -> Result<u64, Failure> {
        self.ids()?.get(nth).copied().ok_or_else(|| missing("segment"))
    }

    /// Finds the record at `offset` in the store files.
    pub(super) fn find(&self, offset: u64) -> Result<Found, Failure> {
        let findings = inspect(&OsDisk, &self.directory, Depth::Everything)?;
        for segment in &findings.segments {
            let (Some(head), Some(base)) = (segment.store.head(), segment.base) else { continue };
            let Some(ordinal) = offset.checked_sub(base).and_then(|ordinal| u32::try_from(ordinal).ok())
            else {
                continue;
            };
            let source = said(StoreSource::open(&OsDisk, &self.directory, segment.id))?;
            let seed = Seed::of_segment(&head.uuid, segment.id);
            let end = scan::Source::length(&source);
            let extent = Extent { seed, start: FIRST_FRAME, end, base: Some(base), ordinal_end: None };
            let mut found = None;
            scan::scan(&source, &extent, |frame| {
                if frame.header.ordinal == ordinal && frame.header.kind.is_record() {
                    found = Some(frame);
                }
            });
            if let Some(frame) = found {
                return Ok(Found { id: segment.id, frame });
            }
        }
        Err(missing("record"))
    }

    /// Reads a whole file.
    pub(super) fn read(&self, name: &str) -> Result<Vec<u8>, Failure> {
        let file = self.file(name, OpenMode::Read)?;
        let length = usize::try_from(said(file.length())?).unwrap_or(0);
        let mut bytes = vec![0; length];
        said(disk::read_exact_at(file.as_ref(), &mut bytes, 0))?;
        Ok(bytes)
    }

    // ---- changes ----

    fn file(&self, name: &str, mode: OpenMode) -> Result<Arc<dyn DiskFile>, Failure> {
        said(OsDisk.open(&self.directory.join(name), mode))
    }

    pub(super) fn note(
        &mut self,
        file: &str,
        bytes: Option<Range<u64>>,
        offset: Option<u64>,
        what: impl Into<String>,
    ) {
        self.changes.push(Change {
            file: file.to_string(),
            position: bytes.as_ref().map(|bytes| bytes.start),
            position_end: bytes.filter(|bytes| bytes.end > bytes.start + 1).map(|bytes| bytes.end),
            offset,
            what: what.into(),
        });
    }

    /// Writes `bytes` into a file, without recording a `Change`.
    pub(super) fn put(&self, name: &str, position: u64, bytes: &[u8]) -> Result<(), Failure> {
        said(disk::write_all_at(self.file(name, OpenMode::ReadWrite)?.as_ref(), bytes, position))
    }

    /// Flips one bit of a file.
    pub(super) fn flip(
        &mut self,
        name: &str,
        at: u64,
        offset: Option<u64>,
        what: &str,
    ) -> Result<(), Failure> {
        let mut byte = [0];
        said(disk::read_exact_at(self.file(name, OpenMode::Read)?.as_ref(), &mut byte, at))?;
        self.put(name, at, &byte.map(|byte| byte ^ 0x10))?;
        self.note(name, Some(at..at + 1), offset, format!("one bit was flipped {what}"));
        Ok(())
    }

    /// Flips one bit in the payload of a record.
    pub(super) fn flip_record(&mut self, offset: u64) -> Result<(), Failure> {
        let found = self.find(offset)?;
        let at = found.frame.position + 16 + 9;
        self.flip(&names::store(found.id), at, Some(offset), &format!("in the payload of record {offset}"))
    }

    /// Overwrites bytes with zeros.
    pub(super) fn zero(
        &mut self,
        name: &str,
        bytes: Range<u64>,
        offset: Option<u64>,
        what: &str,
    ) -> Result<(), Failure> {
        let zeros = vec![0; usize::try_from(bytes.end - bytes.start).unwrap_or(0)];
        self.put(name, bytes.start, &zeros)?;
        self.note(name, Some(bytes), offset, what);
        Ok(())
    }

    /// Shortens a file.
    pub(super) fn cut(&mut self, name: &str, length: u64, what: &str) -> Result<(), Failure> {
        said(self.file(name, OpenMode::ReadWrite)?.set_length(length))?;
        self.note(name, Some(length..length), None, what);
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str, what: &str) -> Result<(), Failure> {
        said(OsDisk.remove(&self.directory.join(name)))?;
        self.note(name, None, None, what);
        Ok(())
    }

    pub(super) fn rename(&self, from: &str, to: &str) -> Result<(), Failure> {
        said(OsDisk.rename(&self.directory.join(from), &self.directory.join(to)))
    }

    /// Moves a file. Creates the destination directory if necessary.
    pub(super) fn relocate(&mut self, from: &str, to: &str) -> Result<(), Failure> {
        if let Some((directory, _)) = to.rsplit_once('/') {
            let path = self.directory.join(directory);
            if !said(OsDisk.exists(&path))? {
                said(OsDisk.create_dir(&path))?;
            }
        }
        self.rename(from, to)?;
        self.note(from, None, None, format!("this file was moved to {to}"));
        Ok(())
    }

    /// Swaps `length` bytes of one file with `length` bytes of another file.
    pub(super) fn exchange(
        &mut self,
        one: (&str, u64),
        other: (&str, u64),
        length: usize,
    ) -> Result<(), Failure> {
        let bytes = |(name, start): (&str, u64)| -> Result<Vec<u8>, Failure> {
            let mut bytes = vec![0; length];
            said(disk::read_exact_at(self.file(name, OpenMode::Read)?.as_ref(), &mut bytes, start))?;
            Ok(bytes)
        };
        let (first, second) = (bytes(one)?, bytes(other)?);
        self.put(one.0, one.1, &second)?;
        self.put(other.0, other.1, &first)?;
        for ((name, start), (from, at)) in [(one, other), (other, one)] {
            let what = format!("these bytes were swapped with the block at byte {at} of {from}");
            self.note(name, Some(start..start + length as u64), None, what);
        }
        Ok(())
    }

    /// Creates an unrelated log with `count` records. Then copies the file `name` from that log
    /// into the practice log, replacing the original.
    pub(super) fn take_from_another_log(&mut self, name: &str, count: u64) -> Result<(), Failure> {
        const ANOTHER: &str = "another";
        let mut other = Builder::new(&self.directory.join(ANOTHER), self.disk.random());
        other.closed(count)?;
        let bytes = other.read(name)?;
        for entry in said(OsDisk.list(&other.directory))? {
            said(OsDisk.remove(&other.directory.join(&entry.name)))?;
        }
        said(OsDisk.remove_dir(&other.directory))?;
        self.write(name, &bytes)?;
        self.note(name, None, None, "this file was replaced by another log's file with the same name");
        Ok(())
    }

    /// The ids of all store files.
    pub(super) fn stores(&self) -> Result<Vec<u64>, Failure> {
        let entries = said(OsDisk.list(&self.directory))?;
        Ok(entries.iter().filter_map(|entry| names::id_of_store(&entry.name)).collect())
    }

    /// Creates a file, or replaces it.
    pub(super) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.directory.join(name);
        if said(OsDisk.exists(&path))? {
            said(OsDisk.remove(&path))?;
        }
        said(disk::write_all_at(said(OsDisk.open(&path, OpenMode::CreateNew))?.as_ref(), bytes, 0))
    }
}

fn said<T>(result: std::io::Result<T>) -> Result<T, Failure> {
    result.map_err(|error| {
        Failure::Said(format!("the log could not be written: {error}. Choose another directory"))
    })
}

fn missing(what: &str) -> Failure {
    Failure::Said(format!("the new log lacks a {what}. Try another --seed"))
}

/// The payload of a record: text that is easy to recognise.
pub(super) fn payload(offset: u64) -> String {
    const FRUIT: [&str; 7] = ["apples", "pears", "plums", "cherries", "quinces", "figs", "lemons"];
    const NAMES: [&str; 8] = [
        "Ada Lovelace",
        "Grace Hopper",
        "Alan Turing",
        "Edsger Dijkstra",
        "Barbara Liskov",
        "Donald Knuth",
        "Leslie Lamport",
        "Frances Allen",
    ];
    const STREETS: [&str; 5] = ["Mill Lane", "Station Road", "Harbour Street", "Church Walk", "Long Acre"];
    let pick = |list: &[&'static str], number: u64| {
        usize::try_from(number % list.len() as u64)
            .ok()
            .and_then(|place| list.get(place))
            .copied()
            .unwrap_or("")
    };
    format!(
        "order {offset}: {} {}, {} {} for {}, {} {}; paid {}.{:02} by card",
        3 + offset * 5 % 9,
        pick(&FRUIT, offset),
        2 + offset * 7 % 11,
        pick(&FRUIT, offset * 3 + 1),
        pick(&NAMES, offset * 5 + 2),
        1 + offset * 13 % 97,
        pick(&STREETS, offset * 2 + 1),
        4 + offset * 3 % 30,
        offset * 17 % 100,
    )
}
