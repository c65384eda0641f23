//! One server with 24 busy partitions, and its files as a power cut leaves them.
//!
//! The server is killed. Then each store loses the last writes, which only the journal had made durable.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use nodekit::Signal;

use super::reading::{Write, is_summed_up, unsynced};
use super::{PARTITIONS, Records, ask};
use crate::operator::{data, files};
use crate::raw::{Raw, batch, sized, string};
use crate::server::{Server, until};

/// Each partition has at least this many records only in the journal. They fill more than one of its stores.
const UNSYNCED: usize = 12;

pub static POWER_CUT: LazyLock<PowerCut> = LazyLock::new(PowerCut::new);

/// The flags, and the bytes of a record. Smaller segments scale the limits of the journal down.
fn scale() -> (&'static [&'static str], usize) {
    match std::env::var("STONELOG_FULL").as_deref() {
        Ok("1") => (&[], 31_000),
        _ => (&["--segment-bytes", "131072"], 300),
    }
}

pub fn value(partition: usize, offset: i64) -> String {
    let start = format!("<{partition} {offset}>");
    start.clone() + &".".repeat(scale().1 - start.len())
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    let mut zigzag = bytes.len() << 1;
    let mut length = Vec::new();
    while zigzag >= 0x80 {
        length.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    [&length, &[zigzag as u8][..], bytes].concat()
}

/// Appends the value for `offset` to each partition. Returns the offsets that they got.
pub fn produce(server: &Server, offset: i64) -> Vec<i64> {
    let topic = [&[0, 0, 0, 1][..], &string("orders"), &(PARTITIONS as i32).to_be_bytes()].concat();
    let mut request = [&[0xff; 4][..], &60_000_i32.to_be_bytes(), &topic].concat();
    for partition in 0..PARTITIONS {
        let record = [&[0, 0, 0, 1][..], &with_length(value(partition, offset).as_bytes()), &[0]].concat();
        request.extend((partition as i32).to_be_bytes());
        request.extend(sized(&batch(0, 1, (-1, -1), &with_length(&record))));
    }
    let answer = Raw::to(server).call(0, 3, &request).unwrap();
    let offset_in = |outcome: &[u8; 22]| {
        assert_eq!(outcome[4..6], [0, 0], "partition {}", outcome[3]);
        i64::from_be_bytes(*outcome[6..].first_chunk().unwrap())
    };
    answer[topic.len()..].as_chunks().0.iter().map(offset_in).collect()
}

/// The last writes of a partition to its last store, each with the offset of its record. Newest first.
fn tail_of(writes: &[Write], partition: usize, end: i64) -> Vec<(i64, &Write)> {
    let log = format!("orders-{partition}");
    let own: Vec<&Write> = writes.iter().rev().filter(|write| write.log == log).collect();
    let continues = |(offset, write): &(i64, &Write)| {
        write.store == own[0].store && position(&write.bytes, value(partition, *offset).as_bytes()).is_some()
    };
    (0..end).rev().zip(own.iter().copied()).take_while(continues).collect()
}

pub fn position(all: &[u8], bytes: &[u8]) -> Option<usize> {
    all.windows(bytes.len()).position(|window| window == bytes)
}

/// A frozen server whose partitions need the journal, and their end. The group `g` has committed that end.
pub fn busy() -> (Server, i64) {
    let mut server = Server::new(1, scale().0);
    server.start();
    server.wait();
    ask(
        &server,
        &format!("topic create orders --partitions {PARTITIONS} retention.ms=-1 retention.bytes=987654321"),
    );
    ask(&server, "topic create table cleanup.policy=compact");
    super::wait_for_leaders(&server, &Records::new());
    let needs_journal = |end| {
        let writes = unsynced(&data(&server));
        (0..PARTITIONS).all(|partition| tail_of(&writes, partition, end).len() >= UNSYNCED)
    };
    for end in 1..2000 {
        assert_eq!(produce(&server, end - 1), [end - 1; PARTITIONS]);
        until("the commit succeeds", || (Raw::to(&server).commit("orders", end) == 0).then_some(()));
        if !needs_journal(end) {
            continue;
        }
        until("the journal has a summary", || is_summed_up(&data(&server)).then_some(()));
        server.signal(Signal::STOP);
        // A checkpoint may have come meanwhile.
        if needs_journal(end) {
            return (server, end);
        }
        server.signal(Signal::CONT);
    }
    panic!("the journal never had enough records");
}

pub struct PowerCut {
    /// By their paths within the data directory.
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Each partition has acknowledged the records below this offset.
    pub end: i64,
    /// The records that only the journal has, each with the bytes of its commit.
    pub unsynced: BTreeMap<(usize, i64), Vec<u8>>,
}

impl PowerCut {
    fn new() -> PowerCut {
        let (mut server, end) = busy();
        server.kill();
        let data = data(&server);
        let within = |(path, bytes): (PathBuf, _)| (path.strip_prefix(&data).unwrap().to_path_buf(), bytes);
        let files = files(&data).into_iter().map(within).collect();
        let mut cut = PowerCut { files, end, unsynced: BTreeMap::new() };
        let writes = unsynced(&data);
        for partition in 0..PARTITIONS {
            for (offset, write) in tail_of(&writes, partition, end) {
                let store = format!("logs/{}/{:016x}.store", write.log, write.store);
                cut.files.get_mut(Path::new(&store)).unwrap()[write.position..].fill(0);
                cut.unsynced.insert((partition, offset), write.bytes.clone());
            }
        }
        cut
    }

    /// A stopped server with these files.
    pub fn server(&self) -> Server {
        let server = Server::new(1, scale().0);
        for (path, bytes) in &self.files {
            let path = data(&server).join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        }
        server
    }

    /// The first store of the journal that has these bytes, and their position.
    pub fn place_of(&self, bytes: &[u8]) -> (&Path, usize) {
        let mut journal = self.files.iter().filter(|(path, _)| path.starts_with("journal"));
        journal.find_map(|(path, all)| Some((path.as_path(), position(all, bytes)?))).unwrap()
    }

    pub fn length_of(&self, file: &Path) -> usize {
        self.files[file].len()
    }

    /// The records whose only copy reaches into this block of the journal.
    pub fn records_in(&self, store: &Path, block: Range<usize>) -> Records {
        /// Before a commit come the headers of a frame and of a write. A time may follow it.
        const AROUND: (usize, usize) = (16 + 33, 8);
        let all = &self.files[store];
        let is_hit = |commit: &[u8]| {
            let start = (block.start + 1).saturating_sub(commit.len() + AROUND.1);
            let end = all.len().min(block.end - 1 + commit.len() + AROUND.0);
            position(&all[start..end], commit).is_some()
        };
        self.unsynced.iter().filter(|(_, commit)| is_hit(commit)).map(|(record, _)| *record).collect()
    }
}
