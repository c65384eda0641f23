//! Explains the header or one entry of the MANIFEST.
//!
//! This module relies on the library to determine whether an entry is valid.

use stonelog::internals::frame::{self, HEADER_BYTES, Kind, PayloadChecksum, Seed};
use stonelog::internals::manifest::edit::Edit;
use stonelog::internals::manifest::{FILE_NAME, Reading};
use stonelog::internals::scan::{self, Extent, Frame};

use super::context::Context;
use super::explained::{Explained, Field, Fields, Piece, long, part, plain, word};
use crate::output;

/// The size of the head sector.
const HEAD: u64 = 512;

/// Explains the MANIFEST byte at `position`. `bytes` contains the whole file.
pub(super) fn explain(context: &Context, bytes: &[u8], position: u64, most: u64) -> Explained {
    let mut told = if position < HEAD { head(bytes) } else { edit(bytes, position, most) };
    told.file = Some(FILE_NAME.to_string());
    match &context.findings.manifest {
        Reading::Whole { generation, edits, length, .. } => {
            let edits = output::count(u64::from(*edits), "entry");
            told.fact("MANIFEST", format!("intact: generation {generation}, {edits}, {length} bytes"));
        }
        Reading::Damaged(damage) => told.fact("MANIFEST", format!("damaged: {}", damage.what)),
        Reading::Absent => told.fact("MANIFEST", "missing"),
    }
    told
}

fn head(bytes: &[u8]) -> Explained {
    let mut told = Explained::new("manifest-head", "the header of the MANIFEST");
    let sector = part(bytes, 0, 512);
    let mut fields = Fields::of(sector, 0);
    fields.take(8, "magic", |magic| (output::escaped(magic), String::new()));
    fields.word("version", plain);
    fields.word("unused", plain);
    fields
        .take(16, "log uuid", |uuid| plain(uuid.first_chunk::<16>().map_or_else(String::new, output::uuid)));
    fields.long("generation", |number| {
        (number.to_string(), "the number grows when the MANIFEST is replaced".to_string())
    });
    fields.long("length", |number| {
        (number.to_string(), "the initial size of the MANIFEST, in bytes".to_string())
    });
    let sum = crc32fast::hash(part(bytes, 0, 48));
    fields.word("crc", |stored| {
        let note = if stored == sum { "correct".to_string() } else { format!("computed 0x{sum:08x}") };
        (format!("0x{stored:08x}"), note)
    });
    told.fields = fields.list;
    told.holds(part(bytes, 0, 8) == b"STONEMAN", "the file begins with STONEMAN");
    let stored = word(part(bytes, 48, 52));
    told.holds(sum == stored, format!("checksum: computed 0x{sum:08x}, stored 0x{stored:08x}"));
    let length = long(part(bytes, 40, 48));
    told.holds(
        bytes.len() as u64 >= length,
        format!("the file has {} bytes (expected: at least {length})", bytes.len()),
    );
    told.valid = Some(told.all_hold() && sector.len() == 512);
    told.title += if told.valid == Some(true) { " is intact" } else { " is damaged" };
    told.bytes = Some(0..HEAD.min(bytes.len() as u64));
    told.shown = vec![Piece { start: 0, bytes: part(bytes, 0, 64).to_vec() }];
    told
}

fn edit(bytes: &[u8], position: u64, most: u64) -> Explained {
    let length = bytes.len() as u64;
    if position >= length {
        let mut told = Explained::new(
            "beyond-end",
            format!("byte {position} is after the end of the MANIFEST, which has {length} bytes"),
        );
        told.valid = None;
        return told;
    }
    let (Some(uuid), generation) = (part(bytes, 16, 32).first_chunk::<16>(), long(part(bytes, 32, 40)))
    else {
        return Explained::new("bytes", "bytes of a MANIFEST that is cut off");
    };
    let seed = Seed::of_manifest(uuid, generation);
    let extent = Extent { seed, start: HEAD, end: length, base: Some(0), ordinal_end: None };
    let (mut before, mut found, mut next): (Option<Frame>, Option<Frame>, Option<Frame>) = (None, None, None);
    let outcome = scan::scan(bytes, &extent, |frame| {
        let end = frame.position.saturating_add(frame.header.frame_bytes());
        if (frame.position..end).contains(&position) {
            found = Some(frame);
        } else if frame.position > position {
            next = next.or(Some(frame));
        } else {
            before = Some(frame);
        }
    });
    let start = before.map_or(HEAD, |frame| frame.position.saturating_add(frame.header.frame_bytes()));
    let wanted = before.map_or(0, |frame| frame.header.ordinal.saturating_add(1));
    if let Some(frame) = found {
        let mut told = taken_apart(bytes, frame.position, frame.header.ordinal, seed, most);
        told.kind = "entry";
        told.valid = Some(true);
        let (kind, next_kind) = (frame.header.kind, next.map(|frame| frame.header.kind));
        told.fact(
            "batch",
            match kind {
                Kind::RecordMore if next_kind.is_none() => {
                    "the batch is unfinished, so Stonelog ignores this entry"
                }
                Kind::RecordMore => "the batch continues",
                _ => "this entry is the last one in its batch",
            },
        );
        return told;
    }
    let written = outcome.tail.as_ref().map_or(start, |tail| tail.end);
    if next.is_none() && position >= written.max(start) {
        let from = written.max(start);
        let mut told = Explained::new(
            "zeros",
            format!("reserved space: zeros from byte {from} to the end of the MANIFEST"),
        );
        told.bytes = Some(from..length);
        return told;
    }
    let mut told = taken_apart(bytes, start, wanted, seed, most);
    told.kind = "broken-entry";
    told.valid = Some(false);
    told.title = format!("entry {wanted} of the MANIFEST is damaged or missing (byte {start})");
    match next {
        Some(next) => told.fact(
            "next",
            format!(
                "the next intact entry begins at byte {} and has ordinal {}",
                next.position, next.header.ordinal
            ),
        ),
        None => told.fact("next", "no intact entry follows, so a crash may have interrupted this write"),
    }
    told
}

