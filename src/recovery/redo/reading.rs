//! Reads the files of a shared journal, and sorts its records by member. It takes no lock.
//!
//! `Log` cannot do this: a reader sees only the records that are proven durable, and after a power cut
//! the last acknowledged ones have no proof. A record that was never acknowledged does no harm, because
//! it has the same bytes as the write to its store.
//!
//! Invariant: a part is complete only if no record is missing from its newest Join's `since` on.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::frame::{self, HEADER_BYTES, Seed};
use crate::format::names;
use crate::format::redo::{Join, Link, Record};
use crate::format::scan::{self, Extent};
use crate::manifest::{self, OffsetRanges, Reading};
use crate::recovery::assessment::{DamageKind, Verdict};
use crate::recovery::beside_writer::{Inspected, inspect_beside_writer};
use crate::recovery::findings::Findings;
use crate::recovery::inspect::sectors;
use crate::recovery::plan::lost_edit;
use crate::recovery::unfinished;
use crate::segment::store::{FIRST_FRAME, FileSource};
use crate::segment::unless_refused;
use crate::support::mutant::{self, Mutant};

/// A busy journal can delete a store before a reader has it. The reader then begins again.
const MOST_ATTEMPTS: usize = 64;
/// A journal has far fewer bytes. A directory with more is not read into memory.
const MOST_BYTES: u64 = 1 << 30;

/// The bytes for one store, by their position.
pub(crate) type Writes = BTreeMap<u64, Vec<u8>>;

/// What a journal has for one member.
#[derive(Debug, Default)]
pub(crate) struct Part {
    /// Leads from the journal to the log. `None` if no Join is left.
    pub(crate) link: Option<Link>,
    /// By the id of the store.
    pub(crate) stores: BTreeMap<u64, Arc<Writes>>,
    /// The first offsets of their segments.
    pub(crate) bases: BTreeMap<u64, u64>,
    /// Whether it has all that the log's stores can lack.
    pub(crate) is_complete: bool,
}

impl Part {
    pub(crate) fn bytes(&self) -> u64 {
        self.stores.values().flat_map(|writes| writes.values()).map(|bytes| bytes.len() as u64).sum()
    }
}

/// Returns the parts of `members`, or of all members if that list is empty. A missing journal has none.
///
/// # Errors
/// Fails if the system refuses a read, or if the journal changes faster than it can be read.
pub(crate) fn read_parts(disk: &dyn Disk, directory: &Path, members: &[u64]) -> Result<BTreeMap<u64, Part>> {
    let mut has_seen_loss = false;
    for _ in 0..MOST_ATTEMPTS {
        let Inspected { findings, is_disturbed } = inspect_beside_writer(disk, directory)?;
        let mut reader = Reader { disk, findings: &findings, members, found: Found::default() };
        let end = reader.read_all()?;
        let parts = reader.found.into_parts(end);
        let has_all = members.iter().all(|member| parts.contains_key(member));
        if has_all && parts.values().all(|part| part.is_complete) && end.is_some() {
            return Ok(parts);
        }
        if is_disturbed || has_changed(disk, &findings)? {
            continue;
        }
        // A read can fail once. Real damage is there twice.
        if has_seen_loss {
            return Ok(parts);
        }
        has_seen_loss = true;
    }
    Err(Error::Busy { path: directory.to_path_buf() })
}

fn has_changed(disk: &dyn Disk, findings: &Findings) -> Result<bool> {
    let Reading::Whole { state: before, .. } = &findings.manifest else { return Ok(false) };
    let now = manifest::read_beside_writer(disk, &findings.directory)?;
    Ok(matches!(now, Reading::Whole { state, .. } if state != *before))
}

/// The intact records of one pass over the files.
#[derive(Default)]
struct Found {
    offsets: OffsetRanges,
    bytes: u64,
    /// The Join with the highest `since` of each member.
    joins: BTreeMap<u64, Join>,
    parts: BTreeMap<u64, Part>,
}

impl Found {
    fn add(&mut self, record: Record<'_>, members: &[u64]) {
        let member = match &record {
            Record::Write(write) => write.member,
            Record::Join(join) => join.link.member,
        };
        if !members.is_empty() && !members.contains(&member) {
            return;
        }
        let part = self.parts.entry(member).or_default();
        match record {
            Record::Write(write) => {
                self.bytes += write.bytes.len() as u64;
                let writes = Arc::make_mut(part.stores.entry(write.store).or_default());
                writes.insert(write.position, write.bytes.to_vec());
                part.bases.extend(write.base.map(|base| (write.store, base)));
            }
            Record::Join(join) => {
                let rank = |join: &Join| (join.since, !join.is_complete);
                if self.joins.get(&member).is_none_or(|known| rank(known) < rank(&join)) {
                    self.joins.insert(member, join);
                }
            }
        }
    }

    /// The journal is known to have had the records below `end`. `None` means any number of them.
    fn into_parts(mut self, end: Option<u64>) -> BTreeMap<u64, Part> {
        for (member, join) in self.joins {
            // Records after a gap at the very end were never acknowledged, unless `end` says so.
            let found_end = self.offsets.end_of(join.since).unwrap_or(join.since);
            let is_gapless = |end: u64| (join.since..=found_end).contains(&end);
            let part = self.parts.entry(member).or_default();
            part.is_complete = join.is_complete && end.is_some_and(is_gapless);
            part.link = Some(join.link);
        }
        self.parts
    }
}

