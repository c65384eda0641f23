//! Follows the wanted logs as one topic, which can be deleted and created again. All is pure.
//!
//! Invariant: a life ends with the first moment that has none of its logs. They go one by one.

use std::collections::{BTreeMap, BTreeSet};

use super::choice::{Label, MomentNumber};
use crate::archive::journal::{Mark, Moment};
use crate::format::names::split;

/// What the moments have said about one log.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LastSeen {
    /// The highest of its marks.
    pub(super) end: u64,
    /// Set while no majority confirms its end.
    pub(super) unsure: Option<Unsure>,
    /// The first moment without it.
    pub(super) removed: Option<MomentNumber>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Unsure {
    /// When the last moment began in which a majority did.
    pub(super) since_millis: u64,
    /// When the last moment began that had the log. It counts only after its deletion.
    pub(super) until_millis: u64,
}

/// The time from the creation of a topic to its deletion.
#[derive(Debug, Clone, Default)]
pub struct Life {
    /// Its first and its last whole moment.
    pub span: Option<(Label, Label)>,
    /// Whether a later moment has none of its logs.
    pub is_deleted: bool,
    /// By the keys.
    pub(super) logs: BTreeMap<String, LastSeen>,
    present: BTreeSet<String>,
}

impl Life {
    /// Those of all logs that it has had.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.logs.keys().map(String::as_str)
    }

    /// Whether a topic of this name was deleted before.
    pub fn is_successor(&self) -> bool {
        self.keys().any(|key| split(key).1 > 0)
    }
}

#[derive(Debug, Default)]
pub(super) struct Lives {
    pub(super) all: Vec<Life>,
    /// When the last moment began.
    begun_millis: Option<u64>,
}

impl Lives {
    fn current(&mut self) -> Option<&mut Life> {
        self.all.last_mut().filter(|life| !life.is_deleted)
    }

    /// `changes` has only those of the wanted logs.
    pub(super) fn follow(
        &mut self,
        number: MomentNumber,
        moment: &Moment,
        changes: &[(&String, Option<Mark>)],
    ) {
        let before = self.begun_millis.replace(moment.begun_millis).unwrap_or(moment.begun_millis);
        // The removals come first, because one moment can end a life and begin the next.
        for (key, _) in changes.iter().filter(|(_, mark)| mark.is_none()) {
            let Some(life) = self.current() else { break };
            life.present.remove(*key);
            life.is_deleted = life.present.is_empty();
            let Some(seen) = life.logs.get_mut(*key) else { continue };
            seen.removed = Some(number);
            if let Some(unsure) = &mut seen.unsure {
                unsure.until_millis = before;
            }
        }
        for (key, mark) in changes {
            let Some(mark) = mark else { continue };
            if self.current().is_none() {
                self.all.push(Life::default());
            }
            let Some(life) = self.current() else { continue };
            life.present.insert((*key).clone());
            let seen = life.logs.entry((*key).clone()).or_default();
            seen.end = seen.end.max(mark.end);
            let from_now = Unsure { since_millis: before, until_millis: before };
            seen.unsure = if mark.is_sure { None } else { seen.unsure.or(Some(from_now)) };
        }
    }

    /// The last moment was whole.
    pub(super) fn note_whole(&mut self, label: Label) {
        if let Some(life) = self.current() {
            let first = life.span.map_or(label, |(first, _)| first);
            life.span = Some((first, label));
        }
    }
}
