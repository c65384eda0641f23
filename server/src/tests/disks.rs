//! Looks at the files of a machine, copies them, and damages them.
//!
//! Invariant: damage stays within what `docs/library/CLUSTER.md` says a node can notice. So the witnesses are
//! on the disk, and stay intact.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Disk, Entered, OpenMode, read_up_to};
use stonelog::internals::recovery::{replay_journal, through_journal};
use stonelog_cluster::sim::{Intact, intact_entries};
use tokio::time::Instant;

use super::dice::{below, pick};
use super::judge::losses::{Copies, Numbers};

#[derive(Clone)]
pub struct Backup {
    pub machine: usize,
    /// A copy of the machine's disk.
    pub disk: SimDisk,
    pub directory: &'static str,
    pub taken: Instant,
    /// The records that it must have even if its node had none of them, or else the restore must say so.
    pub promised: Numbers,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Damage {
    AnyEntry,
    /// Far from both ends of the log, whatever the seed is.
    MiddleEntry,
    RecentEntry,
    LastEntry,
    /// The newest entry of the kind with this number. So rare kinds are hit as often as records.
    NewestOfKind(usize),
    /// The entry that ends the last pass. All survivors depend on it.
    LastSurvivors,
    /// The entry that begins the last pass.
    FirstSurvivors,
    Manifest,
    Snapshot,
    Checkpoint,
    Directory,
    /// A power cut, after which the node's journal is gone. That hits all logs which have used it.
    Journal,
}

fn files(disk: &SimDisk, directory: &Path) -> Vec<PathBuf> {
    let below = |name: String, is_directory| match is_directory {
        true => files(disk, &directory.join(name)),
        false => vec![directory.join(name)],
    };
    disk.list(directory)
        .unwrap_or_default()
        .into_iter()
        .flat_map(|file| below(file.name, file.is_directory))
        .collect()
}

pub fn copy_tree(from: &SimDisk, source: &str, to: &SimDisk, target: &str) {
    for file in files(from, Path::new(source)) {
        let copy = Path::new(target).join(file.strip_prefix(source).unwrap());
        to.write_file(copy, from.read_file(&file).unwrap()).unwrap();
    }
}

/// The names of the directories of all logs that have files.
pub fn logs(disk: &SimDisk) -> Vec<String> {
    logs_in(disk, "/data")
}

fn logs_in(disk: &SimDisk, top: &str) -> Vec<String> {
    let all = disk.list(&Path::new(top).join("logs")).unwrap_or_default().into_iter().map(|log| log.name);
    all.filter(|log| !files(disk, &Path::new(top).join("logs").join(log)).is_empty()).collect()
}

pub fn is_partition(log: &str) -> bool {
    log.contains('-')
}

fn entries(disk: &SimDisk, top: &str, log: &str) -> BTreeMap<u64, Intact> {
    let copy = disk.fork();
    copy.process_crash();
    copy.clear_faults();
    intact_entries(Arc::new(copy), &Path::new(top).join("logs").join(log))
}

fn copies(entry: Intact) -> Copies {
    entry.records.iter().map(|record| (record.timestamp().unwrap() as usize, record.offset as i64)).collect()
}

/// The records that can be read in a data directory or a backup.
pub fn intact(disk: &SimDisk, top: &str) -> Copies {
    let partitions = logs_in(disk, top).into_iter().filter(|log| is_partition(log));
    partitions.flat_map(|log| entries(disk, top, &log).into_values()).flat_map(copies).collect()
}

/// The length of a file, without the zeros at its end.
fn used(disk: &SimDisk, file: &Path) -> usize {
    disk.read_file(file).unwrap().iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

fn spoil_newest(
    disk: &SimDisk,
    stores: &[PathBuf],
    entries: &BTreeMap<u64, Intact>,
    damage: Damage,
) -> Option<()> {
    let newest: BTreeMap<_, _> = entries.values().map(|entry| (entry.kind.as_str(), &entry.bytes)).collect();
    let bytes = match damage {
        Damage::NewestOfKind(number) => newest.values().cycle().nth(number)?,
        Damage::FirstSurvivors => newest.get("FirstKeep").or(newest.get("LastKeep"))?,
        _ => newest.get("LastKeep").or(newest.values().next())?,
    };
    stores.iter().rev().find_map(|store| {
        let start = disk.read_file(store)?.windows(bytes.len()).rposition(|window| window == *bytes)?;
        disk.overwrite(store, start as u64, vec![0xa5; bytes.len().min(40)]).ok()
    })
}

/// Those of `files` whose names have this `end`, and that use more than `least` bytes.
fn ending(disk: &SimDisk, files: &[PathBuf], end: &str, least: usize) -> Vec<PathBuf> {
    let fits = |file: &&PathBuf| file.to_string_lossy().ends_with(end) && used(disk, file) > least;
    files.iter().filter(fits).cloned().collect()
}

fn spoil_file(disk: &SimDisk, file: &Path, damage: Damage) {
    let end = used(disk, file) - 40;
    let position = match damage {
        Damage::LastEntry => end - 48,
        Damage::MiddleEntry => end - end / 4,
        Damage::RecentEntry => end - below(800),
        _ => below(end),
    };
    disk.overwrite(file, position as u64, [0xa5; 40]).unwrap();
}

/// Returns the records of the entries that cannot be read any more. `None` if the log has nothing of that kind.
pub fn damage(disk: &SimDisk, log: &str, damage: Damage) -> Option<Numbers> {
    let states = files(disk, Path::new("/data/state"));
    for file in states.iter().chain(&files(disk, &Path::new("/data/logs").join(log))) {
        // A file whose sync has failed before stays as it is.
        let _ = disk.open(file, OpenMode::ReadWrite).and_then(|file| file.sync());
    }
    if damage == Damage::Journal {
        return lose_journal(disk);
    }
    if !matches!(damage, Damage::AnyEntry | Damage::Manifest | Damage::Directory) {
        unlink(disk, log);
    }
    let own = files(disk, &Path::new("/data/logs").join(log));
    let stores = ending(disk, &own, ".store", 1200);
    let state = |kind| ending(disk, &states, &format!("{log}.{kind}"), 40).pop();
    let before = entries(disk, "/data", log);
    match damage {
        Damage::AnyEntry => spoil_file(disk, &pick(&stores)?, damage),
        Damage::MiddleEntry => spoil_file(disk, stores.get(stores.len() / 2)?, damage),
        Damage::RecentEntry | Damage::LastEntry => spoil_file(disk, stores.iter().max()?, damage),
        Damage::NewestOfKind(_) | Damage::LastSurvivors | Damage::FirstSurvivors => {
            spoil_newest(disk, &ending(disk, &own, ".store", 0), &before, damage)?;
        }
        Damage::Manifest => spoil_file(disk, &ending(disk, &own, "MANIFEST", 40).pop()?, damage),
        Damage::Snapshot => spoil_file(disk, &state("snapshot")?, damage),
        Damage::Checkpoint => spoil_file(disk, &state("checkpoint")?, damage),
        Damage::Directory => own.iter().for_each(|file| disk.remove_file(file).unwrap()),
        Damage::Journal => unreachable!(),
    }
    Some(lost_since(disk, log, before))
}

fn lost_since(disk: &SimDisk, log: &str, mut before: BTreeMap<u64, Intact>) -> Numbers {
    let left = entries(disk, "/data", log);
    before.retain(|index, _| !left.contains_key(index));
    before.into_values().flat_map(copies).map(|(number, _)| number).collect()
}

/// Makes a log look as if it had never used the journal, which would undo damage to its newest entries.
fn unlink(disk: &SimDisk, log: &str) {
    let directory = Path::new("/data/logs").join(log);
    let link = directory.join("JOURNAL");
    if disk.read_file(&link).is_none() || replay_journal(disk, &directory).is_err() {
        return;
    }
    let manifest = directory.join("MANIFEST");
    let view = through_journal(disk, &Entered { disk: Arc::new(disk.clone()), directory }).unwrap();
    let Ok(file) = view.disk.open(&manifest, OpenMode::Read) else { return };
    let mut head = [0; 512];
    read_up_to(&*file, &mut head, 0).unwrap();
    disk.overwrite(&manifest, 0, head).unwrap();
    disk.remove_file(link).unwrap();
}

fn lose_journal(disk: &SimDisk) -> Option<Numbers> {
    let is_linked = |log: &String| disk.read_file(format!("/data/logs/{log}/JOURNAL")).is_some();
    let linked: Vec<String> = logs(disk).into_iter().filter(is_linked).collect();
    if linked.is_empty() {
        return None;
    }
    let before: Vec<_> = linked.iter().map(|log| entries(disk, "/data", log)).collect();
    disk.power_loss(Loss::Nothing);
    files(disk, Path::new("/data/journal")).iter().for_each(|file| disk.remove_file(file).unwrap());
    Some(linked.iter().zip(before).flat_map(|(log, before)| lost_since(disk, log, before)).collect())
}
