//! Computes the state of every byte in every store. All functions are pure.
//!
//! The map shows each store file as a bar. A bar consists of spans (byte ranges), and each span has
//! one state, such as `Clean` or `Damaged`. The states come from the scanner and from the findings
//! of `check`. If several states apply to a byte, the worst state wins. The modules `terminal` and
//! `page` scale the bars to the output width.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;
use stonelog::internals::manifest::{OffsetRanges, Reading, State as Manifest};
use stonelog::internals::names;
use stonelog::internals::recovery::{SegmentFindings, StoreFindings};
use stonelog::internals::scan::Outcome;
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME, Origin};

use super::extra::Extra;
use crate::check::Report;
use crate::findings::{Code, Finding, Severity};
use crate::next_opening::NextOpening;
use crate::output::Span as Offsets;

/// The maximum number of spans in a bar. The function `bounded` enforces this limit by merging
/// neighbouring spans. A merged span gets the worst state of the original spans.
const MOST_SPANS: usize = 2048;

/// The state of a byte. The variants are ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    /// Reserved space, all zeros.
    Preallocated,
    /// Records that `truncate_front` removed from the log. Their bytes are still in the file.
    Truncated,
    /// Intact data.
    Clean,
    /// Bytes outside the log: after the end of a segment, or in a store that the MANIFEST does not
    /// list.
    Outside,
    /// Bytes after the last valid record of the log, for example from an interrupted write.
    Torn,
    /// Records that an operator accepted as lost during a repair.
    Lost,
    /// Damaged data.
    Damaged,
}

impl State {
    /// All states, from the best to the worst.
    pub(crate) const ALL: [State; 7] = [
        State::Preallocated,
        State::Truncated,
        State::Clean,
        State::Outside,
        State::Torn,
        State::Lost,
        State::Damaged,
    ];

    /// The name in JSON.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            State::Preallocated => "preallocated",
            State::Truncated => "truncated",
            State::Clean => "clean",
            State::Outside => "outside",
            State::Torn => "torn",
            State::Lost => "lost",
            State::Damaged => "damaged",
        }
    }

    /// The meaning in a few words.
    pub(crate) const fn meaning(self) -> &'static str {
        match self {
            State::Preallocated => "reserved space",
            State::Truncated => "truncated records",
            State::Clean => "intact data",
            State::Outside => "not part of the log",
            State::Torn => "an interrupted write",
            State::Lost => "records that a repair marked as lost",
            State::Damaged => "damaged data",
        }
    }
}

/// Consecutive bytes with the same state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Span {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) state: State,
    /// The offsets of the records in these bytes, if known.
    pub(crate) offsets: Option<Offsets>,
}

/// One store file, as a bar on the map.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Bar {
    pub(crate) segment: u64,
    pub(crate) file: String,
    /// The state of the segment: `complete`, `active`, `spare`, `missing`, `unreadable`, or
    /// `unlisted`. If the log has no MANIFEST, the state is `unknown`.
    pub(crate) kind: &'static str,
    /// Why the store was created. "roll" means that the log needed a store for new records. "copy"
    /// means that recovery copied records into the store. The value is `None` if the store's head
    /// is damaged.
    pub(crate) origin: Option<&'static str>,
    pub(crate) created_millis: Option<u64>,
    /// The offsets of the store's records.
    pub(crate) offsets: Option<Offsets>,
    /// The length of the file, if the file exists.
    pub(crate) file_bytes: Option<u64>,
    /// The length of the bar in bytes. If the file is missing or too short, the bar has the file's
    /// expected length.
    pub(crate) length: u64,
    /// The position where the segment ends. `None` if the segment is not sealed.
    pub(crate) sealed_at: Option<u64>,
    pub(crate) worst: State,
    pub(crate) spans: Vec<Span>,
    /// The findings about this store, as indexes into the list of all findings.
    pub(crate) findings: Vec<usize>,
}

