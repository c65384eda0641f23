//! Records, offsets and topics, through restarts and failovers.

use std::time::Duration;

use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, OffsetAt, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder};
use rskafka::record::Record;
use stonelog_cluster::{Config, Node};

use crate::raw::{Raw, on_any};
use crate::server::{PATIENCE, Server, until};

pub async fn connect(servers: &[Server]) -> Client {
    ClientBuilder::new(servers.iter().map(|server| server.address.clone()).collect()).build().await.unwrap()
}

/// Connects to the leader of partition 0. If rskafka has cached metadata without a leader, it retries on
/// that cache for ever. Listing the topics renews it.
pub async fn leader_of(client: &Client, topic: &str) -> PartitionClient {
    for _ in 0..40 {
        let found = client.partition_client(topic, 0, UnknownTopicHandling::Retry);
        match tokio::time::timeout(std::time::Duration::from_secs(5), found).await {
            Ok(partition) => return partition.unwrap(),
            Err(_) => drop(client.list_topics().await),
        }
    }
    panic!("{topic} never got a leader")
}

pub async fn create(client: &Client, topic: &str) -> PartitionClient {
    client.controller_client().unwrap().create_topic(topic, 1, 1, 60_000).await.unwrap();
    leader_of(client, topic).await
}

pub fn record(number: i64) -> Record {
    Record {
        key: (number % 2 == 0).then(|| format!("key {number}").into()),
        value: (number % 3 != 0).then(|| vec![number as u8; 1000]),
        headers: (0..number % 3).map(|header| (format!("name {header}"), vec![1, 2])).collect(),
        timestamp: DateTime::from_timestamp_millis(1000 - number).unwrap(),
    }
}

#[tokio::test]
async fn a_program_that_embeds_the_library_sees_what_clients_have_written() {
    let mut servers = Server::cluster(1, &[]);
    let orders = create(&connect(&servers).await, "orders").await;
    for (first, compression) in
        [(0, Compression::NoCompression), (10, Compression::Gzip), (20, Compression::Snappy)]
    {
        let offsets = orders.produce((first..first + 10).map(record).collect(), compression).await.unwrap();
        assert_eq!(offsets[0], first);
    }
    let (fetched, end) = orders.fetch_records(5, 1..1 << 20, 0).await.unwrap();
    let fetched: Vec<_> = fetched.into_iter().map(|it| (it.offset, it.record)).collect();
    assert_eq!((fetched, end), ((5..30).map(|number| (number, record(number))).collect(), 30));
    // The first batch comes whole.
    assert_eq!(orders.fetch_records(1, 1..10, 0).await.unwrap().0.len(), 9);

    servers[0].terminate();
    let node = Node::start(Config::new(servers[0].home.path().join("data"))).await.unwrap();
    let log = node.existing_log("orders-0").await.unwrap();
    for number in 0..30 {
        let (seen, sent) = (log.read_latest(number as u64).await.unwrap(), record(number));
        assert_eq!((seen.key(), seen.value()), (sent.key.as_deref(), sent.value.as_deref()));
        assert!(
            seen.headers().eq(sent.headers.iter().map(|(name, value)| (name.as_bytes(), Some(&value[..]))))
        );
        assert_eq!(seen.timestamp(), Some(1000 - number));
    }
    assert_eq!(log.append(b"from Rust").await.unwrap(), 30);
    node.log("orders-7").await.unwrap().append(b"not of the topic").await.unwrap();
    node.shutdown().await.unwrap();

    servers[0].start();
    let fetched = orders.fetch_records(30, 1..1000, 60_000).await.unwrap().0;
    assert_eq!(fetched[0].record.value.as_deref(), Some(&b"from Rust"[..]));
    connect(&servers).await.controller_client().unwrap().delete_topic("orders", 60_000).await.unwrap();
    let status = servers[0].http("GET /status", "").unwrap();
    assert!(status.contains("orders-7") && !status.contains("orders-0"), "{status}");
}

