//! Reads one backup of a node for a restore: where each of its logs ends, and with which state.
//!
//! Invariant: nothing here changes the backup.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::Disk;
use stonelog::internals::recovery::JournalCache;
use stonelog::internals::repair::Places;
use stonelog::{Log, RestorePoint};

use super::partial;
use super::runs::{History, Run, Saved};
use super::target::create;
use crate::files::identity::Identity;
use crate::format::ids::LogId;
use crate::format::parts::kept::{Kept, Piece};
use crate::format::state::{CATALOGUE, State};
use crate::offline::kept::{piece_in, refilled, replay_intact};
use crate::offline::overlay::Overlay;
use crate::offline::repair::frames::{Guesses, cure};
use crate::offline::share::open_entries;
use crate::replica::storage::store::{intact, read, saved_base};
use crate::support::io::damaged;

pub(super) struct Source<'a> {
    pub(super) history: History<'a>,
    pub(super) run: Run,
    pub(super) identity: Identity,
    number: Option<u64>,
    /// Whether its copies never count as whole.
    pub(super) is_last_resort: bool,
    /// Set if this stands for the copies of a run that are not whole: their directory.
    pub(super) partial: Option<PathBuf>,
    /// The target of the restore. It takes the scratch file.
    to: &'a Path,
}

fn decode(bytes: Option<&Bytes>) -> io::Result<State> {
    bytes.map_or(Ok(State::default()), |bytes| State::decode(bytes.clone()).map_err(damaged))
}

impl<'a> Source<'a> {
    /// Returns `None` if there is no such backup. Without a `number`, takes the newest one.
    pub(super) fn load(history: History<'a>, number: Option<u64>, to: &'a Path) -> io::Result<Option<Self>> {
        let number = number.or(history.numbers()?.pop());
        let run = match number {
            Some(number) => history.load(number)?,
            None => history.top_level()?,
        };
        let Some(run) = run else { return Ok(None) };
        let identity = Identity::decode(run.identity.clone()).map_err(damaged)?;
        Ok(Some(Source { history, run, identity, number, is_last_resort: false, partial: None, to }))
    }

