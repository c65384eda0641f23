//! Guards the API that the commits after 5e246bc1 added, up to e2ee60d3. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::time::Duration;

use stonelog_cluster::*;

functions!(Follower {
    fn read_committed(this: Follower) -> Follower;
});
functions!(Record {
    fn is_marker(this: &Record) -> bool;
});

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_of_e2ee60d3_runs() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(Config::new(home.path()).timeout(Duration::from_secs(120))).await?;
    let orders = node.log("orders").await?;
    orders.append("paid").await?;
    let record = orders.follow(0).read_committed().next().await?;
    assert!(!record.is_marker());
    assert!(node.level() >= 9);
    node.shutdown().await
}
