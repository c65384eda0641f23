//! `stat`: a summary of a log.
//!
//! `stat` is fast even for a large log, because it reads only the data needed to open the log. It
//! takes the sizes of sealed segments from the MANIFEST. For the payload size, it prints only an
//! upper bound. To get the exact size, it would have to read every frame.

mod written;

use std::io;
use std::path::Path;
use std::sync::Arc;

use anstyle::Style;
use serde::Serialize;
use stonelog::disk::{self, Disk, OpenMode};
use stonelog::internals::frame::HEADER_BYTES;
use stonelog::internals::manifest::outside::Outside;
use stonelog::internals::manifest::{self, Reading, State, snapshots};
use stonelog::internals::names;
use stonelog::internals::recovery::verdict::{Assessment, Verdict};
use stonelog::internals::recovery::{Findings, SegmentFindings, StoreFindings, inspect_beside_writer};
use stonelog::internals::store::{FIRST_FRAME, Origin};
use stonelog::{ConsumerInfo, DamagePolicy, Log, Options};

use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::lock;
use crate::output::{self, Alignment, BAD, GOOD, ODD, Output, SCHEMA_VERSION, STRONG, Span};
use crate::queue::counts::Queue;
use crate::read_only::{ReadOnlyDisk, StoreSource};
use crate::repair;
use written::Written;

/// Shows a summary of a log, without scanning its records.
///
/// The exit code is 4 if the summary shows damage. To find all damage, use `check`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    let disk = ReadOnlyDisk::of(directory);
    repair::refuse_unfinished(&disk, directory)?;
    let inspected = inspect_beside_writer(&disk, directory)?;
    let findings = inspected.findings;
    let shown = names::shell(directory);
    if !findings.listing.exists {
        return Err(Failure::Said(format!(
            "the directory {shown} does not exist. Choose the directory that contains MANIFEST"
        )));
    }
    let (state, assessment, manifest) = whole(&findings, &shown)?;
    let in_use = lock::holder(directory);
    let mut segments: Vec<Segment> =
        findings.segments.iter().map(|segment| describe(segment, state, assessment)).collect();
    written::read_unsealed_times(&disk, directory, &mut segments);
    let damaged = assessment.verdict == Verdict::Damage || !state.damaged.is_empty();
    // A writer that has disturbed the inspection can have hidden records from it.
    let is_short = inspected.is_disturbed && state.closed.is_none();
    let later_end = if is_short { open(&disk, directory)?.durable_end() } else { 0 };
    let proven_end = assessment.proven_end.max(later_end);
    let next = match state.closed {
        Some(close) if assessment.damage.is_empty() => close.next_offset.max(state.front),
        _ => assessment.valid_end.max(proven_end).max(state.front),
    };
    let json = Json {
        schema_version: SCHEMA_VERSION,
        verb: "stat",
        directory: directory.display().to_string(),
        uuid: output::uuid(&state.uuid),
        created_millis: state.created_millis,
        created: output::time(state.created_millis),
        end: match (in_use, state.closed) {
            (Some(_), _) => "open",
            (None, Some(_)) => "clean",
            (None, None) => "unclean",
        },
        in_use_by: in_use.map(|holder| InUseBy { pid: holder.pid }),
        offsets: Span { start: state.front, end: next },
        records: state.lost.count_others_in(&(state.front..next)),
        proven_end,
        valid_end: if state.closed.is_some() { next } else { assessment.valid_end.max(later_end) },
        proof: assessment.proof.describe(assessment.proven_end),
        damaged: state.damaged.iter().map(|range| Span::from(&range)).collect(),
        found_damaged: assessment.damage.len(),
        lost: state.lost.iter().map(|range| Span::from(&range)).collect(),
        manifest,
        bytes: sizes(&disk, &findings, &segments),
        written: Written::of(&segments),
        last_recovery: last_recovery(&disk, &findings, state),
        snapshots: Snapshot::list(state, next, &segments),
        meta: state
            .meta
            .iter()
            .filter(|(key, value)| !snapshots::is_list(key, value))
            .map(|(key, value)| Meta { key: key.clone(), bytes: value.len() })
            .collect(),
        consumers: consumers(state, Outside::of(&disk, directory).all()?, next, &segments),
        queue: Queue::read(&disk, directory)?,
        quarantine: findings.listing.quarantined.clone(),
        unlisted: findings.unnamed.iter().map(|store| names::store(store.id)).collect(),
        segments,
    };
    disk.refuse_busy()?;
    if arguments.json {
        output.document(&json)?;
    } else {
        show(&json, output)?;
    }
    Ok(Exit::of(damaged))
}

