//! Makes a stopped node the only member of a new cluster.
//!
//! Invariants: this never removes an intact entry. It first rehearses every log on an overlay. Then it
//! marks the directory, so that no node starts on some changed logs. It gives up a placed log only if the
//! operator names it as lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::ledger::Ledger;
use crate::files::{recovered, unfinished};
use crate::format::names;
use crate::format::recovery::RecoveryReport;
use crate::format::state::CATALOGUE;
use crate::offline::journal;
use crate::offline::lock::Stopped;
use crate::offline::overlay::Overlay;
use crate::offline::owner::Owner;
use crate::offline::positions::{Position, positions};
use crate::offline::progress::Progress;
use crate::offline::share::{is_named, lacking, refusal_to_leave};
use crate::offline::takeover::{TakenOver, take_over};
use crate::support::error::{Error, Result};
use crate::support::io::{commands, damage, damaged, is_damage};

const ACTION: &str = "making the node the only member";

/// Makes a stopped node the only member of a new cluster. The node keeps all its records. The other
/// nodes of the old cluster cannot join with their old data. Start them with empty directories.
///
/// The new cluster contains only the records that this node has received. Any records from
/// [`Position::next_offset`] onwards are lost, even if the old cluster acknowledged them. The new
/// cluster may also contain records that were never acknowledged. Those records are at or after
/// [`Position::committed_offset`]. A later leader may have acknowledged other records in their place.
///
/// A log that is fenced, or whose end is damaged, continues after its last intact record.
///
/// The call first checks all logs, and changes nothing if one of them could not start. If a crash or
/// a full disk interrupts it later, the node does not start until you repeat the call.
///
/// # Errors
/// Returns [`Error::Config`] if the node is running, or if `directory` is not a data directory.
/// Returns [`Error::Refused`] if the node has no whole copy of a placed log. Then merge the shares of
/// all surviving nodes with [`restore_shares`](crate::offline::restore_shares). Returns [`Error::Io`]
/// if a file cannot be read or written.
pub fn start_alone(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<Position>> {
    let command = StartAlone { disk, directory: directory.as_ref(), lost: &[], progress: &Arc::default() };
    Ok(command.run()?.positions)
}

pub(super) struct StartAlone<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) directory: &'a Path,
    /// The names of the logs that the operator gives up.
    pub(super) lost: &'a [String],
    pub(super) progress: &'a Arc<Progress>,
}

pub(super) struct NewCluster {
    pub(super) positions: Vec<Position>,
    pub(super) report: RecoveryReport,
}

/// The node in its old cluster, and in the new one.
struct Identities {
    old: Identity,
    new: Identity,
}

