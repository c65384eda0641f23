//! The copy of a shared queue's settings that each checkpoint has, for the day when its MANIFEST is lost. All
//! functions are pure.
//!
//! Invariant: the queue follows the settings of a copy exactly as it followed the original ones.

use std::time::Duration;

use crate::queue::settings::{Backoff, Given, Settings, WhenFull, millis};
use crate::queue::stored::record::SettingsCopy;

const WHEN_FULL: [Option<WhenFull>; 4] =
    [None, Some(WhenFull::Wait(Duration::MAX)), Some(WhenFull::Refuse), Some(WhenFull::DropOldest)];

/// Returns `None` if no option was given.
pub(super) fn of(settings: &Settings, revision: u64) -> Option<SettingsCopy> {
    let copy = SettingsCopy {
        revision,
        max_bytes: settings.max_bytes.unwrap_or(0),
        when_full: match settings.when_full {
            None => 0,
            Some(WhenFull::Wait(_)) => 1,
            Some(WhenFull::Refuse) => 2,
            Some(WhenFull::DropOldest) => 3,
        },
        max_attempts: settings.max_attempts.unwrap_or(0),
        pauses_millis: settings.backoff.map_or(0, |it| millis(it.first) | millis(it.longest) << 32),
        time_limit_millis: settings.time_limit.map_or(0, millis),
    };
    (*settings != Settings::default()).then_some(copy)
}

/// Returns the revision and the settings, unless those are invalid. The checkpoint has `max_tracked_jobs`.
pub(super) fn read(copy: &SettingsCopy, max_tracked_jobs: Option<u64>) -> Option<(u64, Settings)> {
    let given = |number: u64| Some(number).filter(|number| *number > 0);
    let backoff = |pauses: u64| Backoff {
        first: Duration::from_millis(pauses & 0xFFFF_FFFF),
        longest: Duration::from_millis(pauses >> 32),
    };
    let settings = Settings {
        max_bytes: given(copy.max_bytes),
        when_full: *WHEN_FULL.get(copy.when_full as usize)?,
        max_attempts: Some(copy.max_attempts).filter(|attempts| *attempts > 0),
        backoff: given(copy.pauses_millis).map(backoff),
        time_limit: given(copy.time_limit_millis).map(Duration::from_millis),
        max_tracked_jobs,
    };
    settings.check().is_ok().then(|| (copy.revision, Given::default().over(settings)))
}
