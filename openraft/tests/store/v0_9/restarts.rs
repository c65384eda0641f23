//! A leader of openraft 0.9 starts again, and its state was only in memory.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft_0_9::error::{InstallSnapshotError, RaftError, Unreachable};
use openraft_0_9::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft_0_9::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft_0_9::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft_0_9::{BasicNode, Config, EntryPayload, Raft, RaftLogReader, ServerState, Vote};
use stonelog::disk::Background;
use stonelog::disk::sim::{Loss, SimDisk};

use super::machine::Machine;
use super::{Answer, Entry, Store, Types, entry, id};
use crate::support::{DIRECTORY, Put, options};

/// Followers that agree with everything.
#[derive(Clone, Default)]
struct Followers {
    /// They then confirm the leadership, but no entry, so the leader cannot commit again.
    are_slow: Arc<AtomicBool>,
}

impl RaftNetworkFactory<Types> for Followers {
    type Network = Followers;

    async fn new_client(&mut self, _: u64, _: &BasicNode) -> Followers {
        self.clone()
    }
}

impl RaftNetwork<Types> for Followers {
    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        let names_an_entry = append.prev_log_id.is_some() || !append.entries.is_empty();
        if names_an_entry && self.are_slow.load(Ordering::Relaxed) {
            return Err(Unreachable::new(&io::Error::other("slow")).into());
        }
        Ok(AppendEntriesResponse::Success)
    }

    async fn install_snapshot(
        &mut self,
        chunk: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Answer<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        Ok(InstallSnapshotResponse { vote: chunk.vote })
    }

    async fn vote(&mut self, request: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        Ok(VoteResponse { vote: request.vote, vote_granted: true, last_log_id: None })
    }
}

fn open(disk: &SimDisk) -> Store {
    disk.set_background(Background::Threads);
    Store::open_with(DIRECTORY, options(disk)).unwrap()
}

fn put(key: impl ToString) -> Put {
    Put { key: key.to_string(), value: "v".into() }
}

async fn start(store: Store, snapshots: &Path, followers: &Followers) -> (Raft<Types>, Machine) {
    // The test begins each election itself, and no request runs out of time.
    let config = Config {
        enable_tick: false,
        heartbeat_interval: 60_000,
        election_timeout_min: 120_000,
        election_timeout_max: 240_000,
        ..Config::default()
    };
    let machine = Machine::load(snapshots);
    let raft = Raft::new(1, Arc::new(config), followers.clone(), store, machine.clone()).await.unwrap();
    (raft, machine)
}

/// Writes 10 values, a snapshot, and 90 more values, on the leader of three nodes.
async fn write_100_values(store: Store, snapshots: &Path) {
    let (raft, _) = start(store, snapshots, &Followers::default()).await;
    raft.initialize(BTreeSet::from([1, 2, 3])).await.unwrap();
    raft.wait(None).state(ServerState::Leader, "the election").await.unwrap();
    for number in 1..=100 {
        let written = raft.client_write(put(number)).await.unwrap().log_id;
        if number == 10 {
            raft.trigger().snapshot().await.unwrap();
            raft.wait(None).snapshot(written, "the snapshot").await.unwrap();
        }
    }
    raft.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_leader_serves_no_stale_read_after_a_kill_or_a_power_cut() {
    for loss in [Loss::KeepAll, Loss::LoseAll] {
        let snapshots = tempfile::tempdir().unwrap();
        let disk = SimDisk::new(1);
        let unclosed = open(&disk);
        write_100_values(unclosed.clone(), snapshots.path()).await;
        let crashed = disk.fork();
        crashed.power_loss(loss);
        // A clean close after the crash must not make the old committed id look current.
        open(&crashed).close().await.unwrap();

        let followers = Followers { are_slow: Arc::new(true.into()) };
        let (raft, machine) = start(open(&crashed), snapshots.path(), &followers).await;
        assert_eq!(machine.values().len(), 10);
        raft.ensure_linearizable().await.expect_err("the leader has only 10 of 100 values");

        followers.are_slow.store(false, Ordering::Relaxed);
        raft.trigger().elect().await.unwrap();
        raft.wait(None).state(ServerState::Leader, "the election").await.unwrap();
        raft.ensure_linearizable().await.unwrap();
        assert_eq!(machine.values().len(), 100);
        raft.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_leader_needs_no_election_after_a_close() {
    let snapshots = tempfile::tempdir().unwrap();
    let disk = SimDisk::new(1);
    let store = open(&disk);
    write_100_values(store.clone(), snapshots.path()).await;
    store.close().await.unwrap();

    let followers = Followers { are_slow: Arc::new(true.into()) };
    let (raft, machine) = start(open(&disk), snapshots.path(), &followers).await;
    raft.ensure_linearizable().await.unwrap();
    assert_eq!(machine.values().len(), 100);
    raft.shutdown().await.unwrap();
}

#[tokio::test]
async fn only_the_vote_that_the_opening_found_is_reported_as_not_committed() {
    let disk = SimDisk::new(1);
    let committed = Vote::new_committed(1, 1);
    let mut store = open(&disk);
    store.save_vote(&committed).await.unwrap();
    store.blocking_append([entry(1, 0), entry(1, 1)]).await.unwrap();
    store.save_committed(Some(id(1, 0))).await.unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(committed));
    store.close().await.unwrap();

    let mut store = open(&disk);
    assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new(1, 1)));
    store.save_vote(&committed).await.unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(committed));
    store.save_committed(Some(id(1, 1))).await.unwrap();
    store.purge(id(1, 1)).await.unwrap();
    store.close().await.unwrap();

    let mut store = open(&disk);
    store.blocking_append([entry(1, 2)]).await.unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(committed));
}

#[tokio::test]
async fn a_node_of_openraft_0_9_keeps_its_writes_through_power_cuts() {
    let snapshots = tempfile::tempdir().unwrap();
    let mut disk = SimDisk::new(1);
    let mut confirmed = Vec::new();
    for life in 0..3 {
        let mut store = open(&disk);
        let mut kept = store.try_get_log_entries(..).await.unwrap();
        kept.retain(|entry| matches!(entry.payload, EntryPayload::Normal(_)));
        assert_eq!(kept, confirmed);

        let machine = Machine::load(snapshots.path());
        let raft = Raft::new(1, Arc::default(), Followers::default(), store, machine).await.unwrap();
        if life == 0 {
            raft.initialize(BTreeSet::from([1])).await.unwrap();
        }
        raft.wait(None).state(ServerState::Leader, "the only node leads").await.unwrap();
        for number in 0..50 {
            let put = put(format!("{life}/{number}"));
            let log_id = raft.client_write(put.clone()).await.unwrap().log_id;
            confirmed.push(Entry { log_id, payload: EntryPayload::Normal(put) });
        }
        disk = disk.fork();
        disk.power_loss(Loss::LoseAll);
        raft.shutdown().await.unwrap();
    }
}
