//! Nodes 1 and 2 acknowledge a record. Then node 2 runs on an older state of its directory, beside node 3.

use std::process::Command;

use rskafka::client::partition::Compression;
use rskafka::record::Record;

use crate::monitoring::{status, until_whole};
use crate::operator::{data, run};
use crate::records::{connect, create, leader_of, record};
use crate::server::{Server, until};

/// Returns the record's offset.
async fn produce(servers: &[Server], value: &str) -> i64 {
    let orders = leader_of(&connect(servers).await, "orders").await;
    let record = Record { value: Some(value.into()), ..record(1) };
    orders.produce(vec![record], Compression::NoCompression).await.unwrap()[0]
}

fn copy(server: &Server, from: &str, to: &str) {
    assert!(Command::new("cp").args(["-a", from, to]).current_dir(&server.home).status().unwrap().success());
}

/// All nodes are stopped in the end. Node 2 has its older state in the directory `old`.
async fn with_paid_on_two_nodes() -> Vec<Server> {
    let mut servers = Server::cluster(3, &["--retention-ms", "-1"]);
    create(&connect(&servers).await, "orders").await;
    until_whole(&servers);
    servers[2].terminate();
    servers[1].terminate();
    copy(&servers[1], "data", "old");
    servers[1].start();
    servers[..2].iter().for_each(Server::wait);
    assert_eq!(produce(&servers[..2], "paid").await, 0);
    servers[..2].iter_mut().for_each(Server::terminate);
    servers
}

fn put_back(server: &Server) {
    std::fs::remove_dir_all(data(server)).unwrap();
    copy(server, "old", "data");
}

#[tokio::test]
async fn a_copy_that_is_put_back_loses_nothing() {
    let puts: [fn(&Server); 2] = [put_back, |server| copy(server, "old/.", "data")];
    for put in puts {
        let mut servers = with_paid_on_two_nodes().await;
        put(&servers[1]);
        servers[1..].iter_mut().for_each(Server::start);
        servers[1].says("the data directory is a copy");
        until("the status names the way out", || {
            let text = status(&servers[1], &["--all"]).1;
            (text.contains("accept-move") && text.contains("FAILURE")).then_some(())
        });
        servers[0].start();
        until_whole(&servers);
        assert_eq!(produce(&servers, "other").await, 1);
        let orders = leader_of(&connect(&servers).await, "orders").await;
        let (fetched, _) = orders.fetch_records(0, 1..1 << 20, 0).await.unwrap();
        assert_eq!(fetched[0].record.value.as_deref(), Some(&b"paid"[..]));
    }
}

/// After `accept-move`, the copy looks like the original, as it does on a snapshot of the whole disk.
#[tokio::test]
async fn copies_that_differ_after_an_old_disk_are_reported() {
    let mut servers = with_paid_on_two_nodes().await;
    put_back(&servers[1]);
    run(&servers[1], "stonelogd accept-move --data data", 0);
    servers[1..].iter_mut().for_each(Server::start);
    servers[1..].iter().for_each(Server::wait);
    assert_eq!(produce(&servers[1..], "other").await, 0);
    servers[0].start();
    // Raft itself notices a difference if the two histories have other leaders.
    let causes = ["have committed different records", "have lost acknowledged records"];
    until("a node says that the copies differ", || {
        let says = |server: &Server| causes.iter().any(|words| server.messages().contains(words));
        servers.iter().any(says).then_some(())
    });
    until("the status of each node shows the failure", || {
        let fails = |(is_good, text): (bool, String)| !is_good && text.contains("damaged on node");
        servers.iter().all(|server| fails(status(server, &["--strict"]))).then_some(())
    });
}
