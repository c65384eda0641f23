//! A client's search for an owner: when it tries again, when it may serve, and what it says if all fails.
//!
//! Invariant: only progress clears a failure. One owner after the other may welcome it, and fail at the same call.

use super::errors;
use crate::disk::host::Host;
use crate::error::Error;
use crate::support::mutant::{self, Mutant};

/// Calls end after this much silence, or after `lock_timeout` if that is longer.
const PATIENCE_MILLIS: u64 = 10_000;
/// An opening waits at least this long for the log's lock, which a dying owner may still have.
const LOCK_PATIENCE_MILLIS: u64 = 2000;
const LONGEST_PAUSE_MILLIS: u64 = 100;
const LONGEST_IDLE_PAUSE_MILLIS: u64 = 1000;
/// A client that could not serve leaves that to the others, for up to this time.
const LONGEST_REST_MILLIS: u64 = 1000;
/// The client that has asked to serve may be frozen by now, so the others leave it only this time.
const GIVE_WAY_MILLIS: u64 = 1000;
/// Each handover holds up all calls. So a client that could not serve does not ask again for this time.
const UNFIT_MILLIS: u64 = 60_000;
/// With less free space, a filesystem may refuse even an empty file.
const ROOM_FOR_FILES: u64 = 512 << 10;

/// How far the last try has got.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Disconnected,
    Failed,
    /// The disk has no room for this client's lock file.
    NoLockFile,
    /// Nobody listens, and this client must not serve.
    NoOwner,
    /// There is an owner, and it does not listen.
    NoSocket,
    Connected,
    Welcome,
}

#[derive(Default)]
pub(super) struct Search {
    stage: Stage,
    stage_since: u64,
    /// Why this client could neither connect nor serve.
    failure: Option<Error>,
    tried_at: u64,
    pause: u64,
    rests_until: u64,
    rest: u64,
    gives_way_until: u64,
    unfit_until: u64,
}

impl Search {
    /// An idle client connects too: a new owner waits for it, and must learn which jobs it has given up.
    pub(super) fn next_try_at(&self, has_calls: bool) -> u64 {
        match self.failure {
            _ if has_calls => self.tried_at + self.pause.min(LONGEST_PAUSE_MILLIS),
            // It would only be refused again.
            Some(Error::InvalidOption { option: "shared", .. }) => u64::MAX,
            Some(_) if mutant::on(Mutant::SharingIdleStaysAway) => u64::MAX,
            _ => self.tried_at + self.pause,
        }
    }

    /// After a failure, only a call is worth another recovery.
    pub(super) fn may_serve(&self, has_calls: bool, clock_millis: u64) -> bool {
        let has_rested = self.failure.is_none() || has_calls && self.rests_until <= clock_millis;
        has_rested && self.gives_way_until <= clock_millis
    }

    pub(super) fn may_ask_to_serve(&self, clock_millis: u64) -> bool {
        let is_fit = self.unfit_until <= clock_millis || mutant::on(Mutant::SharingUnfitAsks);
        is_fit && self.stage == Stage::Welcome
    }

    pub(super) fn give_way(&mut self, clock_millis: u64) {
        self.gives_way_until = clock_millis + GIVE_WAY_MILLIS;
    }

    pub(super) fn note_welcome(&mut self, clock_millis: u64) {
        self.note_stage(Stage::Welcome, clock_millis);
        self.gives_way_until = 0;
    }

    pub(super) fn note_try(&mut self, clock_millis: u64) {
        self.tried_at = clock_millis;
        self.pause = (self.pause * 2).clamp(1, LONGEST_IDLE_PAUSE_MILLIS);
    }

    pub(super) fn try_at_once(&mut self) {
        self.pause = 0;
    }

    pub(super) fn note_stage(&mut self, stage: Stage, clock_millis: u64) {
        if self.stage != stage {
            self.stage = stage;
            self.stage_since = clock_millis;
        }
    }

    pub(super) fn note_failure(&mut self, error: Error, clock_millis: u64) {
        self.note_stage(Stage::Failed, clock_millis);
        // That is no fault of this process.
        if !matches!(error, Error::Locked { .. }) {
            self.unfit_until = clock_millis + UNFIT_MILLIS;
            self.rests_until = clock_millis + self.rest;
            self.rest = (self.rest * 4).clamp(1, LONGEST_REST_MILLIS);
        }
        self.failure = Some(error);
    }

    pub(super) fn note_handover(&mut self, reason: Error, clock_millis: u64) {
        self.rest = LONGEST_REST_MILLIS;
        self.note_failure(reason, clock_millis);
    }

    pub(super) fn note_progress(&mut self) {
        self.failure = None;
        self.pause = 0;
        self.rest = 0;
    }

    /// An opening reports its own failure at once.
    pub(super) fn patience_millis(&self, is_open: bool, lock_timeout_millis: u64) -> u64 {
        match self.failure.as_ref().filter(|_| !is_open && self.stage == Stage::Failed) {
            Some(Error::Locked { .. }) => lock_timeout_millis.max(LOCK_PATIENCE_MILLIS),
            Some(_) => 0,
            None => lock_timeout_millis.max(PATIENCE_MILLIS),
        }
    }

    /// Why no answer has come in this time.
    pub(super) fn diagnosis(&self, host: &dyn Host, patience_millis: u64) -> Error {
        let directory = host.directory();
        let has_lasted = host.steady_millis().saturating_sub(self.stage_since) >= patience_millis / 2;
        let is_full = matches!(host.disk().free_space(directory), Ok(Some(..ROOM_FOR_FILES)));
        let no_space = Error::no_space(directory, ROOM_FOR_FILES);
        let advice = match (self.stage, &self.failure) {
            (Stage::Welcome, _) if has_lasted => "If it is frozen, let it go on, or end it",
            (Stage::Connected, _) if has_lasted => {
                "If it is frozen, let it go on, or end it. It may also have too many open files"
            }
            (Stage::NoOwner, _) => "This process has stopped serving, and no other has taken over",
            (Stage::NoLockFile, _) => return no_space,
            (Stage::NoSocket, _) if has_lasted && !is_full => {
                "Its file sharing/socket is deleted, or could not be made. Restart that process, and keep \
                 cleaners out of the directory"
            }
            (_, Some(failure)) => return errors::cause_of(failure, directory),
            _ if is_full => return no_space,
            _ => "One process after the other has stopped serving. Their logs say why",
        };
        let why = format!("has not answered for {} s. {advice}", patience_millis / 1000);
        errors::unanswered(directory, host.owner_process(), &why)
    }
}
