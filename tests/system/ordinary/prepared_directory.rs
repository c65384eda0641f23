//! In these tests, the root user opens or repairs a log. A less trusted user owns the log's
//! directory, and may have put links to other files into the directory. Each test checks that root
//! does not read or change these other files.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::OsDisk;
use stonelog::internals::repair::{Basis, Session, plan};
use stonelog::{Log, Options, Result};

/// The user id of the log's owner.
const SERVICE: u32 = 12_345;

/// A damaged log that belongs to `SERVICE`. Next to the log, there is a directory with a file that
/// only root can read.
struct Prepared {
    _place: tempfile::TempDir,
    log: PathBuf,
    secrets: PathBuf,
}

const SECRET: &str = "only root may read this";

/// Prepares the log. Returns `None` if the test does not run as root.
fn prepare() -> Option<Prepared> {
    let place = tempfile::tempdir().unwrap();
    if std::fs::metadata(place.path()).unwrap().uid() != 0 {
        testkit::skip("root", "the log must belong to another user");
        return None;
    }
    let (log, secrets) = (place.path().join("log"), place.path().join("secrets"));
    std::fs::create_dir(&secrets).unwrap();
    std::fs::write(secrets.join("secret"), SECRET).unwrap();
    std::fs::set_permissions(secrets.join("secret"), PermissionsExt::from_mode(0o600)).unwrap();
    let opened = Options::new().file_mode(0o640).segment_bytes(4096).open(&log).unwrap();
    for number in 0..60u8 {
        opened.append([number; 300]).unwrap();
    }
    opened.close().unwrap();
    drop(opened);
    // Damage the head of a sealed store. So a repair must write this store again.
    let store = log.join("0000000000000002.store");
    let mut bytes = std::fs::read(&store).unwrap();
    bytes[..512].fill(0xff);
    std::fs::write(&store, bytes).unwrap();
    give(&log, SERVICE);
    Some(Prepared { _place: place, log, secrets })
}

fn give(directory: &Path, user: u32) {
    chown(directory, Some(user), Some(user)).unwrap();
    for entry in std::fs::read_dir(directory).unwrap() {
        std::os::unix::fs::lchown(entry.unwrap().path(), Some(user), Some(user)).unwrap();
    }
}

/// Does the same as `log-repair repair --apply`.
fn repair(log: &Path) -> Result<()> {
    let session = Session::lock(Arc::new(OsDisk), log)?;
    let survey = session.survey(Basis::Manifest)?;
    session.apply(&plan(&survey, None)?, &[]).map(drop)
}

impl Prepared {
    fn check_unharmed(&self) {
        let names: Vec<_> =
            std::fs::read_dir(&self.secrets).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(names, ["secret"]);
        assert_eq!(std::fs::read_to_string(self.secrets.join("secret")).unwrap(), SECRET);
        let status = std::fs::metadata(self.secrets.join("secret")).unwrap();
        assert_eq!((status.uid(), status.mode() & 0o777), (0, 0o600));
        self.check_no_copy(&self.log);
    }

    /// Checks that the log's owner (`SERVICE`) cannot read any file that contains the secret.
    fn check_no_copy(&self, directory: &Path) {
        for entry in std::fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let status = std::fs::symlink_metadata(&path).unwrap();
            if status.is_dir() {
                self.check_no_copy(&path);
            } else if status.is_file() && status.uid() == SERVICE {
                let bytes = std::fs::read(&path).unwrap();
                assert!(!bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes()), "{path:?}");
            }
        }
    }
}

#[test]
fn a_repair_keeps_owner_and_mode() {
    let Some(prepared) = prepare() else { return };
    repair(&prepared.log).unwrap();
    let check = |path: &Path, mode: u32| {
        let status = std::fs::metadata(path).unwrap();
        assert_eq!((status.uid(), status.gid(), status.mode() & 0o777), (SERVICE, SERVICE, mode), "{path:?}");
    };
    check(&prepared.log.join("MANIFEST"), 0o640);
    check(&prepared.log.join("0000000000000002.store"), 0o640);
    check(&prepared.log.join("repair"), 0o750);
    check(&prepared.log.join("repair/1/old"), 0o750);
    // Root opens the log, and the log creates new files. These files must belong to the service.
    let log = Options::new().segment_bytes(4096).open(&prepared.log).unwrap();
    for _ in 0..30 {
        log.append([1; 300]).unwrap();
    }
    log.close().unwrap();
    drop(log);
    for entry in std::fs::read_dir(&prepared.log).unwrap() {
        assert_eq!(entry.unwrap().metadata().unwrap().uid(), SERVICE);
    }
}