#[tokio::test]
async fn a_fetch_waits_for_a_record_and_knows_the_ends_of_its_partition() {
    let servers = Server::cluster(1, &[]);
    let orders = create(&connect(&servers).await, "orders").await;
    let other = leader_of(&connect(&servers).await, "orders").await;
    let late = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        other.produce((0..4).map(record).collect(), Compression::NoCompression).await.unwrap();
    };
    let (fetched, ()) = tokio::join!(orders.fetch_records(0, 1..1 << 20, PATIENCE.as_millis() as i32), late);
    assert_eq!(fetched.unwrap().0.len(), 4);

    orders.delete_records(2, 60_000).await.unwrap();
    assert_eq!(orders.get_offset(OffsetAt::Earliest).await.unwrap(), 2);
    for offset in [1, 5, -1] {
        let refused = orders.fetch_records(offset, 1..1000, 0).await.unwrap_err();
        assert!(matches!(
            refused,
            Error::ServerError { protocol_error: ProtocolError::OffsetOutOfRange, .. }
        ));
    }
}

#[tokio::test]
async fn a_topic_that_is_created_again_has_no_old_records_and_no_old_offsets() {
    let (servers, name) = (Server::cluster(1, &[]), format!("_{}", "long.".repeat(49)));
    let (client, mut raw) = (connect(&servers).await, Raw::to(&servers[0]));
    create(&client, &name).await;
    assert_eq!([raw.produce(&name, 0), raw.produce(&name, 1)], [(0, 0), (0, 1)]);
    assert_eq!((raw.commit(&name, 2), raw.committed(&name)), (0, Some(2)));
    client.controller_client().unwrap().delete_topic(&name, 60_000).await.unwrap();
    assert_eq!((raw.produce(&name, 1).0, raw.commit(&name, 2)), (3, 3));
    create(&client, &name).await;
    assert_eq!(raw.committed(&name), Some(-1));
    // The producer is unknown now. It goes on after one more try.
    assert_eq!([raw.produce(&name, 2), raw.produce(&name, 2)], [(19, -1), (0, 0)]);

    for wrong in ["..", "../escape", "a/b"] {
        assert!(client.controller_client().unwrap().create_topic(wrong, 1, 1, 60_000).await.is_err());
    }
    // The data directory, and the messages.
    assert_eq!(std::fs::read_dir(servers[0].home.path()).unwrap().count(), 2);
}

#[tokio::test]
async fn batches_without_acks_arrive_although_the_producer_leaves_at_once() {
    let servers = Server::cluster(1, &[]);
    let orders = create(&connect(&servers).await, "orders").await;
    let mut raw = Raw::to(&servers[0]);
    (0..100).for_each(|sequence| raw.send_batch("orders", 0, sequence));
    drop(raw);
    assert_eq!(orders.fetch_records(0, 1..1000, 60_000).await.unwrap().0[0].offset, 0);
    let mut raw = Raw::to(&servers[0]);
    assert_eq!(
        until("all batches are there", || Some(raw.produce("orders", 100)).filter(|it| it.0 == 0)),
        (0, 100)
    );
}

#[tokio::test]
async fn a_new_leader_knows_the_last_batches_and_a_new_coordinator_the_offsets() {
    let mut servers = Server::cluster(3, &[]);
    create(&connect(&servers).await, "orders").await;
    for round in 0..3 {
        let sequences = round * 5..round * 5 + 5;
        let produce_all = |raw: &mut Raw| {
            sequences.clone().for_each(|sequence| raw.send_batch("orders", -1, sequence));
            let answers: Vec<_> = sequences.clone().map(|_| raw.produced("orders")).collect();
            answers
                .iter()
                .all(|it| it.0 == 0)
                .then(|| answers.into_iter().map(|it| it.1 as i32).collect::<Vec<_>>())
        };
        let (leader, offsets) = on_any(&servers, produce_all);
        let (coordinator, ()) =
            on_any(&servers, |raw| (raw.commit("orders", round.into()) == 0).then_some(()));
        let victim = if round == 1 { coordinator } else { leader };
        if round == 2 {
            servers[victim].terminate()
        } else {
            servers[victim].kill()
        }
        assert_eq!(
            [on_any(&servers, produce_all).1, offsets],
            [sequences.clone().collect::<Vec<_>>(), sequences.collect()]
        );
        assert_eq!(on_any(&servers, |raw| raw.committed("orders")).1, i64::from(round));
        servers[victim].start();
        servers[victim].wait();
    }
    on_any(&servers, |raw| ([99; 2].map(|it| raw.produce("orders", it).0) == [19, 45]).then_some(()));
}
