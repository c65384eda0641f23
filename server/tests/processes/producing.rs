//! Producers: odd and large batches, forgotten producers, and the configs that act on a batch.

use std::io::Write;

use crate::raw::{Raw, batch, on_any, sized, string};
use crate::records::{connect, create};
use crate::server::{Server, until};

const GZIP: i16 = 1;
const ZSTD: i16 = 4;

fn varint(number: usize) -> Vec<u8> {
    let (mut rest, mut bytes) = (number * 2, Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    [bytes, vec![rest as u8]].concat()
}

/// The first record of a batch, with a value of this many zeros.
fn record(size: usize) -> Vec<u8> {
    let body = [&[0, 0, 0, 1][..], &varint(size), &vec![0; size], &[0]].concat();
    [varint(body.len()), body].concat()
}

fn unnumbered(attributes: i16, body: &[u8]) -> Vec<u8> {
    batch(attributes, 0, (-1, -1), body)
}

/// Like the Java client, this names the window and not the size.
fn zstd(size: usize, window_log: u32) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(window_log).and_then(|()| encoder.write_all(&record(size))).unwrap();
    unnumbered(ZSTD, &encoder.finish().unwrap())
}

#[derive(Debug, PartialEq)]
struct Produced {
    code: i16,
    offset: i64,
    time: i64,
    /// The indexes of the records at fault.
    records: Vec<i64>,
}

/// Sends the batches in one request, to the partitions 0, 1 and so on, and then again from 0.
fn produce(raw: &mut Raw, topic: &str, partitions: usize, batches: &[Vec<u8>]) -> Vec<Produced> {
    let count = |count: usize| (count as i32).to_be_bytes().to_vec();
    let start = [vec![0xff; 4], count(0), count(1), string(topic), count(batches.len())].concat();
    let each = batches.iter().enumerate().flat_map(|(at, batch)| [count(at % partitions), sized(batch)]);
    let answer = raw.call(0, 8, &[start, each.collect::<Vec<_>>().concat()].concat()).unwrap();
    let rest = &mut &answer[8 + string(topic).len()..];
    let number = |rest: &mut &[u8], size: usize| {
        let bytes = rest.split_off(..size).unwrap();
        bytes[1..].iter().fold(i64::from(bytes[0] as i8), |number, byte| number << 8 | i64::from(*byte))
    };
    let skip_text = |rest: &mut &[u8]| {
        let size = number(rest, 2).max(0) as usize;
        *rest = &rest[size..];
    };
    let one = |_| {
        let [_, code, offset, time, _, errors] = [4, 2, 8, 8, 8, 4].map(|size| number(rest, size));
        let records = (0..errors).map(|_| (number(rest, 4), skip_text(rest)).0).collect();
        skip_text(rest);
        Produced { code: code as i16, offset, time, records }
    };
    batches.iter().map(one).collect()
}

fn codes(produced: Vec<Produced>) -> Vec<i16> {
    produced.iter().map(|it| it.code).collect()
}

/// Creates a topic, and waits until each partition has a leader.
fn create_with(raw: &mut Raw, topic: &str, partitions: u8, configs: &[(&str, &str)]) {
    let pairs: Vec<u8> =
        configs.iter().flat_map(|(name, value)| [string(name), string(value)].concat()).collect();
    let counts = [0, 0, 0, partitions, 0, 1, 0, 0, 0, 0, 0, 0, 0, configs.len() as u8];
    let request =
        [&[0, 0, 0, 1][..], &string(topic), &counts, &pairs, &60_000_i32.to_be_bytes(), &[0]].concat();
    let answer = raw.call(19, 2, &request).unwrap();
    assert_eq!(answer[8 + string(topic).len()..][..2], [0, 0], "{}", String::from_utf8_lossy(&answer));
    let empty = vec![unnumbered(0, &[]); partitions.into()];
    until("all are led", || {
        produce(raw, topic, empty.len(), &empty).iter().all(|it| it.code != 6).then_some(())
    });
}

#[test]
fn each_batch_of_a_request_is_judged_alone() {
    let server = Server::alone(&[]);
    let raw = &mut Raw::to(&server);
    create_with(raw, "a", 3, &[]);
    let (good, mut damaged) = (unnumbered(0, &record(4)), unnumbered(0, &record(4)));
    damaged[68] = 1;
    let changed = |at: usize, byte| [&good[..at], &[byte], &good[at + 1..]].concat();
    let mut cases = vec![(zstd(900_000, 20), 0); 40];
    cases.extend([
        (zstd(32 << 20, 20), 10),
        (zstd(10, 20), 0),
        (zstd(30 << 20, 20), 0),
        // The windows of the levels 21 and 22, and one that consumers refuse.
        (zstd(10, 26), 0),
        (zstd(1 << 20, 27), 0),
        (zstd(10, 28), 87),
        (damaged, 2),
        (changed(16, 3), 2),
        (changed(16, 1), 87),
        (changed(7, 1), 87),
        (good.repeat(2), 87),
        (Vec::new(), 87),
        (unnumbered(0, &record(4).repeat(2)), 87),
        (unnumbered(GZIP, &record(4)), 87),
        (unnumbered(5, &record(4)), 76),
        (unnumbered(16, &record(4)), 53),
        (unnumbered(32, &record(4)), 87),
        (batch(0, 0, (7, -1), &record(4)), 87),
        (good, 0),
    ]);
    let (batches, expected): (Vec<_>, Vec<_>) = cases.into_iter().unzip();
    assert_eq!(codes(produce(raw, "a", 3, &batches)), expected);
}

