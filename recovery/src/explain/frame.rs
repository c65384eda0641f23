//! Explains a frame, the bytes of a gap, or the first two sectors of a store.
//!
//! This module shows whether a frame meets each rule in docs/FORMAT.md. These checks are only for
//! display. The library's scanner decides whether the frame is valid.

use std::ops::Range;

use stonelog::internals::frame::{
    self, HEADER_BYTES, Header, Kind, MAX_PAYLOAD_BYTES, PayloadChecksum, Seed, TIME_BYTES,
};
use stonelog::internals::scan::{Defect, Source};
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME};

use super::context::{Context, Store, Walked};
use super::explained::{Explained, Field, Fields, Piece, part, plain, word};
use crate::output;

/// The number of bytes that are hashed at once.
const STEP: usize = 1 << 20;

/// The context that is needed to explain a frame.
pub(super) struct Around<'a> {
    pub(super) context: &'a Context,
    pub(super) store: &'a Store,
    pub(super) walked: &'a Walked,
    /// The maximum number of payload bytes to print.
    pub(super) most: u64,
}

/// The fields of a frame's header. The header may be invalid.
struct Raw {
    stored: u32,
    kind: u32,
    length: u32,
    ordinal: u32,
    lag: u32,
}

impl Raw {
    fn of(bytes: &[u8]) -> Raw {
        let kind_and_length = word(part(bytes, 4, 8));
        Raw {
            stored: word(bytes),
            kind: kind_and_length >> 28,
            length: kind_and_length & MAX_PAYLOAD_BYTES,
            ordinal: word(part(bytes, 8, 12)),
            lag: word(part(bytes, 12, 16)),
        }
    }

    const fn kind_name(&self) -> &'static str {
        match self.kind {
            1 => "the last record of a batch",
            2 => "a record inside a batch",
            3 => "a mark: all earlier records were durable",
            4 => "the last record of a batch, with a timestamp",
            5 => "a record inside a batch, with a timestamp",
            _ => "invalid",
        }
    }

    /// Whether the payload ends with a timestamp.
    const fn is_timed(&self) -> bool {
        matches!(self.kind, 4 | 5) && self.length >= TIME_BYTES
    }

    /// Whether the frame has a known kind, and a length that is allowed for that kind.
    const fn has_kind(&self) -> bool {
        matches!(self.kind, 1 | 2) || (self.kind == 3 && self.length == 0) || self.is_timed()
    }
}

/// Splits the frame at `position` into named fields.
fn fields(
    store: &Store,
    header: &[u8],
    position: u64,
    raw: &Raw,
    computed: Option<u32>,
    end: u64,
) -> Vec<Field> {
    let base = store.base;
    let mut fields = Fields::of(header, position);
    fields.word("crc", |stored| {
        let note = match computed {
            Some(computed) if computed == stored => "correct".to_string(),
            Some(computed) => format!("computed 0x{computed:08x}"),
            None => String::new(),
        };
        (format!("0x{stored:08x}"), note)
    });
    fields.word("kind, length", |_| {
        let time = if raw.is_timed() { TIME_BYTES } else { 0 };
        let bytes = output::count(u64::from(raw.length - time), "byte");
        (format!("{}, {}", raw.kind, raw.length), format!("{bytes}, not counting any timestamp"))
    });
    fields.word("ordinal", |ordinal| {
        let offset = base.map(|base| base.saturating_add(u64::from(ordinal)));
        let mark = if raw.kind == 3 { "of the next record: " } else { "" };
        (
            ordinal.to_string(),
            offset.map_or_else(String::new, |offset| {
                format!("{mark}offset {offset} ({} + ordinal)", base.unwrap_or(0))
            }),
        )
    });
    fields.word("lag", |lag| match lag {
        u32::MAX => ("none".to_string(), "no proof that earlier records were durable".to_string()),
        lag => (lag.to_string(), watermark(base, raw).unwrap_or_default()),
    });
    let mut list = std::mem::take(&mut fields.list);
    let start = position.saturating_add(HEADER_BYTES);
    let payload_end = start.saturating_add(u64::from(raw.length)).min(end);
    let time = raw.is_timed().then(|| payload_end.saturating_sub(u64::from(TIME_BYTES)).max(start));
    let record_end = time.unwrap_or(payload_end);
    if record_end > start {
        let note = if raw.kind == 3 { "invalid for a mark" } else { "" };
        let (value, note) = (output::count(record_end - start, "byte"), note.to_string());
        list.push(Field { name: "payload", start, end: record_end, value, note });
    }
    if let Some(at) = time
        && let Some(nanos) = store.read(at..payload_end).first_chunk()
    {
        let value = output::time(u64::from_le_bytes(*nanos) / 1_000_000);
        let note = "the time of the write".to_string();
        list.push(Field { name: "time", start: at, end: payload_end, value, note });
    }
    let padded = position.saturating_add(frame::frame_bytes(raw.length)).min(end);
    if padded > payload_end && payload_end >= start {
        let value = output::count(padded - payload_end, "byte");
        let note = "not covered by the checksum".to_string();
        list.push(Field { name: "padding", start: payload_end, end: padded, value, note });
    }
    list
}

