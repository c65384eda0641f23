//! `stonelog-openraft` turns on openraft's feature `serde`, which the cluster's types must then meet.

use std::error::Error;

use openraft::storage::RaftLogStorage;
use stonelog_cluster::{Config, Node};
use stonelog_openraft::LogStore;

openraft::declare_raft_types!(pub Types: D = String);

pub async fn start() -> Result<(Node, impl RaftLogStorage<Types>), Box<dyn Error>> {
    Ok((Node::start(Config::new("cluster")).await?, LogStore::<Types>::open("raft")?))
}
