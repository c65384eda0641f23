//! Lists what is still unsynced at each promise, for a test without a check.
//!
//! Invariant: a program that prints nothing makes its one promise by ending.

use std::collections::BTreeMap;

use stonelog::internals::recorded::{Event, Model};

use super::cause::Cause;
use super::story::shortened;
use crate::cancel::Delay;
use crate::crash_test::names::shown;
use crate::crash_test::recording::Recorded;

/// The work for one promise grows with the unsynced changes, and more would tell nothing new.
pub(in crate::crash_test) const MOST_PROMISES: usize = 1000;

pub(in crate::crash_test) struct Unsynced {
    /// The number and the text of the promise. The program's end has none.
    pub(in crate::crash_test) promise: Option<(usize, String)>,
    /// With the number of changes.
    pub(in crate::crash_test) causes: BTreeMap<Cause, u64>,
}

/// Leaves out the promises at which all is synced.
pub(in crate::crash_test) fn list(recorded: &Recorded, model: Model, signal: &Delay) -> Vec<Unsynced> {
    let events = recorded.recording.events();
    let positions = (0..).zip(events).filter(|(_, event)| matches!(event, Event::Promise)).map(|(at, _)| at);
    let promises = (1..).zip(&recorded.promises).map(|(number, text)| Some((number, shortened(text))));
    let end = recorded.promises.is_empty().then_some((events.len(), None));
    let mut playback = recorded.recording.play(model, 0);
    let at_promise = |(position, promise)| {
        let point = playback.before(position);
        let mut counts = BTreeMap::new();
        // Nobody misses the bytes of a deleted file.
        for (path, kind) in
            point.lost(point.worst_crash()).into_iter().filter_map(|it| Some((it.path?, it.kind)))
        {
            *counts.entry((path, kind)).or_default() += 1;
        }
        let named = counts
            .into_iter()
            .map(|((path, kind), count)| (Cause { file: shown(&path), loss: Some(kind) }, count));
        Unsynced { promise, causes: named.collect() }
    };
    let all = positions.zip(promises).chain(end).take_while(|_| !signal.is_cancelled()).map(at_promise);
    all.filter(|unsynced| !unsynced.causes.is_empty()).take(MOST_PROMISES).collect()
}
