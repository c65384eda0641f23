//! The operations of the simulated runs, and how they are chosen. Each operation has a text form.
//! So a failing run can be printed, repeated, and kept as a regression test.

use std::fmt;
use std::str::FromStr;

pub use super::dice::Dice;

/// One operation. The sizes are small, so that the log often starts a new segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Append(u16),
    Batch(u8, u16),
    Submit(u16),
    Flush,
    Sync,
    /// Truncate the front. The number n puts the new first offset at n/8 of the log.
    TruncateFront(u8),
    /// Truncate the back. The number n puts the new end at n/8 of the log.
    TruncateBack(u8),
    /// Truncate the back, and change a named value in the same step.
    BackWithValue(u8, u8),
    /// Remove all records, and continue at another offset. The number n puts this offset at n/8 of
    /// the log. The number 9 stands for an offset after the end.
    Reset(u8),
    /// Set the clock forward, so that all durable records expire. Then set the clock back.
    Retain,
    PutMeta(u8, u8),
    PutLazy(u8, u8),
    /// Save a snapshot at n/8 of the log. `true` removes the records below it.
    Snapshot(u8, bool),
    /// Install a snapshot beyond the end.
    Install,
    Seal,
    /// Move to a disk with this many free pages more than a log needs. Fill it, remove all records,
    /// and append again.
    SmallDisk(u8),
    /// Make a backup. All backups use the same directory.
    Backup,
    /// Close the log cleanly, and open it again.
    Reopen,
    /// Kill the process, but not the machine. Then open the log again.
    Kill,
    /// Cut the power, and open the log again. The seed decides which unsynced changes survive.
    PowerCut(u16),
    /// `Fault(kind, n)` injects an error into the n-th disk call of that kind. The next call has
    /// `n = 1`.
    Fault(FaultKind, u8),
    /// Limit the free space of the disk to this many pages of 4096 bytes.
    Fill(u8),
    /// Give the disk enough space again. Remove all faults that have not happened yet.
    Heal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Read,
    Write,
    ShortWrite,
    Sync,
    /// A sync returns success, but loses the data.
    FalseSync,
    SyncDir,
    Rename,
    /// A sync returns `EINTR`.
    Interrupted,
    /// A write into reserved space returns `ENOSPC`.
    Full,
    /// Another program has a file, so opening, creating, renaming and removing it fail.
    Busy,
}

const FAULTS: [(FaultKind, &str); 10] = [
    (FaultKind::Read, "read"),
    (FaultKind::Write, "write"),
    (FaultKind::ShortWrite, "short"),
    (FaultKind::Sync, "sync"),
    (FaultKind::FalseSync, "falsesync"),
    (FaultKind::SyncDir, "syncdir"),
    (FaultKind::Rename, "rename"),
    (FaultKind::Interrupted, "eintr"),
    (FaultKind::Full, "enospc"),
    (FaultKind::Busy, "busy"),
];

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Append(length) => write!(f, "append:{length}"),
            Op::Batch(count, length) => write!(f, "batch:{count}:{length}"),
            Op::Submit(length) => write!(f, "submit:{length}"),
            Op::Flush => f.write_str("flush"),
            Op::Sync => f.write_str("sync"),
            Op::TruncateFront(eighths) => write!(f, "front:{eighths}"),
            Op::TruncateBack(eighths) => write!(f, "back:{eighths}"),
            Op::BackWithValue(eighths, value) => write!(f, "backvalue:{eighths}:{value}"),
            Op::Reset(eighths) => write!(f, "reset:{eighths}"),
            Op::Retain => f.write_str("retain"),
            Op::PutMeta(key, value) => write!(f, "meta:{key}:{value}"),
            Op::PutLazy(key, value) => write!(f, "lazy:{key}:{value}"),
            Op::Snapshot(eighths, truncates) => write!(f, "snapshot:{eighths}:{}", u8::from(*truncates)),
            Op::Install => f.write_str("install"),
            Op::Seal => f.write_str("seal"),
            Op::SmallDisk(pages) => write!(f, "small:{pages}"),
            Op::Backup => f.write_str("backup"),
            Op::Reopen => f.write_str("reopen"),
            Op::Kill => f.write_str("kill"),
            Op::PowerCut(seed) => write!(f, "cut:{seed}"),
            Op::Fault(kind, nth) => {
                let name = FAULTS.iter().find(|(other, _)| other == kind).map_or("?", |(_, name)| name);
                write!(f, "fault:{name}:{nth}")
            }
            Op::Fill(pages) => write!(f, "fill:{pages}"),
            Op::Heal => f.write_str("heal"),
        }
    }
}

