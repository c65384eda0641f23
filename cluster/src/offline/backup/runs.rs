//! The history of a node's backup. Each finished run leaves one file, `history/<number>`. It has
//! the node's small files, and the number of each log's own backup.
//!
//! Invariant: a log's backup stays as long as a run names it. So a run is deleted before them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::{Disk, retry_interrupted};
use stonelog::{BackupInfo, Backups, Options};

use crate::config::Config;
use crate::files::logs::logs;
use crate::files::sidecar::Sidecar;
use crate::files::tree::remove_tree;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::heal::inspect::discard_all;
use crate::support::io::damaged;

pub(super) const HISTORY: &str = "history";
/// How long a run stays after the next one has replaced it: 7 days.
const KEEP_MILLIS: u64 = 7 * 24 * 60 * 60 * 1000;

/// One log in a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Saved {
    /// The number of the backup in `logs/NAME`.
    pub(super) number: u64,
    pub(super) snapshot: Option<Bytes>,
    pub(super) checkpoint: Option<Bytes>,
}

/// A finished run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) made_millis: u64,
    /// The content of the file `node`.
    pub(super) identity: Bytes,
    pub(super) logs: BTreeMap<String, Saved>,
}

impl Run {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![1];
        bytes.put_u64(self.made_millis);
        bytes.put_bytes(&self.identity);
        bytes.put_u32(length(self.logs.len()));
        for (name, saved) in &self.logs {
            bytes.put_bytes(name.as_bytes());
            bytes.put_u64(saved.number);
            for file in [&saved.snapshot, &saved.checkpoint] {
                bytes.put_u8(u8::from(file.is_some()));
                bytes.put_bytes(file.as_deref().unwrap_or_default());
            }
        }
        bytes
    }

    fn decode(bytes: Bytes) -> Result<Run, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.u8()? != 1 {
            return Err(Malformed("a backup: a newer version of Stonelog wrote it. Upgrade this tool"));
        }
        let mut run = Run { made_millis: reader.u64()?, identity: reader.bytes()?, logs: BTreeMap::new() };
        for _ in 0..reader.count(22)? {
            let (name, number) = (reader.string()?, reader.u64()?);
            if Path::new(&name).file_name().is_none_or(|file| *file != *name) {
                return Err(Malformed("the name of a log in a backup"));
            }
            let mut file =
                || Ok((reader.flag()?, reader.bytes()?)).map(|(exists, bytes)| exists.then_some(bytes));
            run.logs.insert(name, Saved { number, snapshot: file()?, checkpoint: file()? });
        }
        reader.end().map(|()| run)
    }
}

/// The runs in a backup directory.
pub(super) struct History<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) directory: &'a Path,
}

impl History<'_> {
    fn file(&self, number: u64) -> Sidecar {
        Sidecar::new(self.disk.clone(), &self.directory.join(HISTORY), number.to_string())
    }

    /// The backups of one log. Only [`History::expire`] prunes them.
    pub(super) fn of_log(&self, log: &str) -> Backups {
        let backups = Backups::new(self.directory.join("logs").join(log));
        backups.options(Options::new().disk(self.disk.clone())).keep(std::time::Duration::MAX)
    }

    /// The numbers of the runs, in ascending order.
    pub(super) fn numbers(&self) -> io::Result<Vec<u64>> {
        let entries = match retry_interrupted(|| self.disk.list(&self.directory.join(HISTORY))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            entries => entries?,
        };
        let numbers: BTreeSet<u64> = entries.iter().filter_map(|entry| entry.name.parse().ok()).collect();
        Ok(numbers.into_iter().collect())
    }

    pub(super) fn load(&self, number: u64) -> io::Result<Option<Run>> {
        self.file(number).load()?.map(|bytes| Run::decode(bytes).map_err(damaged)).transpose()
    }

    /// Returns the newest run that can be read.
    pub(super) fn newest(&self) -> io::Result<Option<Run>> {
        Ok(self.numbers()?.into_iter().rev().find_map(|number| self.load(number).ok().flatten()))
    }

    /// The number of the next run.
    pub(super) fn next(&self) -> io::Result<u64> {
        Ok(self.numbers()?.last().map_or(1, |last| last.saturating_add(1)))
    }

    /// The directory for the copies of a run that are not whole.
    pub(super) fn partial(&self, number: u64) -> PathBuf {
        self.directory.join(HISTORY).join(format!("{number}.partial"))
    }

    pub(super) fn add(&self, run: &Run) -> io::Result<()> {
        self.file(self.next()?).save(&run.encode())
    }

    /// Deletes the backups of the logs that no run names any more. They have moved to other nodes. The
    /// caller has the lock.
    pub(super) fn discard_unnamed(&self) -> io::Result<()> {
        let mut unnamed = logs(self.disk, self.directory).map_err(io::Error::other)?;
        let mut numbers = self.numbers()?;
        while let Some(number) = numbers.pop().filter(|_| !unnamed.is_empty()) {
            let named = self.load(number)?.map(|run| run.logs).unwrap_or_default();
            unnamed.retain(|log| !named.contains_key(log));
        }
        let config = Config::new(self.directory).disk(self.disk.clone());
        unnamed.iter().try_for_each(|log| discard_all(&config, log))
    }

    /// Deletes the runs that were replaced long ago, unless they name a pinned backup of a log.
    pub(super) fn expire(&self) -> io::Result<()> {
        let (oldest, numbers) = (self.disk.now_millis().saturating_sub(KEEP_MILLIS), self.numbers()?);
        let is_old =
            |number: &u64| self.load(*number).ok().flatten().is_none_or(|run| run.made_millis < oldest);
        let replacing = numbers.iter().skip(1).take_while(|number| is_old(number)).count();
        if replacing == 0 {
            return Ok(());
        }
        let list = |log: String| Ok((self.of_log(&log).list()?, log)).map(|(all, log)| (log, all));
        let names = logs(self.disk, self.directory).map_err(io::Error::other)?;
        let mut unnamed: BTreeMap<String, Vec<BackupInfo>> =
            names.into_iter().map(list).collect::<io::Result<_>>()?;
        for (place, number) in numbers.into_iter().enumerate() {
            // A run that cannot be read stops the expiry, because it may need any backup.
            let Some(run) = self.load(number)? else { continue };
            let is_pinned = |(log, saved): (&String, &Saved)| {
                unnamed
                    .get(log)
                    .is_some_and(|all| all.iter().any(|it| it.number == saved.number && it.is_pinned))
            };
            if place < replacing && !run.logs.iter().any(is_pinned) {
                remove_tree(&**self.disk, &self.partial(number))?;
                self.file(number).remove()?;
                continue;
            }
            for (log, saved) in &run.logs {
                unnamed
                    .get_mut(log)
                    .into_iter()
                    .for_each(|all| all.retain(|it| it.number != saved.number || it.is_pinned));
            }
        }
        for (log, all) in unnamed {
            let is_expired =
                |it: &&BackupInfo| !it.is_pinned && it.replaced_millis.is_some_and(|millis| millis < oldest);
            let expired: Vec<u64> = all.iter().filter(is_expired).map(|backup| backup.number).collect();
            if !expired.is_empty() {
                self.of_log(&log).prune(&expired)?;
            }
        }
        Ok(())
    }
}
