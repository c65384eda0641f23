//! The witness of a log: a small file outside the log's directory that says how far the log came.
//!
//! A log whose end was cut off looks like a log that never got further. The witness tells the two
//! apart. Invariant: the witness is never ahead of what is durable in the log. So it is raised
//! after the log is synced, and lowered and synced before the log is shortened. A torn, missing or
//! lagging witness proves nothing, and does no harm.

pub(crate) mod saving;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use stonelog::disk::{
    Disk, DiskFile, OpenMode, read_up_to, retry_interrupted, sync_dir, sync_file, write_all_at,
};
use tokio::sync::mpsc::UnboundedSender;

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::ids::{LogId, Vote, log_id, put_log_id};
use crate::format::messages::health::{put_some_vote, some_vote};
use crate::support::io::{damage, damaged, is_refusal};
use crate::support::lock;

const MAGIC: &[u8; 8] = b"STONWITN";
const VERSION: u8 = 1;
/// The size of the file. It fits into one sector.
const SLOT_BYTES: usize = 128;

/// What a witness says.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) vote: Option<Vote>,
    /// The last durable entry.
    pub(crate) last: Option<LogId>,
    /// The last entry that is both durable and known to be committed.
    pub(crate) committed: Option<LogId>,
}

impl Seen {
    fn encode(&self) -> Vec<u8> {
        let mut body = vec![VERSION];
        put_some_vote(&mut body, self.vote.as_ref());
        put_log_id(&mut body, self.last.as_ref());
        put_log_id(&mut body, self.committed.as_ref());
        body.resize(SLOT_BYTES - MAGIC.len() - 4, 0);
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(crc32fast::hash(&body));
        bytes.extend(body);
        bytes
    }

