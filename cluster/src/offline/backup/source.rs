//! Reads one backup of a node for a restore: where each of its logs ends, and with which state.
//!
//! Invariant: nothing here changes the backup.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::Disk;
use stonelog::{Log, RestorePoint};

use super::runs::{History, Run, Saved};
use super::{create, partial, top_level};
use crate::files::identity::Identity;
use crate::format::ids::LogId;
use crate::format::state::{CATALOGUE, State};
use crate::offline::kept::newest;
use crate::offline::overlay::Overlay;
use crate::offline::share::open_entries;
use crate::replica::storage::store::{intact, read, saved_base};
use crate::support::io::damaged;

pub(super) struct Source<'a> {
    pub(super) history: History<'a>,
    pub(super) run: Run,
    pub(super) identity: Identity,
    number: Option<u64>,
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
            None => top_level(&history)?,
        };
        let Some(run) = run else { return Ok(None) };
        let identity = Identity::decode(run.identity.clone()).map_err(damaged)?;
        Ok(Some(Source { history, run, identity, number, partial: None, to }))
    }

    /// The copies of the same run that are not whole.
    pub(super) fn partial(&self) -> io::Result<Source<'a>> {
        let directory = self.history.partial(self.number.unwrap_or(0));
        let run = Run {
            logs: partial::list(self.history.disk, &directory)?,
            identity: self.run.identity.clone(),
            ..self.run
        };
        let (history, identity) = (History { ..self.history }, self.identity.clone());
        Ok(Source { history, run, identity, partial: Some(directory), ..*self })
    }

    /// The last intact entry of a log, and the offset after it.
    pub(super) fn end(&self, key: &str) -> io::Result<Option<(LogId, u64)>> {
        self.with(key, |entries, saved| {
            let last = entries.offsets().rev().find_map(|index| intact(read(entries, index)).transpose());
            let last = last.transpose()?.map(|entry| (entry.log_id, entry.offsets().end));
            let snapshot = decode(saved.snapshot.as_ref())?;
            Ok(last.max(saved_base(entries)?).max(snapshot.applied.map(|id| (id, snapshot.next_offset))))
        })
    }

    /// The state of a log after all intact entries. It is empty if the backup lacks the log.
    pub(super) fn state(&self, key: &str) -> io::Result<State> {
        self.with(key, |entries, Saved { snapshot, checkpoint, .. }| {
            Ok(newest(entries, decode(snapshot.as_ref())?, decode(checkpoint.as_ref())?).0)
        })
    }

    fn with<T: Default>(&self, key: &str, look: impl FnOnce(&Log, &Saved) -> io::Result<T>) -> io::Result<T> {
        let Some(saved) = self.run.logs.get(key) else { return Ok(T::default()) };
        if let Some(directory) = &self.partial {
            // Only a repair can make sense of a copy that does not open.
            let opened = open_entries(self.history.disk, &directory.join("logs").join(key));
            return opened.map_or(Ok(T::default()), |entries| look(&entries, saved));
        }
        let found = self.open(key, saved.number).and_then(|entries| look(&entries, saved));
        found.map_err(|error| {
            let (key, from) = (key.escape_debug(), self.history.directory.display());
            io::Error::new(error.kind(), format!("log {key} in {from}: {error}. Choose another backup"))
        })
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
        // The catalogue always fits into the memory.
        if key != CATALOGUE {
            create(disk, self.to)?;
        }
        let overlay: Arc<dyn Disk> = Overlay::new(disk, self.to, &Arc::default());
        let (history, path) = (History { disk: &overlay, directory }, directory.join("unpacked"));
        let restored = history.of_log(key).restore(&path, RestorePoint::backup(number));
        // Damage may concern only some entries. The real restore reports it.
        open_entries(&overlay, &path).map_err(|error| restored.err().unwrap_or(error).into())
    }
}
