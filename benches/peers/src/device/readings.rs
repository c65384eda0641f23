//! Measures the bytes that a device writes for one reading a second, if a reading must survive a kill.
//!
//! All subjects run at once with each `Setup`, each on a loop device of its own.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use stonelog::{Durability, Options, QueueOptions};
use tempfile::TempDir;

use super::{Append, FIRST_RECORDS, RECORD_BYTES};
use crate::level::Level;
use crate::machine::{device_bytes, device_bytes_so_far};
use crate::payload::Payloads;
use crate::queues::Sqlite;
use crate::table::markdown;

const INTERVAL: Durability = Durability::Interval(Duration::from_secs(60));
const DEFAULT_WRITE_BACK_SECONDS: u64 = 30;

type Open = fn(&Path) -> Result<Append>;

const SUBJECTS: [(&str, Open); 4] = [
    ("stonelog, with write_through", |directory| {
        let log = Options::new().durability(INTERVAL).write_through(true).open(directory)?;
        Ok(Box::new(move |reading| Ok(log.append(reading).map(drop)?)))
    }),
    ("stonelog's queue", |directory| {
        let queue = QueueOptions::new().durability(INTERVAL).open(directory)?;
        Ok(Box::new(move |reading| Ok(queue.push(reading).map(drop)?)))
    }),
    ("SQLite, normal", |directory| open_sqlite(directory, Sqlite::DEFAULT_PAGE_BYTES)),
    ("SQLite, normal, with pages of 512 B", |directory| open_sqlite(directory, 512)),
];

fn open_sqlite(directory: &Path, page_bytes: u32) -> Result<Append> {
    let sqlite = Sqlite::open(directory, page_bytes, Level::Kill)?;
    Ok(Box::new(move |reading| sqlite.insert(reading)))
}

/// The kernel writes dirty pages back by itself, and many machines change when.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Setup {
    ThisKernel,
    /// A `syncfs` each 30 s stands for the default of Linux.
    DefaultWriteBack,
    /// The same, but the time of a file's last change stays out of the filesystem's journal.
    Lazytime,
}

pub fn run(parent: &Path, seconds: u64) -> Result<()> {
    let expiry: u64 = std::fs::read_to_string("/proc/sys/vm/dirty_expire_centisecs")?.trim().parse()?;
    let lines = std::thread::scope(|scope| {
        let start = |open| {
            [Setup::ThisKernel, Setup::DefaultWriteBack, Setup::Lazytime]
                .map(|setup| scope.spawn(move || measure(open, setup, parent, seconds)))
        };
        let mut lines = Vec::new();
        for (name, threads) in SUBJECTS.map(|(name, open)| (name, start(open))) {
            let mut line = vec![name.to_string()];
            for thread in threads {
                line.push(thread.join().map_err(|_| anyhow!("a thread panicked"))?.context(name)?);
            }
            lines.push(line);
        }
        anyhow::Ok(lines)
    })?;
    let header = vec![
        format!("bytes for each of {seconds} readings"),
        format!("this kernel, which writes back after {} s", expiry / 100),
        format!("with a syncfs each {DEFAULT_WRITE_BACK_SECONDS} s"),
        "the same, with lazytime".to_string(),
    ];
    println!("{}", markdown(header, lines));
    Ok(())
}

/// Returns the text of a cell.
fn measure(open: Open, setup: Setup, parent: &Path, seconds: u64) -> Result<String> {
    let disk = LoopDisk::mount(parent, if setup == Setup::Lazytime { "loop,lazytime" } else { "loop" })?;
    let directory = disk.root.join("readings");
    std::fs::create_dir(&directory)?;
    let append = open(&directory)?;
    let mut payloads = Payloads::new(RECORD_BYTES);
    for number in 0..FIRST_RECORDS {
        append(payloads.one(number))?;
    }
    let before = device_bytes(&directory)?;
    let mut written = before;
    let mut busy_seconds = 0;
    let start = Instant::now();
    for second in 1..=seconds {
        append(payloads.one(FIRST_RECORDS + second))?;
        std::thread::sleep(Duration::from_secs(second).saturating_sub(start.elapsed()));
        let is_due = setup != Setup::ThisKernel && second % DEFAULT_WRITE_BACK_SECONDS == 0;
        // At the end, what still waits in the page cache counts too.
        let now = if is_due || second == seconds {
            device_bytes(&directory)?
        } else {
            device_bytes_so_far(&directory)?
        };
        busy_seconds += u64::from(now > written);
        written = now;
    }
    Ok(format!("{} (writes in {busy_seconds} of the seconds)", (written - before) / seconds))
}

/// A new ext4 with a journal, in a file.
struct LoopDisk {
    root: PathBuf,
    _home: TempDir,
}

impl LoopDisk {
    fn mount(parent: &Path, options: &str) -> Result<LoopDisk> {
        let home = tempfile::tempdir_in(parent)?;
        let image = home.path().join("disk.img");
        let root = home.path().join("root");
        std::fs::File::create(&image)?.set_len(1 << 30)?;
        std::fs::create_dir(&root)?;
        // Otherwise the kernel would write the inode tables during the measurement.
        succeed(
            Command::new("mkfs.ext4")
                .args(["-q", "-E", "lazy_itable_init=0,lazy_journal_init=0"])
                .arg(&image),
        )?;
        succeed(Command::new("mount").args(["-o", options]).arg(&image).arg(&root))
            .context("--readings needs root")?;
        Ok(LoopDisk { root, _home: home })
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if let Err(error) = succeed(Command::new("umount").arg("--lazy").arg(&self.root)) {
            eprintln!("{error:#}");
        }
    }
}

fn succeed(command: &mut Command) -> Result<()> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} has failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}