/// Explains the watermark of a frame. All records below the watermark were durable when the frame
/// was written. The watermark is the frame's offset minus its `lag`.
fn watermark(base: Option<u64>, raw: &Raw) -> Option<String> {
    let offset = base?.checked_add(u64::from(raw.ordinal))?;
    match offset.checked_sub(u64::from(raw.lag)) {
        Some(end) => Some(format!("records below {end} were already durable")),
        None => Some("invalid: the lag is larger than the offset".to_string()),
    }
}

/// Computes the checksum of the frame at `position`. `None` if the bytes of the frame cannot be
/// read.
fn computed(store: &Store, position: u64, header: &[u8], raw: &Raw, seed: Seed) -> Option<u32> {
    let decoded = frame::decode_header(header.first_chunk::<16>()?)?;
    let mut hasher = crc32fast::Hasher::new();
    let mut at = position.saturating_add(HEADER_BYTES);
    let end = at.checked_add(u64::from(raw.length)).filter(|end| *end <= store.length())?;
    let mut buffer = vec![0; STEP.min(usize::try_from(raw.length).unwrap_or(STEP))];
    while at < end {
        let count = usize::try_from(end - at).unwrap_or(STEP).min(buffer.len());
        let piece = buffer.get_mut(..count)?;
        store.source.read(at, piece).ok()?;
        hasher.update(piece);
        at = at.saturating_add(count as u64);
    }
    let bytes = frame::encode_header(&decoded, PayloadChecksum::from_value(hasher.finalize()), seed);
    Some(word(&bytes))
}

/// Selects the frame's bytes for the hex dump. Omits the middle of a long frame.
fn shown(store: &Store, bytes: &Range<u64>, most: u64) -> Vec<Piece> {
    let piece = |range: Range<u64>| Piece { start: range.start, bytes: store.read(range) };
    if bytes.end.saturating_sub(bytes.start) <= HEADER_BYTES.saturating_add(most).saturating_add(8) {
        return vec![piece(bytes.clone())];
    }
    let half = (most / 2).next_multiple_of(8);
    let head = bytes.start..bytes.start.saturating_add(HEADER_BYTES).saturating_add(half);
    vec![piece(head), piece(bytes.end.saturating_sub(half)..bytes.end)]
}

/// Explains a valid frame.
pub(super) fn valid(around: &Around<'_>, position: u64, header: &Header) -> Explained {
    let store = around.store;
    let offset = store.offset(header.ordinal);
    let bytes = position..position.saturating_add(header.frame_bytes());
    let what = match (header.kind, offset) {
        (Kind::Mark, _) => "a mark".to_string(),
        (_, Some(offset)) => format!("record {offset}"),
        (_, None) => format!("record with ordinal {} (its offset is unknown)", header.ordinal),
    };
    let mut told = Explained::new("frame", format!("{what} is intact"));
    told.valid = Some(true);
    told.offset = offset.filter(|_| header.kind.is_record());
    told.bytes = Some(bytes.clone());
    take_apart(around, &mut told, position, header.ordinal, bytes);
    if let Some(batch) = &around.walked.batch {
        let log_end = around.context.assessment().map_or(0, |it| it.valid_end.max(it.proven_end));
        told.fact("batch", batch.describe(header.ordinal, store, around.context.state(), log_end));
    }
    standing(around, &mut told, offset);
    if let Some(fate) = told.offset.and_then(|offset| removal(around, offset, position)) {
        told.title = format!("{what} {fate}. Only its bytes are still in the store");
        told.is_removed = true;
    }
    told
}