impl StartAlone<'_> {
    pub(super) fn run(&self) -> Result<NewCluster> {
        // This comes before the lock, because a wrong directory must not get a file `LOCK`.
        self.load_identity()?;
        Owner::of(self.directory).keep(|| {
            let stopped = Stopped::lock(self.disk, self.directory).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidInput => Error::Config(error.to_string()),
                _ => Error::io(ACTION)(error),
            })?;
            self.run_locked(&stopped)
        })
    }

    /// The caller keeps the owner of the files.
    pub(super) fn run_locked(&self, _stopped: &Stopped) -> Result<NewCluster> {
        let failed = Error::io(ACTION);
        unfinished::refuse_repair(&**self.disk, self.directory).map_err(&failed)?;
        let old = self.load_identity()?;
        self.refuse_without_journal(&old).map_err(&failed)?;
        let identities = Identities { new: self.new_identity(&old), old };
        let (keys, mut report) = self.rehearse_all(&identities)?;

        // From here on, the node does not start until the mark is gone again.
        unfinished::start_alone(self.disk, self.directory).save(&[]).map_err(&failed)?;
        self.change_all(&identities, keys, &report).map_err(|error| {
            let why = format!("{error}. The node does not start until you repeat the command");
            failed(io::Error::new(error.kind(), why))
        })?;

        let mut positions = positions(self.disk, self.directory)?;
        for position in &mut positions {
            let log = report.log_mut(names::split(&position.log).0);
            log.missing_from = Some(position.next_offset);
            if position.committed_offset < position.next_offset {
                log.unacknowledged = Some(position.committed_offset..position.next_offset);
            }
            position.given_up.clone_from(&log.lost);
        }
        report.lists_all_logs = true;
        Ok(NewCluster { positions, report })
    }

    fn refuse_without_journal(&self, identity: &Identity) -> io::Result<()> {
        if !journal::is_awaited(self.disk, self.directory)? {
            return Ok(());
        }
        let flags = if identity.peers.is_empty() { "" } else { " --start-alone" };
        Err(damage(format!(
            "the journal is missing or incomplete. Nothing was changed. {}. If it is lost, run {}",
            journal::advice(self.directory),
            commands("repair", self.directory, flags)
        )))
    }

    fn load_identity(&self) -> Result<Identity> {
        let failed = Error::io(ACTION);
        let Some(bytes) = Identity::file(self.disk.clone(), self.directory).load().map_err(&failed)? else {
            let directory = self.directory.display();
            return Err(Error::Config(format!("{directory} does not contain the data of a node")));
        };
        Identity::decode(bytes).map_err(damaged).map_err(&failed)
    }

    /// The nodes of the old cluster might come back. With new ids, they cannot connect to this node.
    fn new_identity(&self, old: &Identity) -> Identity {
        let raft = self.disk.random().max(1);
        let cluster = u128::from(self.disk.random()) << 64 | u128::from(self.disk.random());
        Identity { raft, cluster: Some(cluster), founding: 0, peers: BTreeMap::new(), ..old.clone() }
    }

    /// Returns the keys of the new cluster's logs, and what the change will cost. Changes nothing.
    fn rehearse_all(&self, identities: &Identities) -> Result<(BTreeSet<String>, RecoveryReport)> {
        // The catalogue comes first, because it lists the other logs.
        let TakenOver { catalogue, unlisted, .. } = self.rehearse(CATALOGUE, identities)?;
        let lacking = lacking(self.disk, self.directory, &catalogue, identities.old.raft);
        if let Some(why) = refusal_to_leave(&lacking.map_err(Error::io(ACTION))?, self.lost) {
            return Err(Error::Refused(format!("{why}. Nothing was changed")));
        }

        let mut report = RecoveryReport::of_new_cluster();
        for key in &unlisted {
            report.log_mut(names::split(key).0).may_have_been_deleted = true;
        }
        // A log whose directory is lost begins anew.
        let mut keys: BTreeSet<String> = catalogue.logs.keys().cloned().collect();
        keys.insert(CATALOGUE.to_string());
        for (done, key) in keys.iter().enumerate() {
            self.progress.begin("checking", key, done, keys.len());
            let taken = self.rehearse(key, identities)?;
            if taken.has_lost_end || !taken.lost.is_empty() || is_named(self.lost, key) {
                let log = report.log_mut(names::split(key).0);
                log.lost = taken.lost;
                log.doubt_state();
            }
        }
        Ok((keys, report))
    }

    fn rehearse(&self, key: &str, identities: &Identities) -> Result<TakenOver> {
        let overlay = Overlay::new(self.disk, self.directory, self.progress);
        let config = Config::new(self.directory).disk(overlay.clone());
        let taken = take_over(&config, key, &identities.new, identities.old.raft);
        // A refused read can look like damage, so its error comes first.
        overlay.check_reads().and(taken).map_err(|error| {
            let mut why = format!("log {key}: {error}. Nothing was changed");
            if is_damage(&error) {
                let flags = if identities.old.peers.is_empty() { "" } else { " --start-alone" };
                why += &format!(". Run {}", commands("repair", self.directory, flags));
            }
            Error::io(ACTION)(io::Error::new(error.kind(), why))
        })
    }

    fn change_all(
        &self,
        identities: &Identities,
        keys: BTreeSet<String>,
        report: &RecoveryReport,
    ) -> io::Result<()> {
        let StartAlone { disk, directory, .. } = *self;
        debug_assert!(unfinished::start_alone(disk, directory).is_whole(), "no node may start meanwhile");
        // The report comes first, because a repeated command no longer sees the losses of this one.
        recovered::add(disk, directory, report)?;
        let config = Config::new(directory).disk(disk.clone());
        for (done, key) in keys.iter().enumerate() {
            self.progress.begin("changing", key, done, keys.len());
            take_over(&config, key, &identities.new, identities.old.raft)?;
        }
        Ledger::trust(disk, directory, keys.into_iter().collect())?;
        Identity::file(disk.clone(), directory).save(&identities.new.encode())?;
        unfinished::start_alone(disk, directory).remove()
    }
}