    /// Returns `None` if the slot is torn or empty.
    fn decode(slot: &[u8]) -> Result<Option<Seen>, Malformed> {
        let parts = slot.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
        let Some((_, body)) = parts.filter(|(sum, body)| u32::from_le_bytes(**sum) == crc32fast::hash(body))
        else {
            return Ok(None);
        };
        let mut reader = Reader::new(Bytes::copy_from_slice(body));
        if reader.u8()? != VERSION {
            return Err(Malformed("witness: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        let vote = some_vote(&mut reader)?;
        Ok(Some(Seen { vote, last: log_id(&mut reader)?, committed: log_id(&mut reader)? }))
    }
}

#[derive(Debug, Default)]
struct Memory {
    seen: Seen,
    /// The last committed entry. It may not be durable here yet.
    committed: Option<LogId>,
    /// How often the log was shortened. A flush that began before must not raise the witness.
    cuts: u64,
    /// What the file has, and what the keeper has last found here.
    written: Option<Seen>,
    kept: Option<Seen>,
}

impl Memory {
    fn of(seen: Seen) -> Memory {
        Memory { seen, committed: seen.committed, ..Memory::default() }
    }

    fn follow_commit(&mut self) {
        if self.committed <= self.seen.last {
            self.seen.committed = self.committed;
        }
    }
}

/// The open witness of one log.
#[derive(Debug)]
pub(crate) struct Witness {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// `None` after `close`. A thread holds this lock while it writes, but not while it syncs.
    file: Mutex<Option<Arc<dyn DiskFile>>>,
    memory: Mutex<Memory>,
    unsynced: AtomicBool,
    keeper: OnceLock<Keeper>,
    is_with_keeper: AtomicBool,
    is_waiting_for_sync: AtomicBool,
}

/// The way to the task in `witnesses`.
#[derive(Debug)]
struct Keeper {
    changed: UnboundedSender<Arc<Witness>>,
    witness: Weak<Witness>,
}

impl Witness {
    /// Opens the witness of the log `name` in `directory`. Creates an empty file if there is none.
    pub(crate) fn open(disk: &Arc<dyn Disk>, directory: &Path, name: &str) -> io::Result<Witness> {
        let path = directory.join(format!("{name}.witness"));
        let file = match retry_interrupted(|| disk.open(&path, OpenMode::ReadWrite)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let file = retry_interrupted(|| disk.open(&path, OpenMode::CreateNew))?;
                sync_dir(&**disk, directory)?;
                file
            }
            file => file?,
        };
        let mut slot = [0; SLOT_BYTES];
        let seen = match read_up_to(&*file, &mut slot, 0).or_else(|_| read_up_to(&*file, &mut slot, 0)) {
            Ok(_) => Seen::decode(&slot).map_err(damaged)?.unwrap_or_default(),
            Err(error) if is_refusal(&error) => return Err(error),
            Err(_) => Seen::default(),
        };
        Ok(Witness {
            disk: disk.clone(),
            path,
            file: Mutex::new(Some(file)),
            memory: Mutex::new(Memory::of(seen)),
            unsynced: AtomicBool::new(false),
            keeper: OnceLock::new(),
            is_with_keeper: AtomicBool::new(false),
            is_waiting_for_sync: AtomicBool::new(false),
        })
    }

    /// From now on, the witness sends itself to `changed` when it needs a write or a sync.
    pub(crate) fn keep_with(self: &Arc<Witness>, changed: UnboundedSender<Arc<Witness>>) {
        self.keeper.get_or_init(|| Keeper { changed, witness: Arc::downgrade(self) });
        self.tell_keeper();
    }

    fn tell_keeper(&self) {
        if let Some(Keeper { changed, witness }) = self.keeper.get()
            && !self.is_with_keeper.swap(true, Ordering::AcqRel)
            && let Some(witness) = witness.upgrade()
        {
            // Only a node that stops has no keeper, and its logs then save their witnesses.
            let _ = changed.send(witness);
        }
    }

    /// For the keeper. Returns whether the witness has changed since its last call.
    pub(crate) fn write_if_changed(&self) -> io::Result<bool> {
        self.is_with_keeper.swap(false, Ordering::AcqRel);
        let file = lock(&self.file);
        let Some(file) = file.as_ref() else { return Ok(false) };
        let mut memory = lock(&self.memory);
        let seen = Some(memory.seen);
        let is_written = memory.written == seen;
        let is_new = std::mem::replace(&mut memory.kept, seen) != seen;
        drop(memory);
        if !is_written {
            self.write_to(&**file)?;
        }
        Ok(is_new)
    }

    /// For the keeper. Returns `false` if the witness needs no sync, or is waiting already.
    pub(crate) fn begin_waiting_for_sync(&self) -> bool {
        self.is_unsynced() && !self.is_waiting_for_sync.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn end_waiting_for_sync(&self) {
        self.is_waiting_for_sync.store(false, Ordering::Release);
    }

    pub(crate) fn seen(&self) -> Seen {
        lock(&self.memory).seen
    }

    /// The last entry that is known to be committed, whether or not it is durable here.
    pub(crate) fn committed(&self) -> Option<LogId> {
        lock(&self.memory).committed
    }

    pub(crate) fn cuts(&self) -> u64 {
        lock(&self.memory).cuts
    }

    /// Notes the commit position. The next write saves it. Does not block.
    pub(crate) fn commit(&self, committed: Option<LogId>) {
        let mut memory = lock(&self.memory);
        memory.committed = committed;
        memory.follow_commit();
        drop(memory);
        self.tell_keeper();
    }

    /// Notes that the entries up to `last` are durable. `cuts` dates from their submission.
    pub(crate) fn flushed(&self, last: LogId, cuts: u64) -> io::Result<()> {
        {
            let mut memory = lock(&self.memory);
            if memory.cuts != cuts {
                return Ok(());
            }
            memory.seen.last = memory.seen.last.max(Some(last));
            memory.follow_commit();
        }
        self.write()
    }

    /// Notes a durable vote.
    pub(crate) fn voted(&self, vote: Vote) -> io::Result<()> {
        lock(&self.memory).seen.vote = Some(vote);
        self.write()?;
        self.sync()
    }

    /// Durably lowers the witness to `last`, which must be durable in the log.
    pub(crate) fn lower(&self, last: Option<LogId>) -> io::Result<()> {
        {
            let mut memory = lock(&self.memory);
            memory.cuts += 1;
            memory.seen.last = last;
        }
        self.write()?;
        self.sync()
    }

    /// Durably replaces all that the witness says. Call this only while openraft is not running.
    pub(crate) fn reset(&self, seen: Seen) -> io::Result<()> {
        *lock(&self.memory) = Memory::of(seen);
        self.write()?;
        self.sync()
    }

    /// Writes the slot, without a sync.
    pub(crate) fn write(&self) -> io::Result<()> {
        let file = lock(&self.file);
        let file = file.as_ref().ok_or_else(|| io::Error::other("the log is closed"))?;
        self.write_to(&**file)?;
        self.tell_keeper();
        Ok(())
    }

    /// The caller must hold the lock of the file.
    fn write_to(&self, file: &dyn DiskFile) -> io::Result<()> {
        let seen = self.seen();
        write_all_at(file, &seen.encode(), 0)?;
        lock(&self.memory).written = Some(seen);
        self.unsynced.store(true, Ordering::Release);
        Ok(())
    }

    /// Writes the slot again, which repairs it. Fails with damage if the file was deleted.
    pub(crate) fn refresh(&self) -> io::Result<()> {
        match retry_interrupted(|| self.disk.exists(&self.path))? {
            true => self.write(),
            false => Err(damage(format!("{} is missing", self.path.display()))),
        }
    }

    pub(crate) fn is_unsynced(&self) -> bool {
        self.unsynced.load(Ordering::Acquire)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        let Some(file) = lock(&self.file).clone() else { return Ok(()) };
        self.unsynced.store(false, Ordering::Release);
        sync_file(&*self.disk, &*file)
    }

    /// Ends all writing, so that the file can be opened again.
    pub(crate) fn close(&self) {
        lock(&self.file).take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::ids::LeaderId;

    #[test]
    fn a_slot_with_any_flipped_bit_says_nothing() {
        let id = |index| Some(LogId::new(LeaderId { term: 3, node_id: 4 }, index));
        let seen = Seen { vote: Some(Vote::new_committed(3, 4)), last: id(9), committed: id(8) };
        assert_eq!(Seen::decode(&seen.encode()), Ok(Some(seen)));
        for bit in 0..SLOT_BYTES * 8 {
            let mut slot = seen.encode();
            slot[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Seen::decode(&slot), Ok(None), "bit {bit}");
        }
    }
}