    /// The copies of the same run that are not whole.
    pub(super) fn partial(&self) -> io::Result<Source<'a>> {
        let directory = self.history.partial(self.number.unwrap_or(0));
        let logs = partial::list(self.history.disk, &directory)?;
        Ok(Source { partial: Some(directory), ..self.last_resort(logs) })
    }

    /// The copies in earlier runs of the logs that have moved away since. Leaves out what it cannot read.
    pub(super) fn moved_away(&self) -> io::Result<Source<'a>> {
        let placements = self.state(CATALOGUE)?.catalogue.placements;
        let mut logs = BTreeMap::new();
        for number in self.history.numbers()?.into_iter().filter(|number| Some(*number) < self.number) {
            let Ok(Some(earlier)) = self.history.load(number) else { continue };
            for (key, saved) in earlier.logs {
                if placements.contains_key(&key) && !self.run.logs.contains_key(&key) {
                    logs.insert(key, saved);
                }
            }
        }
        let candidates = self.last_resort(logs.clone());
        logs.retain(|key, _| candidates.end(key).is_ok() && candidates.state(key).is_ok());
        Ok(self.last_resort(logs))
    }

    fn last_resort(&self, logs: BTreeMap<String, Saved>) -> Source<'a> {
        let run = Run { logs, identity: self.run.identity.clone(), ..self.run };
        Source { run, identity: self.identity.clone(), is_last_resort: true, partial: None, ..*self }
    }

    /// The number of offsets whose compacted records a copy lacks. `None` if it has its last pass.
    pub(super) fn lacking(&self, key: &str) -> io::Result<Option<u64>> {
        let state = self.state(key)?;
        let Some((_, end)) = state.kept.floor else { return Ok(None) };
        self.with(key, |entries, _| {
            let intact: Vec<_> =
                entries.offsets().filter_map(|index| piece_in(&read(entries, index).ok()?)).collect();
            let all_lost = Piece { end, ..Piece::default() };
            let kept = Kept { pieces: refilled(&[all_lost], &intact).into(), ..Kept::default() };
            let lost = kept.lost(state.first_offset);
            Ok(Some(lost.iter().map(|offsets| offsets.end.saturating_sub(offsets.start)).sum()))
        })
    }

    /// The last intact entry of a log, and the offset after it.
    pub(super) fn end(&self, key: &str) -> io::Result<Option<(LogId, u64)>> {
        self.with(key, |entries, saved| {
            let of_entries = last_intact(entries)?;
            // A log whose entries are all deleted ends where they have.
            let snapshot = decode(saved.snapshot.as_ref())?;
            let of_snapshot = snapshot.applied.map(|id| (id, snapshot.next_offset));
            Ok(of_entries.max(saved_base(entries)?).max(of_snapshot))
        })
    }

    /// The state of a log after all intact entries. It is empty if the backup lacks the log.
    pub(super) fn state(&self, key: &str) -> io::Result<State> {
        self.with(key, |entries, saved| {
            let snapshot = decode(saved.snapshot.as_ref())?;
            let checkpoint = decode(saved.checkpoint.as_ref())?;
            Ok(replay_intact(entries, snapshot, checkpoint).0)
        })
    }

    /// Opens a log for `look`. A log that the backup lacks gives the default.
    fn with<T: Default>(&self, key: &str, look: impl FnOnce(&Log, &Saved) -> io::Result<T>) -> io::Result<T> {
        let Some(saved) = self.run.logs.get(key) else { return Ok(T::default()) };
        if let Some(directory) = &self.partial {
            let path = directory.join("logs").join(key);
            return match open_entries(self.history.disk, &path).or_else(|_| self.open_cured(key, &path)) {
                Ok(entries) => look(&entries, saved),
                // Such a copy is only a last resort, so it must not stop the restore.
                Err(_) => Ok(T::default()),
            };
        }
        let found = self.open(key, saved.number).and_then(|entries| look(&entries, saved));
        found.map_err(|error| {
            let from = self.history.directory.display();
            let why = format!("log {} in {from}: {error}. Choose another backup", key.escape_debug());
            io::Error::new(error.kind(), why)
        })
    }

    fn overlay(&self, key: &str) -> io::Result<Arc<dyn Disk>> {
        // The catalogue always fits into the memory.
        if key != CATALOGUE {
            create(self.history.disk, self.to)?;
        }
        Ok(Overlay::new(self.history.disk, self.to, &Arc::default()))
    }

    /// A copy that does not open can still be the best one. This shows what a repair would get from it.
    fn open_cured(&self, key: &str, path: &Path) -> io::Result<Log> {
        let overlay = self.overlay(key)?;
        cure(&overlay, path, Places::default(), 0, &JournalCache::default(), Guesses::Refused)?;
        Ok(open_entries(&overlay, path)?)
    }

    /// The top level has the newest backup of a log. An earlier one is restored to an overlay.
    fn open(&self, key: &str, number: u64) -> io::Result<Log> {
        let History { disk, directory } = self.history;
        if let Some(top) = self.history.of_log(key).list()?.pop().filter(|top| top.number == number)
            && let Ok(entries) = open_entries(disk, &directory.join("logs").join(key))
            && entries.offsets() == top.offsets
        {
            return Ok(entries);
        }
        let overlay = self.overlay(key)?;
        let history = History { disk: &overlay, directory };
        let path = directory.join("unpacked");
        let restored = history.of_log(key).restore(&path, RestorePoint::backup(number));
        // Damage may concern only some entries. The real restore reports it.
        open_entries(&overlay, &path).map_err(|error| restored.err().unwrap_or(error).into())
    }
}

fn last_intact(entries: &Log) -> io::Result<Option<(LogId, u64)>> {
    for index in entries.offsets().rev() {
        if let Some(entry) = intact(read(entries, index))? {
            return Ok(Some((entry.log_id, entry.offsets().end)));
        }
    }
    Ok(None)
}
