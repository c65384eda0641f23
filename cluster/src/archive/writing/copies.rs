//! This node's copies of the logs, as the archive sees them: the running ones, and the files of deleted ones.
//!
//! Invariant: only committed entries leave the node.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::messages::{Leading, Report, Reports};
use crate::config::Config;
use crate::files::ledger::Ledger;
use crate::format::entry::Entry;
use crate::format::state::State;
use crate::heal::inspect::directory;
use crate::host::logs::Logs;
use crate::offline::share::{has_files, open_entries};
use crate::replica::group::Group;
use crate::replica::retention::holds::Holds;
use crate::replica::storage::machine::{Files, load};
use crate::replica::storage::store::read;
use crate::support::io::Io;

/// One read takes about this much.
pub(super) const READ_BYTES: usize = 256 << 10;

/// All logs go by their keys.
#[derive(Clone)]
pub(super) struct LocalCopies {
    pub(super) config: Arc<Config>,
    pub(super) logs: Arc<Logs>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) holds: Arc<Holds>,
}

impl LocalCopies {
    /// `known_commits` is the number of the last commit that the moment has.
    pub(super) fn reports(&self, known_commits: u64) -> Reports {
        let mut reports = Reports::new();
        for group in self.logs.groups() {
            // A fenced copy may have forgotten its vote, so it must not count for a majority.
            if !self.ledger.is_fenced(&group.name) {
                reports.insert(group.name.to_string(), report(&group, known_commits));
            }
        }
        for (key, kept) in self.holds.deleted() {
            reports.insert(key, Report { first: kept.start, end: kept.end, ..Report::default() });
        }
        reports
    }

    pub(super) fn is_running(&self, key: &str) -> bool {
        self.logs.running(key).is_ok()
    }

    /// The keys that begin with `prefix`, of the logs that have files here.
    pub(super) async fn with_files(&self, prefix: String) -> io::Result<Vec<String>> {
        let keys = self.logs.on_disk().await?;
        let config = self.config.clone();
        let filter = move || {
            let mut found = Vec::new();
            // A deleted log can leave an empty directory.
            for key in keys.into_iter().filter(|key| key.starts_with(&prefix)) {
                if has_files(&config.disk, &config.directory, &key)? {
                    found.push(key);
                }
            }
            Ok(found)
        };
        Io::of(&*self.config.disk).run(filter).await
    }

    /// Blocks.
    pub(super) fn open(&self, key: &str) -> io::Result<LocalCopy> {
        if let Some(kept) = self.holds.deleted().get(key) {
            let log = open_entries(&self.config.disk, &directory(&self.config, key))?;
            return Ok(LocalCopy::Deleted { log, committed_end: kept.end });
        }
        self.logs.running(key).map(LocalCopy::Running).map_err(io::Error::other)
    }

    /// Blocks.
    pub(super) fn snapshot(&self, key: &str) -> io::Result<State> {
        let files = Files::new(&self.config.disk, &self.config.directory.join("state"), key);
        load(&files.snapshot)
    }
}

fn report(group: &Group, known_commits: u64) -> Report {
    let progress = *group.applied.progress().borrow();
    let (commits, end_before) = group.applied.end_before_commit(known_commits);
    // The vote is read after the end, so that it confirms the leader for that end. The witness has a vote
    // before its candidate learns of it. The metrics can be later.
    let vote = group.store.witness.seen().vote.map(|vote| *vote.leader_id());
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();

    let has_applied_own_term = vote.is_some_and(|vote| vote.node_id == metrics.id) && progress.leader == vote;
    let mut leading = None;
    if has_applied_own_term && metrics.state == ServerState::Leader {
        let sets = metrics.membership_config.membership().get_joint_config();
        let voters = sets.iter().map(|set| set.iter().copied().collect()).collect();
        leading = Some(Leading { voters, commits, end_before });
    }
    let vote = vote.map(|vote| (vote.term, vote.node_id));
    Report { first: group.store.indexes().start, end: progress.end, vote, leading }
}

pub(super) enum LocalCopy {
    Running(Arc<Group>),
    Deleted { log: stonelog::Log, committed_end: u64 },
}

/// How far a copy has come.
pub(super) struct Committed {
    /// The index after its committed entries.
    pub(super) end: u64,
    /// Whether it still lacks compacted records.
    pub(super) is_partial: bool,
}

impl LocalCopy {
    /// Those of its entries on the disk.
    pub(super) fn indexes(&self) -> Range<u64> {
        match self {
            LocalCopy::Running(group) => group.store.indexes(),
            LocalCopy::Deleted { log, .. } => log.offsets(),
        }
    }

    pub(super) fn committed(&self) -> Committed {
        match self {
            LocalCopy::Running(group) => {
                let progress = *group.applied.progress().borrow();
                Committed { end: progress.end, is_partial: progress.is_partial }
            }
            LocalCopy::Deleted { committed_end, .. } => Committed { end: *committed_end, is_partial: false },
        }
    }

    /// The current state, if the log has never had a record. Then that state is all that a restore needs.
    pub(super) fn state_without_records(&self) -> Option<State> {
        let LocalCopy::Running(group) = self else { return None };
        let state = group.applied.state();
        (state.next_offset == 0).then(|| state.clone())
    }

    /// The first entries of `indexes`, and at least one. Blocks.
    pub(super) fn read(&self, indexes: Range<u64>) -> io::Result<Vec<Entry>> {
        let entries = match self {
            LocalCopy::Running(group) => group.store.entries(indexes.clone(), READ_BYTES)?,
            LocalCopy::Deleted { log, .. } => vec![read(log, indexes.start)?],
        };
        // A purge that could not wait may have overtaken the upload.
        if entries.first().map(|first| first.log_id.index()) != Some(indexes.start) {
            return Err(io::Error::other(format!("entry {} is gone", indexes.start)));
        }
        Ok(entries)
    }
}
