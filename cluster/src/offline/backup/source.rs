//! Reads one backup of a node for a restore: where each of its logs ends, and with which state.
//!
//! Invariant: nothing here changes the backup.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::Disk;
use stonelog::repair::Places;
use stonelog::{Log, RestorePoint};

use super::runs::{History, Run, Saved};
use super::{create, partial, top_level};
use crate::files::identity::Identity;
use crate::format::ids::LogId;
use crate::format::parts::kept::{Kept, Piece};
use crate::format::state::{CATALOGUE, State};
use crate::offline::kept::{newest, piece_in, refilled};
use crate::offline::overlay::Overlay;
use crate::offline::repair::frames::cure;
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
            None => top_level(&history)?,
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
        let (placements, mut logs) = (self.state(CATALOGUE)?.catalogue.placements, BTreeMap::new());
        let is_gone = |key: &String| placements.contains_key(key) && !self.run.logs.contains_key(key);
        for number in self.history.numbers()?.into_iter().filter(|number| Some(*number) < self.number) {
            let earlier = self.history.load(number).into_iter().flatten().flat_map(|run| run.logs);
            logs.extend(earlier.filter(|(key, _)| is_gone(key)));
        }
        let all = self.last_resort(logs.clone());
        logs.retain(|key, _| all.end(key).is_ok() && all.state(key).is_ok());
        Ok(self.last_resort(logs))
    }

    fn last_resort(&self, logs: BTreeMap<String, Saved>) -> Source<'a> {
        let run = Run { logs, identity: self.run.identity.clone(), ..self.run };
        let (history, identity) = (History { ..self.history }, self.identity.clone());
        Source { history, run, identity, is_last_resort: true, partial: None, ..*self }
    }

    /// The number of offsets whose compacted records a copy lacks. `None` if it has its last pass.
    pub(super) fn lacking(&self, key: &str) -> io::Result<Option<u64>> {
        let State { kept: Kept { floor: Some((_, end)), .. }, first_offset, .. } = self.state(key)? else {
            return Ok(None);
        };
        self.with(key, |entries, _| {
            let intact = entries.offsets().filter_map(|index| piece_in(&read(entries, index).ok()?));
            let pieces = refilled(&[Piece { end, ..Piece::default() }], &Vec::from_iter(intact)).into();
            let lost = Kept { pieces, ..Kept::default() }.lost(first_offset);
            Ok(Some(lost.iter().map(|offsets| offsets.end.saturating_sub(offsets.start)).sum()))
        })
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
            let path = directory.join("logs").join(key);
            let opened = open_entries(self.history.disk, &path).or_else(|_| self.open_cured(key, &path));
            return opened.map_or(Ok(T::default()), |entries| look(&entries, saved));
        }
        let found = self.open(key, saved.number).and_then(|entries| look(&entries, saved));
        found.map_err(|error| {
            let (key, from) = (key.escape_debug(), self.history.directory.display());
            io::Error::new(error.kind(), format!("log {key} in {from}: {error}. Choose another backup"))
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
        cure(&overlay, path, Places::default(), 0)?;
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
        let (history, path) = (History { disk: &overlay, directory }, directory.join("unpacked"));
        let restored = history.of_log(key).restore(&path, RestorePoint::backup(number));
        // Damage may concern only some entries. The real restore reports it.
        open_entries(&overlay, &path).map_err(|error| restored.err().unwrap_or(error).into())
    }
}