/// Says why a valid frame of the log's own store is no longer a record of the log.
fn removal(around: &Around<'_>, offset: u64, position: u64) -> Option<&'static str> {
    let state = around.context.state().filter(|_| !around.store.apart)?;
    if offset < state.front {
        Some("was truncated")
    } else if around.store.sealed_at().is_some_and(|sealed| position >= sealed) {
        Some("was cut from the end of the log")
    } else {
        state.lost.contains(offset).then_some("was declared lost")
    }
}

/// Adds the frame's fields, bytes and validity checks to `told`.
fn take_apart(around: &Around<'_>, told: &mut Explained, position: u64, wanted: u32, bytes: Range<u64>) {
    let store = around.store;
    let header = store.read(position..position.saturating_add(HEADER_BYTES));
    let raw = Raw::of(&header);
    let limit = store.length();
    let whole = header.len() as u64 == HEADER_BYTES;
    told.holds(whole, "the file contains the whole header (16 bytes)");
    let kind = raw.has_kind();
    let fits = position.saturating_add(frame::frame_bytes(raw.length)) <= limit;
    let computed = store
        .seed()
        .filter(|_| whole && kind && fits)
        .and_then(|seed| computed(store, position, &header, &raw, seed));
    if whole {
        told.holds(kind, format!("the kind is {} ({})", raw.kind, raw.kind_name()));
        if kind {
            let end = position.saturating_add(frame::frame_bytes(raw.length));
            told.holds(fits, format!("the record ends at byte {end}, and the file ends at byte {limit}"));
        }
    }
    checksum(around, told, position, &header, &raw, computed);
    let trusted = computed == Some(raw.stored);
    if trusted {
        told.holds(raw.ordinal == wanted, format!("the ordinal is {} (expected: {wanted})", raw.ordinal));
        if let Some(base) = store.base {
            let most = base.saturating_add(u64::from(raw.ordinal));
            told.holds(
                raw.lag == u32::MAX || u64::from(raw.lag) <= most,
                match raw.lag {
                    u32::MAX => "the lag is not set".to_string(),
                    lag => format!("the `lag` field is {lag} (expected: at most {most})"),
                },
            );
        }
    } else {
        told.not_asked(format!("the ordinal was not tested (expected: {wanted})"));
    }
    let padding = position.saturating_add(HEADER_BYTES).saturating_add(u64::from(raw.length));
    let padding = store.read(padding..position.saturating_add(frame::frame_bytes(raw.length)));
    if trusted && !padding.is_empty() {
        match padding.iter().all(|byte| *byte == 0) {
            true => told.holds(true, "the padding is zero"),
            false => told.not_asked("the padding is not zero (harmless)"),
        }
    }
    told.fields = fields(store, &header, position, &raw, computed, bytes.end.min(limit));
    told.shown = shown(store, &(bytes.start..bytes.end.min(limit)), around.most);
}

fn checksum(
    around: &Around<'_>,
    told: &mut Explained,
    position: u64,
    header: &[u8],
    raw: &Raw,
    computed: Option<u32>,
) {
    let store = around.store;
    let (Some(seed), Some(uuid)) = (store.seed(), store.uuid) else {
        told.not_asked("the checksum cannot be tested, because the uuid of the log is unknown");
        return;
    };
    let salt = format!(
        "checksum seed 0x{:08x}, derived from log uuid {} and segment id {:x}",
        seed.value(),
        output::uuid(&uuid),
        store.id
    );
    match computed {
        Some(computed) if computed == raw.stored => {
            told.holds(true, format!("the checksum 0x{computed:08x} matches ({salt})"));
        }
        Some(wrong) => {
            told.holds(
                false,
                format!(
                    "the computed checksum is 0x{wrong:08x}, but the stored checksum is 0x{:08x} ({salt})",
                    raw.stored
                ),
            );
            let head = store.found.head().filter(|head| head.id != store.id || head.uuid != uuid);
            if let Some(head) = head {
                let other = Seed::of_segment(&head.uuid, head.id);
                if self::computed(store, position, header, raw, other) == Some(raw.stored) {
                    told.fact(
                        "other store",
                        format!("the checksum shows that this record belongs to segment {:x}", head.id),
                    );
                }
            }
        }
        None => told.not_asked(format!("the checksum was not tested ({salt})")),
    }
}

/// Explains whether the record is part of the log, and whether it was acknowledged. Adds these
/// facts to `told`.
pub(super) fn standing(around: &Around<'_>, told: &mut Explained, offset: Option<u64>) {
    let (context, store) = (around.context, around.store);
    if store.apart {
        told.fact(
            "place",
            "not part of the log: the file is in quarantine/, or the MANIFEST does not list it",
        );
        return;
    }
    let Some(state) = context.state() else {
        told.fact("place", "unknown, because the MANIFEST is damaged or missing");
        return;
    };
    let position = told.bytes.as_ref().map_or(0, |bytes| bytes.start);
    match store.state.as_ref().and_then(|state| state.seal) {
        Some(seal) => {
            let side = if position < seal.length {
                "these bytes belong to the segment"
            } else {
                "after the segment's end, so not part of the log"
            };
            told.fact(
                "segment",
                format!(
                    "{side}. Segment {:x} contains only records below offset {}, and ends at byte {}",
                    store.id, seal.next_offset, seal.length
                ),
            );
        }
        None => told.fact("segment", format!("segment {:x} is still open for new records", store.id)),
    }
    let (Some(offset), Some(assessment)) = (offset, context.assessment()) else { return };
    if store.sealed_at().is_some_and(|sealed| position >= sealed) {
        return;
    }
    let (proven, valid) = (assessment.proven_end, assessment.valid_end);
    let proof = assessment.proof.describe(proven);
    if offset < state.front {
        told.fact("truncated", format!("the log now begins at offset {}", state.front));
    }
    if state.lost.contains(offset) {
        told.fact("lost", "a repair could not recover this record. Reading it returns Error::Lost");
    }
    if state.damaged.contains(offset) {
        told.fact(
            "damaged",
            "Stonelog found this damage earlier, when a program opened the log with DamagePolicy::Serve",
        );
    }
    let mark = told.kind == "frame" && told.offset.is_none();
    if offset < proven || (mark && offset <= proven) {
        told.fact("durable", format!("yes, because {proof}"));
    } else {
        told.fact(
            "durable",
            format!("unknown. The record may never have been acknowledged. Latest proof: {proof}"),
        );
    }
    if offset >= valid && offset >= proven && !mark {
        told.fact(
            "log end",
            format!("the log ends at offset {valid}, so this record is not part of the log"),
        );
    }
}

/// Explains bytes that are not a valid frame.
pub(super) fn hole(around: &Around<'_>, position: u64) -> Explained {
    let (store, walked) = (around.store, around.walked);
    let length = store.length();
    let hole = walked.hole(length);
    let written = walked.outcome.tail.as_ref().map_or(hole.start, |tail| tail.end);
    if walked.next.is_none() && position >= written.max(hole.start) {
        let bytes = written.max(hole.start)..length;
        let mut told = Explained::new(
            "zeros",
            format!("reserved space: zeros from byte {} to the end of the file", bytes.start),
        );
        told.fact("length", format!("the file has {length} bytes"));
        let from = position.next_multiple_of(16).saturating_sub(16).max(bytes.start);
        told.shown =
            vec![Piece { start: from, bytes: store.read(from..from.saturating_add(64).min(length)) }];
        told.bytes = Some(bytes);
        standing(around, &mut told, None);
        return told;
    }
    let header = store.read(hole.start..hole.start.saturating_add(HEADER_BYTES));
    let raw = Raw::of(&header);
    let is_kind = raw.has_kind();
    let claims = if is_kind { frame::frame_bytes(raw.length) } else { HEADER_BYTES };
    let end = hole.start.saturating_add(claims).min(hole.end.max(hole.start.saturating_add(HEADER_BYTES)));
    let missed = walked.missed();
    let offset = store.offset(missed);
    let named = offset.map_or_else(|| format!("ordinal {missed}"), |offset| format!("record {offset}"));
    if position < end || hole.start >= hole.end {
        let mut told = Explained::new("broken-frame", format!("{named} is damaged or missing"));
        told.valid = Some(false);
        told.offset = offset;
        told.bytes = Some(hole.start..end.min(length));
        take_apart(around, &mut told, hole.start, missed, hole.start..end);
        told.valid = Some(told.all_hold() && store.seed().is_some()).filter(|holds| !holds).or(Some(false));
        after(around, &mut told, &hole);
        standing(around, &mut told, offset);
        return told;
    }
    let mut told =
        Explained::new("hole", format!("bytes {}..{} contain no valid record", hole.start, hole.end));
    told.valid = Some(false);
    told.bytes = Some(hole.clone());
    told.holds(
        false,
        format!("{named} should begin at byte {}, but no valid record begins there", hole.start),
    );
    told.fact("begins", format!("the damage begins at byte {}", hole.start));
    let from = (position - position % 16).max(hole.start);
    told.shown = vec![Piece {
        start: from,
        bytes: store.read(from..from.saturating_add(around.most.max(16)).min(hole.end)),
    }];
    after(around, &mut told, &hole);
    standing(around, &mut told, offset);
    told
}

/// Reports the first intact record after a gap.
fn after(around: &Around<'_>, told: &mut Explained, hole: &Range<u64>) {
    let (store, walked) = (around.store, around.walked);
    match walked.next {
        Some(next) => {
            let name = store.offset(next.header.ordinal);
            let name = name.map_or_else(
                || format!("ordinal {}", next.header.ordinal),
                |offset| format!("record {offset}"),
            );
            let missed = next.header.ordinal.saturating_sub(walked.missed());
            let missing = output::count(u64::from(missed), "record");
            told.fact(
                "next",
                format!("{name} is intact and begins at byte {}. The damage affects {missing}", hole.end),
            );
        }
        None => told.fact("next", "this file contains no later record"),
    }
}

/// Explains one of the first two sectors of a store: the head sector or the base sector.
pub(super) fn sector(around: &Around<'_>, position: u64) -> Explained {
    let store = around.store;
    let is_head = position < BASE_POSITION;
    let bytes = if is_head { 0..BASE_POSITION } else { BASE_POSITION..FIRST_FRAME };
    let bytes = bytes.start..bytes.end.min(store.length());
    let all = store.read(bytes.clone());
    let mut told = if is_head { head(store, &all) } else { base(store, &all) };
    told.shown = vec![Piece { start: bytes.start, bytes: part(&all, 0, 64).to_vec() }];
    told.bytes = Some(bytes);
    if all.iter().skip(64).all(|byte| *byte == 0) {
        told.fact("rest", "zeros");
    } else {
        told.fact("rest", "not zero (harmless)");
    }
    told
}

fn head(store: &Store, bytes: &[u8]) -> Explained {
    let parsed = store.found.head();
    let mut told = Explained::new("head", format!("the file header of segment {:x}", store.id));
    let mut fields = Fields::of(bytes, 0);
    fields.take(8, "magic", |magic| (output::escaped(magic), String::new()));
    fields.word("version", plain);
    fields.word("origin", |origin| {
        let note = match origin {
            1 => "created empty",
            2 => "created with copied records",
            _ => "invalid",
        };
        (origin.to_string(), note.to_string())
    });
    fields.take(16, "log uuid", |bytes| {
        plain(bytes.first_chunk::<16>().map_or_else(String::new, output::uuid))
    });
    fields.long("segment id", |id| (format!("{id:x}"), String::new()));
    fields.long("created", |millis| (millis.to_string(), output::time(millis)));
    let sum = crc32fast::hash(part(bytes, 0, 48));
    fields.word("crc", |stored| {
        let note = if stored == sum { "correct".to_string() } else { format!("computed 0x{sum:08x}") };
        (format!("0x{stored:08x}"), note)
    });
    told.fields = fields.list;
    told.holds(part(bytes, 0, 8) == b"STONELOG", "the file begins with STONELOG");
    let stored = word(part(bytes, 48, 52));
    told.holds(sum == stored, format!("checksum: computed 0x{sum:08x}, stored 0x{stored:08x}"));
    if let Some(head) = parsed {
        told.holds(
            head.id == store.id,
            format!("the segment id is {:x} (expected: {:x})", head.id, store.id),
        );
        if let Some(uuid) = store.uuid {
            told.holds(
                head.uuid == uuid,
                format!("the uuid is {} (expected: {})", output::uuid(&head.uuid), output::uuid(&uuid)),
            );
        }
    } else {
        told.not_asked("the segment id and the log uuid were not tested");
    }
    told.valid = Some(parsed.is_some() && told.all_hold());
    told.title += if told.valid == Some(true) { " is intact" } else { " is damaged" };
    told
}

fn base(store: &Store, bytes: &[u8]) -> Explained {
    let mut told = Explained::new("base", format!("the second file header of segment {:x}", store.id));
    let mut fields = Fields::of(bytes, BASE_POSITION);
    fields.take(8, "magic", |magic| (output::escaped(magic), String::new()));
    fields.long("base", |base| (base.to_string(), "the first offset of the segment".to_string()));
    // The first release wrote no epoch.
    let covered = if part(bytes, 20, 28) == [0; 8] && part(bytes, 0, 8) == b"STONBASE" { 16 } else { 24 };
    if covered == 24 {
        fields.long("epoch", |epoch| (format!("{epoch:016x}"), String::new()));
    }
    let sum = store.seed().map(|seed| {
        let mut hasher = crc32fast::Hasher::new_with_initial(crc32fast::hash(part(bytes, 0, covered)));
        hasher.update(&seed.value().to_le_bytes());
        hasher.finalize()
    });
    fields.word("crc", |stored| {
        let note = match sum {
            Some(sum) if sum == stored => "correct".to_string(),
            Some(sum) => format!("computed 0x{sum:08x}"),
            None => String::new(),
        };
        (format!("0x{stored:08x}"), note)
    });
    told.fields = fields.list;
    if bytes.iter().all(|byte| *byte == 0) {
        told.title += " is empty";
        told.fact("meaning", "Stonelog writes this sector together with the segment's first record");
        told.valid = store.base.is_some().then_some(false);
        return told;
    }
    told.holds(part(bytes, 0, 8) == b"STONBASE", "the sector begins with STONBASE");
    let stored = word(part(bytes, covered, covered + 4));
    match (sum, store.seed()) {
        (Some(sum), Some(seed)) => told.holds(
            sum == stored,
            format!("checksum: computed 0x{sum:08x}, stored 0x{stored:08x} (seed 0x{:08x})", seed.value()),
        ),
        _ => told.not_asked("the checksum cannot be tested, because the uuid of the log is unknown"),
    }
    let known = store.state.as_ref().and_then(|state| state.base);
    if let (Some(known), Some(written)) = (known, store.found.base()) {
        told.holds(
            known == written,
            format!("the first offset is {written} in this sector, and {known} in the MANIFEST"),
        );
    }
    told.valid = Some(store.found.base().is_some() && told.all_hold());
    told.title += if told.valid == Some(true) { " is intact" } else { " is damaged" };
    told
}

/// Describes what is wrong with a frame.
pub(super) fn defect(defect: Option<Defect>) -> &'static str {
    defect.map_or("no valid record", Defect::describe)
}
