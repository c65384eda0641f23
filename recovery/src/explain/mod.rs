//! `explain`: shows the bytes of one record and the name of every field. Also says why the record
//! is valid or invalid.
//!
//! The submodules [`frame`], [`manifest`] and [`index`] decode the bytes that the user selected.
//! The command also shows any findings that `check` would report for the selected bytes. If the
//! selected bytes are damaged, the exit code is 4.

mod batch;
mod context;
mod explained;
mod frame;
mod index;
mod manifest;
mod show;

use std::ops::Range;

use serde::Serialize;
use stonelog::disk::{self, Disk, OpenMode};
use stonelog::internals::manifest as library;
use stonelog::internals::names;
use stonelog::internals::recovery::StoreFindings;
use stonelog::internals::store::FIRST_FRAME;

use self::context::{Context, Store, Wanted};
use self::explained::{Explained, Fact, Field, Piece, Reason};
use self::frame::Around;
use crate::arguments::Directory;
use crate::check::{self, JsonFinding};
use crate::exit::{Exit, Failure};
use crate::findings::{Code, Finding, Severity};
use crate::output::{self, Output, SCHEMA_VERSION, Span};
use crate::read_only::StoreSource;

const EXAMPLES: &str = "\
Examples:
  log-repair explain DIR 4711                          record 4711
  log-repair explain DIR 0000000000000003.store:1840   the record at byte 1840 of that file
  log-repair explain DIR 3:0x730                       the same place, written in hexadecimal
  log-repair explain DIR 3:0                           the file header of segment 3
  log-repair explain DIR MANIFEST:512                  the first entry of the MANIFEST
  log-repair explain DIR 0000000000000003.index:64     an entry of an index

The exit code is 4 if the data at PLACE is damaged.";

/// Explains the bytes of one record. Shows why the record is valid or damaged.
///
/// PLACE is the offset of a record, or FILE:POSITION. FILE is a file name in DIR, or a hexadecimal
/// segment id. POSITION is a byte position in that file. This command reads only one segment.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// The offset of a record, or FILE:POSITION.
    #[arg(value_name = "PLACE")]
    place: String,
    /// The maximum number of payload bytes to print. If the payload is longer, only its start and
    /// end are printed.
    #[arg(long, default_value_t = 256, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(..=1 << 20))]
    bytes: u64,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// The part of the log to explain.
#[derive(Debug, PartialEq, Eq)]
enum Place {
    Offset(u64),
    File(String, u64),
}

