//! Applies archived entries to their bases, as a node would.
//!
//! Invariant: a log gets each entry of its plan once and in order, or the call fails.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use super::coverage::RestorePlan;
use super::index::{Archive, Flaw};
use super::pieces::{Download, Wanted};
use super::point::Point;
use crate::archive::bucket::Name;
use crate::archive::journal::Piece;
use crate::format::entry::Entry;
use crate::format::names::split;
use crate::format::parts::values::Values;
use crate::format::state::State;
use crate::support::io::damaged;

/// The key of a log, and the number of one of its streams.
pub(super) type Stream = (String, u64);

pub(super) fn stream_of(piece: &Piece) -> Stream {
    (piece.key.clone(), piece.stream)
}

/// The state of each stream, and the index at which it must end.
#[derive(Default)]
pub(super) struct Replay(pub(super) BTreeMap<Stream, (State, u64)>);

impl Replay {
    /// Returns the entries that were due.
    fn apply(&mut self, piece: &Piece, content: Bytes) -> Result<Vec<Entry>, String> {
        let mut entries = piece.entries(content).map_err(|error| error.to_string())?;
        let due = self.0.get_mut(&stream_of(piece)).filter(|(state, _)| piece.first <= state.end());
        let Some((state, end)) = due else { return Ok(Vec::new()) };
        entries.retain(|entry| (state.end()..*end).contains(&entry.log_id.index()));
        entries.iter().try_for_each(|entry| state.apply(entry).map(drop)).map(|()| entries)
    }
}

fn decode_base(piece: &Piece, content: Bytes) -> Result<State, String> {
    let state = State::decode(content).map_err(|error| error.to_string())?;
    (state.end() == piece.first).then_some(state).ok_or("a base has another index".to_string())
}

impl Archive {
    pub(super) fn refusal(&self, name: Name) -> io::Error {
        damaged(format!("{} is damaged or missing", self.objects.path(name)))
    }

    fn checked<T>(&self, name: Name, piece: &Piece, result: Result<T, String>) -> io::Result<T> {
        result.map_err(|why| {
            self.note(name, Flaw::Inapplicable(why), Some(piece));
            self.refusal(name)
        })
    }

    /// Leaves out the streams whose bases are damaged.
    pub(super) async fn load_bases(&self, plans: &[RestorePlan]) -> io::Result<Replay> {
        let ends: BTreeMap<_, _> = plans.iter().map(|plan| (stream_of(&plan.base.piece), plan.end)).collect();
        let wanted: Vec<_> = plans.iter().map(|plan| Ok(plan.base.wanted())).collect();
        let (mut replay, mut downloads) = (Replay::default(), self.download(stream::iter(wanted).boxed()));
        while let Some(download) = downloads.try_next().await? {
            for (piece, content) in download.pieces {
                let (stream, state) =
                    (stream_of(&piece), self.checked(download.name, &piece, decode_base(&piece, content)));
                replay.0.extend(state.ok().zip(ends.get(&stream).copied()).map(|both| (stream, both)));
            }
        }
        Ok(replay)
    }

    /// Like [`Archive::load_bases`], but fails at damage.
    pub(super) async fn begin(&self, plans: &[RestorePlan]) -> io::Result<Replay> {
        let replay = self.load_bases(plans).await?;
        let lost = plans.iter().find(|plan| !replay.0.contains_key(&stream_of(&plan.base.piece)));
        lost.map_or(Ok(replay), |plan| Err(self.refusal(plan.base.wanted().0)))
    }

    /// The pieces with entries in these ranges. Fails at damage.
    pub(super) fn entries(
        &self,
        ranges: BTreeMap<Stream, Range<u64>>,
    ) -> BoxStream<'_, io::Result<Download>> {
        let is_wanted = move |piece: &Piece| {
            let overlaps = |range: &Range<u64>| piece.first.max(range.start) < piece.end.min(range.end);
            !piece.is_base && ranges.get(&stream_of(piece)).is_some_and(overlaps)
        };
        let all = self
            .download(self.bundles(u64::MAX).map_ok(move |bundle| Wanted::of(&bundle, &is_wanted)).boxed());
        all.and_then(move |it| async move { if it.is_whole { Ok(it) } else { Err(self.refusal(it.name)) } })
            .boxed()
    }

    /// Brings all states to their ends. `take` gets the key of a log with its next entries.
    pub(super) async fn finish(
        &self,
        replay: &mut Replay,
        take: &mut (dyn FnMut(&str, Vec<Entry>) -> io::Result<()> + Send),
    ) -> io::Result<()> {
        let ranges =
            replay.0.iter().map(|(stream, (state, end))| (stream.clone(), state.end()..*end)).collect();
        let mut downloads = self.entries(ranges);
        while let Some(download) = downloads.try_next().await? {
            for (piece, content) in download.pieces {
                take(&piece.key, self.checked(download.name, &piece, replay.apply(&piece, content))?)?;
            }
        }
        match replay.0.iter().find(|(_, (state, end))| state.end() != *end || state.kept.floor.is_some()) {
            Some(((key, _), _)) => Err(damaged(format!("the archive lacks entries of log {key}"))),
            None => Ok(()),
        }
    }

    /// The states of these logs at the point, by their names. A lost log may have none.
    pub(super) async fn states(
        &self,
        point: &Point,
        names: Vec<&str>,
    ) -> io::Result<BTreeMap<String, State>> {
        let mut plans = Vec::new();
        for name in names {
            match point.logs.get(name) {
                Some(plan) => plans.push(plan.clone()),
                None if point.lost.contains(name) || point.unsure.contains(name) => {}
                None => return Err(damaged(format!("the archive lacks log {name}"))),
            }
        }
        let mut replay = self.begin(&plans).await?;
        self.finish(&mut replay, &mut |_, _| Ok(())).await?;
        Ok(replay.0.into_iter().map(|((key, _), (state, _))| (split(&key).0.to_string(), state)).collect())
    }

    /// The named values of a log at the point.
    ///
    /// # Errors
    /// Fails if the bucket does, and at damage.
    pub async fn values(&self, point: &Point, log: &str) -> io::Result<Values> {
        let states = self.states(point, vec![log]).await?;
        Ok(states.into_values().next().map(|state| state.values).unwrap_or_default())
    }

    /// Whether any of these logs has an offset at the point.
    ///
    /// # Errors
    /// Fails if the bucket does, and at damage.
    pub async fn has_records(&self, point: &Point, names: Vec<&str>) -> io::Result<bool> {
        let states = self.states(point, names).await?;
        Ok(states.values().any(|state| state.first_offset < state.next_offset))
    }

    /// Reads every piece, and applies each stream from its first base on. See [`Archive::damage`] afterwards.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn verify(&self) -> io::Result<()> {
        let mut replay = self.load_bases(&self.coverage().await?.longest()).await?;
        let mut downloads =
            self.download(self.bundles(u64::MAX).map_ok(|bundle| Wanted::of(&bundle, |_| true)).boxed());
        while let Some(download) = downloads.try_next().await? {
            for (piece, content) in download.pieces {
                let used = match piece.is_base {
                    true => decode_base(&piece, content).map(drop),
                    false => replay.apply(&piece, content).map(drop),
                };
                let _ = self.checked(download.name, &piece, used);
            }
        }
        Ok(())
    }
}
