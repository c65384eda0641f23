//! Backs up the data directory of a node, and restores it. The node may be running.
//!
//! The top level of a backup looks like the data directory of a crashed node. [`runs`] keeps the
//! earlier states. Invariants: every check comes before the first write. In the backup, the log
//! contains every entry that the checkpoint covers. The snapshot covers everything before the log's
//! first entry. The file `node` exists only while these rules hold.

mod merge;
mod partial;
mod restoring;
mod runs;
mod source;
mod verifying;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use stonelog::disk::{Disk, LockAttempt, retry_interrupted, sync_dir};
use stonelog::{Log, Misfit};

use crate::files::identity::Identity;
use crate::files::ledger::is_incomplete;
use crate::files::logs::logs;
use crate::files::sidecar::Sidecar;
use crate::files::unfinished;
use crate::format::names;
use crate::format::operation::Operation;
use crate::format::state::{CATALOGUE, State};
use crate::offline::kept::is_partial;
use crate::offline::progress::Progress;
use crate::offline::share::{
    has_current, has_files, is_in_share, is_joining, moving, open_entries, read_catalogue,
};
use crate::replica::storage::store::{read, saved_base};
use crate::support::error::{Error, Result};
use crate::support::io::{damaged, is_damage};
use crate::support::rules::{Rule, broken};
pub use restoring::{RestoreOptions, restore, restore_shares};
pub(crate) use restoring::{Restored, copy_back};
use runs::{HISTORY, History, Run, Saved};
pub(crate) use verifying::verify;

/// The maximum number of attempts to copy a log. If the node removes entries during the copy, a new
/// attempt starts.
const MOST_ATTEMPTS: u32 = 16;

/// Copies the data directory of a node to another directory. The node may be running. A later
/// backup to the same directory copies only the new data. The earlier backups stay for 7 days.
///
/// To restore a backup, call [`restore`], and then [`start_alone`](crate::offline::start_alone) on
/// the new directory. The restored node becomes the only member of a new cluster.
///
/// # Errors
/// Returns [`Error::Config`] if `directory` is not the data directory of a node, or if `to`
/// contains anything but backups of this node. Returns [`Error::Io`] if a file cannot be read or
/// written, or if a log is behind its backup. If a log is damaged or still heals, the call saves
/// the other logs first, and then returns [`Error::Io`]. Returns [`Error::Refused`] if some logs are
/// only on other nodes: then call [`backup_share`].
pub fn backup(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    save(disk, directory.as_ref(), to.as_ref(), Mode::default(), &Progress::default())
}

/// Like [`backup`], but goes on if a log is behind its backup or differs from it. The earlier
/// backup then never expires.
///
/// # Errors
/// See [`backup`].
pub fn force_backup(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    let mode = Mode { is_forced: true, is_share: false };
    save(disk, directory.as_ref(), to.as_ref(), mode, &Progress::default())
}

/// Like [`backup`], for a cluster with placed logs. Saves the logs of which this node has a whole
/// copy. Back up every node to its own directory, and merge them with [`restore_shares`].
///
/// # Errors
/// See [`backup`].
pub fn backup_share(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    let mode = Mode { is_forced: false, is_share: true };
    save(disk, directory.as_ref(), to.as_ref(), mode, &Progress::default())
}

/// The flags of the command `backup`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mode {
    /// Goes on if a log is behind its backup, or differs from it.
    pub is_forced: bool,
    /// Goes on if some logs are only on other nodes.
    pub is_share: bool,
}

pub(super) fn save(
    disk: &Arc<dyn Disk>,
    from: &Path,
    to: &Path,
    mode: Mode,
    progress: &Progress,
) -> Result<()> {
    Copier { disk, from, history: History { disk, directory: to }, mode, progress }.run()
}

