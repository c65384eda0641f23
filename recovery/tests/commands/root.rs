//! Root runs `log-repair` on a log whose directory belongs to a less trusted user. This user may
//! have put links to other files into the directory. `log-repair` must not read or change these
//! files.
//!
//! Each test checks that the linked files have not changed, and that their content has not leaked
//! to another user. The tests need root. If another user runs them, the tests are skipped.
#![cfg(target_os = "linux")]

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::support::{Ran, run};

/// The user id of the log's owner.
const SERVICE: u32 = 12_345;
const SECRET: &str = "only root may read this";
const STORE: &str = "0000000000000002.store";

/// A damaged log that belongs to `SERVICE`, and a directory with a secret that belongs to root.
struct Prepared {
    home: tempfile::TempDir,
    log: PathBuf,
    secrets: PathBuf,
}

impl Prepared {
    /// Prepares the log. Returns `None` if the test does not run as root.
    fn new(test: &str) -> Option<Prepared> {
        let home = tempfile::tempdir().unwrap();
        if fs::metadata(home.path()).unwrap().uid() != 0 {
            testkit::skip("root", test);
            return None;
        }
        fs::set_permissions(home.path(), PermissionsExt::from_mode(0o755)).unwrap();
        let (log, secrets) = (home.path().join("log"), home.path().join("secrets"));
        fs::create_dir(&secrets).unwrap();
        fs::write(secrets.join("secret"), SECRET).unwrap();
        fs::set_permissions(secrets.join("secret"), PermissionsExt::from_mode(0o600)).unwrap();
        assert_eq!(run(&["demo", log.to_str().unwrap(), "head-gone"]).code, 0);
        for entry in fs::read_dir(&log).unwrap() {
            fs::set_permissions(entry.unwrap().path(), PermissionsExt::from_mode(0o600)).unwrap();
        }
        give(&log);
        Some(Prepared { home, log, secrets })
    }

    fn run(&self, arguments: &[&str]) -> Ran {
        run(&[&[arguments[0], self.log.to_str().unwrap()], &arguments[1..]].concat())
    }

    /// Runs every command that reads or changes a log.
    fn run_all(&self) {
        let (page, salvaged) = (self.home.path().join("map.html"), self.home.path().join("salvaged"));
        let (page, salvaged) = (page.to_str().unwrap(), salvaged.to_str().unwrap());
        let commands: [&[&str]; 11] = [
            &["check"],
            &["plan"],
            &["stat"],
            &["dump"],
            &["dump", "--frames"],
            &["explain", "0"],
            &["map", "--html", page],
            &["salvage", "--out", salvaged],
            &["salvage", "--carve", "--out", &format!("{salvaged}-carved")],
            &["repair", "--apply"],
            &["undo", "--apply"],
        ];
        for command in commands {
            let ran = self.run(command);
            assert!(!ran.stdout.contains(SECRET) && !ran.stderr.contains(SECRET), "{command:?} {ran:?}");
        }
        self.check_unharmed();
    }

    fn check_unharmed(&self) {
        let names: Vec<_> = fs::read_dir(&self.secrets).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(names, ["secret"]);
        assert_eq!(fs::read_to_string(self.secrets.join("secret")).unwrap(), SECRET);
        let status = fs::metadata(self.secrets.join("secret")).unwrap();
        assert_eq!((status.uid(), status.mode() & 0o777), (0, 0o600));
        self.check_no_copy(self.home.path());
    }

    /// Checks that no file with the secret can be read by other users.
    fn check_no_copy(&self, directory: &Path) {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let status = fs::symlink_metadata(&path).unwrap();
            if status.is_dir() {
                self.check_no_copy(&path);
            } else if status.is_file() && (status.uid() != 0 || status.mode() & 0o077 != 0) {
                let bytes = fs::read(&path).unwrap();
                assert!(!bytes.windows(SECRET.len()).any(|part| part == SECRET.as_bytes()), "{path:?}");
            }
        }
    }

    /// Replaces a file of the log with a symbolic link or a hard link to the secret.
    fn link(&self, name: &str, hard: bool) {
        let path = self.log.join(name);
        let _ = fs::remove_file(&path);
        let secret = self.secrets.join("secret");
        if hard { fs::hard_link(secret, path).unwrap() } else { symlink(secret, path).unwrap() }
    }
}

/// Makes the service the owner of a directory and everything in it.
fn give(directory: &Path) {
    chown(directory, Some(SERVICE), Some(SERVICE)).unwrap();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        lchown(&path, Some(SERVICE), Some(SERVICE)).unwrap();
        if fs::symlink_metadata(&path).unwrap().is_dir() {
            give(&path);
        }
    }
}

#[test]
fn a_link_in_place_of_the_new_files_deletes_nothing() {
    let Some(prepared) = Prepared::new("a_link_in_place_of_the_new_files_deletes_nothing") else { return };
    fs::create_dir_all(prepared.log.join("repair/1")).unwrap();
    symlink(&prepared.secrets, prepared.log.join("repair/1/new")).unwrap();
    give(&prepared.log);
    prepared.run_all();
}

