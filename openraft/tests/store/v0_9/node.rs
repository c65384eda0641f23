//! A real node of openraft 0.9, which serves the clients of the example.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use openraft_0_9::error::{InstallSnapshotError, RaftError, Unreachable};
use openraft_0_9::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft_0_9::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft_0_9::storage::RaftLogStorage;
use openraft_0_9::{BasicNode, Config, Raft, RaftLogReader, SnapshotPolicy};
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};

use super::machine::Machine;
use super::{Answer, Store, Types};
use crate::kills::{kill_nodes, own_directory_and_id};
use crate::network::{Failure, Peer, Peers, listen, serve};
use crate::processes::IDS;
use crate::search;
use crate::support::{Put, wait};

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<u64>),
    Snapshot(InstallSnapshotRequest<Types>),
    Put(Put),
    Get(String),
    Values,
}

async fn answer(request: Request, raft: Raft<Types>, machine: Machine) -> Result<Value, Failure> {
    Ok(match request {
        Request::Append(append) => to_value(raft.append_entries(append).await?)?,
        Request::Vote(vote) => to_value(raft.vote(vote).await?)?,
        Request::Snapshot(whole) => {
            assert!(whole.offset == 0 && whole.done, "these snapshots have one chunk");
            // 0.9 purges the log without waiting for the state machine's `install_snapshot`.
            machine.save(&whole.meta, &whole.data);
            to_value(raft.install_snapshot(whole).await?)?
        }
        Request::Put(put) => to_value(raft.client_write(put).await?.log_id)?,
        Request::Get(key) => {
            raft.ensure_linearizable().await?;
            to_value(machine.values().get(&key))?
        }
        Request::Values => to_value(machine.values())?,
    })
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, id: u64, _: &BasicNode) -> Peer {
        self.peer(id)
    }
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        append: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<u64>> {
        Ok(self.ask(&Request::Append(append)).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn install_snapshot(
        &mut self,
        chunk: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Answer<InstallSnapshotResponse<u64>, RaftError<u64, InstallSnapshotError>> {
        Ok(self.ask(&Request::Snapshot(chunk)).await.map_err(|error| Unreachable::new(&error))?)
    }

    async fn vote(&mut self, vote: VoteRequest<u64>, _: RPCOption) -> Answer<VoteResponse<u64>> {
        Ok(self.ask(&Request::Vote(vote)).await.map_err(|error| Unreachable::new(&error))?)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run(directory: &Path, id: u64) -> Result<(), Failure> {
    let listener = listen(directory, id).await?;
    let own = directory.join(id.to_string());
    let store = Store::open(own.join("log"))?;
    let machine = Machine::load(&own);
    let snapshot_policy = SnapshotPolicy::LogsSinceLast(20);
    let config =
        Config { snapshot_policy, max_in_snapshot_log_to_keep: 10, ..Config::default() }.validate()?;
    let peers = Peers { directory: directory.to_path_buf() };
    let raft = Raft::new(id, Arc::new(config), peers, store, machine.clone()).await?;
    if id == IDS[0] && !raft.is_initialized().await? {
        raft.initialize(BTreeSet::from(IDS)).await?;
    }
    let mut metrics = raft.metrics();
    tokio::select! {
        served = serve(listener, move |request| answer(request, raft.clone(), machine.clone())) => Ok(served?),
        stopped = metrics.wait_for(|metrics| metrics.running_state.is_err()) => {
            Err(format!("{:?}", stopped?.running_state).into())
        }
    }
}

#[test]
#[ignore = "is a node of another test"]
fn process() {
    let (directory, id) = own_directory_and_id();
    run(&directory, id).unwrap();
}

fn has_purged(directory: &Path) -> bool {
    let mut store = Store::open(directory).unwrap();
    wait(store.try_get_log_entries(..)).unwrap();
    wait(store.get_log_state()).unwrap().last_purged_log_id.is_some()
}

#[test]
fn no_kill_loses_a_confirmed_value_or_makes_a_read_stale() {
    search::seeds([0], |seed| kill_nodes("v0_9::node::process", has_purged, seed));
}