#[test]
fn a_batch_is_written_once_although_5000_other_producers_and_a_restart_come_between() {
    let mut server = Server::alone(&[]);
    let raw = &mut Raw::to(&server);
    create_with(raw, "a", 1, &[]);
    let batches: Vec<_> = (0..=5000).map(|producer| batch(0, 0, (producer, 0), &record(1))).collect();
    for part in batches.chunks(1000) {
        assert_eq!(codes(produce(raw, "a", 1, part)), vec![0; part.len()]);
    }
    server.terminate();
    server.start();
    server.wait();
    let again = || produce(&mut Raw::to(&server), "a", 1, &batches[..1]).pop().filter(|it| it.code == 0);
    assert_eq!(until("the partition is led", again).offset, 0);
}

#[test]
fn an_unknown_producer_never_overtakes_its_failed_batch() {
    let server = Server::alone(&[]);
    let mut raw = Raw::to(&server);
    create_with(&mut raw, "a", 1, &[]);
    let mut pair = [0, 1].map(|sequence| batch(0, 0, (7, sequence), &record(1)));
    for (last_byte, expected) in [(1, [2, 19]), (1, [2, 19]), (1, [2, 19]), (0, [0, 0])] {
        *pair[0].last_mut().unwrap() = last_byte;
        assert_eq!(codes(produce(&mut raw, "a", 1, &pair)), expected);
    }
}

#[tokio::test]
async fn a_producer_goes_on_at_a_former_follower_that_leads_a_new_topic_of_the_same_name() {
    let mut servers = Server::cluster(3, &[]);
    let client = connect(&servers).await;
    create(&client, "b").await;
    let mut raws: Vec<_> = servers.iter().map(Raw::to).collect();
    let (first, _) = on_any(&servers, |raw| (raw.produce("b", 0).0 == 0).then_some(()));
    let followers = (0..3).filter(|index| *index != first);
    followers.clone().for_each(|index| _ = raws[index].produce("b", 0));
    client.controller_client().unwrap().delete_topic("b", 60_000).await.unwrap();
    create(&client, "b").await;
    servers[first].terminate();
    let resume = || followers.clone().map(|index| raws[index].produce("b", 1)).find(|it| it.0 == 0);
    assert_eq!(until("the producer goes on", resume), (0, 0));
}

#[test]
fn a_topic_limits_sizes_and_timestamps_and_can_set_the_time() {
    let server = Server::alone(&[]);
    let raw = &mut Raw::to(&server);
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let (day, most) = (86_400_000, unnumbered(0, &record(100)).len().to_string());
    let limits = [
        ("max.message.bytes", &*most),
        ("message.timestamp.before.max.ms", "86400000"),
        ("message.timestamp.after.max.ms", "259200000"),
    ];
    create_with(raw, "limited", 1, &limits);
    let cases = [(0, 100), (0, 101), (-2, 1), (2, 1), (4, 1)];
    let batches = cases.map(|(days, size)| batch(0, now() + days * day, (-1, -1), &record(size)));
    let told =
        produce(raw, "limited", 1, &batches).into_iter().map(|it| (it.code, it.time, it.records.len()));
    assert_eq!(told.collect::<Vec<_>>(), [(0, -1, 0), (10, -1, 0), (32, -1, 1), (0, -1, 0), (32, -1, 1)]);

    create_with(raw, "stamped", 1, &[("message.timestamp.type", "LogAppendTime"), limits[1]]);
    let (before, old) = (now(), [batch(0, 5, (7, 0), &record(1))]);
    let first = produce(raw, "stamped", 1, &old);
    assert!(first[0].code == 0 && (before..=now()).contains(&first[0].time), "{first:?}");
    until("the clock moves", || (now() > first[0].time).then_some(()));
    assert_eq!(produce(raw, "stamped", 1, &old), first);
}

#[test]
fn a_batch_is_stored_as_it_came_unless_its_topic_names_a_compression() {
    let mut server = Server::alone(&[]);
    let raw = &mut Raw::to(&server);
    let (plain, packed) = (|size| unnumbered(0, &record(size)), |size| zstd(size, 20));
    for (topic, compression, sent) in
        [("a", "producer", packed(3000)), ("b", "uncompressed", packed(3001)), ("c", "gzip", plain(3002))]
    {
        create_with(raw, topic, 1, &[("compression.type", compression)]);
        assert_eq!(codes(produce(raw, topic, 1, &[sent])), [0]);
    }
    server.terminate();
    let has = |log: &str, bytes: &[u8]| {
        let files = std::fs::read_dir(server.path("data/logs").join(log)).unwrap();
        let mut all = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
        all.any(|file| file[..file.len().min(1 << 16)].windows(bytes.len()).any(|it| it == bytes))
    };
    let gzip = [0, 0, 0, 1, 0x1f, 0x8b, 8];
    assert_eq!([has("a-0", &packed(3000)), has("b-0", &plain(3001)[16..]), has("c-0", &gzip)], [true; 3]);
}
