//! A key-value store on three processes. Only the log store comes from Stonelog: the state machine and
//! the network are the example's own.
//!
//! ```text
//! cargo run --example key-value                  # writes, kills the leader, kills all, and reads
//! cargo run --example key-value -- DIRECTORY ID  # one node, with the id 1, 2 or 3
//! ```

mod machine;
mod network;
mod processes;

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use stonelog_openraft::LogStore;

use machine::{Machine, Types};
use processes::{IDS, Processes};

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => demonstrate(),
        [directory, id] => run_node(Path::new(directory), id.parse()?),
        _ => Err("pass a directory and an id, or nothing".into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn run_node(directory: &Path, id: u64) -> Outcome {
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
    let raft = Raft::new(id, Arc::new(config.validate()?), peers, store, machine.clone()).await?;
    if id == IDS[0] && !raft.is_initialized().await? {
        raft.initialize(BTreeMap::from(IDS.map(|id| (id, BasicNode::default())))).await?;
    }
    tokio::select! {
        served = network::serve(directory, id, raft.clone(), machine) => Ok(served?),
        fatal = network::stopped(&raft) => Err(fatal.into()),
    }
}

fn demonstrate() -> Outcome {
    let directory = tempfile::tempdir()?;
    let mut nodes = Processes::start(&std::env::current_exe()?, directory.path())?;
    let leader = nodes.put("order 42", "paid")?;
    println!("node {leader} has stored that order 42 is paid. Killing it");
    nodes.kill(leader)?;

    let leader = nodes.put("order 43", "shipped")?;
    println!("node {leader} has stored that order 43 is shipped. Killing all nodes");
    IDS.into_iter().try_for_each(|id| nodes.kill(id))?;
    IDS.into_iter().try_for_each(|id| nodes.revive(id))?;

    nodes.put("restarted", "yes")?;
    for id in IDS {
        println!("node {id} has {:?}", nodes.values_with(id, "restarted")?);
    }
    Ok(())
}
