//! Opens the files of a log, and compares them with each other. All calls block.
//!
//! Invariant: nothing here removes an entry, or the evidence of a loss.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use openraft::LogIdOptionExt;
use stonelog::disk::retry_interrupted;
use stonelog::internals::recovery::WITHOUT_JOURNAL;
use stonelog::{DamagePolicy, Options, ReadMode};

use crate::config::Config;
use crate::files::fence::OF_JOURNAL;
use crate::files::journal::{self, Absence};
use crate::files::logs::{check_own_directory, log_directory};
use crate::files::sidecar::Sidecar;
use crate::files::witness::{Seen, Witness};
use crate::format::ids::LogId;
use crate::format::state::State;
use crate::heal::aside::set_aside_state;
use crate::heal::missing::Missing;
use crate::replica::storage::machine::{Applied, Files, load};
use crate::replica::storage::store::Store;
use crate::support::io::{Io, damage, is_damage, shell};
use crate::support::rules::{Rule, broken};

/// The maximum size of an encoded Raft entry, in bytes. Each entry is stored as one Stonelog
/// record.
const ENTRY_LIMIT: u32 = 48 << 20;

/// How much of a log's files the node can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Usable {
    /// The entries below this index. The entry at the index is damaged, and cannot be fetched.
    Below(u64),
    /// Nothing, because the files cannot be mended.
    Nothing,
    /// Nothing, even if these files are back.
    Lacks(Missing),
}

impl Usable {
    pub(crate) const ALL: Usable = Usable::Below(u64::MAX);
}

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
    /// Whether the log needs the node's journal, and that cannot show where the log ended.
    pub(crate) lacks_journal: bool,
    /// The files whose absence is the loss.
    pub(crate) missing: Option<Missing>,
    /// The names of the damaged state files that were moved to `damaged/`.
    pub(crate) discarded: Vec<String>,
    pub(super) voters: Mutex<Option<KnownVoters>>,
}

/// The sets of voters in a log. They hold while its ends stay the same.
#[derive(Debug)]
pub(super) struct KnownVoters {
    pub(super) applied_end: u64,
    pub(super) last: Option<LogId>,
    pub(super) sets: Vec<BTreeSet<u64>>,
}

