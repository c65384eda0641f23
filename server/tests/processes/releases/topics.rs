//! The stored batches and compacted topics of every release are served, and go on. So do their backups.
//!
//! `tests/releases/make-topics` writes the data.

use std::ops::Range;

use rskafka::chrono::DateTime;
use rskafka::client::ClientBuilder;
use rskafka::client::partition::{Compression, PartitionClient};
use rskafka::record::Record;

use super::data::{record, since, unpack};
use crate::raw::{Raw, string};
use crate::server::{Server, stonelogd, until};

/// Each early release, whether it can compact, and whether it has transactions. The later ones have both.
const EARLY_RELEASES: [(&str, bool, bool); 5] = [
    ("caf1ac28", false, false),
    ("9e11d07d", true, false),
    ("5e246bc1", true, false),
    ("baededda", true, false),
    ("5f705af7", true, true),
];
const ONE: &[u8] = &[0, 0, 0, 1];

fn message(offset: i64, key: &str) -> (i64, Record) {
    // The key `b` was deleted.
    let value = (key != "b").then(|| record(offset as u64).into());
    let headers = [("name".to_string(), "value".into())].into();
    let timestamp = DateTime::from_timestamp_millis(1000 + offset).unwrap();
    (offset, Record { key: Some(key.into()), value, headers, timestamp })
}

pub async fn partition(server: &Server, topic: &str) -> PartitionClient {
    let client = ClientBuilder::new(vec![server.address.clone()]).build().await.unwrap();
    crate::records::leader_of(&client, topic).await
}

pub async fn read(partition: &PartitionClient, offsets: Range<i64>) -> Vec<(i64, Record)> {
    let (mut found, mut next) = (Vec::new(), offsets.start);
    while next < offsets.end {
        let (records, _) = partition.fetch_records(next, 1..1 << 20, 0).await.unwrap();
        next = records.last().unwrap().offset + 1;
        found.extend(records.into_iter().map(|it| (it.offset, it.record)));
    }
    found.retain(|(offset, _)| offsets.contains(offset));
    found
}

fn answers(server: &Server, (key, version): (i16, i16), request: &[&[u8]], part: &[&[u8]]) {
    let (request, part) = (request.concat(), part.concat());
    let has_part = |answer: &Vec<u8>| answer.windows(part.len()).any(|window| window == part);
    until(&format!("API {key} answers {part:?}"), || {
        Raw::to(server).call(key, version, &request).filter(has_part)
    });
}

/// The compression of the first batch that a fetch from `offset` gets.
fn codec(server: &Server, offset: i64) -> u8 {
    let place = [&[0; 4][..], &[0xff; 4], &offset.to_be_bytes(), &[0xff; 8], ONE].concat();
    let head = [&[0xff; 4][..], &[0; 8], ONE, &[0; 5], &[0xff; 4]].concat();
    let request = [&head[..], ONE, &string("batches"), ONE, &place, &[0; 4]].concat();
    // The first batch begins at byte 65 of the answer.
    until("the batch comes", || Some(Raw::to(server).call(1, 10, &request)?.get(65 + 22)? & 7))
}

async fn has_batches(server: &Server, epoch: i32) {
    let batches = &string("batches")[..];
    let commit = [&9_i64.to_be_bytes()[..], &epoch.to_be_bytes(), &string("note"), &[0, 0]];
    answers(server, (9, 5), &[&string("g"), ONE, batches, ONE, &[0; 4]], &commit);
    let limit = [&string("max.message.bytes")[..], &string("123456")];
    answers(server, (32, 0), &[ONE, &[2], batches, &[0xff; 4]], &limit);
    assert_eq!([0, 3, 6, 9, 12].map(|offset| codec(server, offset)), [0, 1, 2, 3, 4]);
    // The client of this test has no LZ4 and no zstd. It reads the other batches.
    let plain = partition(server, "batches").await;
    for offset in [0, 3, 6] {
        let (records, _) = plain.fetch_records(offset, 1..2, 0).await.unwrap();
        let expected = (offset..offset + 3).map(|offset| message(offset, "k"));
        assert!(records.into_iter().map(|it| (it.offset, it.record)).eq(expected), "at {offset}");
    }
    assert_eq!([15, 16].map(|number| Raw::to(server).produce("batches", number)), [(0, 15), (0, 16)]);
}

