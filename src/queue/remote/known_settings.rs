//! The settings as the clients know them, which bring back those that damage has cost. All functions are pure.
//!
//! Invariant: a client learns only of stored revisions. So if it knows a higher one than its owner has found,
//! damage has undone a change. A lower one means that the client has missed a change.

use std::collections::BTreeSet;

use crate::format::fields::{Decoder, Encoder};
use crate::queue::settings::{Given, Settings};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct KnownSettings {
    /// Later settings have a higher one. It is 0 if no owner has told any.
    pub(super) revision: u64,
    pub(super) settings: Settings,
}

impl KnownSettings {
    pub(super) fn encode(&self) -> Vec<u8> {
        Encoder::default().u64(self.revision).bytes(&self.settings.encode()).finish()
    }

    pub(super) fn decode(fields: &mut Decoder<'_>) -> Option<KnownSettings> {
        Some(KnownSettings { revision: fields.u64()?, settings: Settings::decode(fields.bytes()?)? })
    }
}

/// What an owner remembers, because a client with newer settings can greet it at any time.
#[derive(Debug)]
pub(super) struct Restoration {
    pub(super) best_revision: u64,
    given_since: Given,
    /// In a second greeting, a client only repeats what this owner has told it.
    greeted: BTreeSet<u32>,
}

impl Restoration {
    pub(super) fn new(best_revision: u64, given_since: Given) -> Restoration {
        Restoration { best_revision, given_since, greeted: BTreeSet::new() }
    }

    pub(super) fn note_opening(&mut self, given: Given) {
        self.given_since = given.after(self.given_since);
    }

    /// Returns the queue's settings, if this client knows newer ones than all before it.
    pub(super) fn hear(&mut self, client: u32, known: KnownSettings) -> Option<Settings> {
        let is_first = self.greeted.insert(client);
        if !is_first || known.revision <= self.best_revision {
            return None;
        }
        self.best_revision = known.revision;
        Some(self.given_since.over(known.settings))
    }

    pub(super) fn keep_only(&mut self, living: &BTreeSet<u32>) {
        self.greeted.retain(|client| living.contains(client));
    }
}