/// Opening a log copes with any writer.
fn open(disk: &ReadOnlyDisk, directory: &Path) -> stonelog::Result<Log> {
    Options::new().on_damage(DamagePolicy::Serve).disk(Arc::new(disk.clone())).open_read_only(directory)
}

/// Returns the state of the log. Fails if the MANIFEST is damaged or missing.
fn whole<'a>(findings: &'a Findings, shown: &str) -> Result<(&'a State, &'a Assessment, Manifest), Failure> {
    match (&findings.manifest, &findings.assessment) {
        (Reading::Whole { state, generation, edits, length, .. }, Some(assessment)) => {
            let last_id = state.last_id;
            let manifest = Manifest { generation: *generation, entries: *edits, bytes: *length, last_id };
            Ok((state, assessment, manifest))
        }
        (Reading::Damaged(_), _) => Err(Failure::Damaged(format!(
            "the MANIFEST of {shown} is damaged. To see all damage, run: log-repair check {shown}"
        ))),
        _ => Err(Failure::Said(format!(
            "{shown} contains no MANIFEST. If you expected a log here, run: log-repair check {shown}"
        ))),
    }
}

fn describe(segment: &SegmentFindings, state: &State, assessment: &Assessment) -> Segment {
    let (born, closed) = (segment.state.born, state.closed);
    let reached = segment.scan.as_ref().and_then(|scan| scan.chain());
    let base = segment.base;
    let first_unsealed = state.unsealed().next().is_some_and(|(id, _)| id == segment.id);
    let (end, frames_end) = match (segment.state.seal, reached, closed) {
        (Some(seal), ..) => (Some(seal.next_offset), Some(seal.length)),
        (None, Some(run), _) => {
            (base.map(|base| base.saturating_add(u64::from(run.whole_ordinal))), Some(run.whole_position))
        }
        // In a closed log, the Close entry says where the active store ends. So `stat` does not
        // scan that store.
        (None, None, Some(close)) if first_unsealed && close.length > 0 => {
            (Some(close.next_offset), Some(close.length))
        }
        _ => (base, None),
    };
    let unused = segment.state.seal.is_none() && frames_end.is_none_or(|end| end <= FIRST_FRAME);
    let damaged = assessment.damage.iter().any(|damage| damage.id == segment.id);
    let condition = match (&segment.store, segment.state.seal) {
        (StoreFindings::Missing, _) => "missing",
        (StoreFindings::Unreadable { .. }, _) => "unreadable",
        _ if damaged => "damaged",
        (_, Some(_)) => "complete",
        _ if unused => "spare",
        _ => "active",
    };
    let copied = segment.store.head().map_or(born.is_some(), |head| head.origin == Origin::Copy);
    let offsets = base.zip(end).filter(|_| !unused).map(|(start, end)| start..end.max(start));
    Segment {
        id: segment.id,
        file: names::store(segment.id),
        state: condition,
        is_sealed: segment.state.seal.is_some(),
        origin: if copied { "copy" } else { "roll" },
        offsets: offsets.as_ref().map(Span::from),
        records: offsets.map(|offsets| state.lost.count_others_in(&offsets)),
        frame_bytes: frames_end.map_or(0, |end| end.saturating_sub(FIRST_FRAME)),
        file_bytes: segment.store.length(),
        created_millis: segment.store.head().map(|head| head.created_millis),
        first_millis: segment.state.seal.map(|seal| seal.first_millis).filter(|millis| *millis > 0),
        last_millis: segment.state.seal.map(|seal| seal.last_millis).filter(|millis| *millis > 0),
    }
}

