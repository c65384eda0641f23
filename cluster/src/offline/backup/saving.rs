//! Makes one backup of a node: checks which logs it can save, and copies them in a safe order.
//!
//! Invariant: the node may run, so any log can be deleted or move away meanwhile. A copy counts only if the
//! node's catalogue says before and after it that the node holds the log.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use stonelog::disk::{Disk, DiskLock, LockAttempt, retry_interrupted, sync_dir};
use stonelog::internals::OptionsInternals;
use stonelog::internals::recovery::JournalCache;
use stonelog::{Log, Misfit};

use super::ends::EndCheck;
use super::runs::{HISTORY, History, Run, Saved, save_or_remove, state_files};
use super::target::{create, has_backups_of};
use super::{moves, partial};
use crate::files::identity::Identity;
use crate::files::ledger::is_incomplete;
use crate::files::logs::logs;
use crate::files::unfinished;
use crate::format::entry::Entry;
use crate::format::names;
use crate::format::operation::Operation;
use crate::format::state::{CATALOGUE, Catalogue, State};
use crate::offline::journal;
use crate::offline::kept::is_partial;
use crate::offline::progress::Progress;
use crate::offline::share::{
    has_current, has_files, is_in_share, is_joining, moving, read_catalogue, read_state, reading,
    update_state,
};
use crate::replica::storage::store::{read, saved_base};
use crate::support::error::{Error, Result};
use crate::support::io::{damaged, is_damage};
use crate::support::rules::{Rule, broken};

/// The maximum number of attempts to copy a log. If the node removes entries during the copy, a new
/// attempt starts.
const MOST_ATTEMPTS: u32 = 16;

const USE_SHARE: &str = "Run `backup --share` on every node, each with its own backup directory. `restore` \
                         merges those backups";

/// The flags of the command `backup`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mode {
    /// Goes on if a log is behind its backup, or differs from it.
    pub is_forced: bool,
    /// Goes on if some logs are only on other nodes.
    pub is_share: bool,
}

/// Returns the names of the logs that the backups of the other nodes can miss too, because of a move.
pub(crate) fn save(
    disk: &Arc<dyn Disk>,
    from: &Path,
    to: &Path,
    mode: Mode,
    progress: &Progress,
) -> Result<Vec<String>> {
    let failed = Error::io("backing up a node");
    let Some(identity_file) = Identity::file(disk.clone(), from).load().map_err(&failed)? else {
        return Err(Error::Config(format!("{} does not contain the data of a node", from.display())));
    };
    let identity = Identity::decode(identity_file.clone()).map_err(damaged).map_err(&failed)?;
    let history = History { disk, directory: to };
    let has_earlier = has_backups_of(&history, &identity)?;
    unfinished::refuse_start(disk, from).map_err(&failed)?;

    // The catalogue is read second, so that it knows each of these logs.
    let keys = logs(disk, from)?;
    let share = Share::read(disk, from, identity.raft).map_err(&failed)?;
    share.check_is_enough(from, mode)?;
    let mut saver = Saver {
        disk,
        from,
        history,
        mode,
        progress,
        has_earlier,
        share,
        journal: journal::cache(disk, from).map_err(&failed)?,
        checked: BTreeSet::new(),
        skipped: BTreeSet::new(),
        saved: BTreeMap::new(),
        troubles: Vec::new(),
    };
    // The catalogue shows that another log is missing, but it does not list itself.
    if identity.cluster.is_some() && !keys.iter().any(|key| key == CATALOGUE) {
        saver
            .skip(CATALOGUE, "its directory is missing. Let the node heal, or repair it. Then back up again");
    }
    let plan = saver.plan(saver.in_order(keys)).map_err(&failed)?;
    let moved = saver.write(identity_file, &plan).map_err(&failed)?;

    if !saver.troubles.is_empty() {
        return Err(failed(io::Error::other(saver.why_not_whole())));
    }
    // Only a whole backup may replace the earlier ones.
    if let Err(error) = history.expire() {
        tracing::warn!(%error, "expired backups could not be deleted yet");
    }
    Ok(moved)
}

