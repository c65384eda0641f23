//! Damages the directory of one node, and does what the server and the commands advise.

use std::ops::Range;
use std::path::Path;

use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient};
use rskafka::client::{Client, ClientBuilder};
use rskafka::record::Record;

use crate::journal::reading::{is_summed_up, unsynced};
use crate::operator::{advice, data, files, repair, restart, run};
use crate::raw::{Raw, string};
use crate::server::{Server, stonelogd, until};

const CORRUPT_MESSAGE: i16 = 2;

fn value(offset: i64) -> Vec<u8> {
    format!("record {offset:08}").into_bytes()
}

async fn connect(server: &Server) -> Client {
    ClientBuilder::new(vec![server.address.clone()]).build().await.unwrap()
}

async fn partition(server: &Server, topic: &str) -> PartitionClient {
    crate::records::leader_of(&connect(server).await, topic).await
}

async fn create(server: &Server, topic: &str) {
    connect(server).await.controller_client().unwrap().create_topic(topic, 1, 1, 60_000).await.unwrap();
}

/// Appends batches of 100 records, and checks their offsets.
async fn produce(server: &Server, topic: &str, offsets: Range<i64>) {
    let (partition, timestamp) =
        (partition(server, topic).await, DateTime::from_timestamp_millis(1).unwrap());
    for first in offsets.step_by(100) {
        let record = |offset| Record { key: None, value: Some(value(offset)), headers: [].into(), timestamp };
        let records = (first..first + 100).map(record).collect();
        assert_eq!(partition.produce(records, Compression::NoCompression).await.unwrap()[0], first);
    }
}

/// The offsets that a consumer gets, as ranges.
async fn served(server: &Server, topic: &str) -> Vec<(i64, i64)> {
    let (partition, mut ranges) = (partition(server, topic).await, Vec::<(i64, i64)>::new());
    loop {
        let next = ranges.last().map_or(0, |last| last.1);
        let (records, _) = partition.fetch_records(next, 1..1 << 20, 0).await.unwrap();
        if records.is_empty() {
            return ranges;
        }
        for read in records {
            assert_eq!(read.record.value, Some(value(read.offset)));
            match ranges.last_mut() {
                Some(last) if last.1 == read.offset => last.1 += 1,
                _ => ranges.push((read.offset, read.offset + 1)),
            }
        }
    }
}

/// The error code and the batches of one fetch from `orders`.
fn fetch(server: &Server, offset: i64) -> (i16, Vec<u8>) {
    let (one, limit) = (1_i32.to_be_bytes(), (1_i32 << 20).to_be_bytes());
    let partition = [&one[..], &string("orders"), &one, &[0; 4]].concat();
    let request = [&[0xff; 4][..], &[0; 8], &limit, &[0], &partition, &offset.to_be_bytes(), &limit].concat();
    let answer = Raw::to(server).call(1, 4, &request).unwrap().split_off(4 + partition.len());
    (i16::from_be_bytes([answer[0], answer[1]]), answer[26..].to_vec())
}

fn commit(server: &Server, offset: i64) {
    until("the commit succeeds", || (Raw::to(server).commit("orders", offset) == 0).then_some(()));
}

fn committed(server: &Server) -> i64 {
    until("the offset is known", || Raw::to(server).committed("orders"))
}

/// One node with 1,000 records in `orders`, and 100 in `other`. A journal has the last batches of `orders`.
async fn filled(flags: &[&str]) -> Server {
    let server = Server::alone(&[&["--segment-bytes", "131072"], flags].concat());
    for topic in ["orders", "other", "busy"] {
        create(&server, topic).await;
    }
    produce(&server, "other", 0..100).await;
    // A log shares its syncs only beside another one, and not in the node's first moments.
    let mut busy = (0..).step_by(100).map(|first| first..first + 100);
    if flags.is_empty() {
        create(&server, "early").await;
    }
    while flags.is_empty() && unsynced(&data(&server)).is_empty() {
        let offsets = busy.next().unwrap();
        assert!(offsets.end < 1_000_000, "the topics never share a sync");
        produce(&server, "early", offsets.clone()).await;
        produce(&server, "busy", offsets).await;
    }
    for (first, offsets) in (0..1000).step_by(100).zip(busy) {
        produce(&server, "orders", first..first + 100).await;
        produce(&server, "busy", offsets).await;
    }
    server
}

