//! A crash point: a copy of the disk in the middle of a run, and the states that a crash there can leave.
//!
//! Nothing here runs a closure. Invariant: a crash gives the same state as in earlier releases, because users
//! keep its text in their tests. A new way to crash needs a new text.

use std::iter::once;
use std::sync::Arc;

use super::cuts::Span;
use super::history::{Crash, Ending};
use crate::disk::sim::change::Change;
use crate::disk::sim::loss::{Keep, decide, each_loss};
use crate::disk::sim::random::scramble;
use crate::disk::sim::{Loss, SimDisk, State};
use crate::support::mutant::{self, Mutant};

/// The first crashes of each point: a kill, and the loss of all unsynced changes, or of none.
pub(super) const PLAIN_CRASHES: usize = 3;
const RANDOM_LOSSES: u64 = 3;
/// The random losses of each further round.
const FURTHER_LOSSES: u64 = 8;

/// The promises before a point.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Promised {
    pub(super) count: usize,
    pub(super) digest: u64,
}

#[derive(Debug, Clone)]
pub(super) enum Place {
    BeforeStep,
    /// The disk of the point has nothing of this write yet.
    InsideStep(Write),
    BeforePromise,
    End,
}

#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) file: u64,
    pub(super) bytes: Arc<[u8]>,
    pub(super) span: Span,
    /// A replay text of version 0.1.8 names no cut, and means a random byte.
    pub(super) is_replayed: bool,
}

/// Which crashes to choose at a point.
#[derive(Debug, Clone, Copy)]
pub(super) struct Choice {
    pub(super) seed: u64,
    /// Round 0 has the edges. Each further round has other cuts, and other random losses.
    pub(super) round: u64,
    pub(super) has_power_cuts: bool,
}

/// A place where the run can crash.
#[derive(Debug, Clone)]
pub(super) struct Point {
    pub(super) number: u64,
    pub(super) place: Place,
    /// The number of steps that have ended.
    pub(super) steps: usize,
    pub(super) promised: Promised,
    pub(super) disk: SimDisk,
}

impl Point {
    /// Each way to crash here, the simplest first.
    pub(super) fn crashes(&self, choice: Choice) -> Box<dyn Iterator<Item = Crash>> {
        let point = self.number;
        let seed = scramble(choice.seed ^ scramble(point + 1) ^ scramble(choice.round)) % 1_000_000;
        let whole = move |ending| Crash { point, cut: None, ending };
        let pending = self.disk.pending();
        match &self.place {
            Place::InsideStep(write) => {
                let cuts = cuts(write.span, choice, seed).into_iter();
                Box::new(cuts.map(move |(cut, ending)| Crash { point, cut, ending }))
            }
            _ if choice.round > 0 => {
                let count = if choice.has_power_cuts && pending > 0 { FURTHER_LOSSES } else { 0 };
                Box::new((seed..seed + count).map(Loss::Seeded).map(Ending::PowerCut).map(whole))
            }
            _ if !choice.has_power_cuts => Box::new(once(whole(Ending::Kill))),
            // The cache can still hold what a failed sync has lost.
            _ if pending == 0 => {
                Box::new([Ending::Kill, Ending::PowerCut(Loss::LoseAll)].into_iter().map(whole))
            }
            _ => {
                // The newest changes come first, because older points have tried the others.
                let losses = each_loss((0..pending).rev(), seed..seed + RANDOM_LOSSES);
                let mut endings = once(Ending::Kill).chain(losses.map(Ending::PowerCut));
                let mut first: Vec<Ending> = endings.by_ref().take(PLAIN_CRASHES).collect();
                first.extend(self.gaps());
                Box::new(first.into_iter().chain(endings).map(whole))
            }
        }
    }

