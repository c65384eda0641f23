//! The file `ledger`: which logs this node has started, which of them it must not trust, and the
//! generations of this node and of its peers.
//!
//! A fence takes effect in memory at once. Invariant: the caller saves the ledger before it changes
//! a fenced log's files, and before it announces a generation. So no crash can lift a fence.
//!
//! Each save makes a new file, which holds its own [`Birth`]. So a copy of the ledger shows that it is one,
//! even if it is written into the present file.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use stonelog::disk::Disk;

use crate::files::birth::Birth;
use crate::files::fence::Fence;
use crate::files::sidecar::Sidecar;
use crate::files::unfinished;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::ids::{LogId, log_id, put_log_id};
use crate::format::messages::comparison::Dispute;
use crate::format::messages::health::Generation;
use crate::format::messages::inquiry::Wire;
use crate::format::state::CATALOGUE;
use crate::support::io::{damaged, is_damage};
use crate::support::rules::{Rule, broken};
use crate::support::runtime::watch;

/// Version 2 has added the birth and the doubts.
const VERSION: u8 = 2;
/// The number of runs whose last generation the ledger keeps.
const RUNS: usize = 256;

/// How far a node can trust its copy of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) fence: Option<Fence>,
    /// The node may have acknowledged the entries up to this one. Until it has them again, it does
    /// not campaign, and it votes only for a candidate that has them.
    pub(crate) floor: Option<LogId>,
}

/// Why the committed entries of a log may differ between its copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Doubt {
    /// This node has gone back in time, and has not compared its copy with all others since.
    Uncompared,
    /// They do differ, so the log must not run.
    Disputed(Dispute),
}

impl Doubt {
    fn dispute(self) -> Option<Dispute> {
        match self {
            Doubt::Uncompared => None,
            Doubt::Disputed(dispute) => Some(dispute),
        }
    }
}

impl Wire for Doubt {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.dispute().put(bytes);
    }

    fn take(reader: &mut Reader) -> Result<Doubt, Malformed> {
        Ok(<Option<Dispute> as Wire>::take(reader)?.map_or(Doubt::Uncompared, Doubt::Disputed))
    }
}

/// The content of the file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Book {
    /// The last generation of each recent run, oldest first. The last one is the current run.
    runs: VecDeque<Generation>,
    /// The last generation that each peer announced, by raft id.
    peers: BTreeMap<u64, Generation>,
    logs: BTreeMap<String, Standing>,
    /// The fence of all logs that `logs` does not list. An older copy of a directory does not know
    /// all logs that the node has started. The healed catalogue does.
    others: Option<Fence>,
    doubts: BTreeMap<String, Doubt>,
    /// What the file that was loaded has said of itself.
    birth: Option<Birth>,
    /// Counts the fences since the start. Not saved.
    fences: u64,
}

impl Book {
    pub(crate) fn standing(&self, log: &str) -> Standing {
        self.logs.get(log).cloned().unwrap_or(Standing { fence: self.others.clone(), floor: None })
    }

    fn generation(&self) -> Generation {
        self.runs.back().copied().unwrap_or_default()
    }

    fn knows(&self, seen: Generation) -> bool {
        let is_forgotten = self.runs.len() >= RUNS && self.runs.iter().all(|run| run.counter > seen.counter);
        seen.counter == 0
            || is_forgotten
            || self.runs.iter().any(|run| run.run == seen.run && run.counter >= seen.counter)
    }

    fn push(&mut self, generation: Generation) {
        self.runs.retain(|run| run.run != generation.run);
        self.runs.push_back(generation);
        self.runs.drain(..self.runs.len().saturating_sub(RUNS));
    }

    fn all_fences(&mut self) -> impl Iterator<Item = &mut Option<Fence>> {
        self.logs.values_mut().map(|standing| &mut standing.fence).chain([&mut self.others])
    }

    fn fence_all(&mut self, fence: Fence) {
        self.fences += 1;
        self.logs.entry(CATALOGUE.to_string()).or_default();
        for old in self.all_fences().filter(|old| !old.as_ref().is_some_and(|old| old.blind)) {
            *old = Some(fence.clone().merged_with(old.take()));
        }
    }