fn index(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}

fn taken_apart(bytes: &[u8], start: u64, wanted: u32, seed: Seed, most: u64) -> Explained {
    let header = part(bytes, index(start), index(start.saturating_add(HEADER_BYTES)));
    let kind_and_length = word(part(header, 4, 8));
    let (kind, length) = (kind_and_length >> 28, kind_and_length & frame::MAX_PAYLOAD_BYTES);
    let decoded = header.first_chunk::<16>().and_then(frame::decode_header);
    let end = start.saturating_add(frame::frame_bytes(length));
    let fits = end <= bytes.len() as u64;
    let payload_start = start.saturating_add(HEADER_BYTES);
    let payload_end = payload_start.saturating_add(u64::from(length));
    let payload = if fits { part(bytes, index(payload_start), index(payload_end)) } else { &[] };
    let computed = decoded
        .filter(|_| fits)
        .map(|header| word(&frame::encode_header(&header, PayloadChecksum::of(payload), seed)));
    let stored = word(header);
    let mut told = Explained::new("entry", format!("entry {wanted} of the MANIFEST"));
    told.holds(header.len() == 16, "the file contains the whole header (16 bytes)");
    told.holds(
        decoded.is_some(),
        format!("the kind is {kind} ({})", if matches!(kind, 1 | 2) { "an entry" } else { "invalid" }),
    );
    if decoded.is_some() {
        told.holds(fits, format!("the entry ends at byte {end}, and the file ends at byte {}", bytes.len()));
    }
    match computed {
        Some(computed) => told.holds(
            computed == stored,
            format!(
                "checksum: computed 0x{computed:08x}, stored 0x{stored:08x} (seed 0x{:08x})",
                seed.value()
            ),
        ),
        None => told.not_asked("the checksum was not tested"),
    }
    let ordinal = word(part(header, 8, 12));
    if computed == Some(stored) {
        told.holds(ordinal == wanted, format!("the ordinal is {ordinal} (expected: {wanted})"));
    }
    told.fields = header_fields(header, start, computed);
    if fits {
        let intact = computed == Some(stored);
        match Edit::decode(payload) {
            Ok(edit) if intact => told.title = format!("entry {wanted} of the MANIFEST: {}", words(&edit)),
            Ok(_) => {}
            Err(defect) if intact => told.holds(false, format!("the payload is not a valid entry: {defect}")),
            Err(_) => {}
        }
        told.fields.extend(payload_fields(payload, payload_start));
        let padding = end.saturating_sub(payload_end);
        if padding > 0 {
            told.fields.push(Field {
                name: "padding",
                start: payload_end,
                end,
                value: output::count(padding, "byte"),
                note: "not covered by the checksum".to_string(),
            });
        }
    }
    let end = if fits && decoded.is_some() { end } else { payload_start }.min(bytes.len() as u64);
    told.bytes = Some(start..end);
    let shown = start..end.min(payload_start.saturating_add(most.max(64)));
    told.shown = vec![Piece { start, bytes: part(bytes, index(shown.start), index(shown.end)).to_vec() }];
    told
}

/// The fields of a header. `computed` is the checksum that the header should have.
fn header_fields(header: &[u8], start: u64, computed: Option<u32>) -> Vec<Field> {
    let mut fields = Fields::of(header, start);
    fields.word("crc", |stored| {
        let note = match computed {
            Some(computed) if computed == stored => "correct".to_string(),
            Some(computed) => format!("computed 0x{computed:08x}"),
            None => String::new(),
        };
        (format!("0x{stored:08x}"), note)
    });
    fields.word("kind, length", |word| {
        let (kind, length) = (word >> 28, word & frame::MAX_PAYLOAD_BYTES);
        let note = match kind {
            1 => "last entry of the batch",
            2 => "the batch continues",
            _ => "invalid",
        };
        (format!("{kind}, {length}"), note.to_string())
    });
    fields.word("ordinal", plain);
    let ordinal = word(part(header, 8, 12));
    fields.word("lag", |lag| match lag {
        u32::MAX => plain("none"),
        lag => (
            lag.to_string(),
            format!(
                "entries that were already durable: {}",
                u64::from(ordinal).saturating_sub(u64::from(lag))
            ),
        ),
    });
    fields.list
}

