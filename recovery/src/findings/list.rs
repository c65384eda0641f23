//! Converts the library's inspection results into findings for an operator. All functions are pure.
//!
//! The library decides what counts as damage. This module describes each problem, gives the
//! evidence, and says what to do. An error from the library names only the first problem. This
//! module lists all problems, without duplicates.

use std::collections::BTreeMap;
use std::path::Path;

use stonelog::internals::manifest::{self, Reading, Seal, State};
use stonelog::internals::names;
use stonelog::internals::recovery::verdict::{Assessment, DamageFound, DamageKind, Proof};
use stonelog::internals::recovery::{Findings, SegmentFindings, StoreFindings};
use stonelog::internals::repair::Stray;
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME};

use super::code::{Certainty, Code};
use super::finding::{Finding, unreadable};
use super::orphans::{self, OrphanStore};
use crate::lock::Holder;
use crate::next_opening::NextOpening;
use crate::output::{self, records};

/// Everything that is known about a log after it was read.
#[derive(Debug)]
pub(crate) struct Seen<'a> {
    /// The findings of the library.
    pub(crate) findings: &'a Findings,
    /// Store files that belong to this log, but were renamed or moved into a subdirectory.
    pub(crate) strays: &'a [Stray],
    /// The stores found in the directory. Used only when the MANIFEST is missing or damaged.
    pub(crate) orphans: &'a [OrphanStore],
    /// What will happen when the log is opened.
    pub(crate) opening: &'a NextOpening,
    /// The program that has the log open for writing.
    pub(crate) holder: Option<Holder>,
    /// Whether the log changed between the two passes of the check. Findings about a changing log
    /// may contradict each other.
    pub(crate) changed: bool,
}

impl Seen<'_> {
    /// Whether a program is writing to the log. Unfinished writes are normal in a live log.
    fn is_live(&self) -> bool {
        self.holder.is_some() || self.changed
    }
}

/// Returns all findings, with the most serious ones first.
pub(crate) fn list(seen: &Seen<'_>) -> Vec<Finding> {
    let mut lister =
        Lister { seen, directory: &seen.findings.directory, found: Vec::new(), short: BTreeMap::new() };
    lister.manifest();
    if let (Reading::Whole { state, .. }, Some(assessment)) =
        (&seen.findings.manifest, &seen.findings.assessment)
    {
        for damage in &assessment.damage {
            lister.damage(damage, assessment);
        }
        lister.bases(state, assessment);
        lister.declared(state);
        lister.tails(state, assessment);
        lister.indexes(state);
        lister.unnamed(state);
        lister.end(state, assessment);
        // Extra bytes between durable records count as damage, even if every record is intact.
        let unreached = assessment.valid_end..assessment.proven_end;
        let is_refused = matches!(seen.opening, NextOpening::OnlyServing(_)) && !seen.is_live();
        if is_refused && !lister.found.iter().any(Finding::is_damage) {
            lister.found.retain(|finding| finding.code != Code::TailTorn);
            let finding = Finding::new(Code::TailMoved, Code::TailMoved.meaning(), lister.see_the_plan());
            let finding = finding.only(Certainty::Certain, "a crash does not move durable records");
            lister.found.push(finding.about(Some(unreached).filter(|offsets| !offsets.is_empty())));
        }
        for offsets in state.lost.iter() {
            let what = format!("log-repair marked {} as lost", records(&offsets));
            lister.found.push(Finding::new(Code::Lost, what, NOTHING_TO_DO).about(Some(offsets)));
        }
    }
    lister.found.extend(orphans::list(seen.orphans, lister.directory));
    lister.names();
    let mut found = lister.found;
    if seen.changed {
        let in_flight =
            "the log changed during the check, so an unfinished write may have caused this finding";
        for finding in found.iter_mut().filter(|finding| finding.is_damage()) {
            (finding.sure, finding.because) = (Certainty::Possible, in_flight);
        }
    }
    found.sort_by_key(|finding| finding.code.severity());
    found
}
/// The advice for a finding that needs no action.
pub(crate) const NOTHING_TO_DO: &str = "nothing to do";

