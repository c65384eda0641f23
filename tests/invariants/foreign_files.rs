//! Tests opening a directory that has no log.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use stonelog::{Error, Log, Options};

use testkit::common::{crash_everywhere, damage};
use testkit::search;

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[test]
fn the_files_of_another_program_stay_as_they_are() {
    let home = tempfile::tempdir().unwrap();
    let source = Log::open(home.path()).unwrap();
    let cases: [&[(&str, &[u8])]; 6] = [
        &[("LOCK", b"mine\n")],
        &[("LOCK", &[0xff; 64])],
        &[("MANIFEST.next", b"x")],
        &[("MANIFEST.next", &[7; 4096])],
        &[("MANIFEST", b"include README")],
        &[("MANIFEST", b"Bdgr"), ("LOCK", b"1\n")],
    ];
    for files in cases {
        let directory = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
        let before = contents(directory.path());
        let message = Log::open(directory.path()).unwrap_err().to_string();
        assert!(message.contains(files[0].0) && message.contains("Nothing was changed"), "{message}");
        source.backup_to(directory.path()).unwrap_err();
        Options::new().mend(directory.path(), &[(0, "")]).unwrap_err();
        assert_eq!(contents(directory.path()), before);
    }
}

#[test]
fn what_a_crash_during_the_creation_leaves_opens() {
    const DEVICES: [&str; 7] = [
        "",
        "sector=1",
        "unwritten=stale",
        "unwritten=stale no-fallocate",
        "unwritten=never",
        "sector=1 unwritten=stale",
        "sector=1 unwritten=stale no-fallocate",
    ];
    let count = DEVICES.len() as u64;
    search::seeds(0..count, |seed| {
        let device = DEVICES[(seed % count) as usize];
        crash_everywhere(&format!("seed={} {device}", seed / count), 0);
    });
}

#[test]
fn without_create_if_missing_only_an_existing_log_opens() {
    let home = tempfile::tempdir().unwrap();
    let open = |directory: &Path| Options::new().create_if_missing(false).open(directory);
    for missing in [home.path(), &home.path().join("typo/log")] {
        assert!(matches!(open(missing), Err(Error::NoLog { directory }) if directory == missing));
    }
    assert_eq!(contents(home.path()), BTreeMap::new());
    drop(Log::open(home.path()).unwrap());
    open(home.path()).unwrap().append("one").unwrap();
    fs::remove_file(home.path().join("MANIFEST")).unwrap();
    assert!(damage(open(home.path())).what.contains("MANIFEST is missing"));
}