impl Bar {
    /// Whether the bar has no damage and no findings.
    pub(crate) fn is_quiet(&self) -> bool {
        self.worst <= State::Outside && self.findings.is_empty() && self.kind != "unlisted"
    }
}

/// Returns one bar for each store file. The stores that belong to the log come first, in order,
/// followed by the unlisted stores.
pub(crate) fn bars(report: &Report, extra: &Extra) -> Vec<Bar> {
    let mut by_store: BTreeMap<u64, Vec<usize>> = BTreeMap::new();
    for (place, finding) in report.list.iter().enumerate() {
        if let Some(id) = finding.segment {
            by_store.entry(id).or_default().push(place);
        }
    }
    let findings = &report.findings;
    let longest = findings.listing.stores.values().copied().max().unwrap_or(FIRST_FRAME).max(FIRST_FRAME);
    let painter = Painter { report, extra, by_store, longest };
    let mut bars = Vec::new();
    if let Reading::Whole { state, .. } = &findings.manifest {
        bars.extend(findings.segments.iter().map(|segment| painter.named(segment, state)));
        let unnamed = findings.unnamed.iter().map(|store| {
            let layers = vec![(0..store.length, State::Outside, None)];
            let bar = painter.bar(store.id, "unlisted", Some(store.length), None);
            painter.finish(bar, layers, None, None)
        });
        bars.extend(unnamed);
    } else {
        bars.extend(report.orphans.iter().map(|orphan| {
            let mut layers = painter.sectors(&orphan.store);
            let base = orphan.store.base();
            if let Some(scan) = &orphan.scan {
                painter.frames(scan, base, &Limits::default(), &mut layers);
            }
            let mut bar = painter.bar(orphan.id, "unknown", orphan.store.length(), None);
            painter.head(&mut bar, &orphan.store);
            bar.offsets = base.zip(orphan.scan.as_ref()).and_then(|(base, scan)| held(base, scan));
            painter.finish(bar, layers, orphan.scan.as_ref(), base)
        }));
    }
    bars
}

fn offset(base: u64, ordinal: u32) -> u64 {
    base.saturating_add(u64::from(ordinal))
}

/// The offsets of the records in a store.
fn held(base: u64, scan: &Outcome) -> Option<Offsets> {
    let last = scan.runs.last()?;
    Some(Offsets { start: base, end: offset(base, last.ordinals.end) }).filter(|held| held.start < held.end)
}

/// A range of bytes, its state, and the offsets of its records. Layers can overlap.
type Layer = (Range<u64>, State, Option<Offsets>);

/// Defines which part of a store belongs to the log.
#[derive(Default)]
struct Limits<'a> {
    front: u64,
    /// The position of the log's first record. `None` if another store contains that record.
    front_position: Option<u64>,
    lost: Option<&'a OffsetRanges>,
    /// There is no proof that the records at or above this offset were acknowledged.
    torn_from: Option<u64>,
    /// The offset after the segment's last record, and the length of the store file. Only a sealed
    /// segment has these values.
    seal: Option<(u64, u64)>,
}

struct Painter<'a> {
    report: &'a Report,
    extra: &'a Extra,
    by_store: BTreeMap<u64, Vec<usize>>,
    longest: u64,
}

