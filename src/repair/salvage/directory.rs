//! Collects every intact record in the directory of a log.
//!
//! The survey's [`Known`] identifies the log, and finds its renamed and moved stores. Invariant:
//! this module reads every store to its end, even a second copy or a store of another log.
//! Unreadable files are reported and skipped.

use std::io;
use std::path::Path;

use super::found::{Found, Loose, Manifest, OpenFile, Piece, Quarantined, SourceFile};
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::{self, Extent, MOST_RUNS, Outcome, Source};
use crate::manifest::{self, Reading, SegmentState, Tail};
use crate::options::MAX_OFFSET;
use crate::recovery::offsets::{self, List};
use crate::recovery::{self, SegmentFindings, StoreFindings};
use crate::repair::rebuild::manifest::Hints;
use crate::repair::search::carve;
use crate::repair::search::identify::{Known, uuid_of_stores};
use crate::repair::words;
use crate::segment::store::{BASE_POSITION, FIRST_FRAME, FORMAT_VERSION, Head};

/// An open store.
struct StoreFile {
    opened: OpenFile,
    /// The bytes of the head and base sectors.
    sectors: Vec<u8>,
    head: Option<Head>,
}

impl StoreFile {
    fn open(disk: &dyn Disk, file: &SourceFile) -> io::Result<StoreFile> {
        let opened = file.open(disk)?;
        let mut sectors = vec![0; usize::try_from(opened.length().min(FIRST_FRAME)).unwrap_or(0)];
        opened.read(0, &mut sectors)?;
        Ok(StoreFile { head: Head::parse(&sectors), opened, sectors })
    }

    /// Reads the first two sectors as those of segment `id` of the log `uuid`.
    fn findings(&self, uuid: &[u8; 16], id: u64) -> StoreFindings {
        StoreFindings::of_sectors(self.opened.length(), &self.sectors, uuid, id)
    }

    /// Finds the frames with `seed`.
    fn scan(&self, seed: Seed) -> Outcome {
        let extent =
            Extent { seed, start: FIRST_FRAME, end: self.opened.length(), base: None, ordinal_end: None };
        scan::scan(&self.opened, &extent, |_| {})
    }
}

/// Searches the directory of a log.
pub(super) fn directory(disk: &dyn Disk, directory: &Path, wanted: Option<[u8; 16]>) -> Result<Found> {
    let listing = recovery::list(disk, directory)?;
    let (manifest, reading) = read_manifest(disk, directory);
    if listing.stores.is_empty() && listing.snapshots.is_empty() && matches!(reading, Some(Reading::Absent)) {
        let shown = names::shell(directory);
        return Err(Error::RepairRefused {
            why: format!(
                "{shown} contains no store and no MANIFEST. To search all files for records, run: \
                 log-repair salvage {shown} --carve --out DEST"
            ),
        });
    }
    let file = |name: String| SourceFile { path: directory.join(&name), name };
    let mut stores: Vec<_> = listing.stores.keys().map(|id| (*id, file(names::store(*id)))).collect();
    // A survey stops at a store that it cannot open, or that has a newer format. A salvage goes on.
    let (mut usable, mut heads) = (listing.clone(), Vec::new());
    for (id, file) in &stores {
        let head = StoreFile::open(disk, file).map(|store| store.head);
        heads.extend(head.iter().flatten().map(|head| (*id, *head)));
        if !head.is_ok_and(|head| head.is_none_or(|head| head.version == FORMAT_VERSION)) {
            usable.stores.remove(id);
        }
    }
    let mut found = Found::new(manifest);
    let is_torn = matches!(reading, Some(Reading::Whole { tail: Tail::Torn(_), .. }));
    found.watermark = reading.as_ref().and_then(Reading::watermark);
    let mut known = Known::by_heads(disk, directory, &usable, reading)?;
    found.uuid =
        wanted.or(known.uuid.filter(|_| known.is_confirmed)).or_else(|| uuid_of_stores(heads.clone()));
    if found.uuid != known.uuid {
        (known.misnamed, known.entries_in) = Default::default();
    }
    if let Some(state) = found.manifest.state().filter(|state| Some(state.uuid) != found.uuid) {
        let why = format!("it belongs to another log, {}", words::uuid(&state.uuid));
        found.manifest = Manifest::Unusable { word: "another log's", why };
    }
    let created =
        heads.iter().filter(|(_, head)| Some(head.uuid) == found.uuid).map(|(_, head)| head.created_millis);
    found.created_millis = found.manifest.state().map(|state| state.created_millis).or(created.min());
    let strays = known.misnamed.iter().filter(|(_, path)| names::id_of_store(path).is_none());
    stores.extend(strays.map(|(id, path)| (*id, file(path.clone()))));
    for (id, file) in stores {
        match StoreFile::open(disk, &file) {
            Ok(store) => take(&store, found.add_file(file), id, &mut found),
            Err(error) => found.unknown.push(format!("{} cannot be read ({error})", file.name)),
        }
    }
    look_for_lost_truncation(disk, directory, is_torn, &mut found)?;
    if let Some(name) = known.entries_in.as_ref().filter(|_| found.manifest.state().is_none()) {
        found.hints = Hints::of_remains(manifest::remains_of(disk, directory, name).unwrap_or_default());
    }
    // List only the missing stores whose end is unknown (no Seal or Close entry). For the other
    // missing stores, the report already lists the missing records.
    let open = found.manifest.state().into_iter().filter(|state| state.closed.is_none());
    for (id, _) in open.flat_map(|state| state.unsealed()) {
        if !listing.stores.contains_key(&id) && (known.may_be_old || !known.misnamed.contains_key(&id)) {
            found.unknown.push(format!("{} is missing", names::store(id)));
        }
    }
    if found.manifest.state().is_some_and(|state| state.journal.is_some()) {
        found
            .unknown
            .push("the log's shared journal is missing or damaged, so its end is unknown".to_string());
    }
    if !listing.strange.iter().any(|name| name == names::QUARANTINE) {
        quarantine(disk, &directory.join(names::QUARANTINE), &mut found);
    }
    Ok(found)
}

