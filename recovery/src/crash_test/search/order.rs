//! Decides in which order the states of a recording are tried: the likely failures first.
//!
//! Stages take turns that grow, so a small budget gets a sample of each, spread over the whole recording.
//! Invariant: the order depends only on the recording, the model and the seed. Without an end by the caller,
//! it has each crash of each point.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use stonelog::internals::recorded::{Crash, CrashPoint, Event, Model, Playback, Recording};

/// The tasks of the first turn of the first stage.
const FIRST_TURN: usize = 16;
/// Each turn plays the recording again. But it goes from early to late, so its end must not be far away.
const LONGEST_TURN: usize = 1024;
/// A point's first crashes: the kill, and the loss of all unsynced changes.
const PLAIN_CRASHES: usize = 2;
/// The crashes of each further task at a point.
const FURTHER_CRASHES: usize = 8;
/// After this many rounds of random losses without a new state, there are no more.
const IDLE_ROUNDS: u64 = 16;
const MOST_RANDOM_CRASHES: u64 = 30_000;

/// How far a search has come.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::crash_test) struct Coverage {
    /// Whether it has tried each crash point with each loss that is not random.
    pub(in crate::crash_test) is_complete: bool,
    pub(in crate::crash_test) points_tried: usize,
    pub(in crate::crash_test) points: usize,
}

/// Names a crash point by the position of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Moment {
    pub(super) position: usize,
    pub(super) is_inside: bool,
}

impl Moment {
    pub(super) fn point(self, playback: &mut Playback<'_>) -> CrashPoint {
        let inside = self.is_inside.then(|| playback.inside(self.position)).flatten();
        inside.unwrap_or_else(|| playback.before(self.position))
    }
}

/// A call that changes the disk.
pub(super) const fn is_step(event: &Event) -> bool {
    event.is_change() || matches!(event, Event::EndSync { .. })
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// Right after a promise, at the start, or at the end.
    Promised,
    BeforeSync,
    Other,
}

#[derive(Clone, Copy)]
enum Crashes {
    Worst,
    Plain,
    /// The next ones after so many.
    After(usize),
}

struct Stage {
    /// Its turns have only this fraction of the tasks of the first stage.
    divisor: usize,
    tasks: VecDeque<(Moment, Crashes)>,
}

/// Gets each crash, and returns whether its state is new. An error ends the search.
pub(super) type Visit<'a, E> = &'a mut dyn FnMut(&Rc<CrashPoint>, Crash) -> Result<bool, E>;

pub(super) struct Order<'a> {
    recording: &'a Recording,
    model: Model,
    seed: u64,
    /// In a random order.
    moments: Vec<(Moment, Kind)>,
    tried: BTreeSet<Moment>,
    is_complete: bool,
}

impl<'a> Order<'a> {
    pub(super) fn new(recording: &'a Recording, model: Model, seed: u64) -> Order<'a> {
        let mut moments = moments(recording.events());
        let first_promised = moments.iter().find(|(_, kind)| *kind == Kind::Promised).copied();
        // A check that fails on the starting state must never pass, however small the budget is.
        if let Some((_, kind)) = moments.first_mut() {
            *kind = Kind::Promised;
        }
        let edges = [moments.first().copied(), first_promised, moments.last().copied()];
        moments.sort_by_cached_key(|item| {
            let mut hasher = DefaultHasher::new();
            (seed, item.0).hash(&mut hasher);
            (!edges.contains(&Some(*item)), hasher.finish())
        });
        Order { recording, model, seed, moments, tried: BTreeSet::new(), is_complete: false }
    }

    pub(super) fn coverage(&self) -> Coverage {
        Coverage { is_complete: self.is_complete, points_tried: self.tried.len(), points: self.moments.len() }
    }

    pub(super) fn visit_all<E>(&mut self, visit: Visit<'_, E>) -> Result<(), E> {
        let mut stages = self.stages();
        let mut turn = FIRST_TURN;
        while stages.iter().any(|stage| !stage.tasks.is_empty()) {
            for stage in &mut stages {
                self.take_turn(stage, turn, visit)?;
            }
            turn = LONGEST_TURN.min(2 * turn);
        }
        self.is_complete = true;
        self.visit_random_losses(visit)
    }

    fn stages(&self) -> [Stage; 5] {
        let stage = |divisor, kinds: &[Kind], crashes| {
            let moments = self.moments.iter().filter(|(_, kind)| kinds.contains(kind));
            Stage { divisor, tasks: moments.map(|(moment, _)| (*moment, crashes)).collect() }
        };
        let likely = [Kind::Promised, Kind::BeforeSync];
        [
            stage(1, &[Kind::Promised], Crashes::Worst),
            stage(2, &likely, Crashes::Plain),
            stage(8, &likely, Crashes::After(PLAIN_CRASHES)),
            stage(4, &[Kind::Other], Crashes::Plain),
            stage(16, &[Kind::Other], Crashes::After(PLAIN_CRASHES)),
        ]
    }

    fn take_turn<E>(&mut self, stage: &mut Stage, turn: usize, visit: Visit<'_, E>) -> Result<(), E> {
        let count = stage.tasks.len().min(turn / stage.divisor);
        let mut tasks: Vec<_> = stage.tasks.drain(..count).collect();
        tasks.sort_by_key(|(moment, _)| *moment);
        let mut playback = self.recording.play(self.model, self.seed);
        for (moment, which) in tasks {
            let point = Rc::new(moment.point(&mut playback));
            let crashes: Vec<Crash> = match which {
                Crashes::Worst => vec![point.worst_crash()],
                Crashes::Plain => point.crashes(0).take(PLAIN_CRASHES).collect(),
                Crashes::After(done) => point.crashes(0).skip(done).take(FURTHER_CRASHES).collect(),
            };
            if let (Crashes::After(done), FURTHER_CRASHES) = (which, crashes.len()) {
                stage.tasks.push_back((moment, Crashes::After(done + FURTHER_CRASHES)));
            }
            for crash in crashes {
                visit(&point, crash)?;
            }
            self.tried.insert(moment);
        }
        Ok(())
    }

    fn visit_random_losses<E>(&self, visit: Visit<'_, E>) -> Result<(), E> {
        let mut visits = 0;
        let mut last_fruitful = 0;
        for round in 1.. {
            if round > last_fruitful + IDLE_ROUNDS || visits >= MOST_RANDOM_CRASHES {
                break;
            }
            let mut playback = self.recording.play(self.model, self.seed);
            for moment in &self.tried {
                let point = Rc::new(moment.point(&mut playback));
                for crash in point.crashes(round) {
                    visits += 1;
                    if visit(&point, crash)? {
                        last_fruitful = round;
                    }
                }
            }
        }
        Ok(())
    }
}

/// The points before each step and each promise, inside each write, and at the end.
fn moments(events: &[Event]) -> Vec<(Moment, Kind)> {
    let mut moments = Vec::new();
    let mut follows_promise = false;
    for (position, event) in events.iter().enumerate() {
        let kind = match event {
            // The point after the next promise has the same files, and must keep more.
            Event::Promise => Kind::Other,
            _ if !is_step(event) => continue,
            _ if follows_promise => Kind::Promised,
            Event::EndSync { .. } => Kind::BeforeSync,
            _ => Kind::Other,
        };
        moments.push((Moment { position, is_inside: false }, kind));
        if matches!(event, Event::Write { .. }) {
            moments.push((Moment { position, is_inside: true }, Kind::Other));
        }
        follows_promise = matches!(event, Event::Promise);
    }
    moments.push((Moment { position: events.len(), is_inside: false }, Kind::Promised));
    moments
}
