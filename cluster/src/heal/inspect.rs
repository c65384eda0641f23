//! Opens the files of a log, compares them with each other, and repairs them. All calls block.
//!
//! Invariant: [`inspect`] removes no entry and no evidence of a loss. Only [`accept_loss`] does,
//! and its caller has saved the fence and the floor before.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use openraft::LogIdOptionExt;
use stonelog::disk::{retry_interrupted, sync_dir};
use stonelog::internals::recovery::replay_journal;
use stonelog::{DamagePolicy, Options, ReadMode};

use crate::config::Config;
use crate::files::logs::check_own_directory;
use crate::files::sidecar::Sidecar;
use crate::files::tree::{create_all, files_in, remove_tree};
use crate::files::witness::{Seen, Witness};
use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote, higher};
use crate::format::state::State;
use crate::replica::storage::machine::{Applied, Files, load};
use crate::replica::storage::store::{Store, intact};
use crate::support::error::Error;
use crate::support::io::{Io, damage, is_damage};
use crate::support::rules::{Rule, broken};

/// The maximum size of an encoded Raft entry, in bytes. Each entry is stored as one Stonelog
/// record.
const ENTRY_LIMIT: u32 = 48 << 20;

/// How much of a log's files the node can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usable {
    /// The entries below this index. The entry at the index is damaged, and cannot be fetched.
    Below(u64),
    /// Nothing, because the files cannot be mended.
    Nothing,
}

impl Usable {
    pub(crate) const ALL: Usable = Usable::Below(u64::MAX);
}

/// The sets of voters in a log, and the applied and last entry for which they were computed.
pub(crate) type KnownVoters = ((u64, Option<LogId>), Vec<BTreeSet<u64>>);

/// The open files of a log.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) name: String,
    /// `None` if the log's directory is missing, or too damaged to be opened for writing.
    pub(crate) store: Option<Arc<Store>>,
    pub(crate) witness: Arc<Witness>,
    pub(crate) files: Files,
    /// The state from the checkpoint or from the snapshot, whichever is newer.
    pub(crate) applied: Arc<Applied>,
    /// The last entry of the snapshot, and the offset after it, at the time of the opening.
    pub(crate) snapshot: Option<(LogId, u64)>,
    /// What shows that the log has lost its end or its vote.
    pub(crate) loss: Option<String>,
    /// The names of the damaged state files that were moved to `damaged/`.
    pub(crate) discarded: Vec<String>,
    pub(crate) voters: Mutex<Option<KnownVoters>>,
}

pub(crate) fn directory(config: &Config, name: &str) -> PathBuf {
    config.directory.join("logs").join(name)
}

pub(crate) fn options(config: &Config) -> Options {
    Options::new()
        .segment_bytes(config.segment_bytes)
        .save_space(true)
        .max_record_bytes(ENTRY_LIMIT)
        .readers_see_appended(true)
        .on_damage(DamagePolicy::Serve)
        // Under a memory map, a bad sector would end the process.
        .read_mode(ReadMode::Buffered)
        .disk(config.disk.clone())
}

fn open_store(config: &Config, name: &str, witness: &Arc<Witness>, limit: u64) -> io::Result<Arc<Store>> {
    let options = match config.journal_of(name) {
        Some(journal) => options(config).journal(journal),
        None => options(config),
    };
    let log = options.open(directory(config, name))?;
    // This removes nothing. It fails if the log has lost an unknown number of entries.
    match log.truncate_back(log.offsets().end) {
        Err(error @ stonelog::Error::ReadOnly { .. }) => {
            return Err(damage(format!("{}: {error}", directory(config, name).display())));
        }
        checked => checked?,
    }
    Store::open(log, Io::of(&*config.disk), witness.clone(), limit).map(Arc::new)
}

