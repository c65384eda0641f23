//! openraft 0.9: its suite, and its reading of what 0.10 has written.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::{Arc, Mutex};

use openraft_0_9::error::{InstallSnapshotError, RPCError, RaftError};
use openraft_0_9::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft_0_9::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft_0_9::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft_0_9::testing::{StoreBuilder, Suite};
use openraft_0_9::{
    BasicNode, CommittedLeaderId, Config, EntryPayload, LogId, Membership, Raft, RaftLogReader,
    RaftSnapshotBuilder, ServerState, Snapshot, SnapshotMeta, StorageError, StoredMembership, Vote,
};
use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog_openraft::LogStore;
use tempfile::TempDir;

use crate::golden;
use crate::support::{DIRECTORY, Put, options};

openraft_0_9::declare_raft_types!(Types: D = Put, R = ());

type Store = LogStore<Types>;
type Entry = openraft_0_9::Entry<Types>;
type Meta = SnapshotMeta<u64, BasicNode>;
type Result<T> = std::result::Result<T, StorageError<u64>>;

/// The suite needs a state machine. This one keeps only its position, and that of its snapshot.
#[derive(Clone, Default)]
struct Machine {
    applied: Arc<Mutex<Meta>>,
    snapshot: Arc<Mutex<Option<Meta>>>,
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>> {
        let meta = self.applied.lock().unwrap().clone();
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(Snapshot { meta, snapshot: Box::default() })
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> Result<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>)> {
        let applied = self.applied.lock().unwrap();
        Ok((applied.last_log_id, applied.last_membership.clone()))
    }

    async fn apply<I: IntoIterator<Item = Entry> + Send>(&mut self, entries: I) -> Result<Vec<()>> {
        let mut applied = self.applied.lock().unwrap();
        let apply = |entry: Entry| {
            applied.last_log_id = Some(entry.log_id);
            if let EntryPayload::Membership(membership) = entry.payload {
                applied.last_membership = StoredMembership::new(Some(entry.log_id), membership);
            }
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>> {
        Ok(Box::default())
    }

    async fn install_snapshot(&mut self, meta: &Meta, _: Box<Cursor<Vec<u8>>>) -> Result<()> {
        *self.applied.lock().unwrap() = meta.clone();
        *self.snapshot.lock().unwrap() = Some(meta.clone());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>> {
        Ok(self.snapshot.lock().unwrap().clone().map(|meta| Snapshot { meta, snapshot: Box::default() }))
    }
}

struct Builder;

impl StoreBuilder<Types, Store, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Store, Machine)> {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        Ok((directory, store, Machine::default()))
    }
}

#[test]
fn the_store_passes_the_suite_of_openraft_0_9() {
    Suite::test_all(Builder).unwrap();
}

struct Alone;

type Answer<T, E = RaftError<u64>> = std::result::Result<T, RPCError<u64, BasicNode, E>>;

impl RaftNetworkFactory<Types> for Alone {
    type Network = Alone;

    async fn new_client(&mut self, _: u64, _: &BasicNode) -> Alone {
        Alone
    }
}

impl RaftNetwork<Types> for Alone {
    async fn append_entries(
        &mut self,
        _: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        unreachable!("the node has no peer")
    }

    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Answer<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        unreachable!("the node has no peer")
    }

    async fn vote(&mut self, _: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        unreachable!("the node has no peer")
    }
}

#[tokio::test]
async fn a_node_of_openraft_0_9_keeps_its_writes_through_power_cuts() {
    let mut disk = SimDisk::new(1);
    let mut confirmed = Vec::new();
    for life in 0..3 {
        disk.set_background(Background::Threads);
        let mut store = Store::open_with(DIRECTORY, options(&disk)).unwrap();
        let mut kept = store.try_get_log_entries(..).await.unwrap();
        kept.retain(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
        assert_eq!(kept, confirmed);

        let raft = Raft::new(1, Arc::new(Config::default()), Alone, store, Machine::default()).await.unwrap();
        if life == 0 {
            raft.initialize(BTreeSet::from([1])).await.unwrap();
        }
        raft.wait(None).state(ServerState::Leader, "the only node leads").await.unwrap();
        for number in 0..50 {
            let put = Put { key: format!("{life}/{number}"), value: "v".into() };
            let log_id = raft.client_write(put.clone()).await.unwrap().log_id;
            confirmed.push(Entry { log_id, payload: EntryPayload::Normal(put) });
        }
        disk = disk.fork();
        disk.power_loss(Loss::LoseAll);
        raft.shutdown().await.unwrap();
    }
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
        assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new_committed(2, 1)));
        assert_eq!(store.read_committed().await.unwrap().unwrap().index, committed);
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(id(1, 1)));
        assert_eq!(state.last_log_id, Some(id(2, 5)));
        assert_eq!(store.try_get_log_entries(..).await.unwrap(), golden_entries());
        store.blocking_append([entry(2, 6)]).await.unwrap();
    }
}
