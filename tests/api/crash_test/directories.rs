//! In a crash test, directories can be renamed and removed as on a real disk.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use stonelog::disk::sim::{CrashTest, SimDisk};
use stonelog::disk::{Disk, OpenMode};
use testkit::dice::Dice;
use testkit::search;

use super::samples::root;

#[derive(Debug)]
enum Call {
    CreateDir(PathBuf),
    RemoveDir(PathBuf),
    Rename(PathBuf, PathBuf),
    SyncDir(PathBuf),
}

const DIRECTORIES: [&str; 3] = ["a", "b", "a/a"];
const FILES: [&str; 2] = ["a/a/b", "c"];

fn random_calls(seed: u64) -> Vec<Call> {
    let mut dice = Dice::new(seed);
    let call = |_| {
        let mut path = || (0..=dice.roll(3)).map(|_| ["a", "b", "c"][dice.roll(5) as usize % 3]).collect();
        let (one, other) = (path(), path());
        match dice.roll(8) {
            0 => Call::CreateDir(one),
            1 => Call::RemoveDir(one),
            2 => Call::SyncDir(one),
            _ => Call::Rename(one, other),
        }
    };
    (0..100).map(call).collect()
}

fn set_up(disk: &dyn Disk, home: &Path) {
    DIRECTORIES.iter().for_each(|name| disk.create_dir(&home.join(name)).unwrap());
    FILES.iter().for_each(|name| drop(disk.open(&home.join(name), OpenMode::CreateNew).unwrap()));
    disk.sync_dir(home).unwrap();
    DIRECTORIES.iter().for_each(|name| disk.sync_dir(&home.join(name)).unwrap());
}

fn perform(disk: &dyn Disk, home: &Path, call: &Call) -> io::Result<()> {
    match call {
        Call::CreateDir(path) => disk.create_dir(&home.join(path)),
        Call::RemoveDir(path) => disk.remove_dir(&home.join(path)),
        Call::Rename(from, to) => disk.rename(&home.join(from), &home.join(to)),
        Call::SyncDir(path) => disk.sync_dir(&home.join(path)),
    }
}

/// Each path below `directory`. That of a directory ends with a slash.
fn tree(disk: &dyn Disk, directory: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in disk.list(directory).unwrap() {
        if entry.is_directory {
            let inner = tree(disk, &directory.join(&entry.name));
            paths.push(format!("{}/", entry.name));
            paths.extend(inner.iter().map(|path| format!("{}/{path}", entry.name)));
        } else {
            paths.push(entry.name);
        }
    }
    paths
}

fn count_files(disk: &dyn Disk) -> usize {
    tree(disk, root()).iter().filter(|path| !path.ends_with('/')).count()
}

fn crash_test(seed: u64) -> CrashTest {
    let start = SimDisk::new(seed);
    set_up(&start, root());
    CrashTest::new().seed(seed).disk(&start).faults(false).max_runs(500)
}

#[test]
#[cfg(unix)]
fn each_call_has_the_result_of_the_real_disk() {
    search::seeds(0..20, |seed| {
        let mut calls = random_calls(seed);
        calls.retain(|call| !matches!(call, Call::SyncDir(_)));
        let results = |disk: &dyn Disk, home: &Path| -> Vec<_> {
            calls.iter().map(|call| (perform(disk, home, call).is_ok(), tree(disk, home))).collect()
        };
        let home = tempfile::tempdir().unwrap();
        set_up(&stonelog::disk::OsDisk, home.path());
        let real = results(&stonelog::disk::OsDisk, home.path());
        crash_test(seed).replay("0:kill").run::<()>(
            |disk, _| {
                assert_eq!(results(disk, root()), real, "{calls:?}");
                Ok(())
            },
            |disk, _| Ok(disk.list(root()).map(drop)?),
        );
    });
}

/// A removal that overtakes a rename out of its directory would lose a file. So would two moves that form a cycle.
#[test]
fn no_power_cut_loses_a_file_that_was_only_moved() {
    search::seeds(0..20, |seed| {
        let calls = RefCell::new(random_calls(seed));
        crash_test(seed).run::<()>(
            |disk, _| {
                // The first run drops the calls that fail or that replace a file.
                calls.borrow_mut().retain(|call| {
                    let copy = disk.fork();
                    let is_harmless =
                        perform(&copy, root(), call).is_ok() && count_files(&copy) == FILES.len();
                    is_harmless && perform(disk, root(), call).is_ok()
                });
                Ok(disk.sync_dir(root())?)
            },
            |disk, _| {
                assert_eq!(count_files(disk), FILES.len(), "{:?}", tree(disk, root()));
                Ok(())
            },
        );
    });
}

/// The sync makes the entry of the target directory durable, while the entry of its parent is still pending.
#[test]
fn a_moved_file_keeps_each_directory_above_its_target() {
    for target in ["new/synced", "new/synced/unsynced"] {
        crash_test(0).run::<()>(
            |disk, _| {
                disk.create_dir("new".as_ref())?;
                disk.create_dir("new/synced".as_ref())?;
                disk.sync_dir("new".as_ref())?;
                disk.create_dir("new/synced/unsynced".as_ref())?;
                disk.rename("c".as_ref(), &Path::new(target).join("c"))?;
                Ok(disk.sync_dir(target.as_ref())?)
            },
            |disk, _| {
                assert_eq!(count_files(disk), FILES.len(), "{:?}", tree(disk, root()));
                Ok(())
            },
        );
    }
}

#[test]
fn a_refusal_names_its_cause() {
    crash_test(0).replay("0:kill").run::<()>(
        |disk, _| {
            let rename = |from: &str, to: &str| disk.rename(from.as_ref(), to.as_ref()).unwrap_err().kind();
            let remove = |path: &str| disk.remove_dir(path.as_ref()).unwrap_err().kind();
            assert_eq!(rename("b", "a"), ErrorKind::DirectoryNotEmpty);
            assert_eq!(rename("b", "c"), ErrorKind::NotADirectory);
            assert_eq!(rename("c", "b"), ErrorKind::IsADirectory);
            assert_eq!(rename("a", "a/a/c"), ErrorKind::InvalidInput);
            assert_eq!(remove("a"), ErrorKind::DirectoryNotEmpty);
            assert_eq!(remove("c"), ErrorKind::NotADirectory);
            assert_eq!(remove("d"), ErrorKind::NotFound);
            Ok(())
        },
        |disk, _| Ok(disk.list(root()).map(drop)?),
    );
}