impl Painter<'_> {
    fn bar(&self, id: u64, kind: &'static str, file_bytes: Option<u64>, sealed_at: Option<u64>) -> Bar {
        Bar {
            segment: id,
            file: names::store(id),
            kind,
            origin: None,
            created_millis: None,
            offsets: None,
            file_bytes,
            length: file_bytes.unwrap_or(self.longest).max(sealed_at.unwrap_or(0)),
            sealed_at,
            worst: State::Preallocated,
            spans: Vec::new(),
            findings: self.by_store.get(&id).cloned().unwrap_or_default(),
        }
    }

    fn head(&self, bar: &mut Bar, store: &StoreFindings) {
        if let Some(head) = store.head() {
            bar.origin = Some(if head.origin == Origin::Copy { "copy" } else { "roll" });
            bar.created_millis = Some(head.created_millis);
        }
    }

    fn named(&self, segment: &SegmentFindings, state: &Manifest) -> Bar {
        let ends = self.report.findings.assessment.as_ref().map(|a| (a.valid_end, a.proven_end));
        let seal = segment.state.seal;
        let written = segment.scan.as_ref().is_some_and(|scan| !scan.runs.is_empty() || scan.tail.is_some());
        let kind = match (&segment.store, seal) {
            (StoreFindings::Missing, _) => "missing",
            (StoreFindings::Unreadable { .. }, _) => "unreadable",
            (_, Some(_)) => "complete",
            (_, None) if written => "active",
            (_, None) => "spare",
        };
        let sealed_at = seal.map(|seal| seal.length);
        let mut bar = self.bar(segment.id, kind, segment.store.length(), sealed_at);
        if let (StoreFindings::Missing, Some(length)) = (&segment.store, sealed_at) {
            bar.length = length;
        }
        self.head(&mut bar, &segment.store);
        bar.offsets = match (segment.base, seal, &segment.scan) {
            (Some(base), Some(seal), _) => Some(Offsets { start: base, end: seal.next_offset.max(base) }),
            (Some(base), None, Some(scan)) => held(base, scan).and_then(|held| {
                // Omit records after the end of the log.
                let end = ends.map_or(held.end, |(valid, proven)| held.end.min(valid.max(proven)));
                (held.start < end).then_some(Offsets { end, ..held })
            }),
            _ => None,
        };
        let mut layers = self.sectors(&segment.store);
        if let Some(scan) = &segment.scan {
            // Set `torn_from` only if `Log::open` would succeed. In a damaged log, the map must not
            // show intact records as an interrupted write.
            let opens = matches!(self.report.opening, NextOpening::Opens(_));
            let limits = Limits {
                front: state.front,
                front_position: self.extra.front.filter(|(id, _)| *id == segment.id).map(|(_, at)| at),
                lost: Some(&state.lost),
                torn_from: ends.filter(|_| seal.is_none() && opens).map(|(valid, proven)| valid.max(proven)),
                seal: seal.map(|seal| (seal.next_offset, seal.length)),
            };
            self.frames(scan, segment.base, &limits, &mut layers);
        } else if let (Some(base), Some(seal)) = (segment.base, seal)
            && state.lost.covers(&(base..seal.next_offset))
        {
            layers.push((0..bar.length, State::Lost, bar.offsets));
        }
        layers.extend(self.extra.beyond.get(&segment.id).map(|bytes| (bytes.clone(), State::Outside, None)));
        self.finish(bar, layers, segment.scan.as_ref(), segment.base)
    }

    fn sectors(&self, store: &StoreFindings) -> Vec<Layer> {
        let mut layers = Vec::new();
        if store.head().is_some() {
            layers.push((0..BASE_POSITION, State::Clean, None));
        }
        if store.base().is_some() {
            layers.push((BASE_POSITION..FIRST_FRAME, State::Clean, None));
        }
        layers
    }

    /// Adds the state of each frame, and of each gap between two frames.
    fn frames(&self, scan: &Outcome, base: Option<u64>, limits: &Limits<'_>, layers: &mut Vec<Layer>) {
        let about = |ordinals: Range<u32>| {
            base.map(|base| Offsets { start: offset(base, ordinals.start), end: offset(base, ordinals.end) })
        };
        let unproven = if self.report.is_advisory() { State::Clean } else { State::Torn };
        let (mut end, mut next) = (FIRST_FRAME, 0);
        for run in &scan.runs {
            if run.positions.start > end {
                let missing = about(next..run.ordinals.start);
                layers.push((end..run.positions.start, gap_state(missing, limits, unproven), missing));
            }
            (end, next) = (run.positions.end, run.ordinals.end);
            let held = about(run.ordinals.clone());
            let from = held.map_or(0, |held| held.start);
            let mut bytes = run.positions.clone();
            let mut held = held;
            if let Some(records) = &mut held
                && records.start < limits.front
            {
                let front = limits.front.min(records.end);
                let all = records.end <= limits.front;
                let at = if all { bytes.end } else { limits.front_position.unwrap_or(bytes.start) };
                let at = at.clamp(bytes.start, bytes.end);
                layers.push((
                    bytes.start..at,
                    State::Truncated,
                    Some(Offsets { start: records.start, end: front }),
                ));
                (bytes.start, records.start) = (at, front);
            }
            let whole = limits.torn_from.is_none_or(|torn| from <= torn || run.ordinals.is_empty());
            let state = if whole { State::Clean } else { unproven };
            let ends_inside = whole
                && limits.torn_from.is_some_and(|torn| held.is_some_and(|held| held.end > torn))
                && run.has_unfinished_batch();
            if ends_inside {
                let at = run.whole_position.clamp(bytes.start, bytes.end);
                layers.push((at..bytes.end, unproven, about(run.whole_ordinal..run.ordinals.end)));
                bytes.end = at;
                held = held.map(|held| Offsets {
                    end: held.end.min(offset(base.unwrap_or(0), run.whole_ordinal)),
                    ..held
                });
            }
            layers.push((bytes, state, held));
        }
        if let Some((next_offset, length)) = limits.seal {
            let missing =
                about(next..next).map(|at| Offsets { start: at.start, end: next_offset.max(at.start) });
            let missing = missing.filter(|missing| missing.start < missing.end);
            if length > end && missing.is_some() {
                layers.push((end..length, gap_state(missing, limits, unproven), missing));
            }
        } else if let Some(tail) = scan.tail.clone().filter(|tail| tail.end > end) {
            layers.push((tail.start.max(end)..tail.end, unproven, None));
        }
    }

    /// The byte ranges that recovery will remove when the log is opened. The result is empty if
    /// opening would fail.
    fn cut<'a>(&'a self, bar: &'a Bar) -> impl Iterator<Item = Layer> + 'a {
        let recovery = match &self.report.opening {
            NextOpening::Opens(recovery) if !self.report.is_advisory() => Some(recovery),
            _ => None,
        };
        let cut = recovery.into_iter().flat_map(|recovery| &recovery.cut);
        cut.filter(|cut| cut.file == bar.file).map(|cut| (cut.positions.clone(), State::Torn, None))
    }

    /// Adds the damage that `check` reported. Then merges all layers into `bar.spans`.
    fn finish(&self, mut bar: Bar, mut layers: Vec<Layer>, scan: Option<&Outcome>, base: Option<u64>) -> Bar {
        let painted: Vec<Layer> = bar
            .findings
            .iter()
            .filter_map(|place| self.report.list.get(*place))
            .filter(|finding| finding.file.as_ref() == Some(&bar.file))
            .filter_map(|finding| painted(finding, &bar, scan, base))
            .collect();
        for (bytes, ..) in &painted {
            bar.length = bar.length.max(bytes.end);
        }
        layers.extend(painted);
        layers.extend(self.cut(&bar));
        bar.spans = flatten(bar.length, layers);
        bar.worst = bar.spans.iter().map(|span| span.state).max().unwrap_or(State::Preallocated);
        bar
    }
}

