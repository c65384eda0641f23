//! Which entries and bases of each log the archive has. All is pure.
//!
//! Invariant: a log can be restored only from a base and all entries after it, within one stream.

use std::collections::BTreeMap;
use std::ops::Range;

use super::pieces::Wanted;
use crate::archive::bucket::Name;
use crate::archive::journal::Piece;

#[derive(Debug, Clone)]
pub(super) struct Base {
    name: Name,
    pub(super) piece: Piece,
    place: Range<u64>,
}

impl Base {
    pub(super) fn wanted(&self) -> Wanted {
        Wanted(self.name, vec![(self.piece.clone(), self.place.clone())])
    }

    /// The base of a log that was never purged lacks nothing.
    fn serves(&self, end: u64) -> bool {
        self.piece.first == 0 || self.piece.end.max(self.piece.first) <= end
    }
}

/// How to restore one log.
#[derive(Debug, Clone)]
pub(super) struct RestorePlan {
    pub(super) base: Base,
    pub(super) end: u64,
}

#[derive(Debug, Default)]
pub(super) struct Stream {
    bases: Vec<Base>,
    /// Only damage makes more than one.
    ranges: Vec<Range<u64>>,
    /// The highest end of its pieces, with the lost ones.
    listed_end: u64,
}

impl Stream {
    /// The index after the entries that follow the base without a hole.
    fn reach(&self, base: &Base) -> u64 {
        let first = base.piece.first;
        self.ranges.iter().find(|range| range.contains(&first)).map_or(first, |range| range.end)
    }

    pub(super) fn has(&self, end: u64) -> bool {
        let newest = self.bases.partition_point(|base| base.serves(end)).checked_sub(1);
        newest.and_then(|place| self.bases.get(place)).is_some_and(|base| self.reach(base) >= end)
    }

    /// The plan that comes nearest to `end`.
    pub(super) fn plan(&self, end: u64) -> Option<RestorePlan> {
        let all = self.bases.iter().map(|base| (base, self.reach(base).min(end)));
        let (base, end) =
            all.filter(|(base, end)| base.serves(*end) && *end > 0).max_by_key(|(_, end)| *end)?;
        Some(RestorePlan { base: base.clone(), end })
    }
}

/// The streams of each log, by their numbers.
#[derive(Debug, Default)]
pub(super) struct Coverage(BTreeMap<String, BTreeMap<u64, Stream>>);

impl Coverage {
    pub(super) fn add(&mut self, name: Name, piece: &Piece, place: Range<u64>, is_usable: bool) {
        let stream = self.0.entry(piece.key.clone()).or_default().entry(piece.stream).or_default();
        stream.listed_end = stream.listed_end.max(piece.end);
        match stream.ranges.last_mut() {
            _ if !is_usable => {}
            _ if piece.is_base => stream.bases.push(Base { name, piece: piece.clone(), place }),
            Some(last) if last.end == piece.first => last.end = piece.end,
            _ => stream.ranges.push(piece.first..piece.end),
        }
    }

    /// Notes that the log may have had a stream of which nothing is known.
    pub(super) fn add_unknown(&mut self, key: &str) {
        self.0.entry(key.to_string()).or_default().entry(0).or_default();
    }

    /// For a log that is not whole: the plan that comes nearest to `end`, from any stream up to this journal.
    pub(super) fn furthest(&self, key: &str, journal: u64, end: u64) -> Option<RestorePlan> {
        let streams = self.0.get(key)?.range(..=journal).map(|(_, stream)| stream);
        let streams = streams.chain(self.stream(key, journal));
        streams.filter_map(|stream| stream.plan(end)).max_by_key(|plan| plan.end)
    }

    /// The index after the last entry that any journal lists for the newest stream of the log.
    pub(super) fn highest(&self, key: &str) -> u64 {
        self.stream(key, u64::MAX).map_or(0, |stream| stream.listed_end)
    }

    pub(super) fn begins_stream(&self, key: &str, journal: u64) -> bool {
        self.0.get(key).is_some_and(|streams| streams.contains_key(&journal))
    }

    /// The stream that the moments of a journal mean.
    pub(super) fn stream(&self, key: &str, journal: u64) -> Option<&Stream> {
        let streams = self.0.get(key)?;
        streams.range(..=journal).next_back().or(streams.first_key_value()).map(|(_, stream)| stream)
    }

    /// For each journal, the logs that mean another stream from there on.
    pub(super) fn restarts(&self) -> BTreeMap<u64, Vec<&String>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for (key, streams) in &self.0 {
            streams.keys().skip(1).for_each(|number| all.entry(*number).or_default().push(key));
        }
        all
    }

    /// For each stream, its first base with all entries that follow.
    pub(super) fn longest(&self) -> Vec<RestorePlan> {
        let plan = |stream: &Stream| {
            stream.bases.first().map(|base| RestorePlan { base: base.clone(), end: stream.reach(base) })
        };
        self.0.values().flat_map(BTreeMap::values).filter_map(plan).collect()
    }
}