fn sizes(disk: &ReadOnlyDisk, findings: &Findings, segments: &[Segment]) -> Bytes {
    let frames: u64 = segments.iter().map(|segment| segment.frame_bytes).fold(0, u64::saturating_add);
    let records: u64 = segments.iter().filter_map(|segment| segment.records).fold(0, u64::saturating_add);
    let headers = records.saturating_mul(HEADER_BYTES);
    let stores = findings.listing.stores.values().copied().fold(0, u64::saturating_add);
    let indexes = findings.listing.indexes.values().copied().fold(0, u64::saturating_add);
    // Ignore an error from `list`. The error means that the log was deleted while `stat` was
    // running.
    let entries = disk.list(&findings.directory).unwrap_or_default();
    let of_manifest = [manifest::FILE_NAME, manifest::NEXT_NAME, names::WATERMARK];
    let manifest = entries.iter().filter(|entry| of_manifest.contains(&entry.name.as_str()));
    let manifest = manifest.map(|entry| entry.length).fold(0, u64::saturating_add);
    let payload_at_most = frames.saturating_sub(headers);
    let sectors = FIRST_FRAME.saturating_mul(findings.listing.stores.len() as u64);
    let reserved = stores.saturating_sub(frames).saturating_sub(sectors);
    let used = stores.saturating_sub(reserved).saturating_add(indexes).saturating_add(manifest);
    Bytes {
        payload_at_most,
        headers,
        frames,
        stores,
        indexes,
        manifest,
        reserved,
        overhead_permille: used
            .saturating_sub(payload_at_most)
            .saturating_mul(1000)
            .checked_div(used)
            .unwrap_or(0),
    }
}

/// Finds the most recent recovery or truncation. As evidence, uses the files in `quarantine/` and
/// the segments with copied records.
fn last_recovery(disk: &ReadOnlyDisk, findings: &Findings, state: &State) -> Option<LastRecovery> {
    let copies = findings.segments.iter().filter_map(|segment| {
        // A store's head shows whether a recovery created the store. The function `inspect` does
        // not read sealed stores, so the head may not be loaded yet.
        let head = match segment.store.head() {
            Some(head) => Some(*head),
            None if segment.state.born.is_some() => {
                let source = StoreSource::open(disk, &findings.directory, segment.id).ok()?;
                source.findings(&state.uuid, segment.id).head().copied()
            }
            None => None,
        };
        let head = head.filter(|head| head.origin == Origin::Copy)?;
        Some(LastRecovery {
            millis: head.created_millis,
            what: format!("a recovery or a truncation copied records into segment {:x}", segment.id),
        })
    });
    let moved = findings.listing.quarantined.iter().filter_map(|name| {
        let note = name.strip_suffix(".json").filter(|file| names::id_of_store(file).is_some())?;
        let path = findings.directory.join(names::QUARANTINE).join(name);
        let file = disk.open(&path, OpenMode::Read).ok()?;
        let mut text = vec![0; MOST_NOTE_BYTES];
        let length = disk::read_up_to(file.as_ref(), &mut text, 0).ok()?;
        let told: Note = serde_json::from_slice(text.get(..length)?).ok()?;
        let what = format!("{note} was moved to quarantine/: {}", output::escaped(told.why.as_bytes()));
        Some(LastRecovery { millis: told.moved_millis, what })
    });
    copies.chain(moved).max_by_key(|recovery| recovery.millis)
}

/// The maximum size of a `.json` note. A note says why a file is in quarantine/.
const MOST_NOTE_BYTES: usize = 4096;

#[derive(serde::Deserialize)]
struct Note {
    why: String,
    moved_millis: u64,
}

/// The size of the segments that have records from `offset` on.
fn bytes_from(offset: u64, segments: &[Segment]) -> u64 {
    let later = segments.iter().filter(|segment| segment.offsets.is_some_and(|offsets| offsets.end > offset));
    later.map(|segment| segment.frame_bytes).fold(0, u64::saturating_add)
}

fn consumers(state: &State, outside: Vec<ConsumerInfo>, end: u64, segments: &[Segment]) -> Vec<Consumer> {
    let of = |consumer: ConsumerInfo| {
        let offset = consumer.position.map(|position| position.offset());
        let next = state.history.unseen_from(&state.uuid, consumer.position, state.front);
        let held_bytes = if consumer.holds { bytes_from(next, segments) } else { 0 };
        let lag = state.lost.count_others_in(&(next..end));
        Consumer {
            name: consumer.name,
            offset,
            lag,
            holds: consumer.holds,
            held_bytes,
            outside: consumer.is_outside,
        }
    };
    manifest::consumers_in(&state.meta).into_iter().chain(outside).map(of).collect()
}