/// Which logs the node holds.
struct Share {
    raft: u64,
    /// That of the node's catalogue, after the last log was copied.
    state: State,
    /// The logs that were moving when the backup began.
    moves: BTreeMap<String, Move>,
}

struct Move {
    /// That of the placement.
    version: u64,
    /// Whether the log relies on the copy of this node.
    is_current: bool,
}

impl Share {
    fn read(disk: &Arc<dyn Disk>, directory: &Path, raft: u64) -> io::Result<Share> {
        let state = read_state(disk, directory, CATALOGUE)?;
        let mut moves = BTreeMap::new();
        for key in state.catalogue.placements.keys() {
            if let Some(placement) = moving(&state.catalogue, key) {
                let is_current = has_current(disk, directory, &state.catalogue, key, raft)?;
                moves.insert(key.clone(), Move { version: placement.version, is_current });
            }
        }
        Ok(Share { raft, state, moves })
    }

    fn catalogue(&self) -> &Catalogue {
        &self.state.catalogue
    }

    /// A copy that a move has left behind counts too. A restore takes it only as a last resort.
    fn holds(&self, key: &str) -> bool {
        let version = self.catalogue().placements.get(key).map(|placement| placement.version);
        let has_arrived = self.moves.get(key).is_some_and(|it| it.is_current && Some(it.version) == version);
        has_arrived || is_in_share(self.catalogue(), key, self.raft)
    }

    fn is_deleted(&self, key: &str) -> bool {
        names::is_deleted(&self.catalogue().deletions, key)
    }

    /// Without `--share`, the backup of one node must have every log.
    fn check_is_enough(&self, directory: &Path, mode: Mode) -> Result<()> {
        let all = &self.catalogue().logs;
        let is_outdated = |key: &str| self.moves.get(key).is_some_and(|it| !it.is_current);
        let held = all.keys().filter(|key| self.holds(key) && !is_outdated(key)).count();
        if mode.is_share || held == all.len() {
            return Ok(());
        }
        Err(Error::Refused(format!(
            "cannot back up {}: this node holds only {held} of the {} logs. Nothing was changed. {USE_SHARE}",
            directory.display(),
            all.len()
        )))
    }
}

/// The order of the logs. A position that is older than the records repeats some, but a newer one would
/// skip some.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// It has values but no records, so it may hold the positions of readers.
    Positions,
    Empty,
    /// It comes before the records, and names every log that those positions know.
    Catalogue,
    Records,
}

/// A log that can be saved.
struct Planned {
    key: String,
    /// Whether its backup does not continue the earlier one.
    starts_anew: bool,
}

enum Admission {
    Continues,
    StartsAnew,
    Skipped(String),
}

struct Saver<'a> {
    disk: &'a Arc<dyn Disk>,
    from: &'a Path,
    history: History<'a>,
    mode: Mode,
    progress: &'a Progress,
    /// Whether the target is a backup of this node already.
    has_earlier: bool,
    share: Share,
    journal: JournalCache,
    /// The logs that were checked, whether or not they were saved.
    checked: BTreeSet<String>,
    skipped: BTreeSet<String>,
    saved: BTreeMap<String, Saved>,
    /// Why the backup is not whole.
    troubles: Vec<String>,
}