impl FromStr for Op {
    type Err = String;

    fn from_str(text: &str) -> Result<Op, String> {
        let wrong = || format!("no operation: {text:?}");
        let parts: Vec<&str> = text.split(':').collect();
        let number = |at: usize| parts.get(at).and_then(|part| part.parse::<u16>().ok()).ok_or_else(wrong);
        let small = |at: usize| number(at).and_then(|number| u8::try_from(number).map_err(|_| wrong()));
        Ok(match parts[0] {
            "append" => Op::Append(number(1)?),
            "batch" => Op::Batch(small(1)?, number(2)?),
            "submit" => Op::Submit(number(1)?),
            "flush" => Op::Flush,
            "sync" => Op::Sync,
            "front" => Op::TruncateFront(small(1)?),
            "back" => Op::TruncateBack(small(1)?),
            "backvalue" => Op::BackWithValue(small(1)?, small(2)?),
            "reset" => Op::Reset(small(1)?),
            "retain" => Op::Retain,
            "meta" => Op::PutMeta(small(1)?, small(2)?),
            "lazy" => Op::PutLazy(small(1)?, small(2)?),
            "snapshot" => Op::Snapshot(small(1)?, small(2)? > 0),
            "install" => Op::Install,
            "seal" => Op::Seal,
            "small" => Op::SmallDisk(small(1)?),
            "backup" => Op::Backup,
            "reopen" => Op::Reopen,
            "kill" => Op::Kill,
            "cut" => Op::PowerCut(number(1)?),
            "fault" => {
                let kind = FAULTS.iter().find(|(_, name)| parts.get(1) == Some(name)).ok_or_else(wrong)?.0;
                Op::Fault(kind, small(2)?)
            }
            "fill" => Op::Fill(small(1)?),
            "heal" => Op::Heal,
            _ => return Err(wrong()),
        })
    }
}

/// Chooses random operations.
impl Dice {
    pub fn op(&mut self) -> Op {
        let length = match self.roll(8) {
            0 => 0,
            1 => 1500,
            _ => self.roll(300) as u16,
        };
        match self.roll(20) {
            0..=5 => Op::Append(length),
            6..=7 => Op::Batch(2 + self.roll(4) as u8, length),
            8..=11 => Op::Submit(length),
            12 => Op::Sync,
            13 if self.roll(4) == 0 => Op::Reset(self.roll(10) as u8),
            13 if self.roll(4) == 0 => Op::Retain,
            13 => Op::TruncateFront(self.roll(9) as u8),
            14 if self.roll(3) == 0 => Op::BackWithValue(self.roll(9) as u8, self.roll(250) as u8),
            14 => Op::TruncateBack(self.roll(9) as u8),
            15 if self.roll(3) == 0 => Op::PutLazy(self.roll(3) as u8, self.roll(250) as u8),
            15 => Op::PutMeta(self.roll(3) as u8, self.roll(250) as u8),
            16 => Op::Reopen,
            17 => Op::Kill,
            _ => Op::Append(length / 4),
        }
    }

    pub fn ops(&mut self, count: usize) -> Vec<Op> {
        (0..count).map(|_| self.op()).collect()
    }
}