/// Until the journal has summed its logs up, damage to it leaves their ends in doubt.
fn kill_at_rest(server: &mut Server) {
    until("the journal has a summary", || is_summed_up(&data(server)).then_some(()));
    server.kill();
}

/// Changes the last place in the stores of `log` that has these bytes. Also changes their copy in a journal,
/// which would bring them back.
fn damage(server: &Server, log: &str, bytes: &[u8], change: impl Fn(&mut [u8])) {
    let change_in = |directory: &Path, bytes: &[u8], within: usize| {
        let stores = files(directory).into_iter().rev();
        stores.filter(|(path, _)| path.extension().is_some_and(|end| end == "store")).find_map(
            |(path, old)| {
                let place = old.windows(bytes.len()).rposition(|it| it == bytes)? + within;
                let mut new = old.clone();
                change(&mut new[place..place + 6]);
                std::fs::write(path, new).unwrap();
                Some(place)
            },
        )
    };
    let directory = data(server).join("logs").join(log);
    let place = change_in(&directory, bytes, 0).unwrap_or_else(|| panic!("{log} lacks {bytes:?}"));
    for write in unsynced(&data(server)).iter().filter(|write| write.log == log) {
        if (write.position..write.position + write.bytes.len()).contains(&place) {
            change_in(&data(server).join("journal"), &write.bytes, place - write.position);
        }
    }
}

/// A killed node whose topic `orders` needs the journal. Also returns the number of its records.
async fn killed_with_journal() -> (Server, i64) {
    let mut server = Server::alone(&["--journal", "true"]);
    create(&server, "orders").await;
    create(&server, "other").await;
    let mut end = 0;
    while end < 500 || !data(&server).join("logs/orders-0/JOURNAL").exists() {
        assert!(end < 1_000_000, "the topics never share a sync");
        produce(&server, "orders", end..end + 100).await;
        produce(&server, "other", end..end + 100).await;
        end += 100;
    }
    // That file comes just before the link in the MANIFEST.
    until("the MANIFEST names the journal", || {
        let manifest = std::fs::read(data(&server).join("logs/orders-0/MANIFEST")).ok()?;
        (manifest[8] == 3).then_some(())
    });
    server.kill();
    (server, end)
}

#[tokio::test]
async fn the_journal_can_be_turned_off_after_a_kill_and_then_deleted() {
    let (mut server, end) = killed_with_journal().await;
    server.flags[1] = "false".to_string();
    restart(&mut server);
    assert_eq!(served(&server, "orders").await, [(0, end)]);
    assert_eq!(served(&server, "other").await, [(0, end)]);
    server.terminate();

    std::fs::remove_dir_all(data(&server).join("journal")).unwrap();
    restart(&mut server);
    produce(&server, "orders", end..end + 100).await;
    assert!(!data(&server).join("journal").exists());
}

#[tokio::test]
async fn a_lost_journal_stops_its_topics_until_a_repair() {
    let (mut server, end) = killed_with_journal().await;
    std::fs::remove_dir_all(data(&server).join("journal")).unwrap();
    server.start();
    let command = advice(&server);
    server.kill();
    let plan = repair(&server, command);
    assert!(plan.contains("The node's journal is missing or damaged"), "{plan}");
    restart(&mut server);
    assert_eq!(served(&server, "orders").await, [(0, end)]);
}