#[test]
fn links_to_directories_are_not_entered() {
    for name in ["repair", "quarantine", "lost+found"] {
        let Some(prepared) = Prepared::new("links_to_directories_are_not_entered") else { return };
        symlink(&prepared.secrets, prepared.log.join(name)).unwrap();
        prepared.run_all();
    }
}

#[test]
fn a_link_in_place_of_a_file_is_neither_written_nor_copied() {
    for name in ["LOCK", STORE, "0000000000000001.index", "MANIFEST", "MANIFEST.next"] {
        for hard in [false, true] {
            let test = "a_link_in_place_of_a_file_is_neither_written_nor_copied";
            let Some(prepared) = Prepared::new(test) else { return };
            prepared.link(name, hard);
            // The hard link in the log is a second name for root's file. After the commands, this
            // file must still belong to root.
            prepared.run_all();
        }
    }
}

#[test]
fn links_that_appear_during_a_repair_copy_no_secret() {
    let test = "links_that_appear_during_a_repair_copy_no_secret";
    let Some(prepared) = Prepared::new(test) else { return };
    let (store, aside) = (prepared.log.join(STORE), prepared.home.path().join("aside"));
    // Make the secret look like a store, because a repair copies only stores.
    let mut secret = fs::read(&store).unwrap();
    let end = secret.len() - SECRET.len();
    secret[end..].copy_from_slice(SECRET.as_bytes());
    let victim = prepared.home.path().join("victim");
    fs::write(&victim, &secret).unwrap();
    fs::set_permissions(&victim, PermissionsExt::from_mode(0o600)).unwrap();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                if fs::rename(&store, &aside).is_ok() {
                    let _ = symlink(&victim, &store);
                    let _ = fs::rename(&aside, &store);
                }
            }
        });
        for _ in 0..30 {
            prepared.run(&["repair", "--apply"]);
            prepared.run(&["undo", "--apply"]);
        }
        done.store(true, Ordering::Relaxed);
    });
    assert_eq!(fs::read(&victim).unwrap(), secret);
    prepared.check_unharmed();
}

#[test]
fn the_service_can_open_its_log_after_root_repaired_it() {
    let test = "the_service_can_open_its_log_after_root_repaired_it";
    let Some(prepared) = Prepared::new(test) else { return };
    assert_eq!(prepared.run(&["repair", "--apply"]).code, 1);
    let mut left = vec![prepared.log.clone()];
    while let Some(path) = left.pop() {
        let status = fs::symlink_metadata(&path).unwrap();
        assert_eq!((status.uid(), status.gid()), (SERVICE, SERVICE), "{path:?}");
        if status.is_dir() {
            left.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            assert_eq!(status.mode() & 0o777, 0o600, "{path:?}");
        }
    }
    // Run `undo` as the user `SERVICE`. This user can lock the log and move every file.
    let tool = prepared.home.path().join("log-repair");
    // A fork of another test would inherit our handle of the copy, which could then not be started.
    assert!(Command::new("cp").arg(env!("CARGO_BIN_EXE_log-repair")).arg(&tool).status().unwrap().success());
    let mut command = Command::new(&tool);
    command.args(["undo", prepared.log.to_str().unwrap(), "--apply"]).uid(SERVICE).gid(SERVICE);
    let ran = command.output().unwrap();
    assert_eq!(ran.status.code(), Some(1), "{ran:?}");
}

/// This test does not need root.
#[test]
fn a_printed_command_runs_nothing_else() {
    let home = tempfile::tempdir().unwrap();
    let names = [
        "log;touch PWNED #",
        "a run: touch PWNED #",
        "n\n touch PWNED\n'\u{1b}[2J$(touch PWNED)`touch PWNED`",
    ];
    for name in names {
        let log = home.path().join(name);
        assert_eq!(run(&["demo", log.to_str().unwrap(), "head-gone"]).code, 0);
        let plan = run(&["plan", log.to_str().unwrap()]);
        let is_control = |c: char| c.is_control() && c != '\n';
        assert!(!plan.stdout.contains(is_control) && !plan.stderr.contains(is_control), "{plan:?}");
        let json = run(&["plan", log.to_str().unwrap(), "--json"]);
        let document: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
        assert_eq!(document["directory"], log.to_str().unwrap());
        // Find all lines that look like a command. A user would paste these lines into a shell. A
        // long command continues on the next line.
        let is_command = |line: &&str| line.starts_with("  log-repair ") || line.starts_with("    --");
        let commands: Vec<&str> = plan.stdout.lines().filter(is_command).collect();
        assert!(!commands.is_empty(), "{plan:?}");
        let bin = Path::new(env!("CARGO_BIN_EXE_log-repair")).parent().unwrap();
        let path = format!("{}:/usr/bin:/bin", bin.display());
        let shell = |text: &str| {
            Command::new("sh")
                .args(["-c", text])
                .env("PATH", &path)
                .current_dir(home.path())
                .output()
                .unwrap()
        };
        let ran = shell(&commands.join("\n"));
        assert_eq!(ran.status.code(), Some(1), "{commands:?} {ran:?}");
        assert!(!home.path().join("PWNED").exists(), "{commands:?}");
        assert_eq!(run(&["check", log.to_str().unwrap()]).code, 0, "the command repaired the log");
    }
}
