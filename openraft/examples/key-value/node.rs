//! One node: Stonelog's log store, with the example's own state machine and network.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use stonelog_openraft::LogStore;

use crate::machine::{Machine, Types};
use crate::network::{self, Service};
use crate::processes::IDS;

#[tokio::main(flavor = "current_thread")]
pub async fn run(directory: &Path, id: u64) -> Result<(), Box<dyn Error>> {
    let listener = network::listen(directory, id).await?;
    let own = directory.join(id.to_string());
    let store = LogStore::<Types>::open(own.join("log"))?;
    let machine = Machine::new(&own);
    // These small numbers make a short run purge its log, and send snapshots.
    let config = Config {
        snapshot_policy: SnapshotPolicy::LogsSinceLast(20),
        max_in_snapshot_log_to_keep: 10,
        ..Config::default()
    };
    let peers = network::Peers { directory: directory.to_path_buf() };
    let raft = Raft::new(id, Arc::new(config.validate()?), peers, store.clone(), machine.clone()).await?;
    if id == IDS[0] && !raft.is_initialized().await? {
        raft.initialize(BTreeMap::from(IDS.map(|id| (id, BasicNode::default())))).await?;
    }
    let service = Service { raft: raft.clone(), store, machine };
    tokio::select! {
        served = network::serve(listener, move |request| service.clone().answer(request)) => Ok(served?),
        fatal = network::stopped(&raft) => Err(fatal.into()),
    }
}