fn number(text: &str) -> Option<u64> {
    match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

fn parse(place: &str) -> Result<Place, Failure> {
    let bad = || {
        Failure::Usage(format!(
            "{place:?} is not a valid place. Write the offset of a record, or FILE:POSITION, for example 3:1840 \
             or MANIFEST:512"
        ))
    };
    match place.rsplit_once(':') {
        Some((file, position)) if !file.is_empty() => {
            Ok(Place::File(file.to_string(), number(position).ok_or_else(bad)?))
        }
        Some(_) => Err(bad()),
        None => match number(place) {
            Some(offset) => Ok(Place::Offset(offset)),
            None if place.is_empty() => Err(bad()),
            None => Ok(Place::File(place.to_string(), 0)),
        },
    }
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let place = parse(&arguments.place)?;
    let mut context = Context::of(&arguments.directory.path)?;
    let told = match place {
        Place::Offset(offset) => of_offset(&mut context, offset, arguments.bytes),
        Place::File(file, position) => of_file(&mut context, &file, position, arguments.bytes),
    };
    context.disk.refuse_busy()?;
    let mut told = told?;
    told.findings = context.list().into_iter().filter(|finding| is_about(finding, &told)).collect();
    if context.is_live() {
        told.fact("in use", "a program has the log open for writing, so this result may already be outdated");
    }
    told.next = next(&context, &told);
    let damaged = told.findings.iter().any(|finding| finding.code.severity() == Severity::Damage);
    let exit = Exit::of(damaged);
    if arguments.json {
        output.document(&json(&context, &arguments.place, &told, exit))?;
    } else if damaged || !output.is_quiet() {
        show::show(&told, output)?;
    }
    Ok(exit)
}

/// Whether `finding` is about the same bytes as the explanation `told`.
fn is_about(finding: &Finding, told: &Explained) -> bool {
    let same_file = finding.file.is_some() && finding.file == told.file;
    let overlaps = |bytes: &Range<u64>| match (finding.position, finding.position_end) {
        (Some(start), Some(end)) => start < bytes.end && bytes.start < end,
        (Some(start), None) => bytes.contains(&start),
        (None, _) => true,
    };
    let here = same_file && told.bytes.as_ref().is_none_or(overlaps);
    let record = match (told.offset, &finding.offsets) {
        (Some(offset), Some(offsets)) => {
            offsets.contains(&offset)
                && (finding.segment.is_none() || finding.segment == told.segment || told.segment.is_none())
        }
        _ => false,
    };
    // If a finding has no byte position, compare record offsets instead.
    let elsewhere =
        finding.position.is_none() && finding.offsets.is_some() && told.offset.is_some() && !record;
    (here && !elsewhere) || (record && finding.code != Code::Unclean)
}

fn next(context: &Context, told: &Explained) -> String {
    let directory = names::shell(context.directory());
    let damage = told.findings.iter().any(|finding| finding.code.severity() == Severity::Damage);
    match (damage, told.kind, told.offset) {
        (true, ..) => format!("log-repair check {directory}"),
        (false, ..) if told.is_removed => format!("log-repair stat {directory}"),
        (false, "frame", Some(offset)) => format!("log-repair dump {directory} --from {offset} --limit 1"),
        (false, "missing" | "broken-frame" | "hole" | "broken-entry", _) => {
            format!("log-repair check {directory}")
        }
        (false, "beyond-end" | "truncated" | "lost", _) => format!("log-repair stat {directory}"),
        _ => format!("log-repair map {directory}"),
    }
}

// ---- a record ----

fn of_offset(context: &mut Context, offset: u64, most: u64) -> Result<Explained, Failure> {
    let Some(state) = context.state() else {
        return of_offset_without_manifest(context, offset, most);
    };
    let front = state.front;
    // Find the last segment that begins at or before `offset`.
    let id =
        context.findings.segments.iter().filter(|segment| segment.base.is_some_and(|base| base <= offset));
    let id = id.map(|segment| segment.id).next_back();
    if let Some(id) = id {
        context.look_into(id);
    }
    let assessment = context.assessment();
    let ends = assessment.map(|a| a.valid_end.max(a.proven_end).max(front));
    let close = context.state().and_then(|state| state.closed).map(|close| close.next_offset);
    let end = ends.max(close).unwrap_or(front);
    let ordinal = id.and_then(|id| {
        let segment = context.findings.segments.iter().find(|segment| segment.id == id)?;
        u32::try_from(offset.checked_sub(segment.base?)?).ok()
    });
    if let (Some(id), Some(ordinal)) = (id, ordinal)
        && let Some(store) = open(context, &names::store(id), id, false)
        && let Some(walked) = store.walk(Wanted::Ordinal(ordinal))
    {
        let around = Around { context, store: &store, walked: &walked, most };
        let told = match walked.frame {
            Some(frame) => Some(frame::valid(&around, frame.position, &frame.header)),
            None if offset < front => None,
            None if offset < end || walked.next.is_some() => Some(missing(&around, offset, ordinal)),
            None => None,
        };
        if let Some(mut told) = told {
            told.file = Some(store.name.clone());
            told.segment = Some(id);
            return Ok(told);
        }
    }
    Ok(without_frame(context, offset, id, front..end))
}

/// Explains why no store contains the record at `offset`. `id` is the segment that should contain
/// the record. `log` is the range of all offsets in the log.
fn without_frame(context: &Context, offset: u64, id: Option<u64>, log: Range<u64>) -> Explained {
    let (front, end) = (log.start, log.end);
    let lost = context.state().is_some_and(|state| state.lost.contains(offset));
    let (kind, title) = if offset < front {
        ("truncated", format!("record {offset} was truncated: the log now begins at offset {front}"))
    } else if lost {
        ("lost", lost_title(offset))
    } else if offset >= end {
        ("beyond-end", format!("record {offset} does not exist yet: the next record gets offset {end}"))
    } else {
        ("missing", format!("record {offset} was not found in any store"))
    };
    let mut told = Explained::new(kind, title);
    told.offset = Some(offset);
    told.valid = (kind == "missing").then_some(false);
    if kind != "missing" && kind != "lost" {
        let directory = names::shell(context.directory());
        told.fact("log", format!("the log in {directory} contains offsets {front}..{end}"));
    } else if let Some(id) = id {
        told.file = Some(names::store(id));
        told.segment = Some(id);
        let there = context.findings.listing.stores.contains_key(&id);
        told.fact("store", if there { "exists, but does not contain this record" } else { "missing" });
    }
    if let Some(assessment) = context.assessment() {
        let (end, proof) = (assessment.proven_end, &assessment.proof);
        told.fact("durable", output::durable(end, &proof.describe(end)));
    }
    told
}

/// Explains a damaged or missing record. The store has no valid frame for this record, but the
/// position of the gap is known.
fn missing(around: &Around<'_>, offset: u64, ordinal: u32) -> Explained {
    let hole = around.walked.hole(around.store.length());
    let first = around.walked.missed();
    let mut told = frame::hole(around, hole.start);
    if first != ordinal {
        let first =
            around.store.offset(first).map_or_else(|| first.to_string(), |offset| format!("record {offset}"));
        told.title = format!("record {offset} is missing: it is in a gap that begins at {first}");
    } else if told.kind == "zeros" {
        told.title = format!("record {offset} is missing: the store contains zeros instead");
    } else {
        told.title = format!("record {offset} is damaged: {}", frame::defect(gap_defect(around)));
    }
    if around.context.state().is_some_and(|state| state.lost.contains(offset)) {
        told.kind = "lost";
        told.title = lost_title(offset);
    }
    told.offset = Some(offset);
    told.valid = Some(false);
    told
}

fn lost_title(offset: u64) -> String {
    format!("record {offset} is lost, because a repair could not recover it. Reading it returns Error::Lost")
}

fn gap_defect(around: &Around<'_>) -> Option<stonelog::internals::scan::Defect> {
    let outcome = &around.walked.outcome;
    let gap = around.walked.next.and_then(|next| next.gap);
    let start = around.walked.hole(around.store.length()).start;
    gap.or(outcome.broken.filter(|broken| broken.position == start).map(|broken| broken.defect))
}

/// Searches all stores for a record. Used when there is no usable MANIFEST.
fn of_offset_without_manifest(context: &mut Context, offset: u64, most: u64) -> Result<Explained, Failure> {
    let ids: Vec<u64> = context.findings.listing.stores.keys().copied().collect();
    if ids.is_empty() {
        return Err(no_log(context));
    }
    for id in ids.into_iter().rev() {
        let Some(store) = open(context, &names::store(id), id, false) else { continue };
        let Some(ordinal) = store.base.and_then(|base| u32::try_from(offset.checked_sub(base)?).ok()) else {
            continue;
        };
        context.look_into(id);
        let Some(walked) = store.walk(Wanted::Ordinal(ordinal)) else { continue };
        let around = Around { context, store: &store, walked: &walked, most };
        let mut told = match (walked.frame, walked.next) {
            (Some(frame), _) => frame::valid(&around, frame.position, &frame.header),
            (None, Some(_)) => missing(&around, offset, ordinal),
            (None, None) => break,
        };
        told.file = Some(store.name.clone());
        told.segment = Some(id);
        return Ok(told);
    }
    let mut told = Explained::new("missing", format!("record {offset} was not found in any store"));
    told.offset = Some(offset);
    told.fact("MANIFEST", "damaged or missing, so the answer comes only from the stores");
    Ok(told)
}

fn no_log(context: &Context) -> Failure {
    Failure::Said(format!(
        "{} contains no log. Choose the directory that contains MANIFEST",
        names::shell(context.directory())
    ))
}

// ---- a file ----

/// Opens a store. `apart` means that the store is in `quarantine/`.
fn open(context: &Context, name: &str, id: u64, apart: bool) -> Option<Store> {
    let source = StoreSource::open_file(&context.disk, &context.directory().join(name)).ok()?;
    let uuid = context.uuid();
    let own = source.findings(&[0; 16], id).head().map(|head| head.uuid);
    let uuid = uuid.or(own);
    let found = source.findings(&uuid.unwrap_or_default(), id);
    let named = context.findings.segments.iter().find(|segment| segment.id == id && !apart);
    let base = named.and_then(|segment| segment.base).or(found.base());
    let apart = apart || (named.is_none() && context.state().is_some());
    let state = named.map(|segment| segment.state.clone());
    Some(Store { name: name.to_string(), id, source, uuid, found, base, state, apart })
}

fn of_file(context: &mut Context, file: &str, position: u64, most: u64) -> Result<Explained, Failure> {
    let id = u64::from_str_radix(file, 16).ok().filter(|id| *id <= names::MAX_ID && file.len() <= 16);
    let name = id.map_or_else(|| file.to_string(), names::store);
    let directory = names::shell(context.directory());
    if name == library::FILE_NAME {
        let bytes = read_whole(context, &name)?;
        return Ok(manifest::explain(context, &bytes, position, most));
    }
    let (inner, apart) = match name.strip_prefix("quarantine/") {
        Some(inner) => (inner, true),
        None => (name.as_str(), false),
    };
    let listing = &context.findings.listing;
    if let Some(id) = names::id_of_index(inner).filter(|id| !apart && listing.indexes.contains_key(id)) {
        context.look_into(id);
        let store = open(context, &names::store(id), id, false);
        let told = index::explain(&context.disk, context.directory(), id, store.as_ref(), position);
        return told.map_err(|error| {
            Failure::Said(format!("{name} cannot be read: {error}. Look for disk errors in the system log"))
        });
    }
    let known = match names::id_of_store(inner) {
        Some(id) if apart => listing.quarantined.iter().any(|found| found == inner).then_some(id),
        Some(id) => Some(id).filter(|id| listing.stores.contains_key(id)),
        None => None,
    };
    if let Some(id) = known {
        return of_store(context, &name, id, apart, position, most);
    }
    // The MANIFEST may list a store whose file is missing.
    if let Some(id) = names::id_of_store(inner).filter(|_| !apart)
        && let Some(segment) = context.findings.segments.iter().find(|segment| segment.id == id)
    {
        let mut told = Explained::new("missing", format!("the store of segment {id:x} is missing"));
        if matches!(segment.store, StoreFindings::Unreadable { .. }) {
            told.title = format!("the store of segment {id:x} cannot be read");
        }
        (told.file, told.segment, told.valid) = (Some(name), Some(id), Some(false));
        return Ok(told);
    }
    let entries = context.disk.list(context.directory()).unwrap_or_default();
    if !entries.iter().any(|entry| entry.name == name && !entry.is_directory) {
        return Err(Failure::Said(format!(
            "{directory} has no file {}. Choose a file of the log, a segment id, or MANIFEST",
            output::escaped(name.as_bytes())
        )));
    }
    // For any other file, show only its bytes.
    let mut told = Explained::new(
        "bytes",
        format!("bytes of {}, which contains no records", output::escaped(name.as_bytes())),
    );
    let bytes = read_some(context, &name, position, most.max(16))?;
    told.bytes = Some(position..position.saturating_add(bytes.len() as u64));
    told.shown = vec![Piece { start: position, bytes }];
    told.file = Some(name);
    Ok(told)
}

fn of_store(
    context: &mut Context,
    name: &str,
    id: u64,
    apart: bool,
    position: u64,
    most: u64,
) -> Result<Explained, Failure> {
    if !apart {
        context.look_into(id);
    }
    let Some(store) = open(context, name, id, apart) else {
        let mut told = Explained::new("missing", format!("the store of segment {id:x} cannot be opened"));
        (told.file, told.segment, told.valid) = (Some(name.to_string()), Some(id), Some(false));
        return Ok(told);
    };
    let walked = store.walk(Wanted::Position(position)).unwrap_or_default();
    let around = Around { context, store: &store, walked: &walked, most };
    let mut told = if position >= store.length() {
        let length = store.length();
        let mut told = Explained::new(
            "beyond-end",
            format!("byte {position} is after the end of the file, which has {length} bytes"),
        );
        if let Some(sealed) = store.sealed_at().filter(|sealed| *sealed > length) {
            told.valid = Some(false);
            told.fact(
                "segment",
                format!(
                    "the store should have {sealed} bytes, but is too short by {}",
                    output::count(sealed - length, "byte")
                ),
            );
        }
        told.bytes = Some(length..position.saturating_add(1));
        told
    } else if position < FIRST_FRAME {
        frame::sector(&around, position)
    } else {
        match walked.frame {
            Some(frame) => frame::valid(&around, frame.position, &frame.header),
            None => frame::hole(&around, position),
        }
    };
    told.file = Some(name.to_string());
    told.segment = Some(id);
    Ok(told)
}

fn read_whole(context: &Context, name: &str) -> Result<Vec<u8>, Failure> {
    // Reading 64 MiB is enough, because no valid MANIFEST exceeds that size.
    read_some(context, name, 0, 64 << 20)
}

fn read_some(context: &Context, name: &str, position: u64, most: u64) -> Result<Vec<u8>, Failure> {
    let said = |error: std::io::Error| {
        let directory = names::shell(context.directory());
        Failure::Said(format!(
            "{name} cannot be read: {error}. To see all damage, run: log-repair check {directory}"
        ))
    };
    let file = disk::retry_interrupted(|| context.disk.open(&context.directory().join(name), OpenMode::Read))
        .map_err(said)?;
    let left = file.length().map_err(said)?.saturating_sub(position);
    let mut bytes = vec![0; usize::try_from(left.min(most)).unwrap_or(0)];
    let got = disk::read_up_to(file.as_ref(), &mut bytes, position).map_err(said)?;
    bytes.truncate(got);
    Ok(bytes)
}

// ---- JSON ----

#[derive(Serialize)]
struct Json<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    place: &'a str,
    kind: &'static str,
    title: &'a str,
    file: Option<&'a str>,
    segment: Option<u64>,
    offset: Option<u64>,
    bytes: Option<Span>,
    valid: Option<bool>,
    fields: &'a [Field],
    reasons: &'a [Reason],
    facts: &'a [Fact],
    dump: Vec<JsonPiece>,
    findings: Vec<JsonFinding<'a>>,
    next: &'a str,
    advisory: bool,
    exit_code: u8,
}