/// Gives up a MANIFEST that has lost a truncation, because its offsets are wrong. Also notes a doubt.
fn look_for_lost_truncation(
    disk: &dyn Disk,
    directory: &Path,
    is_torn: bool,
    found: &mut Found,
) -> Result<()> {
    let Some(state) = found.manifest.state() else { return Ok(()) };
    let findings = |(id, listed): (&u64, &SegmentState)| {
        found.segments.contains_key(id).then(|| found.describe(*id, listed.clone()))
    };
    let mut segments: Vec<SegmentFindings> = state.segments.iter().filter_map(findings).collect();
    offsets::assign(List::Manifest, &mut segments);
    if segments.iter().any(|segment| segment.follows_lost_truncation(state)) {
        let why = "it is outdated: its latest entries are missing".to_string();
        found.manifest = Manifest::Unusable { word: "damaged", why };
    } else {
        found.is_end_in_doubt = recovery::is_end_in_doubt(disk, directory, (state, is_torn), &segments)?;
    }
    Ok(())
}

/// Reads the MANIFEST. The second result is `None` if not even a part of the file can be used.
fn read_manifest(disk: &dyn Disk, directory: &Path) -> (Manifest, Option<Reading>) {
    let unusable = |word, why| Manifest::Unusable { word, why };
    let reading = manifest::read(disk, directory);
    let manifest = match &reading {
        Ok(Reading::Whole { state, .. }) if state.front > MAX_OFFSET => {
            return (unusable("damaged", "it contains impossible offsets".to_string()), None);
        }
        Ok(Reading::Whole { state, .. }) => Manifest::Whole(Box::new(state.clone())),
        Ok(Reading::Absent) => unusable("missing", "it is missing".to_string()),
        Ok(Reading::Damaged(damage)) => unusable("damaged", damage.what.clone()),
        Err(Error::UnsupportedVersion { version, .. }) => unusable(
            "unsupported",
            format!("it has format version {version}, which is too new for this program"),
        ),
        Err(error) => unusable("unreadable", error.to_string()),
    };
    (manifest, reading.ok())
}

/// Collects the records of one store. `id` is the segment that the store should contain.
fn take(store: &StoreFile, file: usize, id: u64, found: &mut Found) {
    let name = found.name(file).to_string();
    if let Some(Head { version, .. }) = store.head.filter(|head| head.version != FORMAT_VERSION) {
        found.unknown.push(format!(
            "{name} has format version {version}. The salvage can read only records of version 1"
        ));
    }
    let mut taken = false;
    if let Some(uuid) = found.uuid {
        let own = store.head.filter(|head| head.uuid == uuid);
        // The id in the head differs if the store was renamed, or got the first block of another
        // store. In the second case, the file has records of both segments.
        for id in [id].into_iter().chain(own.map(|head| head.id).filter(|other| *other != id)) {
            let head = own.filter(|head| head.id == id);
            let sectors = store.findings(&uuid, id);
            taken |= take_as(store, file, (id, Seed::of_segment(&uuid, id)), sectors.base(), head, found);
            found.segments.entry(id).and_modify(|segment| segment.epoch = segment.epoch.or(sectors.epoch()));
        }
    }
    if let Some(head) = store.head.filter(|head| Some(head.uuid) != found.uuid) {
        let seed = Seed::of_segment(&head.uuid, head.id);
        let pieces = Piece::all(file, seed, &store.scan(seed));
        let records = pieces.iter().map(Piece::records).sum();
        found.loose.extend(pieces.into_iter().map(|piece| Loose { piece, of: Some((head.uuid, head.id)) }));
        taken |= records > 0;
        found.notes.push(format!(
            "{name} belongs to another log, {}. Its {} are in the unplaced log",
            words::uuid(&head.uuid),
            words::count(records, "record")
        ));
    }
    if !taken && store.opened.length() > FIRST_FRAME {
        take_by_carving(store, file, id, found);
    }
}

