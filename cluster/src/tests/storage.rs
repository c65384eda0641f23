//! Tests that the storage does what openraft expects, even after power cuts.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, StorageError};
use stonelog::Options;
use stonelog::disk::sim::{self, Loss, SimDisk};
use stonelog::disk::{Disk, OsDisk};

use crate::files::witness::Witness;
use crate::format::entry::{Batch, Entry};
use crate::format::ids::{LeaderId, LogId, Vote};
use crate::format::operation::Operation;
use crate::format::types::Types;
use crate::replica::storage::machine::{Applied, Files, Machine};
use crate::replica::storage::store::Store;
use crate::support::io::Io;
use crate::support::runtime::random;
use crate::support::seed::seed;

/// Opens the log in `directory`, just as a real node does.
pub(super) fn open(disk: Arc<dyn Disk>, directory: &Path) -> std::io::Result<(Arc<Store>, Machine)> {
    let io = Io::of(&*disk);
    let log = Options::new()
        .segment_bytes(4 << 10)
        .readers_see_appended(true)
        .disk(disk.clone())
        .open(directory.join("log"))?;
    let witness = Arc::new(Witness::open(&disk, directory, "log")?);
    let store = Arc::new(Store::open(log, io, witness, u64::MAX)?);
    let applied = Arc::new(Applied::new(Default::default()));
    let machine = Machine::new(store.clone(), Files::new(&disk, directory, "log"), applied);
    Ok((store, machine))
}

struct Directories;

impl StoreBuilder<Types, Arc<Store>, Machine, tempfile::TempDir> for Directories {
    async fn build(&self) -> Result<(tempfile::TempDir, Arc<Store>, Machine), StorageError<Types>> {
        let directory = tempfile::tempdir().unwrap();
        let (store, machine) = open(Arc::new(OsDisk), directory.path()).unwrap();
        Ok((directory, store, machine))
    }
}

#[test]
fn the_storage_passes_openrafts_suite() {
    // The suite sleeps after each purge.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(Suite::test_all(Directories)).unwrap();
}

/// What the storage may contain after a power cut.
#[derive(Debug, Default)]
struct Model {
    /// The appended entries, as pairs of (entry id, record offsets). Truncated entries are not
    /// included.
    entries: Vec<(LogId, Range<u64>)>,
    /// The number of durable entries. The test fails if a power cut loses any of them.
    durable: usize,
    /// After a power cut, the log's first index must be one of these values. Each purge increases
    /// the first index.
    starts: Vec<usize>,
    /// After the storage is reopened, its vote must be one of these values.
    votes: Vec<Option<Vote>>,
}

impl Model {
    /// Checks the newly opened storage against the model, and then updates the model to match.
    async fn check(&mut self, store: &mut Arc<Store>) {
        let vote = store.read_vote().await.unwrap();
        assert!(self.votes.contains(&vote), "{vote:?} is not in {:?}", self.votes);
        let state = store.get_log_state().await.unwrap();
        let start = state.last_purged_log_id.map_or(0, |last| last.index() as usize + 1);
        assert!(self.starts.contains(&start), "{start} is not in {:?}", self.starts);
        let found = store.try_get_log_entries(..).await.unwrap();
        let found: Vec<(LogId, Range<u64>)> =
            found.iter().map(|entry| (entry.log_id, entry.offsets())).collect();
        let end = start + found.len();
        assert!(end >= self.durable, "{end} of {} entries", self.durable);
        assert_eq!(self.entries.get(start..end), Some(&*found));
        self.entries.truncate(end);
        assert_eq!(store.end(), (self.entries.last().map(|last| last.0), self.next_offset()));
        let seen = store.witness.seen();
        assert!(seen.last <= store.end().0 && seen.vote <= vote, "a power cut looks like a loss: {seen:?}");
        (self.durable, self.starts, self.votes) = (end, vec![start], vec![vote]);
    }

    fn next_offset(&self) -> u64 {
        self.entries.last().map_or(0, |last| last.1.end)
    }

    fn append(&mut self, entry: &Entry) {
        let first = self.next_offset();
        self.entries.push((entry.log_id, first..first + entry.offsets().end));
    }
}

fn entry(term: u64, index: usize) -> Entry {
    let mut batch = Batch::default();
    let records: Vec<Bytes> =
        (0..random() % 4).map(|number| Bytes::from(format!("{index}-{number}"))).collect();
    let operation = Operation::Write { producer: 1, number: 0, confirmed: 0, records: records.len() as u32 };
    batch.push(&operation, crate::format::payloads::Payloads::of(&records));
    let log_id = LogId::new(LeaderId { term, node_id: 1 }, index as u64);
    Entry::new(log_id, EntryPayload::Normal(batch.finish()))
}

