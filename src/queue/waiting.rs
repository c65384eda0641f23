//! Runs each command of a queue, shared or not, and keeps those that wait for a job or for room.
//!
//! It knows no threads and no sockets: a caller names its command with a number, and gets the outcome for it.
//! Invariants: each command gets one outcome. Only the first push of a line is tried, so none overtakes another.

use std::collections::BTreeMap;
use std::time::Duration;

use super::request::{Command, Lack, Reply, Request, full};
use super::writer::{Applied, Origin, Tried, Writer};
use crate::error::{QueueLimit, Result};
use crate::sharing::Needs;
use crate::support::mutant::{self, Mutant};

/// A take that waits for the end of a delay tries again after this long, because the clock can jump.
const LONGEST_SLEEP: Duration = Duration::from_secs(10);

/// What a command waits for. A push holds up only those that need the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    Job,
    Room(Lack),
}

impl Line {
    fn is_allowed(self, writer: &Writer) -> bool {
        self == Line::Job || writer.settings().patience().is_some()
    }

    /// The outcome of a command that waits no longer.
    fn refusal(self, writer: &Writer) -> Result<Applied> {
        match self {
            Line::Job | Line::Room(Lack::Bytes) => Ok(Applied::new(Reply::Nothing, Needs::Nothing)),
            Line::Room(Lack::Tracking) => Err(full(writer.log().directory(), QueueLimit::TrackedJobs)),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    line: Line,
    arrival: u64,
}

pub(super) struct Entry<'a, Id> {
    pub(super) id: Id,
    pub(super) command: Command<'a>,
    pub(super) origin: Origin,
}

pub(super) struct Waiting<Id> {
    entries: BTreeMap<Place, Entry<'static, Id>>,
    places: BTreeMap<Id, Place>,
    arrivals: u64,
    /// The caller takes these after each method.
    pub(super) outcomes: Vec<(Id, Result<Applied>)>,
}

impl<Id: Copy + Ord> Waiting<Id> {
    pub(super) fn new() -> Waiting<Id> {
        Waiting { entries: BTreeMap::new(), places: BTreeMap::new(), arrivals: 0, outcomes: Vec::new() }
    }

    pub(super) fn has(&self, id: Id) -> bool {
        self.places.contains_key(&id)
    }

    pub(super) fn all(&self) -> impl ExactSizeIterator<Item = &Entry<'static, Id>> {
        self.entries.values()
    }