/// The default state of a gap between two frames. If `check` finds a problem there, the gap can get
/// a worse state, such as `Damaged`.
fn gap_state(missing: Option<Offsets>, limits: &Limits<'_>, unproven: State) -> State {
    match (missing, limits.lost) {
        (Some(missing), Some(lost)) if lost.covers(&(missing.start..missing.end)) => State::Lost,
        (Some(missing), _) if missing.end <= limits.front && missing.start < missing.end => State::Truncated,
        _ if limits.seal.is_some() => State::Damaged,
        _ => unproven,
    }
}

/// Converts a finding to a layer of the bar.
fn painted(finding: &Finding, bar: &Bar, scan: Option<&Outcome>, base: Option<u64>) -> Option<Layer> {
    /// For a missing frame, the map highlights at least this many bytes. This value is the size of
    /// a frame header.
    const LEAST: u64 = 16;
    let state = match (finding.code.severity(), finding.code) {
        (Severity::Damage, _) => State::Damaged,
        (_, Code::TailTorn | Code::TailStray) => State::Torn,
        (_, Code::Unnamed) => State::Outside,
        _ => return None,
    };
    let last = scan.and_then(|scan| scan.runs.last()).map_or(FIRST_FRAME, |run| run.positions.end);
    let bytes = match (finding.code, finding.position, finding.position_end, &finding.offsets) {
        // The end of the file is missing.
        (Code::SegmentShort, position, ..) => {
            let end = bar.sealed_at.unwrap_or(bar.length).max(last.saturating_add(LEAST));
            position.unwrap_or(last).min(last)..end
        }
        (_, Some(start), Some(end), _) => start..end,
        (Code::TailStray, Some(start), None, _) => start..last.max(start.saturating_add(LEAST)),
        (_, Some(start), None, _) => start..start.saturating_add(LEAST),
        (Code::Base, None, ..) => BASE_POSITION..FIRST_FRAME,
        (Code::Declared, None, _, Some(offsets)) => holding(offsets, scan, base, bar.length),
        _ => 0..bar.length,
    };
    Some((bytes, state, finding.offsets.as_ref().map(Offsets::from)))
}