async fn six_bad_bytes_after_a_kill_cost_one_batch(flags: &[&str]) {
    let mut server = filled(flags).await;
    kill_at_rest(&mut server);
    damage(&server, "orders-0", &value(450), |bytes| bytes.fill(b'#'));
    server.start();
    let command = advice(&server);
    assert!(run(&server, command, 8).contains("Stop the node first"));
    server.kill();
    run(&server, "stonelogd repair --apply", 4);
    let plan = repair(&server, command);
    assert!(plan.contains("topic orders, partition 0") && plan.contains("offsets 400..500"), "{plan}");

    run(&server, "stonelogd repair --undo --apply", 1);
    assert_eq!(repair(&server, command), plan);
    restart(&mut server);
    produce(&server, "orders", 1000..1100).await;
    assert_eq!(served(&server, "orders").await, [(0, 400), (500, 1100)]);
}

async fn six_bad_bytes_in_the_registry_cost_one_commit(flags: &[&str]) {
    let mut server = filled(flags).await;
    [300, 777].into_iter().for_each(|offset| commit(&server, offset));
    create(&server, "later").await;
    kill_at_rest(&mut server);
    damage(&server, "stonelogd", &777_i64.to_be_bytes(), |bytes| bytes.fill(b'#'));
    server.start();
    let command = advice(&server);
    server.kill();
    let plan = repair(&server, command);
    assert!(plan.contains("may be older than they were: the offset of group g in topic orders, partition 0"));
    restart(&mut server);
    server.says("the offset of group g in topic orders, partition 0");
    assert_eq!(committed(&server), 300);
    assert_eq!(served(&server, "orders").await, [(0, 1000)]);
    produce(&server, "later", 0..100).await;
}

async fn a_topic_survives_the_loss_of_any_change_of_it(flags: &[&str]) {
    let mut server = filled(flags).await;
    connect(&server).await.controller_client().unwrap().delete_topic("other", 60_000).await.unwrap();
    create(&server, "other").await;
    produce(&server, "other", 0..200).await;
    commit(&server, 5);
    kill_at_rest(&mut server);
    // This loses the second creation and the end of the deletion, and all that is known of `orders`.
    for name in ["topic/other"; 6].into_iter().chain(["topic/orders"; 4]) {
        damage(&server, "stonelogd", name.as_bytes(), |bytes| bytes.fill(b'#'));
    }
    repair(&server, "stonelogd repair");
    restart(&mut server);
    assert_eq!(served(&server, "other").await, [(0, 200)]);
    assert_eq!((served(&server, "orders").await, committed(&server)), (vec![(0, 1000)], 5));
}

async fn a_flipped_bit_is_an_error_for_consumers_and_is_corrected_with_consent(flags: &[&str]) {
    let mut server = filled(flags).await;
    server.terminate();
    damage(&server, "orders-0", &value(450), |bytes| bytes[0] ^= 1);
    restart(&mut server);
    until("the partition has a leader", || (fetch(&server, 0).0 == 0).then_some(()));
    assert_eq!(
        [399, 400, 499, 500].map(|offset| fetch(&server, offset).0),
        [0, CORRUPT_MESSAGE, CORRUPT_MESSAGE, 0]
    );
    let command = advice(&server);
    server.terminate();
    let plan = run(&server, command, 4);
    assert!(plan.contains("Lost: 100 records, at the offsets 400..500."), "{plan}");
    assert!(plan.contains(&format!("{command} --accept-guess ")), "{plan}");
    let plan = repair(&server, &format!("{command} --accept-guess"));
    assert!(plan.contains("Recovered: 100 records, at the offsets 400..500."), "{plan}");
    assert!(plan.contains("Nothing is lost."), "{plan}");
    restart(&mut server);
    assert_eq!(served(&server, "orders").await, [(0, 1000)]);
}

