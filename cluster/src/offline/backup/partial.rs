//! Keeps the files of those copies that a stopped node cannot vouch for: fenced, damaged or arriving
//! ones. After a disaster, such a copy can be the best one that is left.
//!
//! Invariant: these files never pass for a whole copy. They lie beside the run that has saved them, in
//! `history/<number>.partial`, where older releases do not look.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{
    Disk, Entered, OpenMode, read_up_to, retry_interrupted, sync_dir, sync_file, write_all_at,
};
use stonelog::internals::recovery::JournalCache;

use super::runs::{History, Saved, state_files};
use crate::files::logs::logs;
use crate::files::tree::{create_all, remove_tree};
use crate::offline::lock::Stopped;
use crate::offline::share::unless_damaged;

const CHUNK_BYTES: usize = 64 << 10;

/// Saves the logs `keys` for the next run, unless the node runs. They count once that run is added. The
/// caller has the history's lock.
pub(super) fn save(
    history: &History<'_>,
    from: &Path,
    journal: &JournalCache,
    keys: &[String],
    troubles: &mut Vec<String>,
) -> io::Result<()> {
    let disk = &**history.disk;
    let to = history.partial(history.next()?);
    // An interrupted run has had the same number.
    remove_tree(disk, &to)?;
    if keys.is_empty() {
        return Ok(());
    }
    let _stopped = match Stopped::for_repair(history.disk, from, false) {
        // A node that runs changes these files, and heals them.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => return Ok(()),
        Err(error) => {
            troubles.push(format!("the files of the incomplete logs were not kept: {error}"));
            return Ok(());
        }
        Ok(stopped) => stopped,
    };
    // Each run copies all bytes again, so only the last set stays beside the new one.
    for older in history.numbers()?.into_iter().rev().skip(1) {
        remove_tree(disk, &history.partial(older))?;
    }
    create_all(disk, history.directory, to.strip_prefix(history.directory).map_err(io::Error::other)?)?;
    for key in keys {
        if let Err(error) = copy(history.disk, from, journal, &to, key) {
            remove_tree(disk, &to.join("logs").join(key))?;
            troubles.push(format!("the files of log {key} were not kept: {error}"));
        }
    }
    Ok(())
}

/// The logs in a directory that [`save`] has made.
pub(super) fn list(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<BTreeMap<String, Saved>> {
    if !retry_interrupted(|| disk.exists(&directory.join("logs")))? {
        return Ok(BTreeMap::new());
    }
    let mut all = BTreeMap::new();
    for key in logs(disk, directory).map_err(io::Error::other)? {
        let files = state_files(disk, directory, &key);
        let snapshot = unless_damaged(files.snapshot.load())?.flatten();
        let checkpoint = unless_damaged(files.checkpoint.load())?.flatten();
        all.insert(key, Saved { number: 0, snapshot, checkpoint });
    }
    Ok(all)
}

/// Copies all files of a log from one data directory to another.
pub(super) fn copy(
    disk: &Arc<dyn Disk>,
    from: &Path,
    journal: &JournalCache,
    to: &Path,
    key: &str,
) -> io::Result<()> {
    let folder = Path::new("logs").join(key);
    // The copy has no journal, so it gets the writes that only the node's journal has.
    let (log, frames) =
        journal.through(&**disk, &Entered { disk: disk.clone(), directory: from.join(&folder) })?;
    copy_folder(&*log.disk, from, to, &folder, |_| true)?;
    save_frames(&**disk, &to.join(&folder), &frames)?;
    let states = ["snapshot", "checkpoint", "witness"].map(|kind| format!("{key}.{kind}"));
    copy_folder(&**disk, from, to, Path::new("state"), |name| states.contains(name))
}

/// Keeps what the journal has of lost stores where a repair of the log in `directory` searches.
fn save_frames(disk: &dyn Disk, directory: &Path, frames: &[u8]) -> io::Result<()> {
    if frames.is_empty() {
        return Ok(());
    }
    // A log that was restored earlier can still have such a file.
    let path = directory.join(format!("from-journal-{:016x}", disk.random()));
    let file = retry_interrupted(|| disk.open(&path, OpenMode::CreateNew))?;
    write_all_at(&*file, frames, 0)?;
    sync_file(disk, &*file)?;
    sync_dir(disk, directory)
}

fn copy_folder(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    folder: &Path,
    is_wanted: impl Fn(&String) -> bool,
) -> io::Result<()> {
    create_all(disk, to, folder)?;
    // A program that copies backups may leave an empty directory out.
    if !retry_interrupted(|| disk.exists(&from.join(folder)))? {
        return Ok(());
    }
    for file in retry_interrupted(|| disk.list(&from.join(folder)))? {
        if file.is_directory || !is_wanted(&file.name) {
            continue;
        }
        let source = from.join(folder).join(&file.name);
        copy_file(disk, &source, &to.join(folder).join(&file.name)).map_err(|error| {
            io::Error::new(error.kind(), format!("copying {}: {error}", source.display()))
        })?;
    }
    sync_dir(disk, &to.join(folder))
}

fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let source = retry_interrupted(|| disk.open(from, OpenMode::Read))?;
    let target = retry_interrupted(|| disk.open(to, OpenMode::CreateNew))?;
    let mut buffer = vec![0; CHUNK_BYTES];
    for position in (0..source.length()?).step_by(CHUNK_BYTES) {
        let count = read_up_to(&*source, &mut buffer, position)?;
        write_all_at(&*target, buffer.split_at(count).0, position)?;
    }
    sync_file(disk, &*target)
}

#[cfg(test)]
mod tests {
    use stonelog::Options;
    use stonelog::disk::sim::{Loss, SimDisk};
    use stonelog::internals::JournalInternals;

    use super::*;

    #[test]
    fn a_copy_needs_no_journal() {
        let sim = SimDisk::new(1);
        let options = Options::new().disk(Arc::new(sim.clone()));
        let journal = options.clone().open_journal("/node/journal").unwrap();
        journal.share_always();
        let log = options.journal(&journal).open("/node/logs/a").unwrap();
        (0..12).for_each(|_| _ = log.append("record").unwrap());
        let crashed = sim.fork();
        crashed.power_loss(Loss::LoseAll);
        assert!(crashed.read_file("/node/logs/a/JOURNAL").is_some());

        let disk: Arc<dyn Disk> = Arc::new(crashed);
        disk.create_dir(Path::new("/copy")).unwrap();
        copy(&disk, Path::new("/node"), &JournalCache::default(), Path::new("/copy"), "a").unwrap();
        assert_eq!(Options::new().disk(disk).open("/copy/logs/a").unwrap().offsets(), 0..12);
    }
}