async fn has_table(server: &Server) {
    let table = partition(server, "table").await;
    let survivors = [(3, "a"), (11, "c"), (13, "d"), (16, "b"), (18, "e"), (19, "x"), (20, "y")];
    let survivors = survivors.map(|(offset, key)| message(offset, key));
    assert_eq!(read(&table, 0..21).await, survivors);
    // Full segments start a pass even if the clock is behind that of the data.
    let (topic, config) =
        (&string("table")[..], [string("segment.bytes"), vec![0], string("1048576")].concat());
    answers(server, (44, 0), &[ONE, &[2], topic, ONE, &config, &[0]], &[&[0, 0, 0xff, 0xff, 2], topic]);
    let update = Record { value: Some(vec![1; 30_000]), ..message(21, "a").1 };
    for _ in 0..1000 {
        table.produce(vec![update.clone()], Compression::NoCompression).await.unwrap();
        if read(&table, 0..21).await == survivors[1..] {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("no pass has removed the first record: {:?}", read(&table, 0..21).await);
}

pub fn has_transactions(server: &Server) {
    // A new producer aborts the open transaction, even if the clock is behind that of the data.
    let start = [&string("x")[..], &1000_i32.to_be_bytes()].concat();
    until("a producer starts", || {
        Raw::to(server).call(22, 0, &start).filter(|answer| answer[4..6] == [0, 0])
    });
    let head = [&[0xff; 4][..], &[0; 8], &[1; 4], &[1]].concat();
    let fetch = [&head[..], ONE, &string("ledger"), ONE, &[0; 12], &[1; 4]].concat();
    let number = |answer: &[u8], at: usize| i64::from_be_bytes(answer[at..at + 8].try_into().unwrap());
    let answer =
        until("all is stable", || Raw::to(server).call(1, 4, &fetch).filter(|it| number(it, 34) == 6));
    // The number of aborted transactions, and the first offset of each.
    assert_eq!((answer[45], number(&answer, 54), number(&answer, 70)), (2, 0, 4));
    assert!(answer.windows(8).any(|window| window == b"record 1"));
    let place = [&string("batches")[..], ONE, &[0; 4]].concat();
    answers(server, (9, 5), &[&string("t"), ONE, &place], &[&place, &1_i64.to_be_bytes()]);
}

#[tokio::test]
async fn batches_and_compacted_topics_go_on_in_place_and_after_a_restore() {
    let later = since("e2ee60d3").iter().map(|release| (*release, true, true));
    for (release, compacts, transacts) in EARLY_RELEASES.into_iter().chain(later) {
        let home = unpack(&format!("{release}-topics"), "server");
        for words in [&["repair"][..], &["restore", "backup", "--data", "restored"]] {
            let done = stonelogd().args(words).current_dir(&home).output().unwrap();
            assert!(done.status.success(), "{release}: {done:?}");
        }
        // A restore removes the leader epoch from each commit.
        for (data, epoch) in [("data", 1), ("restored", -1)] {
            let data = home.path().join(data).display().to_string();
            // The golden offsets get older every day.
            let flags = ["--data", &data, "--segment-bytes", "65536", "--offsets-retention-days", "1000000"];
            let mut server = Server::new(1, &flags);
            server.start();
            server.answers("/health?strict", 200);
            has_batches(&server, epoch).await;
            if compacts {
                has_table(&server).await;
            }
            if transacts {
                has_transactions(&server);
            }
        }
    }
}