/// Opens a log's files. `must_exist` says that this node has started the log before.
pub(crate) fn inspect(config: &Config, name: &str, must_exist: bool, usable: Usable) -> io::Result<Found> {
    let (disk, path) = (&config.disk, directory(config, name));
    check_own_directory(disk, &config.directory, name).map_err(io::Error::other)?;
    let witness = Arc::new(Witness::open(disk, &config.directory.join("state"), name)?);
    let files = Files::new(disk, &config.directory.join("state"), name);
    let mut discarded = Vec::new();
    let mut read = |file: &Sidecar| match load(file) {
        Err(error) if is_damage(&error) => {
            discarded.push(file.path().display().to_string());
            move_state(config, file).map(|()| State::default())
        }
        state => state,
    };
    let (checkpoint, snapshot) = (read(&files.checkpoint)?, read(&files.snapshot)?);
    let opened = match usable {
        _ if must_exist && !retry_interrupted(|| disk.exists(&path.join("MANIFEST")))? => {
            Err(damage(format!("the log in {} is missing, or its MANIFEST is", path.display())))
        }
        Usable::Nothing => Err(damage(format!("the log in {} cannot be mended", path.display()))),
        Usable::Below(limit) => open_store(config, name, &witness, limit),
    };
    let (store, loss) = match opened {
        Ok(store) => {
            let loss = compare(&store, &checkpoint, &snapshot)?;
            (Some(store), loss.map(|loss| format!("the log in {} {loss}", path.display())))
        }
        Err(error) if is_damage(&error) => (None, Some(error.to_string())),
        Err(error) => return Err(error),
    };
    let covered = snapshot.applied.map(|applied| (applied, snapshot.next_offset));
    let state = State::newer(snapshot, checkpoint);
    let (name, applied, voters) = (name.to_string(), Arc::new(Applied::new(state)), Mutex::default());
    Ok(Found { name, store, witness, files, applied, snapshot: covered, loss, discarded, voters })
}

/// Returns what the log has lost, if the other files show a loss.
fn compare(store: &Store, checkpoint: &State, snapshot: &State) -> io::Result<Option<String>> {
    let seen = if broken(Rule::WitnessCompared) { Seen::default() } else { store.witness.seen() };
    // A crash can interrupt the installation of a snapshot. Then the snapshot is ahead of the log.
    let held = store.end().0.max(snapshot.applied);
    let count = held.next_index();
    Ok(if !store.rest().is_empty() {
        Some(format!("cannot be read from entry {} on", store.rest().start))
    } else if seen.last > held {
        Some(format!("ends before entry {count}, but it had reached entry {}", seen.last.next_index() - 1))
    } else if checkpoint.applied > held {
        Some(format!("ends before entry {count}, but its checkpoint covers entry {}", checkpoint.end() - 1))
    } else if seen.vote > store.vote()? {
        Some("has lost its vote".to_string())
    } else {
        None
    })
}

/// What a log needs before openraft can run on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    Nothing,
    /// A snapshot that covers the entries below this index.
    Snapshot(u64),
    /// A cut at this damaged entry. Nothing shows that the later entries continue the snapshot.
    Cut(u64),
}

impl Found {
    /// The last entry that this node has, in its log or in its snapshot.
    pub(crate) fn held(&self) -> Option<LogId> {
        self.store.as_ref().and_then(|store| store.end().0).max(self.snapshot.map(|(id, _)| id))
    }

