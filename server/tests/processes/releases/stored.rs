//! The servers of every release start with their topics, records, groups, offsets and users.

use std::net::TcpStream;
use std::path::Path;
use std::process::Child;

use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, OffsetAt};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;

use super::data::{record, reserve, since, unpack};
use crate::raw::{Raw, sized, string};
use crate::server::{PATIENCE, stonelogd, until};

const CLIENTS: [&str; 3] = ["127.0.0.1:19111", "127.0.0.1:19112", "127.0.0.1:19113"];
const PEERS: [&str; 3] = ["127.0.0.1:19121", "127.0.0.1:19122", "127.0.0.1:19123"];
const ONE: &[u8] = &[0, 0, 0, 1];

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn start(home: &Path, index: usize) -> Running {
    let (id, peers) = (index + 1, PEERS.join(","));
    // The golden offsets get older every day.
    let flags = format!(
        "--id {id} --data node-{id} --listen {} --peer-listen {} --peers {peers} --users users \
         --segment-bytes 65536 --offsets-retention-days 1000000 --log-level error",
        CLIENTS[index], PEERS[index]
    );
    Running(stonelogd().args(flags.split(' ')).current_dir(home).spawn().unwrap())
}

/// Returns `None` if the server does not run, or refuses the password.
fn log_in(address: &str, password: &str) -> Option<Raw> {
    let mut raw = Raw(TcpStream::connect(address).ok()?);
    raw.0.set_read_timeout(Some(PATIENCE)).unwrap();
    raw.call(17, 1, &string("PLAIN"))?;
    let answer = raw.call(36, 0, &sized(format!("\0anna\0{password}").as_bytes()))?;
    answer.starts_with(&[0, 0]).then_some(raw)
}

/// Waits until one of the servers gives an answer that contains `part`.
fn answers(what: &str, (key, version): (i16, i16), request: &[&[u8]], part: &[&[u8]]) {
    let (request, part) = (request.concat(), part.concat());
    let ask = |address: &&str| log_in(address, "secret")?.call(key, version, &request);
    let has_part = |answer: Vec<u8>| answer.windows(part.len()).any(|window| window == part);
    until(what, || CLIENTS.iter().filter_map(ask).any(has_part).then_some(()));
}

fn message(offset: i64) -> Record {
    Record {
        key: Some("key".into()),
        value: Some(record(offset as u64).into()),
        headers: [("name".to_string(), "value".into())].into(),
        timestamp: DateTime::from_timestamp_millis(1234).unwrap(),
    }
}

#[tokio::test]
async fn every_server_starts_with_its_data_and_takes_new_records() {
    let _addresses = reserve(CLIENTS[0]);
    for release in since("f9fe43e2") {
        let home = unpack(release, "server");
        for end in [40, 50] {
            let _servers = [0, 1, 2].map(|index| start(home.path(), index));
            CLIENTS.iter().for_each(|it| drop(until("anna can log in", || log_in(it, "secret"))));
            assert!(log_in(CLIENTS[0], "wrong").is_none());
            let (billing, orders) = (&string("billing")[..], &string("orders")[..]);
            // The client ends its metadata with a zero.
            let offset = [&25_i64.to_be_bytes()[..], &string("note\0"), &[0, 0]];
            answers("the offset is there", (9, 1), &[billing, ONE, orders, ONE, &[0; 4]], &offset);
            answers("the group is there", (16, 0), &[], &[billing, &string("consumer")]);
            let limit = [&string("retention.bytes")[..], &string("123456789")];
            answers("the limit is there", (32, 0), &[ONE, &[2], orders, &[0xff; 4]], &limit);

            let login = SaslConfig::Plain(Credentials::new("anna".into(), "secret".into()));
            let client = ClientBuilder::new(CLIENTS.map(String::from).into()).sasl_config(login);
            let client = client.build().await.unwrap();
            let topics = client.list_topics().await.unwrap();
            let topics: Vec<_> = topics.iter().map(|it| (&*it.name, it.partitions.len())).collect();
            assert_eq!(topics, [("orders", 2)]);
            let orders = crate::records::leader_of(&client, "orders").await;
            assert_eq!(orders.get_offset(OffsetAt::Earliest).await.unwrap(), 10);
            let fetched = orders.fetch_records(10, 1..1 << 20, 0).await.unwrap().0;
            let fetched: Vec<_> = fetched.into_iter().map(|it| (it.offset, it.record)).collect();
            assert_eq!(fetched, (10..end).map(|offset| (offset, message(offset))).collect::<Vec<_>>());
            let new = (end..end + 10).map(message).collect();
            assert_eq!(orders.produce(new, Compression::NoCompression).await.unwrap()[0], end);
        }
    }
}
