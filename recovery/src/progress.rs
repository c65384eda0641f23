//! Shows a progress bar on stderr, for commands that read whole logs.
//!
//! The bar shows how many bytes the command has read, or how many records it has written. If stderr
//! is not a terminal, there is no bar. A command removes the bar before it prints its result.
//!
//! Invariant: no bar runs past its total. Damage causes reads that nobody can predict, so the bar then
//! becomes a spinner.

use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
#[cfg(target_os = "linux")]
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use stonelog::disk::{Disk, DiskFile, Entered, LockAttempt, OpenMode, OsDisk};
use stonelog::internals::wrap;

use crate::read_only::{OnRead, ReadOnlyDisk};

const OF_BYTES: &str = "{bar:32} {decimal_bytes}/{decimal_total_bytes} {decimal_bytes_per_sec} {eta}";
const LOOKING: &str = "{spinner} {decimal_bytes} read, {decimal_bytes_per_sec}";
const OF_RECORDS: &str = "{bar:32} {human_pos}/{human_len} records {eta}";

/// A progress bar. The bar disappears when this value is dropped.
pub(crate) struct Progress {
    bar: ProgressBar,
    /// Whether the bar counts the bytes that are read.
    reading: Arc<AtomicBool>,
}

impl Progress {
    /// Creates a progress bar. `passes` says how many times the command reads the whole
    /// `directory`.
    pub(crate) fn of_directory(directory: &Path, passes: u64, wanted: bool) -> Progress {
        let length = || total(directory).saturating_mul(passes);
        Progress::new(if wanted { ProgressBar::new(length()) } else { ProgressBar::hidden() }, OF_BYTES)
    }

    /// Creates the progress bar for a command that reads an unknown number of bytes.
    pub(crate) fn open_ended(wanted: bool) -> Progress {
        Progress::new(if wanted { ProgressBar::no_length() } else { ProgressBar::hidden() }, LOOKING)
    }

    /// Creates the progress bar for a command that reports its own progress in bytes.
    pub(crate) fn of_bytes(wanted: bool) -> Progress {
        Progress::new(if wanted { ProgressBar::new(0) } else { ProgressBar::hidden() }, OF_BYTES)
    }

    /// Updates the bar. Both `done` and `total` are in bytes.
    pub(crate) fn reached(&self, done: u64, total: u64) {
        self.bar.set_length(total);
        self.bar.set_position(done);
    }

    /// Creates the progress bar for a search that ends after `budget` at the latest, if it has one.
    #[cfg(target_os = "linux")]
    pub(crate) fn of_states(wanted: bool, budget: Option<Duration>) -> Progress {
        let seconds = budget.unwrap_or_default().as_secs();
        let bar = if wanted { ProgressBar::new(seconds) } else { ProgressBar::hidden() };
        let template =
            if budget.is_some() { "{bar:32} {pos}/{len} s, {msg} states" } else { "{pos} s, {msg} states" };
        Progress::new(bar, template)
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn searched(&self, states: usize, time: Duration) {
        self.bar.set_message(states.to_string());
        self.bar.set_position(time.as_secs());
    }

    fn new(bar: ProgressBar, template: &str) -> Progress {
        let progress = Progress { bar, reading: Arc::new(AtomicBool::new(true)) };
        set_style(&progress.bar, template);
        progress
    }

    fn on_read(&self) -> OnRead {
        let (bar, reading) = (self.bar.clone(), self.reading.clone());
        Arc::new(move |bytes| {
            if !reading.load(Ordering::Relaxed) {
                return;
            }
            if bar.length().is_some_and(|total| bar.position().saturating_add(bytes) > total) {
                spin(&bar);
            }
            bar.inc(bytes);
        })
    }

    /// Counts the bytes that are read from `input`. `length` is their number, if it is known.
    pub(crate) fn reader<R: Read>(&self, input: R, length: Option<u64>) -> impl Read + use<R> {
        if let Some(length) = length {
            self.bar.set_length(length);
            set_style(&self.bar, OF_BYTES);
        }
        CountedReader { input, on_read: self.on_read() }
    }

    /// Hides the bar while `print` writes to stderr.
    pub(crate) fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    /// A read-only disk for the log in `directory`. The bar counts the bytes that this disk reads.
    pub(crate) fn read_only_disk(&self, directory: &Path) -> ReadOnlyDisk {
        ReadOnlyDisk::with_progress(directory, self.on_read())
    }

    /// A writable disk. The bar counts the bytes that this disk reads.
    pub(crate) fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(CountedDisk { inner: Arc::new(OsDisk), on_read: self.on_read() })
    }

    /// Adds the size of the file or directory `place` to the bar's total.
    pub(crate) fn expect(&self, place: &Path) {
        if !self.bar.is_hidden() {
            self.bar.inc_length(total(place));
        }
    }

    /// Switches to a spinner, because a search reads an unknown number of bytes.
    pub(crate) fn search(&self) {
        spin(&self.bar);
    }

    /// Sets the bar back to zero.
    pub(crate) fn begin(&self) {
        self.reading.store(true, Ordering::Relaxed);
        self.bar.reset();
    }