/// Describes a MANIFEST entry in a few words.
fn words(edit: &Edit) -> String {
    match edit {
        Edit::Init { first_offset, .. } => format!("the log is created, and starts at offset {first_offset}"),
        Edit::Create { id, born: Some(born), .. } => {
            format!("segment {id:x} is created with records up to offset {}", born.durable_end)
        }
        Edit::Create { id, base: Some(base), .. } => format!("segment {id:x} begins at offset {base}"),
        Edit::Create { id, .. } => format!("segment {id:x} is created as a spare"),
        Edit::Seal { id, seal } => {
            format!("segment {id:x} ends before offset {}, at byte {}", seal.next_offset, seal.length)
        }
        Edit::Drop { id, quarantine: true } => format!("segment {id:x} is removed and moved to quarantine/"),
        Edit::Drop { id, .. } => format!("segment {id:x} is removed"),
        Edit::TruncateFront { offset } => format!("records below offset {offset} are truncated"),
        Edit::Close(close) => format!("the log is closed; the next record gets offset {}", close.next_offset),
        Edit::Damaged { offsets } => format!("{} are damaged", output::records(offsets)),
        Edit::Lost { offsets } => format!("a repair gave up {}", output::records(offsets)),
        Edit::Meta { key, value: Some(value) } => {
            let bytes = output::count(value.len() as u64, "byte");
            format!("the value named {} is set ({bytes})", output::escaped(key.as_bytes()))
        }
        Edit::Meta { key, value: None } => {
            format!("the value named {} is removed", output::escaped(key.as_bytes()))
        }
        Edit::Epoch(epoch) => format!("records with offset {} or higher are truncated", epoch.start),
        Edit::Copied { end } => {
            format!("this is a backup; the source log was durable below offset {end}")
        }
    }
}

/// The name of each kind of MANIFEST entry. Use the entry's numeric tag as the array index.
const NAMES: [&str; 12] = [
    "invalid",
    "log created",
    "segment created",
    "segment complete",
    "segment removed",
    "records truncated",
    "log closed",
    "records damaged",
    "records lost",
    "value changed",
    "records truncated at the end",
    "log copied",
];

/// Splits the payload of a MANIFEST entry into named fields.
fn payload_fields(payload: &[u8], start: u64) -> Vec<Field> {
    let (tag, flags) = (payload.first().copied().unwrap_or(0), payload.get(1).copied().unwrap_or(0));
    let mut fields = Fields::of(payload, start);
    fields.take(1, "tag", |_| {
        (tag.to_string(), NAMES.get(usize::from(tag)).copied().unwrap_or("none").to_string())
    });
    fields.take(1, "flags", |_| plain(flags));
    let id = |id: u64| (format!("{id:x}"), String::new());
    let time = |millis: u64| (millis.to_string(), output::time(millis));
    match tag {
        1 => {
            fields.take(16, "uuid", |uuid| {
                plain(uuid.first_chunk::<16>().map_or_else(String::new, output::uuid))
            });
            fields.long("created", time);
            fields.long("first offset", plain);
            fields.long("last id", id);
        }
        2 => {
            fields.long("id", id);
            if flags & 1 != 0 {
                fields.long("base", plain);
            }
            if flags & 2 != 0 {
                fields.long("durable end", plain);
                fields.long("length", plain);
            }
        }
        3 => {
            fields.long("id", id);
            fields.long("next offset", plain);
            fields.long("length", plain);
            fields.long("first written", time);
            fields.long("last written", time);
        }
        4 => fields.long("id", id),
        5 => fields.long("offset", plain),
        6 => {
            fields.long("length", plain);
            fields.long("next offset", plain);
        }
        7 | 8 => {
            fields.long("start", plain);
            fields.long("end", plain);
        }
        9 => {
            let key = usize::from(payload.get(2).copied().unwrap_or(0));
            fields.take(1, "key length", |_| plain(key));
            fields.take(key, "key", |key| plain(output::escaped(key)));
            let value = fields.rest().len();
            fields.take(value, "value", |value| plain(output::count(value.len() as u64, "byte")));
        }
        10 => {
            fields.long("epoch", |epoch| (format!("{epoch:016x}"), String::new()));
            fields.long("start", plain);
        }
        11 => fields.long("durable end", plain),
        _ => {}
    }
    let rest = fields.rest().len();
    fields.take(rest, "more", |_| (output::count(rest as u64, "byte"), "unexpected".to_string()));
    fields.list
}
