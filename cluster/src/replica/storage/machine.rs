//! Applies committed entries to the state of one log, and saves that state to disk.
//!
//! The *checkpoint* file holds a recent copy of the state, so a restarted node replays only newer
//! entries. The *snapshot* file holds the state as it was before the oldest retained entry was
//! applied. New members start from the snapshot. Invariant: a checkpoint covers only entries that
//! are already on disk. Invariant: the snapshot covers only entries whose records were truncated or
//! copied by compaction, because openraft deletes all covered entries.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{Snapshot, SnapshotMeta};
use stonelog::disk::Disk;
use tokio::sync::Notify;

use crate::files::sidecar::Sidecar;
use crate::format::ids::{LeaderId, LogId, StoredMembership};
use crate::format::messages::inquiry::Reached;
use crate::format::state::State;
use crate::format::types::Types;
use crate::replica::storage::store::Store;
use crate::support::io::{Io, damaged, is_damage};
use crate::support::lock;
use crate::support::rules::{Rule, broken};
use crate::support::runtime::watch;
use crate::support::seed::small_in_tests;

type SnapshotOf = openraft::type_config::alias::SnapshotOf<Types, Bytes>;
type SnapshotMetaOf = openraft::type_config::alias::SnapshotMetaOf<Types>;

/// A log saves a checkpoint after this many entries, or after `CHECKPOINT_BYTES` bytes. At startup,
/// a log replays all entries after the checkpoint. Tests use a small number to get many
/// checkpoints.
fn checkpoint_entries() -> u64 {
    small_in_tests(50, 50_000)
}

/// See `Applied::commits`.
const MOST_COMMITS: usize = 4096;
const CHECKPOINT_BYTES: usize = 256 << 20;
/// To build a snapshot, the node reads entries in chunks of about this many bytes.
const PIECE_BYTES: usize = 4 << 20;

/// This node's progress in applying the committed entries of a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The offset of the first record that was not truncated.
    pub(crate) first_offset: u64,
    /// The offset of the next record.
    pub(crate) next_offset: u64,
    /// See `State::stable_offset`.
    pub(crate) stable: u64,
    /// The records below this offset are in the pieces of compaction, not in ordinary entries.
    pub(crate) compacted: u64,
    /// See `Kept::pass`.
    pub(crate) pass: u64,
    /// Whether this node lacks records until it has applied more entries. See `Kept::floor`.
    pub(crate) is_partial: bool,
    /// The index after the last applied entry.
    pub(crate) end: u64,
    /// The leader that proposed the last applied entry.
    pub(crate) leader: Option<LeaderId>,
    /// Whether the log has stopped on this node. A restarted log gets a new [`Applied`].
    pub(crate) stopped: bool,
}

impl Progress {
    pub(crate) fn of(state: &State) -> Progress {
        Progress {
            first_offset: state.first_offset,
            next_offset: state.next_offset,
            stable: state.stable_offset(),
            compacted: state.kept.end(),
            pass: state.kept.pass,
            is_partial: state.kept.floor.is_some() && !broken(Rule::PartialWaits),
            end: state.end(),
            leader: state.applied.map(|applied| *applied.committed_leader_id()),
            stopped: false,
        }
    }

    /// The first offset that is read from an ordinary entry.
    pub(crate) fn front(&self) -> u64 {
        self.first_offset.max(self.compacted)
    }

    pub(crate) fn reached(&self) -> Reached {
        Reached { first_offset: self.first_offset, next_offset: self.next_offset, end: self.end }
    }

    /// The offsets of the records that can be read.
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.first_offset..self.next_offset
    }
}

/// What the leader's compaction does at the moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    #[default]
    Unknown,
    /// No pass is due, or it is not this log's turn.
    Waits(&'static str),
    /// A pass is due, but cannot go on.
    Blocked(String),
    Runs(u8),
}

type Commits = VecDeque<(u64, Range<u64>)>;