/// The byte range of the records in `offsets`. For damaged records, the range is the gap between
/// their intact neighbours.
fn holding(offsets: &Range<u64>, scan: Option<&Outcome>, base: Option<u64>, length: u64) -> Range<u64> {
    let (Some(scan), Some(base)) = (scan, base) else { return 0..length };
    let before = scan.runs.iter().rfind(|run| offset(base, run.ordinals.end) <= offsets.start);
    let after = scan.runs.iter().find(|run| offset(base, run.ordinals.start) >= offsets.end);
    let start = before.map_or(FIRST_FRAME, |run| run.positions.end);
    let end = after.map(|run| run.positions.start).or(scan.tail.as_ref().map(|tail| tail.end));
    let end = end.or(scan.runs.last().map(|run| run.positions.end)).unwrap_or(length);
    start..end.max(start.saturating_add(16))
}

/// Converts layers to spans that do not overlap. Where layers overlap, the span gets the worst of
/// their states.
fn flatten(length: u64, mut layers: Vec<Layer>) -> Vec<Span> {
    layers.retain_mut(|(bytes, ..)| {
        bytes.end = bytes.end.min(length);
        bytes.start < bytes.end
    });
    let mut edges: Vec<u64> = layers.iter().flat_map(|(bytes, ..)| [bytes.start, bytes.end]).collect();
    edges.extend([0, length]);
    edges.sort_unstable();
    edges.dedup();
    layers.sort_by_key(|(bytes, ..)| bytes.start);
    // A heap of the layers that start at or before the current position. The layer with the worst
    // state is on top. Layers that have ended are removed lazily, when they reach the top.
    let mut open: std::collections::BinaryHeap<(State, u64, usize)> = std::collections::BinaryHeap::new();
    let mut coming = layers.iter().enumerate().peekable();
    let mut spans: Vec<Span> = Vec::new();
    for (start, end) in edges.iter().zip(edges.iter().skip(1)) {
        while let Some((place, (bytes, state, _))) = coming.next_if(|(_, (bytes, ..))| bytes.start <= *start)
        {
            open.push((*state, bytes.end, place));
        }
        while open.peek().is_some_and(|(_, ended, _)| ended <= start) {
            open.pop();
        }
        let top = open.peek().and_then(|(_, _, place)| layers.get(*place));
        let (state, offsets) =
            top.map_or((State::Preallocated, None), |(_, state, offsets)| (*state, *offsets));
        match spans.last_mut() {
            Some(last) if last.state == state && last.offsets == offsets => last.end = *end,
            _ => spans.push(Span { start: *start, end: *end, state, offsets }),
        }
    }
    bounded(spans)
}