/// Runs random operations on `store` until the disk crashes.
async fn work(store: &mut Arc<Store>, model: &mut Model, term: &mut u64) -> std::io::Result<()> {
    loop {
        let (start, end) = (model.starts[0], model.entries.len());
        match random() % 10 {
            0 => {
                *term += 1;
                let vote = Vote::new(*term, 1);
                model.votes.push(Some(vote));
                store.save_vote(&vote).await?;
                model.votes = vec![Some(vote)];
                // `save_vote` syncs all entries appended so far, so they are now durable.
                model.durable = end;
            }
            1 if end > start => {
                let keep = end - random() as usize % (end - start).min(5);
                // If the disk crashes during `truncate_after`, the entries may or may not be
                // removed.
                model.durable = model.durable.min(keep);
                store.truncate_after(keep.checked_sub(1).map(|last| model.entries[last].0)).await?;
                model.entries.truncate(keep);
            }
            2 if model.durable > start => {
                let last = start + random() as usize % (model.durable - start).min(9);
                model.starts.push(last + 1);
                RaftLogStorage::purge(store, model.entries[last].0).await?;
                model.starts = vec![last + 1];
            }
            _ => {
                let entries: Vec<Entry> =
                    (end..end + 1 + random() as usize % 5).map(|index| entry(*term, index)).collect();
                entries.iter().for_each(|entry| model.append(entry));
                let (sender, flushed) = Types::oneshot();
                store.append(entries, IOFlushed::signal(sender)).await?;
                if random().is_multiple_of(2) {
                    flushed.await.unwrap()?;
                    model.durable = model.entries.len();
                }
            }
        }
    }
}

#[test]
#[should_panic(expected = "a power cut looks like a loss")]
fn a_truncation_that_leaves_the_witness_alone_is_caught() {
    crate::support::rules::break_rule(Some(crate::support::rules::Rule::WitnessLowered));
    the_storage_keeps_its_promises_through_power_cuts();
}

#[test]
fn the_storage_keeps_its_promises_through_power_cuts() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    for number in 0..super::sized(50, 300) {
        println!("seed {number}");
        seed(number);
        runtime.block_on(async {
            let disk = SimDisk::new(number);
            let mut model = Model { starts: vec![0], votes: vec![None], ..Model::default() };
            let mut term = 1;
            for _ in 0..8 {
                let (mut store, machine) = open(Arc::new(disk.clone()), Path::new("/")).unwrap();
                // A read from the crashed disk looks like damage, and there is no healer to wait
                // for.
                store.holes.stop();
                model.check(&mut store).await;
                disk.crash_at_mutation(1 + random() % 60);
                let _ = work(&mut store, &mut model, &mut term).await;
                disk.power_loss(Loss::Seeded(random()));
                drop((store, machine));
            }
        });
    }
}

/// Appends the entry with this index, and waits for its sync.
async fn append(store: &mut Arc<Store>, index: usize) -> std::io::Result<()> {
    let (sender, flushed) = Types::oneshot();
    store.append([entry(1, index)], IOFlushed::signal(sender)).await?;
    flushed.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_entry_after_a_failed_write_does_not_take_its_place() {
    let disk = SimDisk::new(1);
    let (mut store, _machine) = open(Arc::new(disk.clone()), Path::new("/")).unwrap();
    append(&mut store, 0).await.unwrap();
    let (operation, error) = (sim::Operation::Write, sim::FaultError::StorageFull);
    disk.inject(sim::Fault::Error { operation, nth: 1, error });
    append(&mut store, 1).await.unwrap_err();
    append(&mut store, 2).await.unwrap_err();
    assert_eq!(store.indexes(), 0..1);
}

#[tokio::test(start_paused = true)]
async fn a_committed_entry_is_never_truncated_and_a_closed_log_builds_no_snapshot() {
    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    let (disk, root): (Arc<dyn Disk>, _) = (Arc::new(SimDisk::new(1)), Path::new("/"));
    let (mut store, _machine) = open(disk.clone(), root).unwrap();
    for index in 0..3 {
        append(&mut store, index).await.unwrap();
    }
    store.save_committed(Some(entry(1, 1).log_id)).await.unwrap();
    let refusal = store.truncate_after(Some(entry(1, 0).log_id)).await.unwrap_err();
    assert!(refusal.to_string().contains("keeps its files"), "{refusal}");
    assert_eq!(store.indexes(), 0..3);

    let files = Files::new(&disk, root, "log");
    let mut machine = Machine::new(store, files.clone(), Arc::new(Applied::new(Default::default())));
    let mut builder = machine.get_snapshot_builder().await;
    files.close();
    assert!(builder.build_snapshot().await.is_err() && files.snapshot.load().unwrap().is_none());
}
