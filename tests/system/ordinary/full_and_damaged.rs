//! A holding consumer fills a small partition, and then a block is zeroed. The program must start.

use std::fs::File;
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use stonelog::{AutoRepair, Error, Log, Options};
use testkit::waits::until_other_threads_sleep;

use super::filesystem::{self, Filesystem};

const BLOCK: usize = 4096;

fn record(offset: u64) -> Vec<u8> {
    format!("{offset:>20}").repeat(10).into_bytes()
}

/// Returns the files as a kill would leave them: a log that is dropped closes itself.
fn fill(directory: &Path) -> (u64, Vec<(PathBuf, Vec<u8>)>) {
    let log = Log::open(directory).unwrap();
    log.consumer("uplink").unwrap().hold(true).unwrap();
    let refusal =
        (0..).find_map(|batch| log.append_batch((batch * 200..batch * 200 + 200).map(record)).err());
    assert!(refusal.unwrap().is_no_space());
    // This waits for the background work.
    log.retain().unwrap();
    let paths = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let files = paths.filter_map(|path| std::fs::read(&path).ok().map(|bytes| (path, bytes)));
    (log.offsets().end, files.collect())
}

fn start_after_damage(place: &Path, block_of: fn(usize) -> usize) {
    let directory = place.join("log");
    let (end, mut files) = fill(&directory);
    std::fs::remove_dir_all(&directory).and_then(|()| std::fs::create_dir(&directory)).unwrap();
    // The deleted files give their space back only when they are closed, and ext4 has committed that.
    until_other_threads_sleep();
    assert!(Command::new("sync").arg("--file-system").arg(place).status().unwrap().success());
    files.sort();
    files.iter().for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let mut other = File::create(place.join("other")).unwrap();
    while other.write_all(&[1; 1024]).is_ok() {}
    let used = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) / BLOCK;
    let is_store = |path: &Path| path.extension().is_some_and(|it| it == "store");
    let (newest, bytes) = files.iter().rfind(|(path, bytes)| is_store(path) && used(bytes) > 0).unwrap();
    let mut store = File::options().write(true).open(newest).unwrap();
    store.seek(SeekFrom::Start((block_of(used(bytes)) * BLOCK) as u64)).unwrap();
    store.write_all(&[0; BLOCK]).unwrap();
    drop(store);

    let log = Options::new().auto_repair(AutoRepair::AcceptLoss).open(&directory).unwrap();
    let lost = log.repaired().unwrap().unwrap().lost;
    assert!(lost.len() == 1 && lost[0].end - lost[0].start < 22, "{lost:?}");
    for offset in 0..end {
        match log.read(offset) {
            Err(Error::Lost { .. }) => assert!(lost[0].contains(&offset)),
            read => assert_eq!(*read.unwrap(), *record(offset)),
        }
    }
    log.acknowledge_repair().unwrap();
    log.consumer("uplink").unwrap().commit(None, log.position(end)).unwrap();
    log.truncate_front(end).unwrap();
    (0..end / 400).for_each(|_| _ = log.append_batch((0..200).map(record)).unwrap());
    drop((log, other));
    std::fs::remove_dir_all(&directory).and_then(|()| std::fs::remove_file(place.join("other"))).unwrap();
}

fn start_after_each_damage(place: &Path) {
    start_after_damage(place, |blocks| blocks / 2);
    start_after_damage(place, |_| 0);
}

#[test]
fn a_full_and_damaged_log_starts_on_ext4() {
    filesystem::on(Filesystem::Ext4, 8, |place| start_after_each_damage(place));
}

#[test]
fn a_full_and_damaged_log_starts_on_tmpfs() {
    filesystem::on(Filesystem::Tmpfs, 6, |place| start_after_each_damage(place));
}