/// Scans a store, and verifies its checksums with `seed`. Returns whether the store contains
/// records of segment `id`.
fn take_as(
    store: &StoreFile,
    file: usize,
    (id, seed): (u64, Seed),
    base: Option<u64>,
    head: Option<Head>,
    found: &mut Found,
) -> bool {
    let scan = store.scan(seed);
    let pieces = Piece::all(file, seed, &scan);
    let Outcome { runs, watermark, tail, unreadable, .. } = scan;
    if runs.len() >= MOST_RUNS {
        let name = found.name(file).to_string();
        found.unknown.push(format!(
            "{name} has more than {MOST_RUNS} gaps. The salvage stopped at that limit, and did not copy the \
             file's remaining records"
        ));
    }
    let holds = !pieces.is_empty();
    if holds || base.is_some() || head.is_some() {
        let segment = found.segments.entry(id).or_default();
        segment.head = segment.head.or(head);
        segment.bases.extend(base);
        segment.looks_complete |= holds && tail.is_none() && unreadable.is_empty();
        segment.watermark = segment.watermark.max(watermark.map(|mark| mark.relative));
        segment.pieces.extend(pieces);
        found.unreadable.extend(unreadable.into_iter().map(|range| (file, range)));
    }
    holds
}

/// Reads a store that has both a wrong file name and a wrong head sector. Uses the frames' checksum
/// seed to identify the segment.
fn take_by_carving(store: &StoreFile, file: usize, id: u64, found: &mut Found) {
    let carved = carve::carve(&store.opened, BASE_POSITION..store.opened.length());
    // If all frames have the same checksum seed, they belong to one segment. Scan the store again
    // with that seed, to find where the segment ends.
    if let Some(seed) = carved.runs.first().map(|run| run.seed)
        && carved.runs.iter().all(|run| run.seed == seed)
        // If the log's uuid is unknown, take the segment id from the file name.
        && let Some(id) = if found.uuid.is_none() { Some(id) } else { found.segment_of(seed) }
    {
        let base = carved.bases.iter().find(|base| base.seed == seed).map(|base| base.base);
        take_as(store, file, (id, seed), base, None, found);
        return;
    }
    for run in &carved.runs {
        match found.segment_of(run.seed) {
            Some(id) => found.segments.entry(id).or_default().add_carved(file, &carved, run),
            None => found.loose.push(Loose { piece: Piece::carved(file, run), of: None }),
        }
    }
}

/// Lists the stores in quarantine/. These stores are not part of the log. The log may have reused
/// their offsets for newer records.
fn quarantine(disk: &dyn Disk, directory: &Path, found: &mut Found) {
    let entries = match disk::retry_interrupted(|| disk.list(directory)) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => return found.notes.push(format!("quarantine/ cannot be read ({error})")),
    };
    for entry in entries {
        let Some(id) = names::id_of_store(&entry.name) else { continue };
        let name = format!("{}/{}", names::QUARANTINE, entry.name);
        let file = SourceFile { path: directory.join(&entry.name), name };
        let Ok(store) = StoreFile::open(disk, &file) else { continue };
        let Some(uuid) = store.head.map(|head| head.uuid).or(found.uuid) else { continue };
        let seed = Seed::of_segment(&uuid, id);
        let pieces = Piece::all(0, seed, &store.scan(seed));
        let offsets = store.findings(&uuid, id).base().zip(pieces.first().zip(pieces.last())).map(
            |(base, (first, last))| {
                base.saturating_add(first.run.ordinals.start.into())
                    ..base.saturating_add(last.run.ordinals.end.into())
            },
        );
        let records = pieces.iter().map(Piece::records).sum();
        found.quarantined.push(Quarantined { file: file.name, records, offsets });
    }
}