pub(crate) fn directory(config: &Config, name: &str) -> PathBuf {
    log_directory(&config.directory, name)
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

/// What the directory of a log gives.
enum Opened {
    Store(Arc<Store>),
    /// The front may be intact. See [`Found::lacks_journal`].
    LacksJournal(String),
    Lacks(Missing),
    Unusable(String),
}

/// Opens a log's files. `must_exist` says that this node has started the log before.
pub(crate) fn inspect(config: &Config, name: &str, must_exist: bool, usable: Usable) -> io::Result<Found> {
    check_own_directory(&config.disk, &config.directory, name).map_err(io::Error::other)?;
    let states = config.directory.join("state");
    let witness = Arc::new(Witness::open(&config.disk, &states, name)?);
    let files = Files::new(&config.disk, &states, name);
    let mut discarded = Vec::new();
    let checkpoint = load_or_discard(config, &files.checkpoint, &mut discarded)?;
    let snapshot = load_or_discard(config, &files.snapshot, &mut discarded)?;

    let describe = |what: &str| format!("the log in {} {what}", directory(config, name).display());
    let is_missing = must_exist && !has_file(config, name, "MANIFEST")?;
    let opened = match usable {
        Usable::Lacks(missing) => Opened::Lacks(missing),
        _ if is_missing => Opened::Lacks(Missing::Manifest),
        Usable::Nothing => Opened::Unusable(describe("cannot be mended")),
        Usable::Below(limit) => match open(config, name, &witness, limit) {
            Err(error) if is_damage(&error) => Opened::Unusable(error.to_string()),
            opened => opened?,
        },
    };
    let missing = if let Opened::Lacks(missing) = &opened { Some(missing.clone()) } else { None };
    let lacks_journal =
        matches!(opened, Opened::LacksJournal(_)) || missing.as_ref().is_some_and(Missing::involves_journal);
    let (store, loss) = match opened {
        Opened::Store(store) => {
            let loss = compare(&store, &checkpoint, &snapshot)?;
            (Some(store), loss.as_deref().map(describe))
        }
        Opened::LacksJournal(why) | Opened::Unusable(why) => (None, Some(why)),
        Opened::Lacks(missing) => (None, Some(missing.describe(config, &directory(config, name))?)),
    };
    Ok(Found {
        name: name.to_string(),
        store,
        witness,
        files,
        snapshot: snapshot.applied.map(|applied| (applied, snapshot.next_offset)),
        applied: Arc::new(Applied::new(State::newer(snapshot, checkpoint))),
        loss,
        lacks_journal,
        missing,
        discarded,
        voters: Mutex::default(),
    })
}

fn load_or_discard(config: &Config, file: &Sidecar, discarded: &mut Vec<String>) -> io::Result<State> {
    match load(file) {
        Err(error) if is_damage(&error) => {
            set_aside_state(config, file)?;
            discarded.push(file.path().display().to_string());
            Ok(State::default())
        }
        state => state,
    }
}

/// Opens all entries of a log for writing, or creates the log.
pub(super) fn open_store(config: &Config, name: &str, witness: &Arc<Witness>) -> io::Result<Arc<Store>> {
    match open(config, name, witness, u64::MAX)? {
        Opened::Store(store) => Ok(store),
        Opened::LacksJournal(why) | Opened::Unusable(why) => Err(damage(why)),
        Opened::Lacks(missing) => Err(damage(missing.describe(config, &directory(config, name))?)),
    }
}

fn open(config: &Config, name: &str, witness: &Arc<Witness>, limit: u64) -> io::Result<Opened> {
    if let Some(missing) = Missing::awaited_journal(config, &directory(config, name))? {
        return Ok(Opened::Lacks(missing));
    }
    let options = match config.journal_of(name) {
        Some(journal) => options(config).journal(journal),
        None => options(config),
    };
    let log = options.open(directory(config, name))?;
    // This removes nothing. It fails if the log has lost an unknown number of entries.
    match log.truncate_back(log.offsets().end) {
        Err(error @ stonelog::Error::ReadOnly { .. }) => return explain_unknown_end(config, name, &error),
        checked => checked?,
    }
    let store = Store::open(log, Io::of(&*config.disk), witness.clone(), limit)?;
    Ok(Opened::Store(Arc::new(store)))
}

fn explain_unknown_end(config: &Config, name: &str, error: &stonelog::Error) -> io::Result<Opened> {
    let log = directory(config, name);
    if matches!(error, stonelog::Error::ReadOnly { why: WITHOUT_JOURNAL }) {
        let is_missing = journal::is_missing(&*config.disk, &config.directory)?;
        return Ok(Opened::Lacks(if is_missing {
            Missing::Journal(Absence::Missing)
        } else {
            Missing::JournalEnd
        }));
    }
    if let Some(missing) = Missing::store(config, &log)? {
        return Ok(Opened::Lacks(missing));
    }
    if !is_linked(config, name)? {
        return Ok(Opened::Unusable(format!("{}: {error}", log.display())));
    }
    Ok(Opened::LacksJournal(format!(
        "{OF_JOURNAL}{} cannot replace the newest store in {}, which is damaged",
        shell(&config.directory.join(journal::FOLDER)),
        log.display()
    )))
}

fn is_linked(config: &Config, name: &str) -> io::Result<bool> {
    has_file(config, name, "JOURNAL")
}

fn has_file(config: &Config, name: &str, file: &str) -> io::Result<bool> {
    let path = directory(config, name).join(file);
    retry_interrupted(|| config.disk.exists(&path))
}

/// Returns what the log has lost, if the other files show a loss.
fn compare(store: &Store, checkpoint: &State, snapshot: &State) -> io::Result<Option<String>> {
    let mut seen = store.witness.seen();
    if broken(Rule::WitnessCompared) {
        seen = Seen::default();
    }
    // A crash can interrupt the installation of a snapshot. Then the snapshot is ahead of the log.
    let held = store.end().0.max(snapshot.applied);
    let count = held.next_index();
    let loss = if !store.rest().is_empty() {
        format!("cannot be read from entry {} on", store.rest().start)
    } else if seen.last > held {
        format!("ends before entry {count}, but it had reached entry {}", seen.last.next_index() - 1)
    } else if checkpoint.applied > held {
        format!("ends before entry {count}, but its checkpoint covers entry {}", checkpoint.end() - 1)
    } else if seen.vote > store.vote()? {
        "has lost its vote".to_string()
    } else {
        return Ok(None);
    };
    Ok(Some(loss))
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
        let in_log = self.store.as_ref().and_then(|store| store.end().0);
        let in_snapshot = self.snapshot.map(|(id, _)| id);
        in_log.max(in_snapshot)
    }

    pub(crate) fn close(&self) {
        if let Some(store) = &self.store
            && let Err(error) = store.close()
        {
            tracing::debug!(log = self.name, %error, "the log was not closed cleanly");
        }
        self.witness.close();
        self.files.close();
    }
}