/// The applied state of one log, shared by the state machine and the readers.
#[derive(Debug)]
pub(crate) struct Applied {
    state: Mutex<State>,
    progress: watch::Sender<Progress>,
    /// A state from after a damaged entry. Once its records are truncated, it can become the
    /// snapshot, so that nobody needs that entry any more.
    bypass: Mutex<Option<State>>,
    pub(crate) activity: Mutex<Activity>,
    /// Notified when an entry changes the options of compaction.
    pub(crate) new_policy: Notify,
    /// The newest entries that have raised the number of the last commit: each index, from what, and to what.
    /// `None` until the archive asks.
    commits: Mutex<Option<Commits>>,
}

impl Applied {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    fn publish(&self, state: &State) {
        let _ = self.progress.send_replace(Progress::of(state));
    }

    fn note_commit(&self, index: u64, numbers: Range<u64>) {
        if !numbers.is_empty()
            && let Some(commits) = &mut *lock(&self.commits)
        {
            commits.push_back((index, numbers));
            commits.drain(..commits.len().saturating_sub(MOST_COMMITS));
        }
    }

    /// Returns the number of the log's last commit, and the end before its first commit above `known`.
    pub(crate) fn end_before_commit(&self, known: u64) -> (u64, Option<u64>) {
        let (state, mut commits) = (self.state(), lock(&self.commits));
        let (last, commits) = (state.transactions.commit_number(), commits.get_or_insert_default());
        commits.retain(|(_, numbers)| numbers.end > known);
        let first = commits.front().filter(|(_, numbers)| numbers.contains(&known));
        (last, if last <= known { Some(state.end()) } else { first.map(|(index, _)| *index) })
    }

    /// Takes over a committed truncation whose entry this node cannot store, because its disk is
    /// full.
    pub(crate) fn truncate_front(&self, offset: u64) {
        let mut state = self.state();
        let offset = offset.min(state.next_offset);
        if offset > state.first_offset && !self.progress.borrow().stopped {
            state.first_offset = offset;
            state.begin_at(None);
            self.publish(&state);
        }
    }

    /// Prepares a way around the damaged entry at `index`. So a later truncation can
    /// purge it. Returns `false` if the entry is not applied yet.
    pub(crate) fn bypass(&self, index: u64) -> bool {
        let mut bypass = self.bypass.lock().unwrap_or_else(PoisonError::into_inner);
        if bypass.as_ref().is_none_or(|state| state.end() <= index) {
            *bypass = Some(self.state().clone());
        }
        bypass.as_ref().is_some_and(|state| state.end() > index)
    }

    /// Tells all waiting readers that this state will never change again.
    pub(crate) fn stop(&self) {
        self.progress.send_modify(|progress| progress.stopped = true);
    }
}

/// One replicated log in openraft.
pub(crate) type Raft = openraft::Raft<Types, Machine>;

/// The state machine of one log.
#[derive(Debug)]
pub(crate) struct Machine {
    applied: Arc<Applied>,
    store: Arc<Store>,
    files: Files,
    io: Io,
    /// The number of entries since the last checkpoint. `since_bytes` is the size of these entries.
    since: u64,
    since_bytes: usize,
    /// See `State::growing_bytes`. It is from the last checkpoint.
    state_bytes: usize,
}

/// The checkpoint and the snapshot of one log.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    pub(crate) checkpoint: Sidecar,
    pub(crate) snapshot: Sidecar,
    /// Keeps an older state from overwriting a newer one that is saved at the same time.
    replacing: Arc<Mutex<()>>,
}

impl Files {
    /// The files are in `directory`, and their names begin with `name`.
    pub(crate) fn new(disk: &Arc<dyn Disk>, directory: &Path, name: &str) -> Files {
        let file = |kind| Sidecar::new(disk.clone(), directory, format!("{name}.{kind}"));
        Files { checkpoint: file("checkpoint"), snapshot: file("snapshot"), replacing: Arc::default() }
    }

    pub(crate) fn close(&self) {
        self.checkpoint.close();
        self.snapshot.close();
    }
}

