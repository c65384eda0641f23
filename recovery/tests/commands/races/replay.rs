//! A reader's disk, on which a recorded writer advances before any call.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, DiskFile, Entered, LockAttempt, read_up_to, write_all_at};
use stonelog::internals::wrap;
use testkit::DIRECTORY;
use testkit::dice::Dice;

use super::history::History;
use super::recorder::{Action, Handle, Step};

/// A reader with more calls than this does not come to an end.
const MOST_CALLS: u64 = 200_000;
const PAGE: u64 = 4096;

/// When the writer advances, and how far.
#[derive(Debug, Clone, Copy)]
pub enum Pace {
    Resting,
    /// Before one call in `odds`, it takes up to `most_steps`.
    Random {
        odds: u64,
        most_steps: u64,
    },
    /// Before one call in `odds`, it goes on until it has shortened, deleted or replaced the file of that
    /// call. With `after_length`, only the calls count that follow a measurement of the file.
    Aimed {
        odds: u64,
        after_length: bool,
    },
}

impl Pace {
    pub fn random(dice: &mut Dice) -> Pace {
        let odds = [1, 3, 10, 40][dice.roll(4) as usize];
        match dice.roll(4) {
            0 => Pace::Aimed { odds: odds * 2, after_length: false },
            1 => Pace::Aimed { odds: 2 + dice.roll(6), after_length: true },
            _ => Pace::Random { odds, most_steps: [1, 4, 20, 100][dice.roll(4) as usize] },
        }
    }
}

struct Writer {
    next_step: usize,
    files: BTreeMap<Handle, Arc<dyn DiskFile>>,
    locks: BTreeMap<PathBuf, LockAttempt>,
    pace: Pace,
    dice: Dice,
    calls: u64,
    is_after_length: bool,
    has_brief_writes: bool,
}

#[derive(Clone)]
pub struct Replay {
    pub history: Arc<History>,
    /// The same files, for calls that let the writer rest.
    pub quiet: SimDisk,
    writer: Arc<Mutex<Writer>>,
}

impl std::fmt::Debug for Replay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.quiet.fmt(f)
    }
}

impl Replay {
    pub fn new(history: &Arc<History>, seed: u64, pace: Pace) -> Replay {
        let (files, locks, dice) = (BTreeMap::new(), BTreeMap::new(), Dice::new(seed));
        let (next_step, calls, is_after_length, has_brief_writes) = Default::default();
        let writer = Writer { next_step, files, locks, pace, dice, calls, is_after_length, has_brief_writes };
        Replay { history: history.clone(), quiet: SimDisk::new(seed), writer: Arc::new(Mutex::new(writer)) }
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().unwrap()
    }

    /// The number of steps that the writer has taken.
    pub fn now(&self) -> usize {
        self.writer().next_step
    }

    pub fn roll(&self, sides: u64) -> u64 {
        self.writer().dice.roll(sides)
    }

    /// Stops the writer where it is, even inside a call.
    pub fn rest(&self) {
        self.writer().pace = Pace::Resting;
    }

    /// From now on, only one call of the reader sees half of a write. That is for the readers that
    /// deliver only what the files prove durable. Half of a write has destroyed the mark, and is no proof.
    pub fn keep_writes_brief(&self) {
        self.writer().has_brief_writes = true;
    }

    pub fn is_locked(&self) -> bool {
        self.writer().locks.keys().any(|path| path.starts_with(DIRECTORY))
    }

    pub fn advance_to(&self, end: usize) {
        let writer = &mut *self.writer();
        for step in self.history.steps.iter().take(end).skip(writer.next_step) {
            writer.take(step, &self.quiet).unwrap();
            writer.next_step += 1;
        }
    }

    fn before_call(&self, path: Option<&Path>) {
        let steps = self.writer().steps_before_call(&self.history, path);
        let is_inside_write =
            matches!(self.history.steps[self.now() - 1].action, Action::Write { is_half: true, .. });
        let least = usize::from(is_inside_write && self.writer().has_brief_writes);
        self.advance_to(self.now() + steps.max(least));
    }
}