struct Lister<'a> {
    seen: &'a Seen<'a>,
    directory: &'a Path,
    found: Vec<Finding>,
    /// Locates the `SegmentShort` findings: maps each segment id to an index into `self.found`.
    short: BTreeMap<u64, usize>,
}

impl<'a> Lister<'a> {
    /// Returns the advice to print when records are missing.
    fn see_the_plan(&self) -> String {
        orphans::see_the_plan(self.directory)
    }

    fn manifest(&mut self) {
        let name = manifest::FILE_NAME;
        match &self.seen.findings.manifest {
            Reading::Damaged(damage) => {
                let finding = Finding::new(Code::Manifest, &damage.what, self.see_the_plan()).in_file(name);
                let mut finding = match damage.position {
                    Some(position) => finding.at(position, None),
                    None => finding,
                };
                finding.proof = damage.proof.clone();
                self.found.push(finding);
            }
            Reading::Absent => self.missing_manifest(),
            Reading::Whole { tail: manifest::Tail::Torn(range), state, .. } if !self.seen.is_live() => {
                let what = match state.closed {
                    Some(_) => "the log was closed cleanly, but there are bytes after the last entry",
                    None => "a crash interrupted the last write, which was never acknowledged",
                };
                self.found.push(
                    Finding::new(
                        Code::ManifestTorn,
                        what,
                        "nothing. When a program opens the log, Stonelog rewrites the MANIFEST without these bytes",
                    )
                    .in_file(name)
                    .at(range.start, Some(range.end)),
                );
            }
            Reading::Whole { .. } => {}
        }
        if let (Reading::Whole { .. }, NextOpening::Refuses(damage)) =
            (&self.seen.findings.manifest, self.seen.opening)
        {
            let mut finding =
                Finding::new(Code::ManifestEdit, &damage.what, self.see_the_plan()).in_file(name);
            finding.proof = damage.proof.clone();
            self.found.push(finding);
        }
    }

    fn missing_manifest(&mut self) {
        let listing = &self.seen.findings.listing;
        let evidence = listing.proof_of_a_log().into_iter();
        let evidence = evidence.chain(listing.quarantined.iter().map(|name| format!("quarantine/{name}")));
        let evidence = evidence.chain(self.seen.strays.iter().map(|stray| stray.path.clone()));
        match evidence.into_iter().next() {
            Some(file) => {
                let next = "if this directory is a copy, look for MANIFEST in the original directory. \
                                    Then "
                    .to_string()
                    + &self.see_the_plan();
                self.found.push(
                    Finding::new(
                        Code::ManifestMissing,
                        "the MANIFEST is missing, but other Stonelog files exist",
                        next,
                    )
                    .in_file(manifest::FILE_NAME)
                    .proven(format!("the file {file} proves that the log had a MANIFEST")),
                );
            }
            None => self.found.push(Finding::new(
                Code::Unfinished,
                "the directory contains no MANIFEST and no store",
                "if the log had records, do not start the program. Look for the missing files. If \
                         the log is new, start the program again",
            )),
        }
    }