    pub(super) fn takes(&self) -> impl Iterator<Item = &Entry<'static, Id>> {
        self.line(Line::Job, 0).map(|(_, entry)| entry)
    }

    pub(super) fn pushes(&self) -> impl Iterator<Item = &Entry<'static, Id>> {
        self.entries.range(Place { line: Line::Job, arrival: u64::MAX }..).map(|(_, entry)| entry)
    }

    fn line(&self, line: Line, from: u64) -> impl DoubleEndedIterator<Item = (Place, &Entry<'static, Id>)> {
        let places = Place { line, arrival: from }..Place { line, arrival: u64::MAX };
        self.entries.range(places).map(|(place, entry)| (*place, entry))
    }

    /// Runs a new command, or lets it wait.
    pub(super) fn begin(&mut self, writer: &mut Writer, entry: Entry<'_, Id>, may_wait: bool) {
        let Entry { id, command, origin } = entry;
        let line = match self.try_new(writer, &command, origin) {
            Ok(Tried::NoJob | Tried::HeldBack(_)) => Line::Job,
            Ok(Tried::NoRoom(lack)) => Line::Room(lack),
            Ok(Tried::Done(applied)) => return self.outcomes.push((id, Ok(applied))),
            Err(error) => return self.outcomes.push((id, Err(error))),
        };
        if !may_wait || !line.is_allowed(writer) {
            return self.outcomes.push((id, line.refusal(writer)));
        }
        self.arrivals += 1;
        self.insert(
            Place { line, arrival: self.arrivals },
            Entry { id, command: command.into_owned(), origin },
        );
    }

    fn try_new(&mut self, writer: &mut Writer, command: &Command<'_>, origin: Origin) -> Result<Tried> {
        match command {
            Command::Push(push) => {
                self.serve_pushes(writer);
                let needs = |lack| lack == Lack::Bytes || push.options.has_priority_or_key();
                let has_line = |lack| self.line(Line::Room(lack), 0).next().is_some();
                let lack = [Lack::Tracking, Lack::Bytes].into_iter().find(|it| needs(*it) && has_line(*it));
                if let Some(lack) = lack
                    && writer.needs_room(push, origin)?
                {
                    return Ok(Tried::NoRoom(lack));
                }
            }
            Command::Request(Request::Stats) => self.takes().for_each(|take| writer.note_taking(take.origin)),
            Command::Request(_) => {}
        }
        writer.run(command, origin)
    }

    fn insert(&mut self, place: Place, entry: Entry<'static, Id>) {
        let earlier = self.places.insert(entry.id, place);
        debug_assert!(earlier.is_none(), "two waiting commands have the same number");
        self.entries.insert(place, entry);
    }

    fn remove(&mut self, place: Place) -> Option<Entry<'static, Id>> {
        let entry = self.entries.remove(&place)?;
        self.places.remove(&entry.id);
        Some(entry)
    }

    fn finish(&mut self, place: Place, outcome: Result<Applied>) {
        if let Some(entry) = self.remove(place) {
            self.outcomes.push((entry.id, outcome));
        }
    }

    /// Gives a command its outcome now, if it still waits.
    pub(super) fn end_wait(&mut self, writer: &mut Writer, id: Id) {
        let Some(&place) = self.places.get(&id) else { return };
        match self.entries.get(&place) {
            Some(take) if place.line == Line::Job => writer.note_taking(take.origin),
            _ => {
                writer.wakes().pushers |=
                    self.line(place.line, 0).next().is_some_and(|(first, _)| first == place)
            }
        }
        self.finish(place, place.line.refusal(writer));
    }

    /// Runs the waiting commands that can succeed now. Returns when to try again.
    pub(super) fn serve(&mut self, writer: &mut Writer) -> Duration {
        self.serve_pushes(writer);
        let held_back = self.serve_takes(writer);
        if writer.wakes().pushers && self.pushes().next().is_some() {
            return Duration::ZERO;
        }
        if self.takes().next().is_none() {
            return Duration::MAX;
        }
        match writer.time_to_next_delay_end().min(held_back) {
            Duration::MAX => Duration::MAX,
            pause => pause.min(LONGEST_SLEEP),
        }
    }

    fn serve_pushes(&mut self, writer: &mut Writer) {
        if std::mem::take(&mut writer.wakes().pushers) {
            for line in [Lack::Bytes, Lack::Tracking].map(Line::Room) {
                while self.serve_first(writer, line) {}
            }
        }
    }

    /// Returns whether a push has left the line.
    fn serve_first(&mut self, writer: &mut Writer, line: Line) -> bool {
        let mut first = self.line(line, 0).next();
        if mutant::on(Mutant::QueuePushOvertakes) {
            first = self.line(line, 0).next_back();
        }
        let Some((place, first)) = first else { return false };
        match writer.run(&first.command, first.origin) {
            Ok(Tried::Done(applied)) => self.finish(place, Ok(applied)),
            Err(error) => self.finish(place, Err(error)),
            Ok(Tried::NoRoom(lack)) if Line::Room(lack) != line => {
                let line = Line::Room(lack);
                self.remove(place).into_iter().for_each(|entry| self.insert(Place { line, ..place }, entry));
                // The settings may no longer let it wait, and its new line may have had its turn.
                writer.wakes().pushers = true;
            }
            Ok(_) if line.is_allowed(writer) => return false,
            Ok(_) => self.finish(place, line.refusal(writer)),
        }
        true
    }

    /// Returns how long until a take is no longer held back.
    fn serve_takes(&mut self, writer: &mut Writer) -> Duration {
        let mut from = 0;
        let mut held_back = None;
        loop {
            let Some((place, take)) = self.line(Line::Job, from).next() else { break };
            from = place.arrival + 1;
            let will_take =
                matches!(take.command, Command::Request(Request::AwaitJob { will_take: true, .. }));
            let outcome = match writer.run(&take.command, take.origin) {
                Ok(Tried::NoJob | Tried::NoRoom(_)) => break,
                Ok(Tried::HeldBack(time)) => {
                    held_back = Some(time.min(held_back.unwrap_or(time)));
                    continue;
                }
                Ok(Tried::Done(applied)) => Ok(applied),
                Err(error) => Err(error),
            };
            // Its take lets the next one try. So one job does not wake a thousand workers.
            let is_last = will_take && outcome.is_ok();
            self.finish(place, outcome);
            if is_last {
                break;
            }
            // The earlier takes may have waited for the suspect that this one has got.
            held_back = held_back.map(|_| Duration::ZERO);
        }
        held_back.unwrap_or(Duration::MAX)
    }
}