#[derive(Serialize)]
struct JsonPiece {
    start: u64,
    hex: String,
}

fn json<'a>(context: &Context, place: &'a str, told: &'a Explained, exit: Exit) -> Json<'a> {
    let piece = |piece: &Piece| JsonPiece { start: piece.start, hex: hex::encode(&piece.bytes) };
    Json {
        schema_version: SCHEMA_VERSION,
        verb: "explain",
        directory: context.directory().display().to_string(),
        place,
        kind: told.kind,
        title: &told.title,
        file: told.file.as_deref(),
        segment: told.segment,
        offset: told.offset,
        bytes: told.bytes.as_ref().map(Span::from),
        valid: told.valid,
        fields: &told.fields,
        reasons: &told.reasons,
        facts: &told.facts,
        dump: told.shown.iter().map(piece).collect(),
        findings: told
            .findings
            .iter()
            .map(|finding| check::json_finding(context.directory(), finding))
            .collect(),
        next: &told.next,
        advisory: context.is_live(),
        exit_code: exit.code(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_an_offset_or_a_file_position() {
        let file = |name: &str, position| Place::File(name.to_string(), position);
        assert_eq!(parse("17").ok(), Some(Place::Offset(17)));
        assert_eq!(parse("3:0x10").ok(), Some(file("3", 16)));
        assert_eq!(parse("MANIFEST").ok(), Some(file("MANIFEST", 0)));
        assert_eq!(parse("quarantine/x.store:5").ok(), Some(file("quarantine/x.store", 5)));
        for bad in ["", ":", ":5", "3:", "3:x", "99999999999999999999:x"] {
            assert!(matches!(parse(bad), Err(Failure::Usage(_))), "{bad:?}");
        }
    }
}