/// Reads the state in a file. Returns the empty state if the file is missing.
pub(crate) fn load(file: &Sidecar) -> io::Result<State> {
    let invalid = |why| damaged(format!("{}: {why}", file.path().display()));
    file.load()?.map_or(Ok(State::default()), |bytes| State::decode(bytes).map_err(invalid))
}

/// Applies the entries below the index `end` to a snapshot. Stops at a damaged entry. The records
/// below the offset `truncated` are known to be truncated.
pub(crate) fn replay(store: &Store, state: &mut State, end: u64, truncated: u64) -> io::Result<()> {
    while state.end() < end {
        let entries = match store.entries(state.end()..end, PIECE_BYTES) {
            Err(error) if is_damage(&error) => break,
            entries => entries?,
        };
        if entries.first().map(|first| first.log_id.index()) != Some(state.end()) {
            return Err(io::Error::other(format!("the snapshot needs entry {}, which is gone", state.end())));
        }
        for entry in entries {
            state.apply(&entry).map_err(damaged)?;
        }
    }
    // A member that starts from this snapshot gets any other earlier records from a later pass.
    let truncated = if broken(Rule::SurvivorsOutliveSnapshot) { u64::MAX } else { truncated };
    state.first_offset = state.first_offset.max(truncated.min(state.next_offset));
    state.begin_at(Some((state.end(), state.next_offset)));
    Ok(())
}

impl Applied {
    pub(crate) fn new(state: State) -> Applied {
        let applied = Applied {
            state: Mutex::default(),
            progress: watch::Sender::default(),
            bypass: Mutex::default(),
            activity: Mutex::default(),
            new_policy: Notify::new(),
            commits: Mutex::default(),
        };
        applied.publish(&state);
        *applied.state() = state;
        applied
    }
}

impl Machine {
    /// Creates the state machine. `applied` holds the state from one of the `files`.
    pub(crate) fn new(store: Arc<Store>, files: Files, applied: Arc<Applied>) -> Machine {
        let io = store.io;
        store.ages().clone_from(&applied.state().ages);
        Machine { applied, store, files, io, since: 0, since_bytes: 0, state_bytes: 0 }
    }

    /// Returns a [`Closer`], which can save the final checkpoint after the log is closed.
    pub(crate) fn closer(&self) -> Closer {
        Closer { applied: self.applied.clone(), store: self.store.clone(), files: self.files.clone() }
    }

    /// Saves a checkpoint if there are enough new entries. The checkpoint is postponed until all
    /// applied entries are on disk.
    async fn checkpoint(&mut self) {
        if self.since < checkpoint_entries() && self.since_bytes < CHECKPOINT_BYTES {
            return;
        }
        // The log stands still meanwhile. So a large state waits for more entries.
        if self.since < self.state_bytes as u64 / 1024 && self.since_bytes < CHECKPOINT_BYTES {
            return;
        }
        self.state_bytes = self.applied.state().growing_bytes();
        let closer = self.closer();
        match self.io.run(move || closer.save()).await {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => {
                tracing::warn!(%error, "the checkpoint could not be saved, so the next start takes longer");
            }
        }
        (self.since, self.since_bytes) = (0, 0);
    }
}

/// Saves checkpoints.
#[derive(Debug)]
pub(crate) struct Closer {
    applied: Arc<Applied>,
    store: Arc<Store>,
    files: Files,
}