    fn fence(&mut self, log: &str, fence: Fence) {
        let mut standing = self.standing(log);
        standing.fence = Some(match standing.fence {
            Some(old) => old.merged_with(Some(fence)),
            None => fence,
        });
        self.logs.insert(log.to_string(), standing);
    }

    /// `birth` is that of the file that gets these bytes.
    fn encode(&self, birth: Option<Birth>) -> Vec<u8> {
        let put_fence = |bytes: &mut Vec<u8>, fence: &Option<Fence>| {
            bytes.put_u8(u8::from(fence.is_some()));
            if let Some(fence) = fence {
                bytes.put_bytes(fence.why().as_bytes());
                bytes.put_u8(u8::from(fence.blind));
            }
        };
        let mut bytes = vec![VERSION];
        bytes.put_u32(length(self.runs.len()));
        self.runs.iter().for_each(|run| run.encode(&mut bytes));
        bytes.put_u32(length(self.peers.len()));
        for (raft, generation) in &self.peers {
            bytes.put_u64(*raft);
            generation.encode(&mut bytes);
        }
        bytes.put_u32(length(self.logs.len()));
        for (name, standing) in &self.logs {
            bytes.put_bytes(name.as_bytes());
            put_fence(&mut bytes, &standing.fence);
            put_log_id(&mut bytes, standing.floor.as_ref());
        }
        put_fence(&mut bytes, &self.others);
        birth.put(&mut bytes);
        self.doubts.put(&mut bytes);
        bytes
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Book, Malformed> {
        let fence = |reader: &mut Reader| match reader.flag()? {
            true => Ok(Some(Fence::new(reader.string()?).blind_if(reader.flag()?))),
            false => Ok(None),
        };
        let (mut reader, mut book) = (Reader::new(bytes), Book::default());
        let version = reader.u8()?;
        if !(1..=VERSION).contains(&version) {
            return Err(Malformed("file `ledger`: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        for _ in 0..reader.count(16)? {
            book.runs.push_back(Generation::decode(&mut reader)?);
        }
        for _ in 0..reader.count(24)? {
            book.peers.insert(reader.u64()?, Generation::decode(&mut reader)?);
        }
        for _ in 0..reader.count(6)? {
            let name = reader.string()?;
            book.logs.insert(name, Standing { fence: fence(&mut reader)?, floor: log_id(&mut reader)? });
        }
        book.others = fence(&mut reader)?;
        if version >= 2 {
            book.birth = Wire::take(&mut reader)?;
            book.doubts = Wire::take(&mut reader)?;
        }
        reader.end()?;
        Ok(book)
    }
}

/// The ledger of a node.
#[derive(Debug)]
pub(crate) struct Ledger {
    file: Sidecar,
    book: watch::Sender<Book>,
    /// Signals a new fence or dispute. Every running log waits for it, and the book changes much more often.
    fencing: watch::Sender<()>,
    /// Whether the node has written to a log since its last generation.
    has_written: AtomicBool,
    unsaved: AtomicBool,
    /// Whether the directory had no ledger. Then the logs of the first version may be there unlisted.
    pub(crate) is_first: bool,
    /// A thread holds this lock until `unsaved` tells the result of its save.
    saving: Mutex<()>,
}

fn file(disk: &Arc<dyn Disk>, directory: &Path) -> Sidecar {
    Sidecar::new(disk.clone(), directory, "ledger".to_string())
}

/// Whether the node in `directory` knows that its copy of `log` may lack acknowledged records: the
/// log is fenced, or below its floor. The node may be running. A damaged ledger counts as a fence.
pub(crate) fn is_incomplete(disk: &Arc<dyn Disk>, directory: &Path, log: &str) -> io::Result<bool> {
    match file(disk, directory).load() {
        Ok(Some(bytes)) => Ok(Book::decode(bytes).map_err(damaged)?.standing(log) != Standing::default()),
        Ok(None) => Ok(false),
        Err(error) if is_damage(&error) => Ok(true),
        Err(error) => Err(error),
    }
}

impl Ledger {
    /// Like [`Ledger::load`], for a node that starts. Fails if a tool has left its work unfinished.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        run: u64,
        expected: bool,
    ) -> io::Result<Ledger> {
        unfinished::refuse_start(disk, directory)?;
        Ledger::load(disk, directory, run, expected)
    }

    /// Loads the ledger, and begins the first generation of `run`. Saves nothing. `expected` says
    /// that the directory once had a ledger.
    pub(crate) fn load(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        run: u64,
        expected: bool,
    ) -> io::Result<Ledger> {
        let file = file(disk, directory);
        let lost = |what: &str| {
            let mut book = Book::default();
            let why = format!("the file {} is {what}", directory.join("ledger").display());
            book.fence_all(Fence::new(why));
            book
        };
        let mut book = match file.load() {
            Ok(Some(bytes)) => Book::decode(bytes).map_err(damaged)?,
            Ok(None) if expected => lost("missing"),
            Ok(None) => Book::default(),
            Err(error) if is_damage(&error) => lost("damaged"),
            Err(error) => return Err(error),
        };
        let is_first = book.runs.is_empty() && book.logs.is_empty();
        book.push(Generation { run, counter: book.generation().counter.saturating_add(1) });
        let book = watch::Sender::new(book);
        Ok(Ledger {
            file,
            book,
            fencing: watch::Sender::default(),
            has_written: AtomicBool::new(false),
            unsaved: AtomicBool::new(true),
            is_first,
            saving: Mutex::default(),
        })
    }

    /// Replaces the ledger of a stopped node with one that lists `logs`, and trusts every log.
    pub(crate) fn trust(disk: &Arc<dyn Disk>, directory: &Path, logs: Vec<String>) -> io::Result<()> {
        let logs = logs.into_iter().map(|log| (log, Standing::default())).collect();
        let file = file(disk, directory);
        let old = match file.load() {
            Err(error) if is_damage(&error) => None,
            bytes => bytes?.and_then(|bytes| Book::decode(bytes).ok()),
        };
        // A removed member may still run. Without the generations, it would take this node for an old copy.
        let book = Book { logs, runs: old.unwrap_or_default().runs, ..Book::default() };
        file.save_with_birth(|birth| book.encode(birth))
    }

    /// Makes the ledger of a stopped node count as the original. Lifts only the fences of a copy.
    pub(crate) fn accept_move(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
        let file = file(disk, directory);
        let Some(bytes) = file.load()? else {
            let why = format!("{} is missing. Copy the whole data directory", file.path().display());
            return Err(io::Error::new(io::ErrorKind::NotFound, why));
        };
        let mut book = Book::decode(bytes).map_err(damaged)?;
        for fence in book.all_fences() {
            fence.take_if(|fence| fence.is_of_copy());
        }
        file.save_with_birth(|birth| book.encode(birth))
    }

    /// Whether the file is another one than that which was saved. Call this before the first save.
    pub(crate) fn is_copy(&self) -> io::Result<bool> {
        let Some(saved) = self.book.borrow().birth else { return Ok(false) };
        Ok(self.file.birth()? != Some(saved) && !broken(Rule::CopiesFenced))
    }

    /// Saves the ledger. Returns the generation that is now durable.
    pub(crate) fn save(&self) -> io::Result<Generation> {
        let _saving = self.saving.lock();
        self.write()
    }

    /// Makes all earlier changes durable. Logs that start together share one save.
    pub(crate) fn flush(&self) -> io::Result<()> {
        let _saving = self.saving.lock();
        if self.is_unsaved() { self.write().map(drop) } else { Ok(()) }
    }

    fn write(&self) -> io::Result<Generation> {
        let mut generation = Generation::default();
        let saved = self.file.save_with_birth(|birth| {
            self.unsaved.store(false, Ordering::Release);
            let book = self.book.borrow();
            generation = book.generation();
            book.encode(birth)
        });
        saved.inspect_err(|_| self.unsaved.store(true, Ordering::Release))?;
        Ok(generation)
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.file.is_whole()
    }

    #[cfg(test)]
    pub(crate) fn generation(&self) -> Generation {
        self.book.borrow().generation()
    }

    pub(crate) fn is_unsaved(&self) -> bool {
        self.unsaved.load(Ordering::Acquire)
    }

    /// Makes all later saves fail.
    pub(crate) fn close(&self) {
        self.file.close();
    }

    fn change(&self, change: impl FnOnce(&mut Book)) {
        self.book.send_modify(change);
        self.unsaved.store(true, Ordering::Release);
    }

    fn change_fences(&self, change: impl FnOnce(&mut Book)) {
        self.change(change);
        self.fencing.send_modify(|()| {});
    }

    pub(crate) fn standing(&self, log: &str) -> Standing {
        self.book.borrow().standing(log)
    }

    /// Whether a log is still fenced because the journal was away.
    pub(crate) fn has_missed_journal(&self) -> bool {
        self.logs().iter().filter_map(|log| self.standing(log).fence).any(|fence| fence.has_missed_journal())
    }

    pub(crate) fn is_fenced(&self, log: &str) -> bool {
        self.standing(log).fence.is_some()
    }

    /// Waits until the log is fenced or disputed.
    pub(crate) async fn barred(&self, log: &str) {
        let mut fencing = self.fencing.subscribe();
        while !self.is_fenced(log) && self.dispute(log).is_none() && fencing.changed().await.is_ok() {}
    }

    /// The logs that this node has started.
    pub(crate) fn logs(&self) -> Vec<String> {
        self.book.borrow().logs.keys().cloned().collect()
    }

    pub(crate) fn lists(&self, log: &str) -> bool {
        self.book.borrow().logs.contains_key(log)
    }

    /// Notes that the log exists on this node.
    pub(crate) fn list(&self, log: &str) {
        self.change(|book| drop(book.logs.insert(log.to_string(), book.standing(log))));
    }

    /// Forgets a log that is deleted, or has moved away.
    pub(crate) fn unlist(&self, log: &str) {
        self.change(|book| {
            book.logs.remove(log);
            book.doubts.remove(log);
        });
    }

    /// Fences one log, unless it is fenced already.
    pub(crate) fn fence(&self, log: &str, fence: Fence) {
        self.change_fences(|book| book.fence(log, fence));
    }

    pub(crate) fn fence_all(&self, fence: Fence) {
        self.change_fences(|book| book.fence_all(fence));
    }

    /// A number that changes when all logs are fenced.
    pub(crate) fn fences(&self) -> u64 {
        self.book.borrow().fences
    }

    pub(crate) fn set_floor(&self, log: &str, floor: Option<LogId>) {
        self.change(|book| drop(book.logs.insert(log.to_string(), Standing { floor, ..book.standing(log) })));
    }

    /// Lifts the fence, unless all logs were fenced after [`Ledger::fences`] returned `fences`.
    pub(crate) fn lift(&self, log: &str, fences: u64) {
        self.change(|book| {
            let Some(standing) = book.logs.get_mut(log).filter(|_| book.fences == fences) else { return };
            // The node may have voted and committed before it knew that it had gone back.
            if standing.fence.take().is_some_and(|fence| fence.blind) {
                book.doubts.entry(log.to_string()).or_insert(Doubt::Uncompared);
            }
        });
    }

    pub(crate) fn is_uncompared(&self, log: &str) -> bool {
        self.book.borrow().doubts.get(log) == Some(&Doubt::Uncompared)
    }

    /// Notes that all other copies agree with this one. A dispute that has arrived meanwhile stays.
    pub(crate) fn compared(&self, log: &str) {
        self.change(|book| {
            if book.doubts.get(log) == Some(&Doubt::Uncompared) {
                book.doubts.remove(log);
            }
        });
    }

    pub(crate) fn dispute(&self, log: &str) -> Option<Dispute> {
        self.book.borrow().doubts.get(log)?.dispute()
    }

    /// Stops the log, unless another dispute has done that already.
    pub(crate) fn begin_dispute(&self, log: &str, dispute: Dispute) {
        if self.dispute(log).is_none() {
            self.change_fences(|book| _ = book.doubts.insert(log.to_string(), Doubt::Disputed(dispute)));
        }
    }

    /// Lets the log run again. The copies that are left can still differ.
    pub(crate) fn end_dispute(&self, log: &str) {
        self.change(|book| _ = book.doubts.insert(log.to_string(), Doubt::Uncompared));
    }

    /// Notes that the log has reached its floor. For the catalogue, `logs` names those of this node.
    pub(crate) fn healed(&self, log: &str, logs: Vec<String>) {
        self.change(|book| {
            if book.standing(log).fence.is_some() {
                return;
            }
            book.logs.insert(log.to_string(), Standing::default());
            if let Some(fence) = book.others.take_if(|_| log == CATALOGUE) {
                for log in logs {
                    book.logs.entry(log).or_insert(Standing { fence: Some(fence.clone()), floor: None });
                }
            }
        });
    }

    /// Whether [`Ledger::healed`] has something to do for this log.
    pub(crate) fn is_healing(&self, log: &str) -> bool {
        let book = self.book.borrow();
        book.standing(log).floor.is_some() || (log == CATALOGUE && book.others.is_some())
    }

    pub(crate) fn note_write(&self) {
        self.has_written.store(true, Ordering::Relaxed);
    }

    /// Begins a new generation, if the node has written since the last one.
    pub(crate) fn advance(&self) {
        if self.has_written.swap(false, Ordering::Relaxed) {
            self.change(|book| {
                let now = book.generation();
                book.push(Generation { counter: now.counter.saturating_add(1), ..now });
            });
        }
    }

    /// Fences all logs if this directory never saved the generation that a peer remembers.
    pub(crate) fn compare(&self, seen: Generation, member: u64) {
        if self.book.borrow().knows(seen) || broken(Rule::Generations) {
            return;
        }
        self.change_fences(|book| {
            book.fence_all(older_copy(member));
            // The same proof must not fence again, and the peer must accept the next generation.
            let now = book.generation();
            book.push(seen);
            book.push(Generation { counter: now.counter.max(seen.counter).saturating_add(1), ..now });
        });
    }

    pub(crate) fn generation_of(&self, raft: u64) -> Generation {
        self.book.borrow().peers.get(&raft).copied().unwrap_or_default()
    }

    /// Remembers a peer's generation. Returns whether it is the first of a new run.
    pub(crate) fn remember(&self, raft: u64, generation: Generation) -> bool {
        let known = self.generation_of(raft);
        if generation.counter > known.counter {
            self.change(|book| {
                book.peers.insert(raft, generation);
            });
        }
        generation.counter > known.counter && generation.run != known.run
    }

    pub(crate) fn forget(&self, raft: u64) {
        self.change(|book| {
            book.peers.remove(&raft);
        });
    }
}

/// The fence of a node that learns from `member` that its directory went back in time.
pub(crate) fn older_copy(member: u64) -> Fence {
    Fence::new(format!("the data directory is an old copy: node {member} has seen a newer one"))
        .blind_if(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_other_fence_hides_a_lost_journal() {
        let fence = |why: &str| Fence::new(why.to_string());
        let of_journal = fence("the journal /data/journal is missing");
        let mut book = Book::default();
        book.fence("a", fence("an earlier cause"));
        book.fence("a", of_journal.clone());
        book.fence("a", fence("a later cause"));
        book.fence_all(fence("a cause for all logs"));
        assert_eq!(book.standing("a").fence, Some(of_journal));
    }

    #[test]
    fn accepting_a_move_lifts_no_other_fence() {
        let disk: Arc<dyn Disk> = Arc::new(stonelog::disk::SimDisk::new(1));
        let directory = Path::new("/node");
        disk.create_dir(directory).unwrap();
        let loss = Fence::new("a loss".to_string());
        let ledger = Ledger::load(&disk, directory, 1, false).unwrap();
        ledger.list("whole");
        ledger.fence("lost before", loss.clone());
        ledger.fence_all(Fence::of_copy());
        ledger.fence("lost after", loss.clone());
        ledger.save().unwrap();

        Ledger::accept_move(&disk, directory).unwrap();
        let ledger = Ledger::load(&disk, directory, 2, true).unwrap();
        let fences = ["whole", "unknown", "lost before", "lost after"].map(|log| ledger.standing(log).fence);
        assert_eq!(fences, [None, None, Some(loss.clone()), Some(loss)]);
    }
}
