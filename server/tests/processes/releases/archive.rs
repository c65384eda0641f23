//! The archive of every release restores, and a node of today goes on with it.
//!
//! `tests/releases/make-archive` writes the data.

use std::path::Path;

use rskafka::client::partition::Compression;
use rskafka::record::Record;

use super::data::{record, since, unpack};
use super::topics::{has_transactions, partition, read};
use crate::server::{Server, stonelogd, until};

fn run(home: &Path, line: &str) -> Option<String> {
    let done = stonelogd().args(line.split(' ')).current_dir(home).output().unwrap();
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}

/// The golden data gets older every day, and must not expire.
fn start(home: &Path, data: &str, more: &[&str]) -> Server {
    let data = home.join(data).display().to_string();
    let flags = ["--data", &data, "--offsets-retention-days", "1000000"];
    let mut server = Server::new(1, &[&flags, more].concat());
    server.start();
    server.answers("/health?strict", 200);
    server
}

async fn has_records(server: &Server, topic: &str, end: i64) {
    let found = read(&partition(server, topic).await, 0..end).await;
    let values = found.into_iter().map(|(offset, record)| (offset, record.value));
    assert!(values.eq((0..end).map(|offset| (offset, Some(record(offset as u64).into())))), "{topic}");
}

#[tokio::test]
async fn every_archive_restores_with_its_transactions() {
    for release in since("e2ee60d3") {
        let home = unpack(&format!("{release}-archive"), "server");
        assert!(run(home.path(), "verify archive").unwrap().contains("Topic gone was deleted"));
        run(home.path(), "restore archive --data restored").unwrap();
        let server = start(home.path(), "restored", &[]);
        has_records(&server, "orders", 5).await;
        has_transactions(&server);
    }
}

#[tokio::test]
async fn every_archive_goes_on_and_gives_back_a_deleted_topic() {
    for release in since("e2ee60d3") {
        let home = unpack(&format!("{release}-archive"), "server");
        let archive = home.path().join("archive").display().to_string();
        let flags = ["--archive", &archive, "--archive-days", "100000", "--archive-interval-ms", "300"];
        let mut server = start(home.path(), "data", &flags);
        let orders = partition(&server, "orders").await;
        let sixth = Record { value: Some(record(5).into()), ..read(&orders, 0..1).await.remove(0).1 };
        orders.produce(vec![sixth], Compression::NoCompression).await.unwrap();
        run(home.path(), &format!("restore-topic gone back --server {}", server.address)).unwrap();
        // The moment that has the new topic also has the earlier record.
        until("the new topic is archived", || {
            run(home.path(), "restore archive --data unused --topics back --dry-run")
        });
        server.terminate();
        run(home.path(), "restore archive --data restored").unwrap();
        let server = start(home.path(), "restored", &[]);
        has_records(&server, "orders", 6).await;
        has_records(&server, "back", 5).await;
    }
}