/// Returns the numbers of the backups in `directory`, each with its time in milliseconds since the
/// Unix epoch. The time is `None` if the backup's file is damaged, or if the time is unknown.
///
/// # Errors
/// Returns [`Error::Config`] if the directory has no history of backups, and [`Error::Io`].
pub fn backups(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<BTreeMap<u64, Option<u64>>> {
    let history = History { disk, directory: directory.as_ref() };
    let numbers = history.numbers().map_err(Error::io("listing the backups of a node"))?;
    if numbers.is_empty() {
        let has = |name| disk.exists(&history.directory.join(name)).unwrap_or(false);
        let advice = match has("node") && !has("LOCK") {
            true => "An older release made this backup. To restore it, give no number",
            false => "Check the path",
        };
        return Err(Error::Config(format!(
            "{} has no history of backups. {advice}",
            history.directory.display()
        )));
    }
    let time =
        |number| history.load(number).ok().flatten().map(|run| run.made_millis).filter(|millis| *millis > 0);
    Ok(numbers.into_iter().map(|number| (number, time(number))).collect())
}

fn state_file(disk: &Arc<dyn Disk>, directory: &Path, log: &str, kind: &str) -> Sidecar {
    Sidecar::new(disk.clone(), &directory.join("state"), format!("{log}.{kind}"))
}

fn put(file: &Sidecar, bytes: Option<&Bytes>) -> io::Result<()> {
    bytes.map_or_else(|| file.remove(), |bytes| file.save(bytes))
}

/// Describes the top level of a backup that has no history, because an older release made it.
fn top_level(history: &History<'_>) -> io::Result<Option<Run>> {
    let History { disk, directory } = history;
    let Some(identity) = Identity::file(Arc::clone(disk), directory).load()? else { return Ok(None) };
    let mut run = Run { made_millis: 0, identity, logs: BTreeMap::new() };
    for log in logs(disk, directory).map_err(io::Error::other)? {
        let newest = match history.of_log(&log).list() {
            Err(stonelog::Error::NoLog { .. } | stonelog::Error::BackupUnfinished { .. }) => None,
            all => all?.pop(),
        };
        let Some(newest) = newest else { continue };
        let file = |kind| state_file(disk, directory, &log, kind).load();
        let saved =
            Saved { number: newest.number, snapshot: file("snapshot")?, checkpoint: file("checkpoint")? };
        run.logs.insert(log, saved);
    }
    Ok(Some(run))
}

/// Returns a name in `directory` that is not `expected`.
pub(crate) fn foreign_name(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    expected: &[&str],
) -> io::Result<Option<String>> {
    let entries = match retry_interrupted(|| disk.list(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };
    Ok(entries
        .into_iter()
        .map(|entry| entry.name)
        .find(|name| name != "lost+found" && !expected.contains(&name.as_str())))
}

fn is_put(operation: &Operation) -> bool {
    matches!(operation, Operation::Put { .. })
}

const USE_SHARE: &str = "Run `backup --share` on every node, each with its own backup directory. `restore` \
                         merges those backups";

struct Copier<'a> {
    disk: &'a Arc<dyn Disk>,
    from: &'a Path,
    history: History<'a>,
    mode: Mode,
    progress: &'a Progress,
}

/// What a run has learned and saved so far.
struct Tally {
    raft: u64,
    /// Whether the target is a backup of this node already.
    is_known: bool,
    /// That of the node's catalogue, after the last log was copied.
    state: State,
    /// The moving logs at the start, each with its placement's version, and whether this copy is current.
    moving: BTreeMap<String, (u64, bool)>,
    /// The logs that were checked, whether or not they were saved.
    seen: BTreeSet<String>,
    logs: BTreeMap<String, Saved>,
    troubles: Vec<String>,
}

impl Tally {
    /// A copy that a move has left behind counts too. A restore takes it only as a last resort.
    fn holds(&self, log: &str) -> bool {
        let version = self.state.catalogue.placements.get(log).map(|placement| placement.version);
        is_in_share(&self.state.catalogue, log, self.raft)
            || self.moving.get(log).is_some_and(|(then, is_current)| *is_current && Some(*then) == version)
    }

    fn is_deleted(&self, log: &str) -> bool {
        names::is_deleted(&self.state.catalogue.deletions, log)
    }

    fn is_outdated(&self, log: &str) -> bool {
        self.moving.get(log).is_some_and(|(_, is_current)| !is_current)
    }
}

impl Copier<'_> {
    fn run(&self) -> Result<()> {
        let (disk, to, failed) = (self.disk, self.history.directory, Error::io("backing up a node"));
        let identity = Identity::file(disk.clone(), self.from).load().map_err(&failed)?;
        let identity = identity.ok_or_else(|| {
            Error::Config(format!("{} does not contain the data of a node", self.from.display()))
        })?;
        let is_known = self.check_target(&identity)?;
        unfinished::refuse_start(disk, self.from).map_err(&failed)?;
        // The catalogue is read second, so that it knows each of these logs.
        let mut all = logs(disk, self.from)?;
        let state = read_catalogue(disk, self.from, State::default()).map_err(&failed)?;
        let Identity { raft, cluster, .. } =
            Identity::decode(identity.clone()).map_err(damaged).map_err(&failed)?;
        let (seen, logs, troubles) = Default::default();
        let moving = self.moving(&state, raft).map_err(&failed)?;
        let mut tally = Tally { raft, is_known, state, moving, seen, logs, troubles };
        self.check_share(&tally)?;
        // The catalogue shows that another log is missing, but it does not list itself.
        if cluster.is_some() && !all.iter().any(|log| log == CATALOGUE) {
            let why = "its directory is missing. Let the node heal, or repair it. Then back up again";
            tally.troubles.push(format!("log {CATALOGUE} was skipped: {why}"));
        }
        // The files of a deleted log go one by one, so what is left looks damaged.
        all.retain(|log| tally.holds(log) && !tally.is_deleted(log));
        all.sort_by_cached_key(|log| self.turn_of(log));
        let plan = self.plan(all, &mut tally).map_err(&failed)?;
        self.write(identity, &plan, &mut tally).map_err(&failed)?;
        let troubles = tally.troubles;
        if !troubles.is_empty() {
            let why = format!("the backup in {} was made, but {}", to.display(), troubles.join("; "));
            return Err(failed(io::Error::other(why)));
        }
        if let Err(error) = self.history.expire() {
            tracing::warn!(%error, "expired backups could not be deleted yet");
        }
        Ok(())
    }

    fn moving(
        &self,
        State { catalogue, .. }: &State,
        raft: u64,
    ) -> io::Result<BTreeMap<String, (u64, bool)>> {
        let all = catalogue.placements.keys().filter_map(|key| Some((key, moving(catalogue, key)?.version)));
        all.map(|(key, version)| {
            Ok((key.clone(), (version, has_current(self.disk, self.from, catalogue, key, raft)?)))
        })
        .collect()
    }

    /// The logs with files that this run has not saved.
    fn left_out(&self, plan: &[(String, bool)]) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        for key in logs(self.disk, self.from).map_err(io::Error::other)? {
            if plan.iter().all(|(log, _)| *log != key) && has_files(self.disk, self.from, &key)? {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    fn check_share(&self, tally: &Tally) -> Result<()> {
        let all = &tally.state.catalogue.logs;
        let held = all.keys().filter(|log| tally.holds(log) && !tally.is_outdated(log)).count();
        if self.mode.is_share || held == all.len() {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "cannot back up {}: this node holds only {held} of the {} logs. Nothing was changed. {USE_SHARE}",
            self.from.display(),
            all.len()
        )))
    }

    /// Returns those of `logs` that can be saved, each with whether its backup starts anew.
    fn plan(&self, logs: Vec<String>, tally: &mut Tally) -> io::Result<Vec<(String, bool)>> {
        let mut plan = Vec::new();
        for log in logs {
            tally.seen.insert(log.clone());
            match self.admit(&log, tally.is_known, self.mode.is_forced)? {
                Ok(_) if is_joining(self.disk, self.from, &tally.state.catalogue, &log, tally.raft)? => {
                    let why = "this node is still joining it. Run the backup again later";
                    tally.troubles.push(format!("log {log} was skipped: {why}"));
                }
                Ok(starts_anew) => plan.push((log, starts_anew)),
                Err(trouble) => tally.troubles.push(format!("log {log} was skipped: {trouble}")),
            }
        }
        Ok(plan)
    }

    /// The logs with values but no records come first, because they hold the positions of readers. A
    /// position that is older than the records repeats some, but a newer one would skip some. The
    /// catalogue comes before the records, so that it names every log that those positions know.
    fn turn_of(&self, log: &str) -> u8 {
        let Ok(entries) = self.open(self.from, log) else { return 3 };
        let newest = entries.offsets().rev().take(64).filter_map(|index| read(&entries, index).ok());
        let mut turn = if log == CATALOGUE { 2 } else { 1 };
        for entry in newest {
            match &entry.payload {
                _ if entry.offsets().end > 0 => return 3,
                EntryPayload::Normal(it) if it.operations().is_ok_and(|all| all.iter().any(is_put)) => {
                    turn = 0
                }
                _ => {}
            }
        }
        turn
    }

    /// Returns whether the target is a backup of this node, and an error if it is anything else.
    fn check_target(&self, identity: &Bytes) -> Result<bool> {
        let (disk, to, failed) =
            (self.disk, self.history.directory, Error::io("checking the backup directory"));
        let refused = |why: String| {
            Error::Config(format!(
                "cannot back up to {}: {why}. Nothing was changed. Choose a new directory",
                to.display()
            ))
        };
        let theirs = match self.history.newest().map_err(&failed)? {
            Some(run) => Some(run.identity),
            None => Identity::file(disk.clone(), to).load().map_err(&failed)?,
        };
        // Only a node that has run writes a file `LOCK`.
        if retry_interrupted(|| disk.exists(&to.join("LOCK"))).map_err(&failed)? {
            return Err(refused("it is the data directory of a node, not a backup".to_string()));
        }
        let Some(theirs) = theirs else {
            let name = foreign_name(disk, to, &["state", "logs", HISTORY, "node.new"]).map_err(&failed)?;
            return name
                .map_or(Ok(false), |name| Err(refused(format!("it is not empty: it contains {name}"))));
        };
        let decode = |bytes| Identity::decode(bytes).map_err(damaged).map_err(&failed);
        let (ours, theirs) = (decode(identity.clone())?, decode(theirs)?);
        if theirs.cluster.is_some() && theirs.cluster != ours.cluster {
            return Err(refused("it contains a backup of another cluster".to_string()));
        }
        if theirs.member != ours.member {
            return Err(refused(format!(
                "it contains a backup of node {}, not of node {}",
                theirs.member, ours.member
            )));
        }
        Ok(true)
    }

    fn open(&self, directory: &Path, log: &str) -> stonelog::Result<Log> {
        open_entries(self.disk, &directory.join("logs").join(log))
    }

    fn is_partial(&self, log: &str) -> io::Result<bool> {
        let load = |kind| state_file(self.disk, self.from, log, kind).load();
        is_partial(load("snapshot")?, load("checkpoint")?, || Ok(self.open(self.from, log)?))
    }

    /// Returns an error if the log's backup would be refused. The inner result says whether the
    /// backup starts anew, or why the log must be skipped.
    fn admit(&self, log: &str, is_known: bool, is_forced: bool) -> io::Result<Result<bool, String>> {
        if is_incomplete(self.disk, self.from, log)? {
            return Ok(Err(
                "it may lack acknowledged records until it has healed. Run the backup again later"
                    .to_string(),
            ));
        }
        let entries = match self.open(self.from, log) {
            Ok(entries) => entries,
            Err(error) => return Ok(Err(error.to_string())),
        };
        match self.is_partial(log) {
            Err(error) if is_damage(&error) => return Ok(Err(error.to_string())),
            Ok(true) => {
                let why = "it has not yet got all its compacted records. Run the backup again later";
                return Ok(Err(why.to_string()));
            }
            loaded => drop(loaded?),
        }
        if !retry_interrupted(|| self.disk.exists(&self.history.directory.join("logs").join(log)))? {
            return Ok(Ok(false));
        }
        let backups = self.history.of_log(log);
        let refusal = match backups.admit(&entries) {
            Err(refusal @ stonelog::Error::BackupRefused { .. }) => refusal,
            admitted => return Ok(Ok(admitted.map(|()| false)?)),
        };
        // A node that fetched the whole log again has given it a new uuid.
        let is_new = self.open(self.history.directory, log).is_ok_and(|copy| {
            let resumed = entries.resume(copy.position(copy.offsets().start));
            matches!(resumed, Err(stonelog::Error::PositionMismatch { why: Misfit::OtherLog, .. }))
        });
        if !(is_forced || is_known && is_new) {
            return Err(refusal.into());
        }
        Ok(Ok(backups.force(true).admit(&entries).map(|()| true)?))
    }

    /// Saves the logs in `plan`. Each comes with whether its backup starts anew.
    fn write(&self, identity: Bytes, plan: &[(String, bool)], tally: &mut Tally) -> io::Result<()> {
        let (disk, history) = (self.disk, &self.history);
        let (to, node) = (history.directory, Identity::file(disk.clone(), history.directory));
        [HISTORY, "state"].into_iter().try_for_each(|name| create(disk, &to.join(name)))?;
        sync_dir(&**disk, to)?;
        let LockAttempt::Acquired(_lock) = retry_interrupted(|| disk.lock(&to.join(HISTORY).join("LOCK")))?
        else {
            return Err(io::Error::other(format!(
                "another backup writes to {}. Try again later",
                to.display()
            )));
        };
        if history.numbers()?.is_empty() {
            top_level(history)?.map_or(Ok(()), |run| history.add(&run))?;
        }
        // A skipped log keeps its earlier backup. One that has moved away does not.
        let earlier = history.newest()?.map(|run| run.logs).unwrap_or_default();
        tally.logs = earlier.into_iter().filter(|(log, _)| tally.holds(log)).collect();
        self.copy_all(plan, tally)?;
        if plan.iter().any(|(log, _)| log == CATALOGUE) {
            self.copy_latecomers(tally)?;
        }
        let run = Run { made_millis: disk.now_millis(), identity, logs: std::mem::take(&mut tally.logs) };
        let is_wanted = self.mode.is_share && !broken(Rule::PartialCopiesSaved);
        let left_out = if is_wanted { self.left_out(plan)? } else { Vec::new() };
        partial::save(history, self.from, &left_out, &mut tally.troubles)?;
        history.add(&run)?;
        node.save(&run.identity)?;
        if self.mode.is_share
            && !run.logs.is_empty()
            && let Err(error) = history.discard_unnamed()
        {
            tracing::warn!(%error, "the backups of logs that have moved could not be deleted yet");
        }
        Ok(())
    }

    /// A node deletes a copy only after its catalogue says so. So a copy was whole if the catalogue
    /// says that before and after it is saved.
    fn copy_all(&self, plan: &[(String, bool)], tally: &mut Tally) -> io::Result<()> {
        if plan.iter().any(|(_, starts_anew)| *starts_anew) {
            Identity::file(self.disk.clone(), self.history.directory).remove()?;
        }
        for (done, (log, starts_anew)) in plan.iter().enumerate() {
            self.progress.begin("copying", log, done, plan.len());
            let mut troubles = Vec::new();
            let saved = tally.holds(log).then(|| self.copy(log, *starts_anew, &mut troubles));
            tally.state = read_catalogue(self.disk, self.from, std::mem::take(&mut tally.state))?;
            if tally.is_deleted(log) && !(matches!(saved, Some(Ok(_))) && troubles.is_empty()) {
                // The saved catalogue may still list the log.
                tally.troubles.push(format!("log {log} was deleted meanwhile. Run the backup again"));
            } else if let Some(saved) = saved.filter(|_| tally.holds(log)) {
                tally.logs.insert(log.clone(), saved?);
                tally.troubles.append(&mut troubles);
            } else {
                tally.logs.remove(log);
                let trouble = format!("log {log} has moved to other nodes. {USE_SHARE}");
                tally.troubles.extend((!self.mode.is_share).then_some(trouble));
            }
        }
        Ok(())
    }

    /// Saves the logs that the copied catalogue has added since the run began. A restore needs them.
    fn copy_latecomers(&self, tally: &mut Tally) -> io::Result<()> {
        let copied = read_catalogue(self.disk, self.history.directory, State::default())?.catalogue;
        let late = copied.logs.keys().filter(|log| !tally.seen.contains(*log)).cloned();
        let (held, others): (Vec<_>, Vec<_>) = late.partition(|log| is_in_share(&copied, log, tally.raft));
        if let Some(log) = others.first().filter(|_| !self.mode.is_share) {
            tally.troubles.push(format!("log {log} is only on other nodes. {USE_SHARE}"));
        }
        let plan = self.plan(held, tally)?;
        self.copy_all(&plan, tally)
    }

    fn copy(&self, log: &str, starts_anew: bool, troubles: &mut Vec<String>) -> io::Result<Saved> {
        let source = |kind| state_file(self.disk, self.from, log, kind);
        let target = |kind| state_file(self.disk, self.history.directory, log, kind);
        let backups = self.history.of_log(log).force(starts_anew);
        for _ in 0..MOST_ATTEMPTS {
            // Do not reorder the steps below. An interrupted backup must look like the data
            // directory of a crashed node.
            let (checkpoint, snapshot) = (source("checkpoint").load()?, source("snapshot").load()?);
            // The node may have got a snapshot from its leader since the check.
            if is_partial(snapshot.clone(), checkpoint.clone(), || Ok(self.open(self.from, log)?))? {
                continue;
            }
            put(&target("snapshot"), snapshot.as_ref())?;
            let entries = self.open(self.from, log)?;
            let (number, damage) = match backups.save(&entries) {
                Err(damage @ stonelog::Error::Damaged(_)) => {
                    (backups.list()?.pop().map(|it| it.number), Some(damage))
                }
                made => (Some(made?.number), None),
            };
            // A node always saves a new snapshot before it removes entries. So a changed snapshot
            // means that the backup may lack entries. In that case, try again.
            if let Some(number) =
                number.filter(|_| source("snapshot").load().is_ok_and(|now| now == snapshot))
            {
                put(&target("checkpoint"), checkpoint.as_ref())?;
                troubles.extend(damage.map(|damage| format!("log {log} has {damage}")));
                if snapshot.is_none() && saved_base(&entries)?.is_some() {
                    troubles
                        .push(format!("log {log} has lost its snapshot, so a restore will need a repair"));
                }
                return Ok(Saved { number, snapshot, checkpoint });
            }
        }
        Err(io::Error::other(format!(
            "the node repeatedly removed entries from log {log} during the backup. Try again"
        )))
    }
}

/// Creates a directory and its missing parents, but does not sync them. They are synced later, when
/// the first log is copied.
pub(crate) fn create(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
    let mut above: Vec<&Path> = directory.ancestors().filter(|path| !path.as_os_str().is_empty()).collect();
    above.reverse();
    for path in above {
        match retry_interrupted(|| disk.create_dir(path)) {
            Err(error) if !retry_interrupted(|| disk.exists(path))? => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
