//! Explains the header or one entry of an index file.
//!
//! docs/FORMAT.md describes the three index layouts: `FIXED`, `BLOCKED` and `WIDE`. An index entry
//! contains the position of a record. The entry is valid if the record is really at this position.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{self, Disk, DiskFile, OpenMode};
use stonelog::internals::names;

use super::context::{Store, Wanted};
use super::explained::{Explained, Fields, Piece, long, part, plain, word};
use crate::output;

const HEAD: u64 = 64;
/// The number of bytes that are hashed at once.
const STEP: usize = 1 << 20;
const FIXED: u32 = 1;
const BLOCKED: u32 = 2;
const WIDE: u32 = 3;
/// The number of records per block in a `BLOCKED` index.
const BLOCK: u64 = 64;

struct Head {
    form: u32,
    id: u64,
    seed: u32,
    count: u32,
    length: u64,
    body_sum: u32,
}

/// Explains the byte at `position` in the index of segment `id`.
pub(super) fn explain(
    disk: &dyn Disk,
    directory: &Path,
    id: u64,
    store: Option<&Store>,
    position: u64,
) -> io::Result<Explained> {
    let file = disk.open(&directory.join(names::index(id)), OpenMode::Read)?;
    let length = file.length()?;
    let mut head_bytes = vec![0; 64];
    let got = disk::read_up_to(file.as_ref(), &mut head_bytes, 0)?;
    head_bytes.truncate(got);
    let head = Head {
        form: word(part(&head_bytes, 12, 16)),
        id: long(part(&head_bytes, 16, 24)),
        seed: word(part(&head_bytes, 24, 28)),
        count: word(part(&head_bytes, 28, 32)),
        length: long(part(&head_bytes, 32, 40)),
        body_sum: word(part(&head_bytes, 48, 52)),
    };
    let mut told = if position < HEAD {
        of_head(&file, length, &head_bytes, &head, id, store)?
    } else if position >= length {
        Explained::new(
            "beyond-end",
            format!("byte {position} is after the end of the index, which has {length} bytes"),
        )
    } else {
        of_entry(&file, length, &head, store, position)?
    };
    told.file = Some(names::index(id));
    told.segment = Some(id);
    told.fact("index", "if an index is wrong, Stonelog rebuilds it from the store");
    Ok(told)
}

fn of_head(
    file: &Arc<dyn DiskFile>,
    length: u64,
    bytes: &[u8],
    head: &Head,
    id: u64,
    store: Option<&Store>,
) -> io::Result<Explained> {
    let mut told = Explained::new("index-head", format!("the header of the index of segment {id:x}"));
    let mut fields = Fields::of(bytes, 0);
    fields.take(8, "magic", |magic| (output::escaped(magic), String::new()));
    fields.word("version", plain);
    fields.word("form", |form| {
        let note = match form {
            FIXED => "all records have the same size",
            BLOCKED => "2 bytes for each record, in blocks of 64",
            WIDE => "4 bytes for each record",
            _ => "invalid",
        };
        (form.to_string(), note.to_string())
    });
    fields.long("segment id", |id| (format!("{id:x}"), String::new()));
    fields.word("seed", |seed| plain(format!("0x{seed:08x}")));
    fields.word("count", |count| (count.to_string(), "records".to_string()));
    fields.long("store length", |length| (length.to_string(), "in bytes".to_string()));
    fields.word("first", plain);
    fields.word("stride", plain);
    fields.word("body crc", |crc| plain(format!("0x{crc:08x}")));
    fields.take(8, "unused", |bytes| plain(hex::encode(bytes)));
    fields.word("crc", |crc| plain(format!("0x{crc:08x}")));
    told.fields = fields.list;
    told.holds(part(bytes, 0, 8) == b"STONEIDX", "the file begins with STONEIDX");
    let (sum, stored) = (crc32fast::hash(part(bytes, 0, 60)), word(part(bytes, 60, 64)));
    told.holds(sum == stored, format!("header checksum: computed 0x{sum:08x}, stored 0x{stored:08x}"));
    let body = body_sum(file, length)?;
    told.holds(
        body == head.body_sum,
        format!("checksum of the entries: computed 0x{body:08x}, stored 0x{:08x}", head.body_sum),
    );
    told.holds(head.id == id, format!("the segment id is {:x} (expected: {id:x})", head.id));
    if let Some(seed) = store.and_then(Store::seed) {
        told.holds(
            seed.value() == head.seed,
            format!("the index has seed 0x{:08x}, and the store has seed 0x{:08x}", head.seed, seed.value()),
        );
    }
    let seal = store.and_then(|store| store.state.as_ref()?.seal.zip(store.base));
    if let Some((seal, base)) = seal {
        let records = seal.next_offset.saturating_sub(base);
        told.holds(
            u64::from(head.count) == records,
            format!("the index contains {} records, and the MANIFEST says {records}", head.count),
        );
        told.holds(
            head.length == seal.length,
            format!(
                "the index was made for a store of {} bytes, and the MANIFEST says {}",
                head.length, seal.length
            ),
        );
    }
    told.valid = Some(told.all_hold() && bytes.len() == 64);
    told.bytes = Some(0..HEAD.min(length));
    told.shown = vec![Piece { start: 0, bytes: bytes.to_vec() }];
    Ok(told)
}