    /// Makes the log begin right after the snapshot, and brings the witness up to date. Call this
    /// only if the log has lost nothing.
    pub(crate) fn align(&self, store: &Store) -> io::Result<Need> {
        let covered = self.snapshot.map(|(id, _)| id);
        if covered.next_index() < store.purged().next_index() {
            return Ok(Need::Snapshot(store.purged().next_index()));
        }
        let applied = self.applied.state().applied;
        if let Some((id, next_offset)) = self.snapshot.filter(|_| covered.index() > store.purged().index()) {
            let (index, last) = (id.index(), store.end().0);
            let is_prefix = if last.next_index() <= index || last < covered {
                false
            } else if applied > covered || self.witness.seen().committed >= covered {
                true
            } else {
                match store.first_intact(index..last.next_index())?.map(|entry| entry.log_id) {
                    Some(next) if next.committed_leader_id() == id.committed_leader_id() => true,
                    Some(next) if next.index() == index => false,
                    _ => return Ok(Need::Cut(index)),
                }
            };
            store.begin_after(id, next_offset, is_prefix)?;
        }
        let last = store.end().0;
        let committed =
            self.witness.seen().committed.filter(|id| id.index() < last.next_index()).max(applied);
        self.witness.reset(Seen { vote: store.vote()?, last, committed })?;
        Ok(Need::Nothing)
    }

    pub(crate) fn close(&self) {
        if let Some(Err(error)) = self.store.as_ref().map(|store| store.close()) {
            tracing::debug!(log = self.name, %error, "the log was not closed cleanly");
        }
        self.witness.close();
        self.files.close();
    }
}

/// Gives up what the log has lost, and saves `vote`. Afterwards, the files agree with each other.
/// `own` is this node's raft id.
pub(crate) fn accept_loss(config: &Config, found: &Found, own: u64, vote: Option<Vote>) -> io::Result<()> {
    let (name, witness) = (&found.name, &found.witness);
    let cut = found.store.as_ref().map(|store| store.cut_rest().map(|()| store.clone()));
    let store = match cut {
        Some(Err(error)) if !is_damage(&error) => return Err(error),
        Some(Ok(store)) => store,
        _ => {
            drop(found.store.as_ref().map(|store| store.close_files()));
            set_aside(config, name)?;
            open_store(config, name, witness, u64::MAX)?
        }
    };
    if let Some(vote) = higher(higher(store.vote()?, witness.seen().vote), vote) {
        // This node may have led that term, but it must not go on leading it.
        let leader = *vote.leader_id();
        store.put_vote(if leader.node_id == own { Vote::new(leader.term, own) } else { vote })?;
    }
    let has = |id: &LogId| matches!(intact(store.peek(id.index())), Ok(Some(entry)) if entry.log_id == *id);
    let checkpoint = load(&found.files.checkpoint)?.applied;
    if found.loss.is_some() && !checkpoint.as_ref().is_some_and(has) {
        move_state(config, &found.files.checkpoint)?;
    }
    let committed = witness.seen().committed.filter(has);
    witness.reset(Seen { vote: store.vote()?, last: store.end().0, committed })?;
    store.close()
}

/// Writes good copies of damaged entries into the files of a closed log. Returns `false` if the
/// files have no place for them.
pub(crate) fn mend(config: &Config, name: &str, entries: &[Entry]) -> io::Result<bool> {
    // The last close may have failed.
    let log = options(config).open(directory(config, name))?;
    let kept = log.offsets();
    log.close()?;
    let records = entries.iter().map(|entry| (entry.log_id.index(), entry.encode()));
    let records: Vec<(u64, Vec<u8>)> = records.filter(|(index, _)| kept.contains(index)).collect();
    match options(config).mend(directory(config, name), &records) {
        Err(stonelog::Error::RepairRefused { .. }) => Ok(false),
        mended => Ok(mended.map(|_| true)?),
    }
}

/// Moves a checkpoint or a snapshot, if it exists, to `damaged/`. It may be the only copy, and the
/// disk may read it again later.
fn move_state(config: &Config, file: &Sidecar) -> io::Result<()> {
    let inner = Path::new("damaged");
    let (disk, from, to) = (&*config.disk, file.path(), config.directory.join(inner));
    if !retry_interrupted(|| disk.exists(&from))? {
        return Ok(());
    }
    create_all(disk, &config.directory, inner)?;
    // No key of a log contains a `+`.
    let name = format!("{}+{:016x}", from.file_name().unwrap_or_default().display(), disk.random());
    retry_interrupted(|| disk.rename(&from, &to.join(&name)))?;
    sync_dir(disk, &to)?;
    sync_dir(disk, &config.directory.join("state"))
}