#[test]
fn a_link_in_place_of_the_new_files_deletes_nothing() {
    let Some(prepared) = prepare() else { return };
    std::fs::create_dir_all(prepared.log.join("repair/1")).unwrap();
    symlink(&prepared.secrets, prepared.log.join("repair/1/new")).unwrap();
    let _ = repair(&prepared.log);
    prepared.check_unharmed();
}

#[test]
fn a_link_in_place_of_the_repair_directory_is_not_followed() {
    let Some(prepared) = prepare() else { return };
    symlink(&prepared.secrets, prepared.log.join("repair")).unwrap();
    assert!(repair(&prepared.log).is_err());
    prepared.check_unharmed();
}

#[test]
fn a_link_in_place_of_the_lock_overwrites_nothing() {
    let Some(prepared) = prepare() else { return };
    for target in ["secret", "new"] {
        std::fs::remove_file(prepared.log.join("LOCK")).unwrap();
        symlink(prepared.secrets.join(target), prepared.log.join("LOCK")).unwrap();
        assert!(repair(&prepared.log).is_err());
        assert!(Log::open(&prepared.log).is_err());
        prepared.check_unharmed();
    }
}

#[test]
fn links_in_place_of_stores_copy_no_secret() {
    let Some(prepared) = prepare() else { return };
    let secret = prepared.secrets.join("secret");
    for (name, hard) in [("0000000000000002.store", false), ("0000000000000003.store", true)] {
        std::fs::remove_file(prepared.log.join(name)).unwrap();
        let link = prepared.log.join(name);
        if hard { std::fs::hard_link(&secret, link).unwrap() } else { symlink(&secret, link).unwrap() }
    }
    let _ = repair(&prepared.log);
    let _ = Options::new().on_damage(stonelog::DamagePolicy::Serve).open(&prepared.log);
    prepared.check_unharmed();
}

/// `quarantine` is a link to another directory. The log must not move a file to this directory, and
/// must not write a note into this directory.
#[test]
fn a_link_in_place_of_the_quarantine_is_not_followed() {
    let Some(prepared) = prepare() else { return };
    symlink(&prepared.secrets, prepared.log.join("quarantine")).unwrap();
    let _ = Options::new().on_damage(stonelog::DamagePolicy::Serve).open(&prepared.log);
    prepared.check_unharmed();
}

/// Somebody has extended a store to several terabytes. The file is sparse, so it needs almost no
/// space. Opening the log must skip the hole in this file.
#[test]
fn a_huge_sparse_store_does_not_slow_down_opening() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("log");
    let log = Log::open(&directory).unwrap();
    log.append(b"record").unwrap();
    // After a crash, the log must look for the end of its records in the store.
    let crashed = place.path().join("crashed");
    std::fs::create_dir(&crashed).unwrap();
    for entry in std::fs::read_dir(&directory).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), crashed.join(entry.file_name())).unwrap();
    }
    drop(log);
    let store = std::fs::File::options().write(true).open(crashed.join("0000000000000001.store")).unwrap();
    // ext3 does not support files of 2 TiB. So try smaller sizes too.
    assert!([2 << 40, 1 << 40, 16 << 30].into_iter().any(|length| store.set_len(length).is_ok()));
    let findings = stonelog::internals::recovery::inspect(
        &OsDisk,
        &crashed,
        stonelog::internals::recovery::Depth::Everything,
    );
    assert_eq!(findings.unwrap().assessment.unwrap().valid_end, 1);
    let log = Log::open(&crashed).unwrap();
    assert_eq!(log.offsets(), 0..1);
    assert_eq!(log.append(b"more").unwrap(), 1);
}
