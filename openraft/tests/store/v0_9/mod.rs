//! openraft 0.9: its suite, and its reading of what 0.10 has written.

mod machine;
mod node;
mod restarts;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;

use openraft_0_9::error::{RPCError, RaftError};
use openraft_0_9::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft_0_9::testing::{StoreBuilder, Suite};
use openraft_0_9::{
    BasicNode, CommittedLeaderId, EntryPayload, LogId, Membership, RaftLogReader, StorageError, Vote,
};
use stonelog::disk::sim::SimDisk;
use stonelog_openraft::LogStore;
use tempfile::TempDir;

use crate::golden;
use crate::support::{DIRECTORY, Put, options};
use machine::Machine;

openraft_0_9::declare_raft_types!(Types: D = Put, R = ());

type Store = LogStore<Types>;
type Entry = openraft_0_9::Entry<Types>;
type Answer<T, E = RaftError<u64>> = std::result::Result<T, RPCError<u64, BasicNode, E>>;
type Result<T> = std::result::Result<T, StorageError<u64>>;

struct Builder;

impl StoreBuilder<Types, Store, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Store, Machine)> {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().join("log")).unwrap();
        let machine = Machine::load(directory.path());
        Ok((directory, store, machine))
    }
}

#[test]
fn the_store_passes_the_suite_of_openraft_0_9() {
    Suite::test_all(Builder).unwrap();
}

fn id(term: u64, index: u64) -> LogId<u64> {
    LogId::new(CommittedLeaderId::new(term, 1), index)
}

fn entry(term: u64, index: u64) -> Entry {
    let put = Put { key: format!("{term}/{index}"), value: "vvv".into() };
    Entry { log_id: id(term, index), payload: EntryPayload::Normal(put) }
}

fn golden_entries() -> [Entry; 4] {
    let nodes: BTreeMap<u64, BasicNode> = (1..=3).map(|id| (id, BasicNode::new(format!("n{id}")))).collect();
    let joint = Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes);
    [
        entry(1, 2),
        Entry { log_id: id(1, 3), payload: EntryPayload::Membership(joint) },
        Entry { log_id: id(2, 4), payload: EntryPayload::Blank },
        entry(2, 5),
    ]
}

#[tokio::test]
#[ignore = "writes new golden directories"]
async fn write_golden_directories() {
    let kept = golden_entries();
    let disk = SimDisk::new(9);
    let mut store = Store::open_with(DIRECTORY, options(&disk)).unwrap();
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    let first = [&[entry(1, 0), entry(1, 1)], &kept[..2], &[entry(1, 4), entry(1, 5), entry(1, 6)]].concat();
    store.blocking_append(first).await.unwrap();
    store.save_committed(Some(id(1, 3))).await.unwrap();
    store.save_vote(&Vote::new_committed(2, 1)).await.unwrap();
    store.truncate(id(1, 4)).await.unwrap();
    store.purge(id(1, 1)).await.unwrap();
    store.blocking_append(kept[2..].to_vec()).await.unwrap();
    store.save_committed(Some(id(2, 5))).await.unwrap();
    golden::save("0.9", &disk, || drop(store));
}

#[tokio::test]
async fn openraft_0_9_goes_on_from_each_golden_directory() {
    for (name, committed) in golden::GOLDEN {
        let copy = golden::copy_of(name);
        let mut store = Store::open(copy.path()).unwrap();
        // Only the committed id of the last entry lets a leader resume.
        let vote = if committed == 5 { Vote::new_committed(2, 1) } else { Vote::new(2, 1) };
        assert_eq!(store.read_vote().await.unwrap(), Some(vote), "{name}");
        assert_eq!(store.read_committed().await.unwrap().unwrap().index, committed);
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(id(1, 1)));
        assert_eq!(state.last_log_id, Some(id(2, 5)));
        assert_eq!(store.try_get_log_entries(..).await.unwrap(), golden_entries());
        store.blocking_append([entry(2, 6)]).await.unwrap();
    }
}
