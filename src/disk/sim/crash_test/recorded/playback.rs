//! Walks through a recording, and gives the crashes that are possible at each of its points.
//!
//! Invariant: a position means the same moment in each model, and the same arguments give the same states.

use super::player::{Event, Player};
use super::tree::{TreeEntry, tree};
use crate::disk::sim::change::Change;
use crate::disk::sim::crash_test::cuts::Span;
use crate::disk::sim::crash_test::explanation::weight;
use crate::disk::sim::crash_test::files::Paths;
use crate::disk::sim::crash_test::history::{self, Ending};
use crate::disk::sim::crash_test::point::{Choice, Place, Point, Promised, Write, fates};
use crate::disk::sim::loss::Keep;
use crate::disk::sim::{Capabilities, Loss, SimDisk};

/// Which crashes are possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Model {
    /// Only a sync promises anything.
    Strict,
    /// ext4 with its default options.
    Ext4,
    /// There is no power cut.
    Kills,
}

impl Model {
    fn capabilities(self) -> Capabilities {
        let is_ext4 = self == Model::Ext4;
        // A lost append can still leave zeros, because ext4 can log a new length before it writes the bytes.
        Capabilities {
            directory_operations_in_order: is_ext4,
            file_sync_persists_entry: is_ext4,
            replacement_persists_data: is_ext4,
            ..Capabilities::default()
        }
    }
}

/// A recording whose first events have been played.
#[derive(Debug)]
pub struct Playback<'a> {
    events: &'a [Event],
    model: Model,
    seed: u64,
    player: Player,
    position: usize,
    promises: usize,
    /// Each pending change, with the position of its event.
    origins: Vec<(Change, usize)>,
}

impl<'a> Playback<'a> {
    pub(super) fn new(start: &SimDisk, events: &'a [Event], model: Model, seed: u64) -> Playback<'a> {
        let disk = start.fork();
        disk.state().medium.capabilities = model.capabilities();
        let player = Player::new(disk);
        Playback { events, model, seed, player, position: 0, promises: 0, origins: Vec::new() }
    }

    /// The point before the event at `position`, or after the last one. No earlier call may have gone further.
    pub fn before(&mut self, position: usize) -> CrashPoint {
        self.advance_to(position);
        self.point(Place::BeforeStep)
    }

    /// The point inside the event at `position`, if that writes to a file that a crash can leave.
    pub fn inside(&mut self, position: usize) -> Option<CrashPoint> {
        self.advance_to(position);
        let Event::Write { file, position, bytes, .. } = self.events.get(position)? else { return None };
        let state = self.player.disk.state();
        let file = file.file_in(&state.medium)?;
        let span = Span {
            position: *position,
            length: bytes.len() as u64,
            file_length: state.medium.length(file).ok()?,
            sector: state.medium.sector(),
            is_copy: false,
        };
        drop(state);
        let write = Write { file, bytes: bytes.as_slice().into(), span, is_replayed: false };
        Some(self.point(Place::InsideStep(write)))
    }

    fn advance_to(&mut self, position: usize) {
        assert!(self.position <= position, "a playback cannot go back");
        for event in self.events.iter().take(position).skip(self.position) {
            let earlier = self.player.disk.pending();
            // The recording has accepted each event, and the model changes only what is durable.
            drop(self.player.play(event));
            let pending = &self.player.disk.state().medium.pending;
            if let Some(added) = pending.get(earlier..) {
                self.origins.extend(added.iter().map(|change| (change.clone(), self.position)));
            } else {
                self.origins = pending.iter().cloned().zip(positions_of(pending, &self.origins)).collect();
            }
            self.promises += usize::from(matches!(event, Event::Promise));
            self.position += 1;
        }
    }

    fn point(&self, place: Place) -> CrashPoint {
        let number = 2 * self.position as u64 + u64::from(matches!(place, Place::InsideStep(_)));
        let disk = self.player.disk.state().fork_for_point(self.seed, number);
        let origins = positions_of(&disk.state().medium.pending, &self.origins);
        let promised = Promised { count: self.promises, digest: 0 };
        CrashPoint {
            point: Point { number, place, steps: self.position, promised, disk },
            choice: Choice { seed: self.seed, round: 0, has_power_cuts: self.model != Model::Kills },
            origins,
        }
    }
}

/// `pending` has some of the changes of `origins`, in the same order. Of equal ones, a sync takes the older.
fn positions_of(pending: &[Change], origins: &[(Change, usize)]) -> Vec<usize> {
    let mut origins = origins.iter().rev();
    let position_of =
        |change| origins.find(|(other, _)| other == change).map_or(0, |(_, position)| *position);
    let mut positions: Vec<usize> = pending.iter().rev().map(position_of).collect();
    positions.reverse();
    positions
}

/// One way to crash at a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Crash(history::Crash);

impl Crash {
    /// Otherwise, it is a power cut.
    pub fn is_kill(self) -> bool {
        self.0.ending == Ending::Kill
    }

