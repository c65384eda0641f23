//! Creates logs that a test can damage. Runs `log-repair` on these logs.

pub mod backups;
#[cfg(target_os = "linux")]
pub mod chromium;
#[cfg(unix)]
pub mod practice;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
pub mod trace;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::SystemTime;

use stonelog::disk::OsDisk;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::{Durability, Log, Options};
use tempfile::TempDir;

/// A log in its own directory.
pub struct Bench {
    _home: TempDir,
    pub directory: PathBuf,
}

/// The payload of a record. The payload contains the offset of the record, and some more bytes. The
/// number of these bytes depends on the offset.
pub fn payload(offset: u64) -> Vec<u8> {
    format!("record {offset} {}", "x".repeat((offset % 40) as usize)).into_bytes()
}

pub fn options() -> Options {
    Options::new().segment_bytes(4096).durability(Durability::Always)
}

impl Bench {
    pub fn empty() -> Bench {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().join("log");
        Bench { _home: home, directory }
    }

    /// A closed log of `count` records in several segments.
    pub fn closed(count: u64) -> Bench {
        let bench = Bench::empty();
        let log = bench.open();
        for offset in 0..count {
            assert_eq!(log.append(payload(offset)).unwrap(), offset);
        }
        log.close().unwrap();
        bench
    }

    /// A log of `count` records. The process was killed before it closed the log.
    pub fn killed(count: u64) -> Bench {
        let bench = Bench::empty();
        let log = bench.open();
        for offset in 0..count {
            log.append(payload(offset)).unwrap();
        }
        // Copy the files of an open log. If no background work runs during the copy, the copied
        // files are the same as after a kill.
        let copy = bench.directory.with_file_name("killed");
        loop {
            let before = picture(&bench.directory);
            fs::create_dir(&copy).unwrap();
            let copied = |path: &PathBuf| fs::copy(path, copy.join(path.file_name().unwrap())).is_ok();
            let all = before.keys().filter(|path| path.is_file()).all(copied);
            if all && picture(&bench.directory) == before {
                let findings = inspect(&OsDisk, &copy, Depth::Opening).unwrap();
                let is_sealing = before.keys().any(|path| path.to_string_lossy().ends_with(".index.next"));
                if findings.unnamed.is_empty() && !is_sealing {
                    break;
                }
            }
            fs::remove_dir_all(&copy).unwrap();
        }
        log.close().unwrap();
        Bench { directory: copy, ..bench }
    }

    pub fn open(&self) -> Log {
        options().open(&self.directory).unwrap()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// The paths of all stores, in the order of their names.
    pub fn stores(&self) -> Vec<PathBuf> {
        let mut stores: Vec<PathBuf> = fs::read_dir(&self.directory)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "store"))
            .collect();
        stores.sort();
        stores
    }

    /// The store that contains a record, and the position of the record's payload in this store.
    pub fn find(&self, offset: u64) -> (PathBuf, u64) {
        let wanted = payload(offset);
        for path in self.stores() {
            let bytes = fs::read(&path).unwrap();
            if let Some(at) = bytes.windows(wanted.len()).position(|window| window == wanted) {
                return (path, at as u64);
            }
        }
        panic!("no store holds record {offset}");
    }

    /// Flips two bits in the payload of a record, because the log would correct a single flipped
    /// bit. Returns the record's store, and the position of the record's frame.
    pub fn damage_record(&self, offset: u64) -> (PathBuf, u64) {
        let (path, at) = self.find(offset);
        flip(&path, at + 3);
        flip(&path, at + 4);
        (path, at - 16)
    }

    /// Runs `log-repair VERB DIR ARGUMENTS`.
    pub fn run(&self, verb: &str, arguments: &[&str]) -> Ran {
        let path = self.directory.to_str().unwrap();
        run(&[&[verb, path], arguments].concat())
    }

    pub fn check(&self) -> Ran {
        self.run("check", &[])
    }

    /// Runs `check` twice: with JSON output and with text output. Both exit codes must be equal.
    pub fn check_json(&self) -> (i32, serde_json::Value) {
        let ran = self.run("check", &["--json"]);
        assert_eq!(ran.code, self.check().code);
        let value: serde_json::Value = serde_json::from_str(&ran.stdout).expect(&ran.stdout);
        assert_eq!(value["schema_version"], 1);
        assert_eq!(value["exit_code"], ran.code);
        (ran.code, value)
    }
}

/// Copies a directory with everything in it.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let into = to.join(path.file_name().unwrap());
        if path.is_dir() { copy(&path, &into) } else { _ = fs::copy(&path, &into).unwrap() }
    }
}

/// Flips one bit.
pub fn flip(path: &Path, position: u64) {
    let mut bytes = fs::read(path).unwrap();
    bytes[usize::try_from(position).unwrap()] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// The result of running the program.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Ran {
    pub fn first_line(&self) -> &str {
        self.stdout.lines().next().unwrap_or("")
    }
}

pub fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    command.args(arguments);
    command
}

pub fn run(arguments: &[&str]) -> Ran {
    ran(command(arguments))
}

pub fn ran(mut command: Command) -> Ran {
    let Output { status, stdout, stderr } = command.output().unwrap();
    Ran {
        code: status.code().expect("ended by a signal"),
        stdout: String::from_utf8_lossy(&stdout).into_owned(),
        stderr: String::from_utf8_lossy(&stderr).into_owned(),
    }
}

/// Checks the exit code, and that the output has `text`, wherever its lines break.
#[track_caller]
pub fn says(ran: &Ran, code: i32, text: &str) {
    let said = format!("{} {}", ran.stdout, ran.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(ran.code == code && said.contains(text), "{ran:?}");
}

/// Imports `input` into a new log. `arguments` begin with the format.
pub fn import(input: &[u8], arguments: &[&str]) -> (Bench, Ran) {
    let bench = Bench::empty();
    let file = bench.directory.with_file_name("input");
    fs::write(&file, input).unwrap();
    let paths = ["import", file.to_str().unwrap(), bench.directory.to_str().unwrap(), "--format"];
    let ran = run(&[&paths, arguments].concat());
    (bench, ran)
}

/// Returns the codes of all problems that `check` has reported.
pub fn codes(check: &serde_json::Value) -> Vec<String> {
    let findings = check["findings"].as_array().unwrap();
    findings.iter().map(|finding| finding["code"].as_str().unwrap().to_string()).collect()
}

/// Returns the finding that matches `code`. Exactly one finding must match.
pub fn finding<'a>(check: &'a serde_json::Value, code: &str) -> &'a serde_json::Value {
    let findings = check["findings"].as_array().unwrap();
    let mut found = findings.iter().filter(|finding| finding["code"] == code);
    let one = found.next().unwrap_or_else(|| panic!("no {code} in {check:#}"));
    assert!(found.next().is_none(), "{code} twice in {check:#}");
    one
}

pub type Picture = BTreeMap<PathBuf, (Option<Vec<u8>>, SystemTime)>;

/// The content and the timestamps of everything in a directory. A read-only command must not change
/// anything in this directory.
pub fn picture(directory: &Path) -> Picture {
    let mut picture = BTreeMap::new();
    let mut left = vec![directory.to_path_buf()];
    while let Some(path) = left.pop() {
        // A program that uses the log may have renamed this file a moment ago. In this case, skip
        // the file.
        let Ok(metadata) = fs::metadata(&path) else { continue };
        let bytes = if metadata.is_dir() {
            left.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            None
        } else {
            let Ok(bytes) = fs::read(&path) else { continue };
            Some(bytes)
        };
        picture.insert(path, (bytes, metadata.modified().unwrap()));
    }
    picture
}