fn body_sum(file: &Arc<dyn DiskFile>, length: u64) -> io::Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    let mut buffer = vec![0; STEP.min(usize::try_from(length).unwrap_or(STEP)).max(1)];
    let mut at = HEAD;
    loop {
        let got = disk::read_up_to(file.as_ref(), &mut buffer, at)?;
        if got == 0 {
            return Ok(hasher.finalize());
        }
        hasher.update(part(&buffer, 0, got));
        at = at.saturating_add(got as u64);
    }
}

fn of_entry(
    file: &Arc<dyn DiskFile>,
    length: u64,
    head: &Head,
    store: Option<&Store>,
    position: u64,
) -> io::Result<Explained> {
    let read = |at: u64, count: usize| -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        let got = disk::read_up_to(file.as_ref(), &mut bytes, at)?;
        bytes.truncate(got);
        Ok(bytes)
    };
    let blocks = u64::from(head.count).div_ceil(BLOCK);
    let entries = HEAD.saturating_add(blocks.saturating_mul(4));
    let into = position.saturating_sub(HEAD);
    // `start` and `size` give the entry's byte range in the index file. `record` is the record's
    // ordinal. `unit` is the record's position in the store, divided by 8.
    let (start, size, record, unit) = match head.form {
        BLOCKED if position < entries => {
            let start = position - into % 4;
            return Ok(of_block_base(start, into / 4, length, read(start, 4)?));
        }
        BLOCKED => {
            let start = position - (position - entries) % 2;
            let record = (start - entries) / 2;
            let base = word(&read(HEAD.saturating_add(record / BLOCK * 4), 4)?);
            let own = read(start, 2)?.first_chunk::<2>().map_or(0, |bytes| u16::from_le_bytes(*bytes));
            (start, 2, record, u64::from(base).saturating_add(u64::from(own)))
        }
        WIDE => {
            let start = position - into % 4;
            (start, 4, into / 4, u64::from(word(&read(start, 4)?)))
        }
        _ => {
            let mut told = Explained::new("bytes", "unused bytes of an index without entries");
            told.shown = vec![Piece { start: position, bytes: read(position, 64)? }];
            told.bytes = Some(position..length);
            return Ok(told);
        }
    };
    if record >= u64::from(head.count) {
        let mut told = Explained::new("zeros", "padding after the last entry");
        told.bytes = Some(start..length);
        told.shown = vec![Piece { start, bytes: read(start, 16)? }];
        return Ok(told);
    }
    let target = unit.saturating_mul(8);
    let mut told = Explained::new(
        "index-entry",
        format!("the index entry for ordinal {record} points to byte {target} of the store"),
    );
    let bytes = read(start, size)?;
    told.bytes = Some(start..start.saturating_add(size as u64).min(length));
    let mut fields = Fields::of(&bytes, start);
    fields.take(size, "entry", |bytes| {
        let value = if bytes.len() == 2 {
            u32::from(bytes.first_chunk::<2>().map_or(0, |b| u16::from_le_bytes(*b)))
        } else {
            word(bytes)
        };
        (value.to_string(), format!("in units of 8 bytes: byte {target}"))
    });
    told.fields = fields.list;
    told.shown = vec![Piece { start, bytes }];
    compare_with_store(&mut told, store, record, unit);
    told.valid = Some(told.all_hold());
    Ok(told)
}

/// Explains the base of one block in a `BLOCKED` index. The base is the lowest position of any
/// record in the block. The block's entries are relative to the base.
fn of_block_base(start: u64, block: u64, length: u64, bytes: Vec<u8>) -> Explained {
    let title = format!("the lowest position of records {}..{}", block * BLOCK, (block + 1) * BLOCK);
    let mut told = Explained::new("index-entry", title);
    told.bytes = Some(start..start.saturating_add(4).min(length));
    let mut fields = Fields::of(&bytes, start);
    fields.word("block base", |base| {
        (base.to_string(), format!("in units of 8 bytes: byte {}", u64::from(base).saturating_mul(8)))
    });
    told.fields = fields.list;
    told.shown = vec![Piece { start, bytes }];
    told
}

/// Compares the position in an index entry with the real position of the record in the store.
fn compare_with_store(told: &mut Explained, store: Option<&Store>, record: u64, unit: u64) {
    if unit == 0 {
        told.fact("meaning", "0 means that this record was missing when the index was written");
        return;
    }
    let (Some(store), Ok(ordinal)) = (store, u32::try_from(record)) else { return };
    told.offset = store.offset(ordinal);
    match store.walk(Wanted::Ordinal(ordinal)).and_then(|walked| walked.frame) {
        Some(frame) => told.holds(
            frame.position == unit.saturating_mul(8),
            format!("the record with ordinal {ordinal} is at byte {}", frame.position),
        ),
        None => told.not_asked(format!("the store has no intact record with ordinal {ordinal}")),
    }
}
