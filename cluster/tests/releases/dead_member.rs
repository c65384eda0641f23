//! A stored cluster keeps its old format level while one of its members stays down.
//!
//! No old program runs here, and the cluster has a majority, so it must serve. That is why each feature
//! checks the level for itself, and no node waits for the highest level before it takes clients.

use std::time::Duration;

use stonelog_cluster::kafka::{COMPACTION_LEVEL, HIGHEST_LEVEL};
use stonelog_cluster::{Compaction, Config, Error, Node};

use crate::data::{record, reserve, unpack};

/// The addresses in the stored clusters.
const PEERS: [&str; 3] = ["127.0.0.1:19101", "127.0.0.1:19102", "127.0.0.1:19103"];
const PATIENCE: Duration = Duration::from_secs(120);
/// The releases below format level 10, with their levels.
const OLD_LEVELS: [(&str, u32); 4] = [("fb34738d", 1), ("f9fe43e2", 3), ("5e246bc1", 7), ("e2ee60d3", 9)];

async fn until_level(node: &Node, level: u32) {
    let reached = async {
        while node.level() != level {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let reached = tokio::time::timeout(PATIENCE, reached).await;
    assert!(reached.is_ok(), "the level is {}, not {level}", node.level());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_serves_at_its_old_level_until_the_dead_member_is_removed() {
    let _addresses = reserve(PEERS[0]);
    for (release, level) in OLD_LEVELS {
        let home = unpack(release, "cluster");
        let start = |id: usize| {
            let config = Config::new(home.path().join(format!("node-{id}"))).id(id as u64);
            Node::start(config.listen(PEERS[id - 1]).peers(PEERS).timeout(PATIENCE))
        };
        let (first, second) = tokio::try_join!(start(1), start(2)).unwrap();
        let orders = first.existing_log("orders").await.unwrap();
        assert_eq!(orders.append(record(120)).await.unwrap(), 120, "{release}");
        assert_eq!(orders.read(30).await.unwrap().bytes, record(30), "{release}");
        let table = first.log("table").await.unwrap();
        match table.set_compaction(Some(Compaction::new())).await {
            Ok(()) => assert!(level >= COMPACTION_LEVEL, "{release}"),
            Err(Error::Refused(_)) => assert!(level < COMPACTION_LEVEL, "{release}"),
            Err(error) => panic!("{release}: {error}"),
        }
        until_level(&first, level).await;

        first.remove_member(3).await.unwrap();
        until_level(&first, HIGHEST_LEVEL).await;
        table.set_compaction(Some(Compaction::new())).await.unwrap();
        first.shutdown().await.unwrap();
        second.shutdown().await.unwrap();
    }
}