impl Writer {
    fn steps_before_call(&mut self, history: &History, path: Option<&Path>) -> usize {
        self.calls += 1;
        assert!(self.calls < MOST_CALLS, "the reader does not come to an end");
        let is_after_length = std::mem::take(&mut self.is_after_length);
        match self.pace {
            Pace::Random { odds, most_steps } if self.dice.roll(odds) == 0 => {
                1 + self.dice.roll(most_steps) as usize
            }
            Pace::Aimed { odds, after_length }
                if (is_after_length || !after_length) && self.dice.roll(odds) == 0 =>
            {
                let mut next = history.steps[self.next_step..].iter().take(200);
                next.position(|step| path.is_some_and(|path| destroys(step, path)))
                    .map_or(0, |before| before + 1)
            }
            _ => 0,
        }
    }

    fn take(&mut self, Step { path, action }: &Step, disk: &SimDisk) -> io::Result<()> {
        match action {
            Action::CreateDir => disk.create_dir(path)?,
            Action::RemoveDir => disk.remove_dir(path)?,
            Action::Open(mode) => _ = self.files.insert(self.next_step, disk.open(path, *mode)?),
            Action::Rename(to) => disk.rename(path, to)?,
            Action::Link(to) => disk.link(path, to)?,
            Action::Remove => disk.remove(path)?,
            Action::Lock => {
                self.locks.remove(path);
                self.locks.insert(path.clone(), disk.lock(path)?);
            }
            Action::Write { file, position, bytes, .. } => {
                write_all_at(self.files[file].as_ref(), bytes, *position)?
            }
            Action::SetLength(file, length) => self.files[file].set_length(*length)?,
            Action::Reserve(file, length) => self.files[file].reserve(*length)?,
            Action::Sync(file) => self.files[file].sync()?,
            Action::Exit => self.locks.clear(),
        }
        Ok(())
    }
}

fn destroys(step: &Step, path: &Path) -> bool {
    match &step.action {
        Action::SetLength(..) | Action::Remove => step.path == path,
        Action::Rename(to) => step.path == path || to == path,
        _ => false,
    }
}

impl wrap::DiskHooks for Replay {
    fn inner(&self) -> &dyn Disk {
        &self.quiet
    }

    fn around<T>(&self, _: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.before_call(None);
        run()
    }

    /// As on a real disk. Only then does the tool look into a log's journal.
    fn enter(&self, directory: &Path) -> io::Result<Option<Entered>> {
        Disk::list(&self.quiet, directory)?;
        Ok(Some(Entered { disk: Arc::new(self.clone()), directory: directory.into() }))
    }

    fn open(&self, path: &Path, mode: stonelog::disk::OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.before_call(Some(path));
        Ok(Arc::new(File { file: self.quiet.open(path, mode)?, path: path.into(), replay: self.clone() }))
    }
}

#[derive(Debug)]
struct File {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    replay: Replay,
}

impl wrap::FileHooks for File {
    fn inner(&self) -> &dyn DiskFile {
        self.file.as_ref()
    }

    fn around<T>(&self, _: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.replay.before_call(Some(&self.path));
        run()
    }

    fn length(&self) -> io::Result<u64> {
        self.replay.before_call(Some(&self.path));
        self.replay.writer().is_after_length = true;
        self.file.length()
    }

    /// A read is not atomic either, so the writer can also advance between two of its pages.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.replay.before_call(Some(&self.path));
        let page_end = (position + 1 + self.replay.roll(buffer.len() as u64 + 1)).next_multiple_of(PAGE);
        let (first, second) = buffer.split_at_mut(buffer.len().min((page_end - position) as usize));
        let count = read_up_to(self.file.as_ref(), first, position)?;
        if count < first.len() || second.is_empty() {
            return Ok(count);
        }
        self.replay.before_call(Some(&self.path));
        Ok(count + read_up_to(self.file.as_ref(), second, page_end)?)
    }
}