/// The checks. They change nothing.
impl Saver<'_> {
    fn open(&self, directory: &Path, key: &str) -> stonelog::Result<Log> {
        reading(self.disk).journal_cache(&self.journal).open_read_only(directory.join("logs").join(key))
    }

    fn skip(&mut self, key: &str, why: &str) {
        self.troubles.push(format!("log {key} was skipped: {why}"));
        self.skipped.insert(key.to_string());
    }

    fn why_not_whole(&self) -> String {
        let to = self.history.directory.display();
        let why = format!("the backup in {to} was made, but {}", self.troubles.join("; "));
        // This only chooses the advice, so an error may count as no.
        let lacks_journal = |key: &String| journal::is_missed_by(self.disk, self.from, key).unwrap_or(false);
        match self.skipped.iter().any(lacks_journal) {
            true => format!("{why}. {}", journal::advice(self.from)),
            false => why,
        }
    }

    fn in_order(&self, mut keys: Vec<String>) -> Vec<String> {
        // The files of a deleted log go one by one, so what is left looks damaged.
        keys.retain(|key| self.share.holds(key) && !self.share.is_deleted(key));
        keys.sort_by_cached_key(|key| self.turn_of(key));
        keys
    }

    fn turn_of(&self, key: &str) -> Turn {
        // `admit` reports why the log does not open.
        let Ok(entries) = self.open(self.from, key) else { return Turn::Records };
        let mut turn = if key == CATALOGUE { Turn::Catalogue } else { Turn::Empty };
        for entry in entries.offsets().rev().take(64).filter_map(|index| read(&entries, index).ok()) {
            if entry.offsets().end > 0 {
                return Turn::Records;
            }
            if changes_values(&entry) {
                turn = Turn::Positions;
            }
        }
        turn
    }

    fn plan(&mut self, keys: Vec<String>) -> io::Result<Vec<Planned>> {
        let mut plan = Vec::new();
        for key in keys {
            self.checked.insert(key.clone());
            let starts_anew = match self.admit(&key)? {
                Admission::Continues => false,
                Admission::StartsAnew => true,
                Admission::Skipped(why) => {
                    self.skip(&key, &why);
                    continue;
                }
            };
            if is_joining(self.disk, self.from, self.share.catalogue(), &key, self.share.raft)? {
                self.skip(&key, "this node is still joining it. Run the backup again later");
                continue;
            }
            plan.push(Planned { key, starts_anew });
        }
        Ok(plan)
    }

    /// An error stops the whole backup.
    fn admit(&self, key: &str) -> io::Result<Admission> {
        let later = |why: &str| Admission::Skipped(format!("{why}. Run the backup again later"));
        if is_incomplete(self.disk, self.from, key)? {
            return Ok(later("it may lack acknowledged records until it has healed"));
        }
        let check =
            EndCheck { disk: self.disk, directory: self.from, key, open: &|| self.open(self.from, key) };
        let entries = match check.open_if_whole() {
            Ok(Some(entries)) => entries,
            Ok(None) => return Ok(Admission::Skipped("it is damaged, and may be incomplete".to_string())),
            Err(error) => return Ok(Admission::Skipped(error.to_string())),
        };
        match self.is_partial(key) {
            Ok(false) => self.compare_with_backup(key, &entries),
            Ok(true) => Ok(later("it has not yet got all its compacted records")),
            Err(error) if is_damage(&error) => Ok(Admission::Skipped(error.to_string())),
            Err(error) => Err(error),
        }
    }

    fn is_partial(&self, key: &str) -> io::Result<bool> {
        let files = state_files(self.disk, self.from, key);
        is_partial(files.snapshot.load()?, files.checkpoint.load()?, || Ok(self.open(self.from, key)?))
    }

    fn compare_with_backup(&self, key: &str, entries: &Log) -> io::Result<Admission> {
        if !retry_interrupted(|| self.disk.exists(&self.history.directory.join("logs").join(key)))? {
            return Ok(Admission::Continues);
        }
        let backups = self.history.of_log(key);
        let refusal = match backups.admit(entries) {
            Ok(()) => return Ok(Admission::Continues),
            Err(refusal @ stonelog::Error::BackupRefused { .. }) => refusal,
            Err(error) => return Err(error.into()),
        };
        // A node that fetched the whole log again has given it a new uuid.
        let has_new_uuid = self.open(self.history.directory, key).is_ok_and(|copy| {
            let resumed = entries.resume(copy.position(copy.offsets().start));
            matches!(resumed, Err(stonelog::Error::PositionMismatch { why: Misfit::OtherLog, .. }))
        });
        let may_start_anew = self.mode.is_forced || self.has_earlier && has_new_uuid;
        if !may_start_anew {
            return Err(refusal.into());
        }
        backups.force(true).admit(entries)?;
        Ok(Admission::StartsAnew)
    }
}

