//! Looks at the files of a machine, copies them, and damages them.
//!
//! Invariant: damage stays within what `docs/library/CLUSTER.md` says a node can notice. So the witnesses are
//! on the disk, and stay intact. Only a missing file of the journal must be noticed without them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Disk, Entered, OpenMode, read_up_to};
use stonelog::internals::recovery::{replay_journal, through_journal};
use stonelog_cluster::sim::{Intact, intact_entries};
use tokio::time::Instant;

use super::dice::{below, chance, pick, random};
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
    /// It can hit all logs that have used the node's journal.
    Journal(JournalDamage),
}

/// The numbers count through the journal's files, or their used blocks, and then begin again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalDamage {
    AllFiles,
    File(usize),
    /// Its MANIFEST and its newest used store are gone.
    End,
    ZeroedBlock(usize),
    FlippedBit(usize),
    /// The file ends before this block.
    Cut(usize),
}

/// How a node has ended before damage meets its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Crash {
    Kill,
    PowerCut,
    /// A kill while the log does not use the journal, which would undo damage to its newest entries.
    KillUnlinked,
}

pub const JOURNAL: &str = "/data/journal";
/// A block is as small as a sector, because the segments are tiny too.
const BLOCK_BYTES: u64 = 512;

pub fn files(disk: &SimDisk, directory: &Path) -> Vec<PathBuf> {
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
    partitions.flat_map(|log| intact_in(disk, top, &log)).collect()
}

pub fn intact_in(disk: &SimDisk, top: &str, log: &str) -> Copies {
    entries(disk, top, log).into_values().flat_map(copies).collect()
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

/// Damages the disk of a killed node. Returns the records of the entries that cannot be read any more.
/// `None` if the log has nothing of that kind.
pub fn damage(disk: &SimDisk, log: &str, damage: Damage, after: Crash) -> Option<Numbers> {
    use JournalDamage::{AllFiles, End, File};
    if !matches!(damage, Damage::Journal(AllFiles | File(_) | End)) {
        sync_witnesses(disk);
    }
    match after {
        Crash::Kill => {}
        Crash::PowerCut => {
            disk.power_loss(if chance(2) { Loss::LoseAll } else { Loss::Seeded(random()) });
        }
        Crash::KillUnlinked => unlink(disk, log),
    }
    match damage {
        Damage::Journal(damage) => damage_journal(disk, damage),
        _ => damage_log(disk, log, damage),
    }
}

fn sync_witnesses(disk: &SimDisk) {
    for file in files(disk, Path::new("/data/state")) {
        // A file whose sync has failed before stays as it is.
        let _ = disk.open(&file, OpenMode::ReadWrite).and_then(|file| file.sync());
    }
}

fn damage_log(disk: &SimDisk, log: &str, damage: Damage) -> Option<Numbers> {
    let states = files(disk, Path::new("/data/state"));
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
        Damage::Journal(_) => unreachable!(),
    }
    Some(lost_since(disk, log, before))
}

fn lost_since(disk: &SimDisk, log: &str, mut before: BTreeMap<u64, Intact>) -> Numbers {
    let left = entries(disk, "/data", log);
    before.retain(|index, _| !left.contains_key(index));
    before.into_values().flat_map(copies).map(|(number, _)| number).collect()
}

/// Makes a log look as if it had never used the journal.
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

/// Each used block of the journal, with its position.
pub fn journal_blocks(disk: &SimDisk) -> Vec<(PathBuf, u64)> {
    let mut blocks = Vec::new();
    for file in files(disk, Path::new(JOURNAL)).into_iter().filter(|file| !file.ends_with("LOCK")) {
        let positions = (0..used(disk, &file) as u64).step_by(BLOCK_BYTES as usize);
        blocks.extend(positions.map(|position| (file.clone(), position)));
    }
    blocks
}

fn damage_journal(disk: &SimDisk, damage: JournalDamage) -> Option<Numbers> {
    let logs = logs(disk);
    let before: Vec<_> = logs.iter().map(|log| entries(disk, "/data", log)).collect();
    let all = files(disk, Path::new(JOURNAL));
    let block = |number| journal_blocks(disk).into_iter().cycle().nth(number);
    match damage {
        JournalDamage::AllFiles => all.iter().for_each(|file| disk.remove_file(file).unwrap()),
        JournalDamage::File(number) => disk.remove_file(all.iter().cycle().nth(number)?).unwrap(),
        JournalDamage::End => {
            let manifest = ending(disk, &all, "MANIFEST", 0).pop()?;
            disk.remove_file(ending(disk, &all, ".store", 1024).iter().max()?).unwrap();
            disk.remove_file(manifest).unwrap();
        }
        JournalDamage::ZeroedBlock(number) => {
            let (file, position) = block(number)?;
            disk.zero(file, position..position + BLOCK_BYTES).unwrap();
        }
        JournalDamage::Cut(number) => {
            let (file, position) = block(number)?;
            disk.truncate(file, position).unwrap();
        }
        JournalDamage::FlippedBit(number) => {
            let (file, position) = block(number)?;
            let bytes = BLOCK_BYTES.min(used(disk, &file) as u64 - position);
            disk.flip_bit(file, position + random() % bytes, below(8) as u8).unwrap();
        }
    }
    Some(logs.iter().zip(before).flat_map(|(log, before)| lost_since(disk, log, before)).collect())
}