fn bounded(spans: Vec<Span>) -> Vec<Span> {
    if spans.len() <= MOST_SPANS {
        return spans;
    }
    let together = spans.len().div_ceil(MOST_SPANS);
    let joined = spans.chunks(together).filter_map(|group| {
        let (first, last) = (group.first()?, group.last()?);
        let start = group.iter().filter_map(|span| span.offsets).map(|offsets| offsets.start).min();
        let end = group.iter().filter_map(|span| span.offsets).map(|offsets| offsets.end).max();
        Some(Span {
            start: first.start,
            end: last.end,
            state: group.iter().map(|span| span.state).max()?,
            offsets: start.zip(end).map(|(start, end)| Offsets { start, end }),
        })
    });
    joined.collect()
}

/// Divides the bar into cells. `bytes` is the size of one cell. Returns the worst state in each
/// cell.
pub(crate) fn cells(bar: &Bar, bytes: u64) -> Vec<State> {
    let bytes = bytes.max(1);
    let count = usize::try_from(bar.length.div_ceil(bytes)).unwrap_or(0);
    let mut cells = vec![State::Preallocated; count];
    for span in &bar.spans {
        let first = usize::try_from(span.start / bytes).unwrap_or(count);
        let last = usize::try_from(span.end.div_ceil(bytes)).unwrap_or(count);
        for cell in cells.iter_mut().take(last).skip(first) {
            *cell = (*cell).max(span.state);
        }
    }
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(spans: Vec<Span>, length: u64) -> Bar {
        Bar {
            segment: 1,
            file: names::store(1),
            kind: "complete",
            origin: None,
            created_millis: None,
            offsets: None,
            file_bytes: Some(length),
            length,
            sealed_at: None,
            worst: State::Clean,
            spans,
            findings: Vec::new(),
        }
    }

    #[test]
    fn one_bad_byte_in_64_mebibytes_is_visible() {
        let length = 64 << 20;
        let at = 33_333_333;
        let layers = vec![(0..length, State::Clean, None), (at..at + 1, State::Damaged, None)];
        let spans = flatten(length, layers);
        assert_eq!(spans.len(), 3, "{spans:?}");
        let cells = cells(&bar(spans, length), length.div_ceil(60));
        assert_eq!(cells.len(), 60);
        assert_eq!(cells.iter().filter(|cell| **cell == State::Damaged).count(), 1);
    }

    #[test]
    fn spans_cover_the_bar_and_show_the_worst_state() {
        let layers = vec![
            (0..512, State::Clean, None),
            (100..300, State::Torn, None),
            (200..1000, State::Damaged, None),
            (900..2000, State::Clean, None),
            (5000..9000, State::Clean, None),
        ];
        let spans = flatten(4096, layers);
        let told: Vec<_> = spans.iter().map(|span| (span.start, span.end, span.state)).collect();
        let wanted = [
            (0, 100, State::Clean),
            (100, 200, State::Torn),
            (200, 1000, State::Damaged),
            (1000, 2000, State::Clean),
            (2000, 4096, State::Preallocated),
        ];
        assert_eq!(told, wanted);
    }

    #[test]
    fn excess_spans_are_merged_and_keep_the_worst_state() {
        let layers = (0..10_000u64).map(|n| {
            let state = if n == 5000 { State::Damaged } else { State::Clean };
            (n * 16..n * 16 + 8, state, None)
        });
        let spans = flatten(160_000, layers.collect());
        assert!(spans.len() <= MOST_SPANS, "{}", spans.len());
        assert_eq!(spans.iter().filter(|span| span.state == State::Damaged).count(), 1);
        assert_eq!((spans[0].start, spans.last().unwrap().end), (0, 160_000));
        assert!(spans.windows(2).all(|pair| pair[0].end == pair[1].start));
    }
}