async fn start_alone_without_a_manifest_changes_nothing(flags: &[&str]) {
    let mut server = filled(flags).await;
    server.terminate();
    std::fs::remove_file(data(&server).join("logs/other-0/MANIFEST")).unwrap();
    let refusal = run(&server, "stonelogd start-alone --data data", 1);
    assert!(refusal.contains("Nothing was changed"), "{refusal}");
    server.start();
    produce(&server, "orders", 1000..1100).await;
    advice(&server);
    server.terminate();
    assert!(repair(&server, refusal.split('`').nth(1).unwrap()).contains("MANIFEST"));
    restart(&mut server);
    assert_eq!(
        (served(&server, "other").await, served(&server, "orders").await),
        (vec![(0, 100)], vec![(0, 1100)])
    );
}

async fn a_consumer_passes_a_gap_at_the_end_and_no_offset_is_used_twice(flags: &[&str]) {
    let mut server = filled(flags).await;
    kill_at_rest(&mut server);
    damage(&server, "orders-0", &value(950), |bytes| bytes.fill(b'#'));
    let next = 900 + (1 << 24);
    assert!(repair(&server, "stonelogd repair").contains(&format!("the next record gets offset {next}")));
    restart(&mut server);
    let batch = until("the partition has a leader", || Some(fetch(&server, 920)).filter(|it| it.0 == 0)).1;
    let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | i64::from(*byte));
    assert_eq!((number(&batch[..8]) + number(&batch[23..27]) + 1, &batch[57..]), (next, &[0; 4][..]));
    assert_eq!(number(&batch[17..21]), i64::from(crc32c::crc32c(&batch[21..])));
    produce(&server, "orders", next..next + 100).await;
    assert_eq!(served(&server, "orders").await, [(0, 900), (next, next + 100)]);
}

async fn a_restored_group_never_skips_new_records(flags: &[&str]) {
    let mut server = filled(flags).await;
    // A follower's copy of a partition can be this far behind its copy of the offsets.
    commit(&server, 1150);
    create(&server, "later").await;
    server.terminate();
    run(&server, "stonelogd backup --data data saved", 0);
    assert!(run(&server, "stonelogd history saved", 0).starts_with("1: made"));
    assert!(run(&server, "stonelogd repair --data saved --search data", 8).contains("is a backup"));
    assert!(run(&server, "stonelogd restore --data data saved", 1).contains("Choose a new directory"));
    restart(&mut server);
    assert_eq!(committed(&server), 1150);
    server.terminate();

    std::fs::remove_dir_all(data(&server)).unwrap();
    run(&server, "stonelogd restore --data data saved", 0);
    restart(&mut server);
    produce(&server, "orders", 1000..1200).await;
    assert_eq!(committed(&server), 1000);
    commit(&server, 5000);
    server.terminate();
    restart(&mut server);
    assert_eq!(committed(&server), 5000, "only the first start moves offsets");
}

#[test]
fn a_wrong_command_has_the_exit_codes_of_log_repair() {
    let home = tempfile::tempdir().unwrap();
    for (arguments, code) in [(&["--data", "."][..], 8), (&["--next-offset", "7"], 16), (&["--help"], 0)] {
        let output = stonelogd().arg("repair").args(arguments).current_dir(&home).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
    assert!(files(home.path()).is_empty());
}

macro_rules! with_and_without_journal {
    ($($test:ident,)*) => {
        $(mod $test {
            #[tokio::test]
            async fn by_default() {
                super::$test(&[]).await;
            }

            #[tokio::test]
            async fn without_journal() {
                super::$test(&["--journal", "false"]).await;
            }
        })*
    };
}

with_and_without_journal! {
    six_bad_bytes_after_a_kill_cost_one_batch,
    six_bad_bytes_in_the_registry_cost_one_commit,
    a_topic_survives_the_loss_of_any_change_of_it,
    a_flipped_bit_is_an_error_for_consumers_and_is_corrected_with_consent,
    start_alone_without_a_manifest_changes_nothing,
    a_consumer_passes_a_gap_at_the_end_and_no_offset_is_used_twice,
    a_restored_group_never_skips_new_records,
}