/// The checkpoints and snapshots of a log that were moved aside, each with whether it is a snapshot.
pub(crate) fn set_aside_states(config: &Config, name: &str) -> io::Result<Vec<(Sidecar, bool)>> {
    let state = |path: PathBuf| {
        let file = path.file_name()?.to_str()?;
        let kind = file.split_once('+')?.0.strip_prefix(name)?;
        let sidecar = Sidecar::new(config.disk.clone(), path.parent()?, file.to_string());
        [".snapshot", ".checkpoint"].contains(&kind).then_some((sidecar, kind == ".snapshot"))
    };
    Ok(files_in(&*config.disk, &config.directory.join("damaged"))?.into_iter().filter_map(state).collect())
}

/// Moves a log's files to `damaged/NAME/NUMBER/`. They may hold the last copy of some record, so
/// they stay until the log is whole again.
fn set_aside(config: &Config, name: &str) -> io::Result<()> {
    let (disk, from) = (&*config.disk, directory(config, name));
    let mut files = files_in(disk, &from)?;
    if files.is_empty() {
        return Ok(());
    }
    // The moved files will not find their journal.
    if let Err(error) = replay_journal(disk, &from) {
        tracing::warn!(log = name, %error, "the files that are set aside may lack their newest entries");
    }
    let inner = Path::new("damaged").join(name).join(format!("{:016x}", disk.random()));
    create_all(disk, &config.directory, &inner)?;
    let to = config.directory.join(inner);
    // Without its MANIFEST, a half-moved log cannot be taken for a whole one.
    files.sort_by_key(|file| *file != from.join("MANIFEST"));
    for file in files {
        let inner = file.strip_prefix(&from).unwrap_or(&file).to_string_lossy().replace(['/', '\\'], "-");
        retry_interrupted(|| disk.rename(&file, &to.join(&inner)))?;
    }
    sync_dir(disk, &to)?;
    sync_dir(disk, &from)
}

/// The directories with the files of a log that were set aside.
pub(crate) fn set_aside_directories(config: &Config, name: &str) -> io::Result<BTreeSet<PathBuf>> {
    let files = files_in(&*config.disk, &config.directory.join("damaged").join(name))?;
    let stores = files.iter().filter(|file| file.extension().is_some_and(|end| end == "store"));
    let directories = stores.filter_map(|file| file.parent());
    // A repair keeps the files that it replaces in a directory below.
    let is_log = |directory: &&Path| {
        directory.parent().is_some_and(|parent| parent.ends_with(Path::new("damaged").join(name)))
    };
    Ok(directories.filter(is_log).map(Path::to_path_buf).collect())
}

/// Deletes the files that were set aside.
pub(crate) fn discard_damaged(config: &Config, name: &str) -> io::Result<()> {
    let top = config.directory.join("damaged").join(name);
    remove_tree(&*config.disk, &top)?;
    let _ = config.disk.remove_dir(&config.directory.join("damaged"));
    Ok(())
}

/// Deletes every file of a deleted log. If a crash brings some back, the next start repeats this.
pub(crate) fn discard_all(config: &Config, name: &str) -> io::Result<()> {
    match check_own_directory(&config.disk, &config.directory, name) {
        // This filesystem takes the name for that of another log, so the files are that log's.
        Err(Error::Config(_)) => return Ok(()),
        checked => checked.map_err(io::Error::other)?,
    }
    set_aside_states(config, name)?.iter().try_for_each(|(file, _)| file.remove())?;
    discard_damaged(config, name)?;
    let state = config.directory.join("state");
    for kind in ["checkpoint", "checkpoint.new", "snapshot", "snapshot.new", "witness"] {
        Sidecar::new(config.disk.clone(), &state, format!("{name}.{kind}")).remove()?;
    }
    remove_tree(&*config.disk, &directory(config, name))
}
