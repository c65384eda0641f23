//! The placed topics and the ACLs of every release hold in place, and after a restore of shares.
//!
//! `tests/releases/make-cluster` writes the data.

use std::path::Path;

use rskafka::chrono::Utc;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::Compression;
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;

use super::data::{record, reserve, since, unpack};
use super::topics::read;
use crate::server::{Server, stonelogd, until};

/// "anna:secret"
const LOGIN: &str = "Authorization: Basic YW5uYTpzZWNyZXQ=\r\n";

fn node(home: &Path, id: usize, data: &str) -> Server {
    let [data, users] = [data, "users"].map(|name| home.join(name).display().to_string());
    let mut server = Server::new(id, &["--data", &data, "--users", &users, "--admins", "anna"]);
    // The golden records get older every day.
    let flags = format!("--rack zone{id} --segment-bytes 65536 --retention-ms -1");
    server.flags.extend(flags.split(' ').map(String::from));
    server
}

async fn log_in(server: &Server, user: &str) -> Client {
    let login = SaslConfig::Plain(Credentials::new(user.into(), "secret".into()));
    ClientBuilder::new(vec![server.address.clone()]).sasl_config(login).build().await.unwrap()
}

async fn has_records_and_rules(server: &Server) {
    let (key, value) = (Some("new".into()), Some("new".into()));
    let new = vec![Record { key, value, headers: [].into(), timestamp: Utc::now() }];
    let (anna, all) = (log_in(server, "anna").await, [0, 1, 2, 3, 4]);
    for (topic, offsets) in [("table", &[1, 3, 4][..]), ("taxes", &all), ("orders", &all)] {
        let partition = crate::records::leader_of(&anna, topic).await;
        let found = read(&partition, 0..5).await.into_iter().map(|(offset, record)| (offset, record.value));
        let expected = offsets.iter().map(|&offset| (offset, Some(record(offset as u64).into())));
        assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{topic}");
        // The client may send the record twice while the leaders change.
        assert!(partition.produce(new.clone(), Compression::NoCompression).await.unwrap()[0] >= 5);
    }
    // One rule lets bob read each topic that begins with `ta`, and another denies `taxes`.
    let bob = log_in(server, "bob").await;
    let listed: Vec<_> = bob.list_topics().await.unwrap().into_iter().map(|topic| topic.name).collect();
    assert_eq!(listed, ["table"]);
    let table = crate::records::leader_of(&bob, "table").await;
    assert_eq!(read(&table, 0..5).await.len(), 3);
    match table.produce(new, Compression::NoCompression).await {
        Err(Error::ServerError { protocol_error: ProtocolError::TopicAuthorizationFailed, .. }) => {}
        other => panic!("bob may not write, but got {other:?}"),
    }
}

#[tokio::test]
async fn every_cluster_keeps_its_placement_and_its_acls() {
    let _addresses = reserve("127.0.0.1:19131");
    for release in since("5e246bc1") {
        let home = unpack(&format!("{release}-cluster"), "server");
        let peers = [1, 2, 3, 4].map(|id| format!("127.0.0.1:1914{id}"));
        let servers = [1, 2, 3, 4].map(|id| {
            let mut server = node(home.path(), id, &format!("node-{id}"));
            (server.address, server.peer) = (format!("127.0.0.1:1913{id}"), peers[id - 1].clone());
            server.flags.extend(["--peers".to_string(), peers.join(",")]);
            server.start();
            server
        });
        servers.iter().for_each(|server| server.answers("/health?strict", 200));
        has_records_and_rules(&servers[0]).await;
        let placement = until("the placement comes", || servers[0].http("GET /placement", LOGIN));
        assert!(placement.contains("table-0 on nodes 4, 2, 3 (by hand)"), "{placement}");
        let holders = |log: &str| -> Vec<u32> {
            (1..=4).filter(|id| home.path().join(format!("node-{id}/logs/{log}")).exists()).collect()
        };
        assert_eq!((holders("table-0"), holders("taxes-0").len()), (vec![2, 3, 4], 3));
    }
}

#[tokio::test]
async fn the_shares_of_every_cluster_merge_into_one_node() {
    for release in since("5e246bc1") {
        let home = unpack(&format!("{release}-cluster"), "server");
        let words = ["restore", "backup-1", "backup-4", "--data", "restored"];
        let done = stonelogd().args(words).current_dir(&home).output().unwrap();
        assert!(done.status.success(), "{release}: {done:?}");
        let mut server = node(home.path(), 1, "restored");
        server.start();
        server.answers("/health?strict", 200);
        has_records_and_rules(&server).await;
    }
}