impl Closer {
    /// Saves the state as a checkpoint, but only if all applied entries are on disk. Returns
    /// whether the checkpoint was saved.
    pub(crate) fn save(&self) -> io::Result<bool> {
        let _replacing = self.files.replacing.lock().unwrap_or_else(PoisonError::into_inner);
        let (end, bytes) = {
            let state = self.applied.state();
            (state.applied.map_or(0, |applied| applied.index().saturating_add(1)), state.encode())
        };
        if self.store.durable_end() < end {
            return Ok(false);
        }
        self.files.checkpoint.save(&bytes)?;
        Ok(true)
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let state = self.applied.state();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some(entry) = entries.next().await {
            let (entry, responder) = entry?;
            self.since_bytes += entry.bytes();
            let outcomes = {
                let mut state = self.applied.state();
                let (before, policy) = (state.transactions.commit_number(), state.kept.policy);
                let outcomes = state.apply(&entry).map_err(|why| self.store.failed(damaged(why)))?;
                self.applied.note_commit(entry.log_id.index(), before..state.transactions.commit_number());
                self.applied.publish(&state);
                if state.kept.policy != policy {
                    self.applied.new_policy.notify_one();
                }
                outcomes
            };
            // Publish the new state before answering the client, so that the client can immediately
            // read its own record.
            if let Some(responder) = responder {
                responder.send(outcomes);
            }
            self.since += 1;
        }
        self.store.ages().clone_from(&self.applied.state().ages);
        self.checkpoint().await;
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let state = self.applied.state().clone();
        Builder { state, applied: self.applied.clone(), store: self.store.clone(), files: self.files.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf, snapshot: Bytes) -> io::Result<()> {
        let state = State::decode(snapshot.clone()).map_err(damaged)?;
        let (Some(applied), true) = (state.applied, state.applied == meta.last_log_id) else {
            return Err(damaged("the snapshot and its metadata disagree about the last applied entry"));
        };
        let files = self.files.clone();
        self.io
            .run(move || {
                let _replacing = files.replacing.lock().unwrap_or_else(PoisonError::into_inner);
                files.snapshot.save(&snapshot)?;
                files.checkpoint.save(&snapshot)
            })
            .await?;
        self.store.installed(applied, state.next_offset);
        self.store.ages().clone_from(&state.ages);
        let mut current = self.applied.state();
        self.applied.publish(&state);
        *current = state;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf>> {
        let file = self.files.snapshot.clone();
        let Some(bytes) = self.io.run(move || file.load()).await? else {
            return Ok(None);
        };
        let state = State::decode(bytes.clone()).map_err(damaged)?;
        Ok(Some(snapshot(&state, bytes)))
    }
}

fn snapshot(state: &State, bytes: Bytes) -> SnapshotOf {
    let meta = SnapshotMeta { last_log_id: state.applied, last_membership: state.membership.clone() };
    Snapshot { meta, snapshot: bytes }
}

/// Builds a snapshot. The snapshot ends just before the oldest retained entry.
#[derive(Debug, Clone)]
pub(crate) struct Builder {
    /// The newest state.
    state: State,
    applied: Arc<Applied>,
    store: Arc<Store>,
    files: Files,
}

impl Builder {
    /// If an entry is damaged, the snapshot ends before that entry. The purge then asks again.
    fn build(self) -> io::Result<SnapshotOf> {
        let _replacing = self.files.replacing.lock().unwrap_or_else(PoisonError::into_inner);
        let (saved, kept, newest) = (load(&self.files.snapshot)?, self.store.indexes(), self.state);
        let state = if saved.end() > newest.end() {
            saved
        } else if saved.end() < kept.start && newest.first_offset >= newest.next_offset {
            // The old snapshot is gone, but the log keeps no record that needs it.
            newest
        } else if kept.start < newest.end() && !kept.is_empty() && !broken(Rule::SnapshotBeforeKept) {
            let (front, needed) = (Progress::of(&newest).front(), newest.kept.needed(newest.first_offset));
            let needed = needed.min(self.store.purge_limit.load(Ordering::Relaxed));
            let cut = self.store.cut(front, newest.end())?.min(needed);
            let bypass = self.applied.bypass.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let is_usable = |state: &State| {
                state.next_offset <= front && (saved.end()..=newest.end().min(needed)).contains(&state.end())
            };
            let mut state = bypass.filter(is_usable).unwrap_or(saved);
            replay(&self.store, &mut state, cut, newest.first_offset)?;
            // This node can apply a pass before it has it on its own disk.
            if state.kept.floor.is_some() {
                self.store.sync()?;
            }
            state
        } else {
            newest
        };
        let bytes = Bytes::from(state.encode());
        self.files.snapshot.save(&bytes)?;
        Ok(snapshot(&state, bytes))
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf> {
        let builder = self.clone();
        self.store.io.run(move || builder.build()).await
    }
}
