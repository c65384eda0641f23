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
use crate::files::identity::Identity;
use crate::files::logs::logs;
use crate::files::sidecar::Sidecar;
use crate::files::tree::remove_tree;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::heal::aside::discard_all;
use crate::replica::storage::machine::Files;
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

/// The state files of a log, in the directory of a node or of a backup.
pub(super) fn state_files(disk: &Arc<dyn Disk>, directory: &Path, key: &str) -> Files {
    Files::new(disk, &directory.join("state"), key)
}

/// Gives `file` this content, or removes it.
pub(super) fn save_or_remove(file: &Sidecar, content: Option<&Bytes>) -> io::Result<()> {
    match content {
        Some(bytes) => file.save(bytes),
        None => file.remove(),
    }
}

/// A finished run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Run {
    /// 0 if an older release has made it.
    pub(super) made_millis: u64,
    /// The content of the file `node`.
    pub(super) identity: Bytes,
    pub(super) logs: BTreeMap<String, Saved>,
}

impl Run {
    pub(super) fn time(&self) -> Option<u64> {
        (self.made_millis > 0).then_some(self.made_millis)
    }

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
            let name = reader.string()?;
            // The name becomes a path.
            if Path::new(&name).file_name().is_none_or(|file| *file != *name) {
                return Err(Malformed("the name of a log in a backup"));
            }
            let number = reader.u64()?;
            let snapshot = decode_file(&mut reader)?;
            let checkpoint = decode_file(&mut reader)?;
            run.logs.insert(name, Saved { number, snapshot, checkpoint });
        }
        reader.end()?;
        Ok(run)
    }
}

fn decode_file(reader: &mut Reader) -> Result<Option<Bytes>, Malformed> {
    let exists = reader.flag()?;
    let bytes = reader.bytes()?;
    Ok(exists.then_some(bytes))
}

/// The runs in a backup directory.
#[derive(Clone, Copy)]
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

    /// Describes the top level of a backup that has no history, because an older release made it.
    pub(super) fn top_level(&self) -> io::Result<Option<Run>> {
        let Some(identity) = Identity::file(self.disk.clone(), self.directory).load()? else {
            return Ok(None);
        };
        let mut run = Run { made_millis: 0, identity, logs: BTreeMap::new() };
        for key in logs(self.disk, self.directory).map_err(io::Error::other)? {
            let newest = match self.of_log(&key).list() {
                Err(stonelog::Error::NoLog { .. } | stonelog::Error::BackupUnfinished { .. }) => None,
                all => all?.pop(),
            };
            let Some(newest) = newest else { continue };
            let files = state_files(self.disk, self.directory, &key);
            let snapshot = files.snapshot.load()?;
            let checkpoint = files.checkpoint.load()?;
            run.logs.insert(key, Saved { number: newest.number, snapshot, checkpoint });
        }
        Ok(Some(run))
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
        for number in self.numbers()?.into_iter().rev() {
            if unnamed.is_empty() {
                break;
            }
            let named = self.load(number)?.map(|run| run.logs).unwrap_or_default();
            unnamed.retain(|log| !named.contains_key(log));
        }
        let config = Config::new(self.directory).disk(self.disk.clone());
        unnamed.iter().try_for_each(|log| discard_all(&config, log))
    }

    /// Deletes the runs that were replaced long ago, unless they name a pinned backup of a log.
    pub(super) fn expire(&self) -> io::Result<()> {
        let oldest_millis = self.disk.now_millis().saturating_sub(KEEP_MILLIS);
        let numbers = self.numbers()?;
        let is_old = |number: &&u64| {
            self.load(**number).ok().flatten().is_none_or(|run| run.made_millis < oldest_millis)
        };
        // A run expires when its successor is old.
        let expired_runs = numbers.iter().skip(1).take_while(is_old).count();
        if expired_runs == 0 {
            return Ok(());
        }

        let mut backups: BTreeMap<String, Vec<BackupInfo>> = BTreeMap::new();
        for key in logs(self.disk, self.directory).map_err(io::Error::other)? {
            let all = self.of_log(&key).list()?;
            backups.insert(key, all);
        }
        let mut named = BTreeSet::new();
        for (place, number) in numbers.into_iter().enumerate() {
            // A run that cannot be read stops the expiry, because it may need any backup.
            let Some(run) = self.load(number)? else { continue };
            if place < expired_runs && !names_pinned(&run, &backups) {
                remove_tree(&**self.disk, &self.partial(number))?;
                self.file(number).remove()?;
            } else {
                named.extend(run.logs.into_iter().map(|(key, saved)| (key, saved.number)));
            }
        }

        // The runs are gone, so their backups of logs can go too.
        for (key, all) in backups {
            let is_expired = |backup: &&BackupInfo| {
                let is_needed = backup.is_pinned || named.contains(&(key.clone(), backup.number));
                !is_needed && backup.replaced_millis.is_some_and(|millis| millis < oldest_millis)
            };
            let expired: Vec<u64> = all.iter().filter(is_expired).map(|backup| backup.number).collect();
            if !expired.is_empty() {
                self.of_log(&key).prune(&expired)?;
            }
        }
        Ok(())
    }
}

fn names_pinned(run: &Run, backups: &BTreeMap<String, Vec<BackupInfo>>) -> bool {
    run.logs.iter().any(|(key, saved)| {
        let mut of_log = backups.get(key).into_iter().flatten();
        of_log.any(|backup| backup.number == saved.number && backup.is_pinned)
    })
}