    /// Switches the bar's unit from bytes to records.
    pub(crate) fn count_records(&self, records: u64) {
        self.reading.store(false, Ordering::Relaxed);
        set_style(&self.bar, OF_RECORDS);
        self.bar.set_position(0);
        self.bar.set_length(records);
    }

    /// Counts one record.
    pub(crate) fn record(&self) {
        self.bar.inc(1);
    }

    /// Removes the bar and stops counting.
    pub(crate) fn end(&self) {
        self.reading.store(false, Ordering::Relaxed);
        self.bar.finish_and_clear();
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.end();
    }
}

fn set_style(bar: &ProgressBar, template: &str) {
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
}

fn spin(bar: &ProgressBar) {
    set_style(bar, LOOKING);
    bar.unset_length();
}

struct CountedReader<R> {
    input: R,
    on_read: OnRead,
}

impl<R: Read> Read for CountedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        (self.on_read)(count as u64);
        Ok(count)
    }
}

/// The approximate number of bytes in a file, or in a directory and its subdirectories. Errors are
/// ignored here, because the command reports them later.
fn total(path: &Path) -> u64 {
    /// The maximum directory depth. Deeper files are not counted. An inexact total is acceptable,
    /// because only the progress bar uses it.
    const MOST_DEPTH: usize = 16;
    let disk = ReadOnlyDisk::of(path);
    let (mut bytes, mut left) = (0u64, vec![(path.to_path_buf(), 0)]);
    while let Some((path, depth)) = left.pop() {
        let Ok(entries) = disk.list(&path) else {
            let length = disk.open(&path, OpenMode::Read).and_then(|file| file.length());
            bytes = bytes.saturating_add(length.unwrap_or(0));
            continue;
        };
        for entry in entries {
            bytes = bytes.saturating_add(entry.length);
            left.extend(
                (entry.is_directory && depth < MOST_DEPTH).then(|| (path.join(&entry.name), depth + 1)),
            );
        }
    }
    bytes
}

/// Wraps the operating system's disk, and reports each read to the progress bar.
///
/// The methods `enter` and `like` must delegate to `inner`. `inner.enter` prevents a repair from
/// following symlinks inside the log. `inner.like` ensures that new files belong to the log's
/// owner, even if the repair runs as root.
struct CountedDisk {
    inner: Arc<dyn Disk>,
    on_read: OnRead,
}

impl std::fmt::Debug for CountedDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CountedDisk").field("inner", &self.inner).finish_non_exhaustive()
    }
}

impl CountedDisk {
    fn counted(&self, inner: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(CountedDisk { inner, on_read: self.on_read.clone() })
    }
}

impl wrap::DiskHooks for CountedDisk {
    fn inner(&self) -> &dyn Disk {
        &*self.inner
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(CountedFile { file, on_read: self.on_read.clone() })
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        self.inner.lock_deferring_id(path)
    }

    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        let entered = self.inner.enter(directory)?;
        Ok(entered.map(|entered| Entered { disk: self.counted(entered.disk), ..entered }))
    }

    fn with_file_mode(&self, mode: u32) -> Option<Arc<dyn Disk>> {
        self.inner.with_file_mode(mode).map(|disk| self.counted(disk))
    }

    fn like(&self, path: &Path) -> io::Result<Option<Arc<dyn Disk>>> {
        Ok(self.inner.like(path)?.map(|disk| self.counted(disk)))
    }
}

struct CountedFile {
    file: Arc<dyn DiskFile>,
    on_read: OnRead,
}

impl std::fmt::Debug for CountedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CountedFile").field("file", &self.file).finish_non_exhaustive()
    }
}

impl wrap::FileHooks for CountedFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let count = self.file.read_at(buffer, position)?;
        (self.on_read)(count as u64);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bar_becomes_a_spinner_instead_of_passing_its_total() {
        let progress = Progress::open_ended(false);
        let mut input = progress.reader(&[0; 30][..], Some(20));
        for expected in [(10, Some(20)), (20, Some(20)), (30, None)] {
            input.read_exact(&mut [0; 10]).unwrap();
            assert_eq!((progress.bar.position(), progress.bar.length()), expected);
        }
    }

    #[test]
    fn progress_switches_from_bytes_to_records() {
        let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
        let progress = Progress::open_ended(false);
        let files = [
            progress
                .read_only_disk(Path::new(env!("CARGO_MANIFEST_DIR")))
                .open(&manifest, OpenMode::Read)
                .unwrap(),
            {
                let disk = progress.disk();
                disk.open(&manifest, OpenMode::Read).unwrap()
            },
        ];
        let mut bytes = [0; 9];
        for file in &files {
            assert_eq!(file.read_at(&mut bytes, 0).unwrap(), 9);
        }
        assert_eq!(progress.bar.position(), 18);
        progress.count_records(5);
        progress.record();
        files[0].read_at(&mut bytes, 0).unwrap();
        assert_eq!((progress.bar.position(), progress.bar.length()), (1, Some(5)));
        progress.end();
        progress.begin();
        files[0].read_at(&mut bytes, 0).unwrap();
        assert_eq!((progress.bar.position(), progress.bar.is_finished()), (9, false));
    }
}