/// The writes.
impl Saver<'_> {
    /// See [`save`] for the result.
    fn write(&mut self, identity: Bytes, plan: &[Planned]) -> io::Result<Vec<String>> {
        let history = self.history;
        let _lock = self.lock_target()?;
        // The backup of an older release becomes the first run, so that it can still be restored.
        if history.numbers()?.is_empty()
            && let Some(run) = history.top_level()?
        {
            history.add(&run)?;
        }
        // A skipped log keeps its earlier backup. One that has moved away does not.
        let mut earlier = history.newest()?.map(|run| run.logs).unwrap_or_default();
        let saved_before = earlier.keys().cloned().collect();
        earlier.retain(|key, _| self.share.holds(key));
        self.saved = earlier;

        self.copy_all(plan)?;
        if plan.iter().any(|log| log.key == CATALOGUE) {
            self.copy_latecomers()?;
        }
        let run =
            Run { made_millis: self.disk.now_millis(), identity, logs: std::mem::take(&mut self.saved) };
        partial::save(&history, self.from, &self.journal, &self.left_out(plan)?, &mut self.troubles)?;
        // The run comes after all that it names, and the file `node` after the run.
        history.add(&run)?;
        Identity::file(self.disk.clone(), history.directory).save(&run.identity)?;

        if !self.mode.is_share {
            return Ok(Vec::new());
        }
        if !run.logs.is_empty()
            && let Err(error) = history.discard_unnamed()
        {
            tracing::warn!(%error, "the backups of logs that have moved could not be deleted yet");
        }
        Ok(moves::at_risk(self.disk, self.from, (self.share.catalogue(), self.share.raft), &saved_before))
    }

    fn lock_target(&self) -> io::Result<Box<dyn DiskLock>> {
        let to = self.history.directory;
        create(self.disk, &to.join(HISTORY))?;
        create(self.disk, &to.join("state"))?;
        sync_dir(&**self.disk, to)?;
        match retry_interrupted(|| self.disk.lock(&to.join(HISTORY).join("LOCK")))? {
            LockAttempt::Acquired(lock) => Ok(lock),
            LockAttempt::Held { .. } => {
                Err(io::Error::other(format!("another backup writes to {}. Try again later", to.display())))
            }
        }
    }

    /// The logs with files that the backup has not saved.
    fn left_out(&self, plan: &[Planned]) -> io::Result<Vec<String>> {
        let mut keys = Vec::new();
        if broken(Rule::PartialCopiesSaved) {
            return Ok(keys);
        }
        for key in logs(self.disk, self.from).map_err(io::Error::other)? {
            let is_left_out = match self.mode.is_share {
                true => plan.iter().all(|log| log.key != key),
                false => self.skipped.contains(&key),
            };
            if is_left_out && has_files(self.disk, self.from, &key)? {
                keys.push(key);
            }
        }
        Ok(keys)
    }

    fn copy_all(&mut self, plan: &[Planned]) -> io::Result<()> {
        // While a log starts anew, the top level is no crashed node. Without this file, nobody takes it for one.
        if plan.iter().any(|log| log.starts_anew) {
            Identity::file(self.disk.clone(), self.history.directory).remove()?;
        }
        for (done, log) in plan.iter().enumerate() {
            self.progress.begin("copying", &log.key, done, plan.len());
            let copied = self.share.holds(&log.key).then(|| self.copy(log));
            // A node drops its files only after its catalogue says so. So this explains any failure by them.
            let known = std::mem::take(&mut self.share.state);
            self.share.state = update_state(self.disk, self.from, CATALOGUE, known)?;
            self.note_copy(&log.key, copied)?;
        }
        Ok(())
    }

    /// `copied` is `None` if the log had left the node before its turn.
    fn note_copy(&mut self, key: &str, copied: Option<io::Result<Copied>>) -> io::Result<()> {
        let is_flawless = matches!(&copied, Some(Ok(copied)) if copied.troubles.is_empty());
        if self.share.is_deleted(key) && !is_flawless {
            // The saved catalogue may still list the log.
            self.troubles.push(format!("log {key} was deleted meanwhile. Run the backup again"));
            return Ok(());
        }
        let Some(copied) = copied.filter(|_| self.share.holds(key)) else {
            self.saved.remove(key);
            if !self.mode.is_share {
                self.troubles.push(format!("log {key} has moved to other nodes. {USE_SHARE}"));
            }
            return Ok(());
        };
        let Copied { saved, troubles } = copied?;
        self.saved.insert(key.to_string(), saved);
        self.troubles.extend(troubles);
        Ok(())
    }

    /// Saves the logs that the copied catalogue has added since the run began. A restore needs them.
    fn copy_latecomers(&mut self) -> io::Result<()> {
        let copied = read_catalogue(self.disk, self.history.directory)?;
        let late = copied.logs.keys().filter(|key| !self.checked.contains(*key)).cloned();
        let (held, elsewhere): (Vec<_>, Vec<_>) =
            late.partition(|key| is_in_share(&copied, key, self.share.raft));
        if let Some(key) = elsewhere.first()
            && !self.mode.is_share
        {
            self.troubles.push(format!("log {key} is only on other nodes. {USE_SHARE}"));
        }
        let plan = self.plan(held)?;
        self.copy_all(&plan)
    }

    fn copy(&self, log: &Planned) -> io::Result<Copied> {
        for _ in 0..MOST_ATTEMPTS {
            if let Some(copied) = self.try_copy(log)? {
                return Ok(copied);
            }
        }
        Err(io::Error::other(format!(
            "the node repeatedly removed entries from log {} during the backup. Try again",
            log.key
        )))
    }

    /// Returns `None` if the node has removed entries meanwhile. The order of the steps makes an interrupted
    /// backup look like the directory of a crashed node.
    fn try_copy(&self, Planned { key, starts_anew }: &Planned) -> io::Result<Option<Copied>> {
        let source = state_files(self.disk, self.from, key);
        let target = state_files(self.disk, self.history.directory, key);
        // The checkpoint is read before the entries, so that they cover it.
        let checkpoint = source.checkpoint.load()?;
        let snapshot = source.snapshot.load()?;
        // The node may have got a snapshot from its leader since the check.
        if is_partial(snapshot.clone(), checkpoint.clone(), || Ok(self.open(self.from, key)?))? {
            return Ok(None);
        }
        // The snapshot is written before the entries, because their backup drops those that it replaces.
        save_or_remove(&target.snapshot, snapshot.as_ref())?;

        let entries = self.open(self.from, key)?;
        let backups = self.history.of_log(key).force(*starts_anew);
        let mut troubles = Vec::new();
        let number = match backups.save(&entries) {
            Ok(backup) => backup.number,
            Err(damage @ stonelog::Error::Damaged(_)) => {
                troubles.push(format!("log {key} has {damage}"));
                // The intact entries were saved all the same.
                let Some(backup) = backups.list()?.pop() else { return Ok(None) };
                backup.number
            }
            Err(error) => return Err(error.into()),
        };
        // A node always saves a new snapshot before it removes entries.
        if !source.snapshot.load().is_ok_and(|now| now == snapshot) {
            return Ok(None);
        }
        save_or_remove(&target.checkpoint, checkpoint.as_ref())?;
        if snapshot.is_none() && saved_base(&entries)?.is_some() {
            troubles.push(format!("log {key} has lost its snapshot, so a restore will need a repair"));
        }
        Ok(Some(Copied { saved: Saved { number, snapshot, checkpoint }, troubles }))
    }
}

struct Copied {
    saved: Saved,
    troubles: Vec<String>,
}

fn changes_values(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    let is_put = |operation: &Operation| matches!(operation, Operation::Put { .. });
    payload.operations().is_ok_and(|all| all.iter().any(is_put))
}