    /// Inside a write, how many of its bytes have arrived.
    pub const fn cut(self) -> Option<u64> {
        self.0.cut
    }
}

/// An unsynced change that a crash takes, or a part of one.
#[derive(Debug, Clone)]
pub struct Lost {
    /// The position of its event.
    pub position: usize,
    /// The name that its file has in the moment of the crash. The bytes of a deleted file have none.
    pub path: Option<String>,
    /// What is lost.
    pub kind: LostKind,
}

/// What a power cut can take.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LostKind {
    /// A new name.
    Creation,
    /// A rename.
    Rename,
    /// The removal of a name.
    Removal,
    /// A write, or some of its sectors.
    Write,
    /// A change of the length.
    Length,
    /// The new length of a truncation, but not the zeros after it.
    TornTruncation,
}

/// A moment at which the program can crash.
#[derive(Debug)]
pub struct CrashPoint {
    point: Point,
    choice: Choice,
    /// The position of the event of each pending change.
    origins: Vec<usize>,
}

impl CrashPoint {
    /// The number of events that have ended.
    pub const fn position(&self) -> usize {
        self.point.steps
    }

    /// The number of promises so far.
    pub const fn promises(&self) -> usize {
        self.point.promised.count
    }

    /// Each way to crash here. Between two events, round 0 begins with the kill and the loss of all unsynced
    /// changes. Each further round has other cuts, and other random losses.
    pub fn crashes(&self, round: u64) -> impl Iterator<Item = Crash> {
        self.point.crashes(Choice { round, ..self.choice }).map(Crash)
    }

    /// The crash that loses most.
    pub const fn worst_crash(&self) -> Crash {
        let ending = if self.choice.has_power_cuts { Ending::PowerCut(Loss::LoseAll) } else { Ending::Kill };
        Crash(history::Crash { point: self.point.number, cut: None, ending })
    }

    /// The files that `crash` leaves.
    pub fn tree(&self, crash: Crash) -> Vec<TreeEntry> {
        tree(&self.point.crash(crash.0))
    }

    /// The files that the program sees in the moment of `crash`.
    pub fn tree_before_losses(&self, crash: Crash) -> Vec<TreeEntry> {
        tree(&self.point.stop(crash.0))
    }

    /// How hard it is to understand what `crash` does.
    pub fn weight(&self, crash: Crash) -> usize {
        weight(&self.point, crash.0)
    }

    /// What `crash` takes, the oldest change first.
    pub fn lost(&self, crash: Crash) -> Vec<Lost> {
        let disk = self.point.stop(crash.0);
        let paths = Paths::of(&disk);
        let fates = fates(&disk, crash.0.ending);
        let pending = &disk.state().medium.pending;
        let describe = |(index, (change, keep)): (usize, (&Change, Keep))| {
            let kind = match (change, keep) {
                (_, Keep::Whole) => return None,
                (_, Keep::ZeroedTail) => LostKind::TornTruncation,
                (Change::Write { .. }, _) => LostKind::Write,
                (Change::SetLength { .. } | Change::Reserve { .. }, _) => LostKind::Length,
                (Change::Create { .. }, _) => LostKind::Creation,
                (Change::Rename { .. }, _) => LostKind::Rename,
                (Change::Remove { .. }, _) => LostKind::Removal,
            };
            // Only the write that the crash has interrupted is newer than the point.
            let position = self.origins.get(index).copied().unwrap_or(self.position());
            Some(Lost { position, path: paths.of_change(change), kind })
        };
        pending.iter().zip(fates).enumerate().filter_map(describe).collect()
    }
}