fn show(json: &Json, output: &mut Output) -> io::Result<()> {
    let plain = Style::new();
    let (style, state) = match json.end {
        "clean" => (GOOD, "closed cleanly".to_string()),
        "open" => {
            let pid = json.in_use_by.as_ref().and_then(|holder| holder.pid);
            (
                STRONG,
                pid.map_or("open for writing".to_string(), |pid| {
                    format!("open for writing by process {pid}")
                }),
            )
        }
        _ => (ODD, "not closed, for example because of a crash".to_string()),
    };
    output.field(plain, "log", &json.uuid)?;
    output.field(plain, "created", &json.created)?;
    output.field(style, "state", &state)?;
    let records = output::count(json.records, "record");
    output.field(plain, "offsets", &format!("{}..{} ({records})", json.offsets.start, json.offsets.end))?;
    output.field(plain, "durable", &durable(json))?;
    if let Some(queue) = &json.queue {
        queue.show(output)?;
    }
    show_sizes(json, output)?;
    let recovery = json.last_recovery.as_ref();
    let recovery = recovery.map(|last| format!("{}: {}", output::time(last.millis), last.what));
    output.field(plain, "recovery", &recovery.unwrap_or("no sign of a past recovery".to_string()))?;
    show_damage(json, output)?;
    for snapshot in &json.snapshots {
        output.field(plain, "snapshot", &snapshot.describe())?;
    }
    for meta in &json.meta {
        let key = output::escaped(meta.key.as_bytes());
        output.field(plain, "value", &format!("{key} ({} bytes)", meta.bytes))?;
    }
    for consumer in &json.consumers {
        let name =
            output::escaped(consumer.name.as_bytes()) + if consumer.outside { " (outside)" } else { "" };
        let at =
            consumer.offset.map_or("has not started".to_string(), |offset| format!("at offset {offset}"));
        let held = output::bytes(consumer.held_bytes);
        let holds =
            if consumer.holds { format!(". The log keeps these records ({held})") } else { String::new() };
        let lag = output::count(consumer.lag, "record");
        output.field(plain, "consumer", &format!("{name} {at}, {lag} to read{holds}"))?;
    }
    for name in &json.quarantine {
        output.field(plain, "quarantine", &output::escaped(name.as_bytes()))?;
    }
    for name in &json.unlisted {
        output.field(plain, "unlisted", name)?;
    }
    show_segments(&json.segments, output)
}

/// Describes which records were durable, and how `stat` knows this.
fn durable(json: &Json) -> String {
    let proven = output::durable(json.proven_end, &json.proof);
    match json.valid_end.saturating_sub(json.proven_end) {
        0 => proven,
        1 => format!("{proven}. One more record is intact, but may never have been acknowledged"),
        more => format!("{proven}. Another {more} records are intact, but may never have been acknowledged"),
    }
}

fn show_sizes(json: &Json, output: &mut Output) -> io::Result<()> {
    let (plain, bytes, written) = (Style::new(), &json.bytes, &json.written);
    output.field(plain, "payload", &format!("at most {}", output::bytes(bytes.payload_at_most)))?;
    let (stores, reserved) = (output::bytes(bytes.stores), output::bytes(bytes.reserved));
    output.field(plain, "stores", &format!("{stores}, including {reserved} of reserved space"))?;
    output.field(plain, "indexes", &output::bytes(bytes.indexes))?;
    output.field(plain, "MANIFEST", &output::bytes(bytes.manifest))?;
    let overhead = (bytes.overhead_permille / 10, bytes.overhead_permille % 10);
    output.field(
        plain,
        "overhead",
        &format!("at least {}.{} % of the used space", overhead.0, overhead.1),
    )?;
    if let Some(times) = written.describe() {
        output.field(plain, "written", &times)?;
    }
    Ok(())
}

fn show_damage(json: &Json, output: &mut Output) -> io::Result<()> {
    for range in &json.damaged {
        output.field(BAD, "damaged", &output::records(&(range.start..range.end)))?;
    }
    if json.found_damaged > 0 {
        output.field(BAD, "damaged", "some data is damaged. To see all damage, run:")?;
        output.command(&format!("log-repair check {}", names::shell(Path::new(&json.directory))))?;
    }
    for range in &json.lost {
        output.field(ODD, "lost", &output::records(&(range.start..range.end)))?;
    }
    Ok(())
}

