//! Logs the queue's warnings, and keeps them for the clients of a shared queue.
//!
//! Invariant: a warning of a lasting state comes at most once a minute.

use std::collections::BTreeMap;
use std::path::Path;

use crate::error::Error;
use crate::log::Log;

const PAUSE_MILLIS: u64 = 60_000;
const MOST_FOR_CLIENTS: usize = 100;

/// Logs a message. A shared queue also keeps it for a client, because the owner's program may make no calls.
macro_rules! report {
    ($warnings:expr, $level:ident $(, $field:ident = $value:expr)*; $message:literal) => {{
        tracing::$level!(directory = %$warnings.directory().display(), $($field = $value,)* $message);
        let text = format!(concat!("{}" $(, " ", stringify!($field), "={:?}")*), $message $(, $value)*);
        $warnings.keep(text);
    }};
}
pub(super) use report;

/// A lasting state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Upkeep,
    Drops,
    Pushes,
    Takes,
    Holds,
}

pub(super) struct Warnings {
    log: Log,
    for_clients: Vec<String>,
    last_millis: BTreeMap<Topic, u64>,
}

impl Warnings {
    pub(super) fn new(log: Log) -> Warnings {
        Warnings { log, for_clients: Vec::new(), last_millis: BTreeMap::new() }
    }

    pub(super) fn directory(&self) -> &Path {
        self.log.directory()
    }

    pub(super) fn keep(&mut self, text: String) {
        if self.for_clients.len() < MOST_FOR_CLIENTS {
            self.for_clients.push(text);
        }
    }

    pub(super) fn take(&mut self) -> Vec<String> {
        std::mem::take(&mut self.for_clients)
    }

    /// Begins the topic's next pause, if the last one is over. The clock can also go back.
    pub(super) fn begin_pause(&mut self, topic: Topic) -> bool {
        let now_millis = self.log.outer_disk().now_millis();
        let is_over =
            self.last_millis.get(&topic).is_none_or(|last| last.abs_diff(now_millis) >= PAUSE_MILLIS);
        if is_over {
            self.last_millis.insert(topic, now_millis);
        }
        is_over
    }

    pub(super) fn failed_upkeep(&mut self, work: &'static str, error: &Error) {
        if let Ok(engine) = self.log.engine() {
            engine.upkeep_failed(work, error);
        }
        if self.begin_pause(Topic::Upkeep) {
            self.keep(format!("{work} has failed: {error}"));
        }
    }
}