    /// The tears of the newest write that begin and end next to its first sector or its last.
    fn gaps(&self) -> Vec<Ending> {
        let medium = &self.disk.state().medium;
        let Some(Change::Write { image, .. }) = medium.pending.last() else { return Vec::new() };
        let count = image.chunks(usize::try_from(medium.sector()).unwrap_or(usize::MAX)).len();
        if count < 2 {
            return Vec::new();
        }
        let last = count - 1;
        let mut gaps = vec![(0, 1), (0, last), (0, count), (1, last), (1, count), (last, count)];
        gaps.retain(|(first, end)| first < end);
        gaps.dedup();
        gaps.into_iter().map(|(first, end)| Ending::Gap { first, end }).collect()
    }

    /// Returns the disk in the moment of `crash`, before it has lost anything.
    pub(super) fn stop(&self, crash: Crash) -> SimDisk {
        let disk = self.disk.fork();
        if let Place::InsideStep(write) = &self.place {
            write.begin(&mut disk.state(), crash);
        }
        disk
    }

    /// Returns the disk as the restart finds it.
    pub(super) fn crash(&self, crash: Crash) -> SimDisk {
        let disk = self.stop(crash);
        disk.clear_faults();
        disk.set_capacity(None);
        match crash.ending {
            Ending::Kill if mutant::on(Mutant::CrashTestKillSyncs) => disk.power_loss(Loss::KeepAll),
            Ending::Kill => disk.process_crash(),
            Ending::PowerCut(loss) => disk.power_loss(loss),
            Ending::Gap { first, .. } => {
                let keeps = fates(&disk, crash.ending);
                let mut state = disk.state();
                state.medium.lose_power_keeping(keeps, Loss::TearOne(first));
                state.boot();
            }
        }
        disk
    }
}

/// The crashes inside a write. The next point tries the write together with the loss of other changes.
fn cuts(span: Span, choice: Choice, seed: u64) -> Vec<(Option<u64>, Ending)> {
    let mut kinds = vec![(span.cuts_by_kill(), Ending::Kill)];
    if choice.has_power_cuts {
        kinds.push((span.cuts_by_power_cut(), Ending::PowerCut(Loss::KeepAll)));
        if choice.round > 0 {
            kinds.push((span.cuts_by_power_cut(), Ending::PowerCut(Loss::Seeded(seed))));
        }
    }
    let mut crashes = Vec::new();
    if span.is_copy && choice.round == 0 {
        crashes.extend(kinds.iter().map(|(_, ending)| (None, *ending)));
    }
    for (cuts, ending) in kinds {
        crashes.extend(cuts.of_round(choice.round, seed).into_iter().map(|cut| (Some(cut), ending)));
    }
    crashes
}

impl Write {
    /// Does the part of the write that comes before `crash`.
    fn begin(&self, state: &mut State, crash: Crash) {
        let Write { file, bytes, span, is_replayed } = self;
        let count = match crash.cut {
            Some(cut) if crash.ending == Ending::Kill => span.cuts_by_kill().at_most(cut),
            Some(cut) => span.cuts_by_power_cut().at_most(cut),
            None if span.is_copy => return state.copy_partly(*file, bytes, span.position),
            None if *is_replayed && bytes.len() > 1 => 1 + state.chance.below_length(bytes.len() - 1),
            None => 0,
        };
        // On a full disk, the crash finds fewer bytes, or none.
        drop(state.medium.write(*file, bytes.get(..count).unwrap_or(bytes), span.position));
    }
}

/// What `ending` does to each pending change.
pub(super) fn fates(disk: &SimDisk, ending: Ending) -> Vec<Keep> {
    let medium = &disk.state().medium;
    let loss = if let Ending::PowerCut(loss) = ending { loss } else { Loss::KeepAll };
    let mut fates = decide(loss, &medium.unsynced());
    if let Ending::Gap { first, end } = ending
        && let (Some(Change::Write { .. }), Some(newest)) = (medium.pending.last(), fates.last_mut())
    {
        *newest = Keep::Gap { first, end };
    }
    fates
}