fn show_segments(segments: &[Segment], output: &mut Output) -> io::Result<()> {
    if segments.is_empty() {
        return Ok(());
    }
    let dash = || "-".to_string();
    let rows = segments.iter().map(|segment| {
        [
            format!("{:x}", segment.id),
            segment.state.to_string(),
            segment.offsets.map_or_else(dash, |offsets| format!("{}..{}", offsets.start, offsets.end)),
            segment.records.map_or_else(dash, |records| records.to_string()),
            output::bytes(segment.frame_bytes),
            segment.file_bytes.map_or_else(dash, output::bytes),
            segment.last_millis.map_or_else(dash, output::time),
        ]
    });
    output.line("")?;
    output.table(
        Alignment::Right,
        ["SEGMENT", "STATE", "OFFSETS", "RECORDS", "USED", "FILE", "LAST WRITTEN"],
        rows,
    )
}

#[derive(Serialize)]
struct Json {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    uuid: String,
    created_millis: u64,
    created: String,
    end: &'static str,
    in_use_by: Option<InUseBy>,
    offsets: Span,
    records: u64,
    proven_end: u64,
    valid_end: u64,
    proof: String,
    damaged: Vec<Span>,
    found_damaged: usize,
    lost: Vec<Span>,
    manifest: Manifest,
    bytes: Bytes,
    written: Written,
    last_recovery: Option<LastRecovery>,
    snapshots: Vec<Snapshot>,
    meta: Vec<Meta>,
    consumers: Vec<Consumer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<Queue>,
    quarantine: Vec<String>,
    unlisted: Vec<String>,
    segments: Vec<Segment>,
}

#[derive(Serialize)]
struct InUseBy {
    pid: Option<u32>,
}

#[derive(Serialize)]
struct Manifest {
    generation: u64,
    entries: u32,
    bytes: u64,
    last_id: u64,
}

#[derive(Serialize)]
struct Bytes {
    payload_at_most: u64,
    headers: u64,
    frames: u64,
    stores: u64,
    indexes: u64,
    manifest: u64,
    reserved: u64,
    overhead_permille: u64,
}

#[derive(Serialize)]
struct LastRecovery {
    millis: u64,
    what: String,
}

#[derive(Serialize)]
struct Consumer {
    name: String,
    offset: Option<u64>,
    lag: u64,
    holds: bool,
    held_bytes: u64,
    outside: bool,
}

#[derive(Serialize)]
struct Snapshot {
    offset: u64,
    bytes: u64,
    file: String,
    cut_off: bool,
    held_records: u64,
    held_bytes: u64,
}

impl Snapshot {
    fn list(state: &State, end: u64, segments: &[Segment]) -> Vec<Snapshot> {
        let listed = snapshots::listed(state);
        let of = |entry: &snapshots::Entry| {
            let cut_off = entry.offset < state.front;
            let held_from = if cut_off || listed.last() != Some(entry) { end } else { entry.offset };
            Snapshot {
                offset: entry.offset,
                bytes: entry.length,
                file: names::file(entry.id),
                cut_off,
                held_records: state.lost.count_others_in(&(held_from..end)),
                held_bytes: if held_from < end { bytes_from(held_from, segments) } else { 0 },
            }
        };
        listed.iter().map(of).collect()
    }

    fn describe(&self) -> String {
        let line = format!("at offset {}, {} ({})", self.offset, output::bytes(self.bytes), self.file);
        let (records, bytes) = (output::count(self.held_records, "record"), output::bytes(self.held_bytes));
        match self.held_records {
            _ if self.cut_off => format!("{line}. It cannot be loaded, because records after it are gone"),
            0 => line,
            _ => format!("{line}. It holds {records} against retention ({bytes})"),
        }
    }
}

#[derive(Serialize)]
struct Meta {
    key: String,
    bytes: usize,
}

#[derive(Serialize)]
struct Segment {
    id: u64,
    file: String,
    state: &'static str,
    #[serde(skip)]
    is_sealed: bool,
    origin: &'static str,
    offsets: Option<Span>,
    #[serde(skip)]
    records: Option<u64>,
    frame_bytes: u64,
    file_bytes: Option<u64>,
    created_millis: Option<u64>,
    first_millis: Option<u64>,
    last_millis: Option<u64>,
}