struct Reader<'a> {
    disk: &'a dyn Disk,
    findings: &'a Findings,
    members: &'a [u64],
    found: Found,
}

impl Reader<'_> {
    /// Reads each store, even without a MANIFEST. Returns the proven end, unless the end is unknown.
    fn read_all(&mut self) -> Result<Option<u64>> {
        let findings = self.findings;
        for id in findings.listing.stores.keys() {
            self.read_store(*id)?;
        }
        let (Reading::Whole { state, .. }, Some(assessment)) = (&findings.manifest, &findings.assessment)
        else {
            return Ok(None);
        };
        let is_damaged = assessment.verdict == Verdict::Damage;
        let hides_records = assessment.damage.iter().any(|damage| damage.kind == DamageKind::Unreadable)
            || (is_damaged && !assessment.unplaced.is_empty());
        let is_end_known = assessment.loss_is_bounded
            && !hides_records
            && lost_edit(findings, state).is_none()
            && unfinished::pending(self.disk, &findings.directory)?.is_none()
            && self.found.bytes <= MOST_BYTES;
        Ok(is_end_known.then_some(assessment.proven_end.max(assessment.valid_end)))
    }

    fn read_store(&mut self, id: u64) -> Result<()> {
        let Findings { directory, manifest, segments, assessment, .. } = self.findings;
        let uuid = match manifest {
            Reading::Whole { state, .. } => Some(state.uuid),
            _ => sectors(self.disk, directory, id, (&[0; 16], id))?.head().map(|head| head.uuid),
        };
        let Some(uuid) = uuid else { return Ok(()) };
        let segment = segments.iter().find(|segment| segment.id == id);
        // A power cut can keep the first frames of a store, and lose its base sector. Recovery then infers the base.
        let placed = assessment.iter().flat_map(|it| &it.placed).find(|placed| placed.id == id);
        let inferred =
            placed.map(|placed| placed.base).filter(|_| !mutant::on(Mutant::JournalBaseNotInferred));
        let base = segment.and_then(|segment| segment.base).or(inferred);
        let path = directory.join(names::store(id));
        let opened = disk::retry_interrupted(|| {
            let file = self.disk.open(&path, OpenMode::Read)?;
            Ok((file.length()?, file))
        });
        let (length, file) = match opened {
            Ok(opened) => opened,
            Err(error) if disk::is_refusal(&error) => return Err(Error::io("opening", &path, None, error)),
            // Its offsets stay missing.
            Err(_) => return Ok(()),
        };
        let end = segment.and_then(|segment| segment.state.seal).map_or(length, |seal| seal.length);
        let extent =
            Extent { seed: Seed::of_segment(&uuid, id), start: FIRST_FRAME, end, base, ordinal_end: None };
        let source = FileSource { file: file.as_ref(), length };
        let read = unless_refused(&source, |source| {
            let mut frames = Vec::new();
            scan::scan(source, &extent, |frame| frames.push(frame));
            self.read_frames(source, &frames, &extent);
        });
        read.map_err(|error| Error::io("reading", &path, None, error))
    }

    /// Reads frames that a scan has found, many with one call, and verifies the bytes that it keeps.
    fn read_frames(
        &mut self,
        source: &(impl scan::Source + ?Sized),
        frames: &[scan::Frame],
        extent: &Extent,
    ) {
        const WINDOW_BYTES: u64 = 64 << 10;
        let end_of = |frame: &scan::Frame| frame.position + frame.header.frame_bytes();
        let in_one_window = |one: &scan::Frame, next: &scan::Frame| {
            end_of(one) == next.position && one.position / WINDOW_BYTES == next.position / WINDOW_BYTES
        };
        let mut window = Vec::new();
        for run in frames.chunk_by(in_one_window) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            window.resize(usize::try_from(end_of(last) - first.position).unwrap_or(0), 0);
            if self.found.bytes > MOST_BYTES || source.read(first.position, &mut window).is_err() {
                continue;
            }
            for frame in run.iter().filter(|frame| frame.header.kind.is_record()) {
                let record = record_in(&window, frame.position - first.position, &frame.header, extent.seed);
                let Some(record) = record.and_then(Record::decode) else { continue };
                self.found.add(record, self.members);
                if let Some(base) = extent.base {
                    let offset = base.saturating_add(u64::from(frame.header.ordinal));
                    self.found.offsets.insert(offset..offset.saturating_add(1));
                }
            }
        }
    }
}

/// The record of the frame at `position` in `window`, if its checksum matches.
fn record_in<'a>(window: &'a [u8], position: u64, header: &frame::Header, seed: Seed) -> Option<&'a [u8]> {
    let start = usize::try_from(position).ok()?;
    let head = window.get(start..)?.first_chunk()?;
    let payload =
        window.get(usize::try_from(position + HEADER_BYTES).ok()?..)?.get(..header.length as usize)?;
    let is_intact = frame::verifies(head, frame::PayloadChecksum::of(payload), seed);
    is_intact.then(|| frame::split_time(header, payload).0)
}