    fn segment(&self, id: u64) -> Option<&'a SegmentFindings> {
        let segments = &self.seen.findings.segments;
        segments.get(segments.binary_search_by_key(&id, |segment| segment.id).ok()?)
    }

    /// Converts a damage report from the library into a finding.
    fn damage(&mut self, damage: &DamageFound, assessment: &Assessment) {
        let id = damage.id;
        let segment = self.segment(id);
        let seal = segment.and_then(|segment| segment.state.seal);
        let proven_end = match seal {
            Some(seal) => Proof::Seal { id }.describe(seal.next_offset),
            None => assessment.proof.describe(assessment.proven_end),
        };
        let new = |code, next: String| {
            Finding::new(code, &damage.what, next).in_store(id).about(damage.offsets.clone())
        };
        let named = format!("the MANIFEST lists segment {id:x}, so its store existed earlier");
        let finding = match damage.kind {
            DamageKind::StoreMissing => new(Code::SegmentMissing, self.find_the_store(id)).proven(named),
            DamageKind::StoreUnreadable => {
                let why = match segment.map(|segment| &segment.store) {
                    Some(StoreFindings::Unreadable { why }) => format!("{}: {why}", damage.what),
                    _ => damage.what.clone(),
                };
                Finding { what: why, ..new(Code::Unreadable, self.see_the_system_log()).proven(named) }
            }
            DamageKind::StoreShort => new(Code::SegmentShort, self.see_the_plan()).proven(proven_end),
            DamageKind::Head
                if segment.and_then(|it| it.store.length()).is_some_and(|it| it < BASE_POSITION) =>
            {
                let what = "the store is empty, or is too short to contain a header".to_string();
                Finding {
                    what,
                    ..new(Code::Head, self.see_the_plan()).at(0, Some(BASE_POSITION)).proven(named)
                }
            }
            DamageKind::Head => {
                let proof = "the MANIFEST lists this store. Stonelog always writes a valid header before it adds a store to the MANIFEST";
                new(Code::Head, self.see_the_plan()).at(0, Some(BASE_POSITION)).proven(proof)
            }
            DamageKind::Base => new(Code::Base, self.see_the_plan()).proven(proven_end),
            DamageKind::Frames(_) if self.is_told_with_the_length(damage, seal) => return,
            DamageKind::Frames(defect) => {
                let position = damage.position.unwrap_or(FIRST_FRAME);
                let end = segment.and_then(|segment| gap_end(segment, position));
                let code = defect.map_or(Code::FrameHeader, Code::of_defect);
                let finding = new(code, self.see_the_plan()).at(position, end).proven(proven_end);
                match defect {
                    Some(defect) => Finding { what: defect.describe().to_string(), ..finding },
                    None => finding,
                }
            }
            DamageKind::NoStore => {
                // If a `SegmentMissing` finding already exists, add the missing offsets to it.
                let gone = |f: &&mut Finding| f.code == Code::SegmentMissing && f.offsets.is_none();
                if let Some(missing) = self.found.iter_mut().find(gone) {
                    missing.offsets = damage.offsets.clone();
                    return;
                }
                let finding = new(Code::Gap, self.see_the_plan()).proven(proven_end);
                Finding { file: None, segment: None, ..finding }
            }
            DamageKind::Journal => {
                Finding::new(Code::Journal, &damage.what, self.see_the_plan()).in_file(manifest::FILE_NAME)
            }
            DamageKind::Unreadable => return self.unreadable_ranges(id, damage, &proven_end),
            _ => new(Code::FrameHeader, self.see_the_plan()).proven(proven_end),
        };
        let finding = match damage.position {
            Some(position) if finding.position.is_none() => finding.at(position, None),
            _ => finding,
        };
        if finding.code == Code::SegmentShort {
            self.short.entry(id).or_insert(self.found.len());
        }
        self.found.push(finding);
    }

    /// If a store is too short, the report should list that problem only once. So damage at the end
    /// of that store is merged into the `SegmentShort` finding. Returns `true` if `damage` was
    /// merged.
    fn is_told_with_the_length(&mut self, damage: &DamageFound, seal: Option<Seal>) -> bool {
        let short = self.short.get(&damage.id).and_then(|place| self.found.get_mut(*place));
        let (Some(short), Some(seal)) = (short, seal) else { return false };
        let at_the_end = damage.offsets.as_ref().is_some_and(|offsets| offsets.end == seal.next_offset);
        if at_the_end {
            short.offsets = damage.offsets.clone();
        }
        at_the_end
    }

    /// Returns the advice for the operator when a store is missing.
    fn find_the_store(&self, id: u64) -> String {
        let name = names::store(id);
        let plan = self.see_the_plan();
        if let Some(stray) = self.seen.strays.iter().find(|stray| stray.head.id == id) {
            format!("the store was found: a repair copies {} back. Then {plan}", shown(stray))
        } else if self.seen.findings.listing.quarantined.contains(&name) {
            format!(
                "look at {name} in quarantine/. The file {name}.json says why the store was moved. \
                 Then {plan}"
            )
        } else {
            format!(
                "look for {name} in backups, in lost+found, and on disks that are not mounted. Then {plan}"
            )
        }
    }

    fn see_the_system_log(&self) -> String {
        format!("look for disk errors in the system log. Then {}", self.see_the_plan())
    }

    /// Reports each unreadable byte range, unless another finding already covers it.
    fn unreadable_ranges(&mut self, id: u64, damage: &DamageFound, proven_end: &str) {
        let next = self.see_the_system_log();
        let ranges =
            self.segment(id).and_then(|segment| segment.scan.as_ref()).map(|scan| scan.unreadable.clone());
        for range in ranges.unwrap_or_default() {
            let told = self.found.iter().any(|finding| {
                finding.segment == Some(id)
                    && finding.position.is_some_and(|start| start <= range.start)
                    && finding.position_end.is_some_and(|end| range.start < end)
            });
            if !told {
                self.found.push(
                    Finding::new(Code::Unreadable, &damage.what, &next)
                        .in_store(id)
                        .at(range.start, Some(range.end))
                        .proven(proven_end),
                );
            }
        }
    }

    /// Reports damaged base sectors. A base sector becomes durable together with the store's first
    /// frames. So if the store has durable frames, an invalid base sector means damage, not an
    /// interrupted write. No records are lost, because the MANIFEST has a copy of the sector's
    /// data.
    fn bases(&mut self, state: &State, assessment: &Assessment) {
        for segment in &self.seen.findings.segments {
            let StoreFindings::Present { head: Some(head), base: written, .. } = &segment.store else {
                continue;
            };
            let Some(base) = segment.base.filter(|_| head.id == segment.id && head.uuid == state.uuid) else {
                continue;
            };
            let proven = segment.state.seal.map_or(assessment.proven_end, |seal| seal.next_offset);
            // A copy of a running log can have a store that was still empty. A repair marks its
            // records as lost, and then nothing needs its base.
            let is_needed = !state.lost.covers(&(base.max(state.front)..proven));
            let what = match written {
                None if proven > base && is_needed => "bytes 512..1024 of the store are damaged".to_string(),
                Some(written) if *written != base && segment.state.seal.is_some() => {
                    format!("the store says that its first offset is {written}, but the MANIFEST says {base}")
                }
                _ => continue,
            };
            let next = format!("test the disk, because it may be failing. Then {}", self.see_the_plan());
            let proof = "these bytes were written together with the store's first record. That record was durable, so these bytes were durable too";
            self.found.push(
                Finding::new(Code::Base, what, next)
                    .in_store(segment.id)
                    .at(BASE_POSITION, Some(FIRST_FRAME))
                    .proven(proof),
            );
        }
    }

    /// Reports the records that the MANIFEST lists as damaged. Skips records that already have a
    /// finding.
    fn declared(&mut self, state: &State) {
        let told = unreadable(&self.found);
        let mut left = state.damaged.clone();
        for range in told.iter() {
            left.remove(range);
        }
        // A lookup table to find the segment of a damaged record. Each entry is (first offset,
        // segment id), and the highest offset comes first.
        let mut later: Vec<(u64, u64)> = Vec::new();
        for segment in self.seen.findings.segments.iter().rev() {
            let Some(base) = segment.base else { continue };
            if later.last().is_none_or(|(lowest, _)| base < *lowest) {
                later.push((base, segment.id));
            }
        }
        for offsets in left.iter() {
            let holder = later.get(later.partition_point(|(base, _)| *base > offsets.start));
            let what = format!(
                "when a program opened the log with DamagePolicy::Serve, {} could not be read",
                records(&offsets)
            );
            let finding = Finding::new(Code::Declared, what, self.see_the_plan())
                .proven("the MANIFEST lists these records as damaged");
            let finding = match holder {
                Some((_, id)) => finding.in_store(*id),
                None => finding.in_file(manifest::FILE_NAME),
            };
            self.found.push(finding.about(Some(offsets)));
        }
    }

    /// Reports extra bytes after the end of the log. Checks only unsealed stores.
    fn tails(&mut self, state: &State, assessment: &Assessment) {
        if self.seen.is_live() {
            // The log is in use, so extra bytes may belong to a write in progress.
            return;
        }
        let damaged =
            |id: u64| self.found.iter().any(|finding| finding.is_damage() && finding.segment == Some(id));
        let unplaced = assessment
            .unplaced
            .iter()
            .filter_map(|id| Some((*id, self.segment(*id)?.scan.as_ref()?.tail.clone()?)));
        let placed = assessment.placed.iter().filter_map(|place| Some((place.id, place.tail.clone()?)));
        let tails: Vec<_> = placed.chain(unplaced).filter(|(id, _)| !damaged(*id)).collect();
        for (id, tail) in tails {
            let finding = match state.closed {
                None => self.torn(id, assessment),
                Some(close) => stray(close.next_offset),
            };
            self.found.push(finding.in_store(id).at(tail.start, Some(tail.end)));
        }
        if let Some(close) = state.closed
            && assessment.valid_end > close.next_offset.max(state.front)
            && let Some(place) = assessment.placed.last()
        {
            let beyond = close.next_offset..assessment.valid_end;
            let what = format!(
                "the MANIFEST is older than this store. The MANIFEST says that the log ends at offset {}, \
                 but the store \
                 contains later records",
                close.next_offset
            );
            let next = "if you restored an old MANIFEST, look for the newest MANIFEST before you open the log. Stonelog keeps the later records even if you use the old MANIFEST";
            let finding = Finding::new(Code::TailStray, what, next).in_store(place.id);
            self.found.push(finding.at(close.length, None).about(Some(beyond)));
        }
    }

    fn torn(&self, id: u64, assessment: &Assessment) -> Finding {
        let name = names::store(id);
        let cut = self
            .seen
            .opening
            .recovery()
            .and_then(|recovery| recovery.cut.iter().find(|cut| cut.file == name));
        let next = match cut {
            Some(cut) if cut.quarantined => {
                "nothing. When a program opens the log, Stonelog removes these bytes, and keeps the old file in \
                 quarantine/".to_string()
            }
            Some(_) => "nothing. Stonelog ignores these bytes when a program opens the log".to_string(),
            None => "nothing. Stonelog removes these bytes when a program opens the log".to_string(),
        };
        Finding::new(
            Code::TailTorn,
            "the last write is incomplete, and was probably never acknowledged",
            next,
        )
        .proven(format!(
            "{}. The intact records end just before offset {}. There is no evidence that later records were acknowledged",
            assessment.proof.describe(assessment.proven_end),
            assessment.valid_end
        ))
    }

    fn indexes(&mut self, state: &State) {
        let listing = &self.seen.findings.listing;
        for segment in self.seen.findings.segments.iter() {
            let Some(defect) = &segment.index_defect else { continue };
            let missing = !listing.indexes.contains_key(&segment.id);
            if missing && self.seen.is_live() {
                continue;
            }
            let (code, what) = if missing {
                (Code::IndexMissing, "the index is missing".to_string())
            } else {
                (Code::Index, defect.clone())
            };
            let mut finding = Finding::new(code, what, "nothing. Stonelog builds a new index when necessary")
                .in_file(names::index(segment.id));
            finding.segment = Some(segment.id);
            self.found.push(finding);
        }
        if self.seen.is_live() {
            return;
        }
        for id in listing.indexes.keys().filter(|id| !state.segments.contains_key(id)) {
            let what = "this index does not belong to any segment of the log";
            let next = "nothing. Stonelog deletes the file when a program opens the log";
            self.found.push(Finding::new(Code::Unnamed, what, next).in_file(names::index(*id)));
        }
    }

    fn unnamed(&mut self, state: &State) {
        if self.seen.is_live() {
            // While the log is in use, a store may briefly be missing from the MANIFEST. The writer
            // creates the store before it updates the MANIFEST.
            return;
        }
        let refuses = matches!(self.seen.opening, NextOpening::Refuses(_));
        for store in &self.seen.findings.unnamed {
            let others = store.head.filter(|head| head.id != store.id || head.uuid != state.uuid);
            let what = if state.quarantined.contains(&store.id) {
                "the store was removed from the log, but a crash interrupted the move to quarantine/"
            } else if store.id <= state.last_id {
                "the segment was removed from the log, but its file still exists"
            } else if others.is_some() {
                "the store has a wrong name: it belongs to another segment or another log"
            } else if store.has_frames {
                "this store contains records, but the MANIFEST is outdated and does not list the store"
            } else {
                "this spare store was never used"
            };
            let next = match () {
                () if (store.has_frames || store.id <= state.last_id)
                    && self.found.iter().any(Finding::is_damage) =>
                {
                    "keep a copy of this file, because it may contain records that are missing from the log"
                        .to_string()
                }
                () if refuses && (store.id > state.last_id || others.is_some()) => self.see_the_plan(),
                () if others.is_some() => {
                    "nothing. Stonelog moves the store to quarantine/ when a program opens the log"
                        .to_string()
                }
                () if state.quarantined.contains(&store.id) => {
                    "nothing. Stonelog moves the store to quarantine/ when a program opens the log"
                        .to_string()
                }
                () => "nothing. Stonelog deletes the file when a program opens the log".to_string(),
            };
            self.found.push(Finding::new(Code::Unnamed, what, next).in_store(store.id));
        }
        for name in self.seen.findings.listing.temporary.iter().filter(|name| *name != manifest::NEXT_NAME) {
            let next = "nothing. Stonelog deletes the file when a program opens the log";
            self.found.push(Finding::new(Code::Unnamed, "this index is incomplete", next).in_file(name));
        }
    }

    /// Adds the notes `InUse`, `Changed` and `Unclean`, if they apply.
    fn end(&mut self, state: &State, assessment: &Assessment) {
        if let Some(holder) = self.seen.holder {
            let who = holder.pid.map_or("a program".to_string(), |pid| format!("process {pid}"));
            self.found.push(Finding::new(
                Code::InUse,
                format!("{who} has the log open for writing"),
                "to get a reliable result, close the log in that program. Then check again",
            ));
        }
        if self.seen.changed {
            self.found.push(Finding::new(
                Code::Changed,
                "the log changed during the check, so unfinished writes can look like damage",
                "check again when no program writes to the log",
            ));
        }
        if self.seen.findings.listing.journal && state.closed.is_none() && state.journal.is_none() {
            let next = "move or copy the log only together with its journal, until the log is closed";
            self.found.push(Finding::new(Code::Linked, Code::Linked.meaning(), next).in_file(names::JOURNAL));
        }
        if state.closed.is_none() && !self.seen.is_live() {
            let beyond = assessment.valid_end.saturating_sub(assessment.proven_end);
            let mut what = "the log was not closed, for example because of a crash".to_string();
            if beyond > 0 {
                let last = if beyond == 1 { "record".to_string() } else { format!("{beyond} records") };
                what += &format!(". It is unknown whether Stonelog acknowledged the last {last}");
            }
            let next = match self.seen.opening {
                NextOpening::Opens(_) => {
                    format!("nothing. {}", output::capital(&self.seen.opening.describe()))
                }
                _ => "repair the errors listed above".to_string(),
            };
            let finding = Finding::new(Code::Unclean, what, next)
                .proven(assessment.proof.describe(assessment.proven_end));
            let range = assessment.proven_end..assessment.valid_end;
            self.found.push(finding.about((beyond > 0).then_some(range)));
        }
    }

    fn names(&mut self) {
        let listing = &self.seen.findings.listing;
        let kept: Vec<_> =
            listing.quarantined.iter().filter(|name| names::id_of_store(name).is_some()).collect();
        if !kept.is_empty() {
            let what = format!("Stonelog moved {} out of the log", output::count(kept.len() as u64, "file"));
            let next = "nothing. A .json note says why each file was moved. Delete the files when you no \
                        longer need them";
            self.found
                .push(Finding::new(Code::Quarantine, what, next).in_file(format!("{}/", names::QUARANTINE)));
        }
        if !listing.repairs.is_empty() {
            let count = output::count(listing.repairs.len() as u64, "time");
            let what = format!("the log was repaired {count}. The original files are saved in repair/");
            let next = format!(
                "nothing. Delete the repair/ directory when you no longer need the saved files. To undo the last repair, \
                 run: log-repair undo {}",
                names::shell(self.directory)
            );
            self.found.push(Finding::new(Code::Repaired, what, next).in_file(format!("{}/", names::REPAIR)));
        }
        for stray in self.seen.strays {
            let id = stray.head.id;
            let is_removed = matches!(&self.seen.findings.manifest, Reading::Whole { state, .. }
                if id <= state.last_id && !state.segments.contains_key(&id));
            let is_needed = !(is_removed || listing.stores.contains_key(&id))
                || self.found.iter().any(|found| found.is_damage() && found.segment == Some(id));
            let what = format!(
                "this file is the store of segment {id:x}, but has a wrong name or is in a wrong directory"
            );
            let next = match is_needed {
                true => self.see_the_plan(),
                false => "nothing. The log does not use this file".to_string(),
            };
            let finding = Finding::new(Code::Unnamed, what, next).in_file(shown(stray));
            self.found.push(
                finding.only(Certainty::Certain, "the first bytes of the file contain the uuid of this log"),
            );
        }
        let is_stray = |name: &&String| {
            let first = |stray: &Stray| stray.path.split('/').next() == Some(name.as_str());
            self.seen.strays.iter().any(first)
        };
        for name in listing.strange.iter().filter(|name| !is_stray(name)) {
            let what = "this file is not part of the log";
            self.found.push(
                Finding::new(Code::Strange, what, NOTHING_TO_DO).in_file(output::escaped(name.as_bytes())),
            );
        }
    }
}

/// The printable path of a renamed or moved store.
fn shown(stray: &Stray) -> String {
    output::escaped(stray.path.as_bytes())
}

fn stray(end: u64) -> Finding {
    Finding::new(
        Code::TailStray,
        format!("the log was closed cleanly at offset {end}, but extra bytes follow its end"),
        "find out which other program writes to this file",
    )
}

/// Returns the end of the gap that begins at `position`. The gap extends to the next intact frame.
/// If no intact frame follows, the gap extends to the end of the store's data.
fn gap_end(segment: &SegmentFindings, position: u64) -> Option<u64> {
    let scan = segment.scan.as_ref()?;
    let next = scan.runs.partition_point(|run| run.positions.start <= position);
    let next = scan.runs.get(next).map(|run| run.positions.start);
    let sealed = segment.state.seal.map(|seal| seal.length);
    let written = scan.tail.as_ref().map(|tail| tail.end);
    next.or(sealed).or(written)
}
