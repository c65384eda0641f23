//! Tests how a node handles invalid network input, and how it works with other Stonelog versions.

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::format::entry::{Batch, Entry};
use crate::format::ids::{LeaderId, LogId, Vote};
use crate::format::messages::health::{Question, Report, Told};
use crate::format::messages::inquiry::{Inquiry, Query, Reached};
use crate::format::messages::pulse::{Mark, Pulse};
use crate::format::messages::wire::{Hello, Proposed, Reply, Request};
use crate::format::operation::Operation;
use crate::format::parts::placement::{Spread, Wish};
use crate::format::parts::senders::Sequence;
use crate::format::payloads::{Payloads, put_record};
use crate::format::state::{Outcome, State};
use crate::net::frame;
use crate::support::runtime::random;
use crate::support::seed::seed;
use crate::tests::cluster::Cluster;

fn operations() -> Vec<Operation> {
    vec![
        Operation::Write { producer: 1, number: 2, confirmed: 1, records: 2 },
        Operation::Register,
        Operation::Commit { consumer: "billing".into(), expected: Some(3), position: 4 },
        Operation::Forget { consumer: "billing".into() },
        Operation::TruncateFront { offset: 5 },
        Operation::Found { size: 3 },
        Operation::Join { member: 1, raft: 6, address: "a:1".into(), level: 1, replaces: None },
        Operation::Leave { raft: 1 },
        Operation::Create { log: "orders".into() },
    ]
}

fn entry() -> Entry {
    let mut batch = Batch::default();
    for operation in operations() {
        let records = vec![b"paid"; operation.records() as usize];
        batch.push(&operation, Payloads::of(&records));
    }
    let log_id = LogId::new(LeaderId { term: 7, node_id: 8 }, 9);
    let mut entry = Entry { log_id, first_offset: 10, payload: openraft::EntryPayload::Blank };
    entry.payload = openraft::EntryPayload::Normal(batch.finish());
    entry
}

/// A compressed entry with the operations of level 3.
fn newer_entry() -> Entry {
    let (mut batch, mut record) = (Batch::default(), Vec::new());
    put_record(&mut record, Some(5), Some(b"key"), Some(&[7; 99]), &[(b"a", None), (b"a", Some(b"b"))]);
    let sequence = Some(Sequence { sender: 1, epoch: 2, first: 3 });
    batch.push(&Operation::Send { sequence, records: 1, latest: Some(5) }, Payloads::of(&[record]));
    let (conditions, changes) = (vec![("a".to_string(), None)], vec![("a".to_string(), Some(vec![9]))]);
    batch.push(&Operation::Put { conditions, changes }, Payloads::default());
    batch.compress = true;
    Entry { first_offset: 2, payload: openraft::EntryPayload::Normal(batch.finish()), ..entry() }
}

/// Bytes that a release has written. Never change them.
const NEWER_ENTRY: &str = "\
    010307000000000000000800000000000000020000000000000001000000020000000c01000000010500000000000000\
    01010000000000000002000000030000000d010000000100000061000100000001000000610101000000098e00000072\
    8a0000000b05000100f105030000006b6579130000000100000061ffffffff09000005002f6207010049600707070707\
    07";
const NEWER_STATE: &str = "\
    030107000000000000000800000000000000090000000000000000000000000000000000000000000000000300000000\
    000000000000000000000000000000000000000000000000000000000000000000000000000000000100000001000000\
    000000000200000001000000030000000100000002000000000000000105000000000000000100000001000000610101\
    00000009";

#[test]
fn stored_entries_and_states_of_level_3_stay_readable() {
    let bytes = |text: &str| Bytes::from(hex::decode(text).unwrap());
    let mut state = State::default();
    state.next_offset = 2;
    state.apply(&newer_entry()).unwrap();
    assert_eq!(hex::encode(state.encode()), NEWER_STATE);
    assert_eq!(State::decode(bytes(NEWER_STATE)).unwrap(), state);
    let stored = Entry::decode(9, bytes(NEWER_ENTRY)).unwrap();
    let [record] = &crate::api::reads::record::records(&stored).unwrap()[..] else { panic!() };
    assert_eq!((record.offset, record.timestamp(), record.key()), (2, Some(5), Some(&b"key"[..])));
    assert_eq!(record.value(), Some(&[7; 99][..]));
    assert_eq!(record.headers().collect::<Vec<_>>(), [(&b"a"[..], None), (b"a", Some(&b"b"[..]))]);
}

/// Members with other versions of Stonelog must be able to read these bytes. If this test fails,
/// you have changed the encoding. Give the new encoding its own version number or tag, and raise
/// `operation::LEVEL`.
#[test]
fn the_encoding_of_entries_does_not_change() {
    assert_eq!(hex::encode(entry().encode()), ENTRY);
    let decoded = Entry::decode(9, entry().encode().into()).unwrap();
    assert_eq!(decoded.encode(), entry().encode());
}

const ENTRY: &str = "0101070000000000000008000000000000000a000000000000000200000009000000\
                     010100000000000000020000000000000001000000000000000200000002030700000062\
                     696c6c696e670103000000000000000400000000000000040700000062696c6c696e6705\
                     0500000000000000060300000007010000000000000006000000000000000300000061\
                     3a31010000000008010000000000000009060000006f7264657273040000000400000070\
                     61696470616964";

#[test]
fn a_node_with_an_older_version_cannot_join_upgraded_members() {
    let join = |member, level| {
        let address = format!("a:{member}");
        Operation::Join { member, raft: member, address, level, replaces: None }
    };
    let mut batch = Batch::default();
    for operation in [join(1, 2), join(2, 3), join(3, 1)] {
        batch.push(&operation, Payloads::default());
    }
    let payload = openraft::EntryPayload::Normal(batch.finish());
    let mut state = State::default();
    let outcomes = state.apply(&Entry { first_offset: 0, payload, ..entry() }).unwrap();
    assert_eq!(outcomes[..2], [Outcome::Done, Outcome::Done]);
    assert!(matches!(&outcomes[2], Outcome::Refused(why) if why.contains("too old")), "{outcomes:?}");
    assert_eq!(state.catalogue.level(), Some(2), "the cluster writes what the oldest member can read");
}

/// Changes or removes some bytes of valid messages, and decodes the result.
#[test]
fn decoders_do_not_panic_on_corrupt_input() {
    seed(1);
    let mut state = State::with_producer(1);
    let first = Entry { first_offset: 0, ..entry() };
    state.apply(&first).unwrap();
    state.apply(&newer_entry()).unwrap();
    let log = || "orders".to_string();
    let proposal = Proposed { records: Payloads::of(&[b"a"; 2]), ..Proposed::alone(operations()[0].clone()) };
    let request = openraft::raft::AppendEntriesRequest {
        vote: crate::format::ids::Vote::new(1, 2),
        prev_log_id: Some(LogId::new(LeaderId { term: 7, node_id: 8 }, 8)),
        entries: vec![entry()],
        leader_commit: None,
    };
    let inquiry = Inquiry::Read { seen: Reached::default(), query: Query::Consumer(log()) };
    let place = Spread::Place { key: log(), version: 1, wish: Wish { nodes: vec![1, 2], ..Wish::default() } };
    let valid = [
        entry().encode(),
        newer_entry().encode(),
        state.encode(),
        crate::tests::large::large_state().encode(),
        Request::Propose { log: log(), proposal }.encode(),
        Request::Append { log: log(), request }.encode(),
        Request::ReadIndex { log: log() }.encode(),
        Reply::Failed("why".into()).encode(),
        Reply::ReadIndex(7).encode(),
        Request::Inquire { log: log(), inquiry }.encode(),
        Request::Propose { log: log(), proposal: Proposed::alone(place.into()) }.encode(),
        Request::Ask {
            log: log(),
            question: Question::Entries { start: 1, end: 2, anchor: entry().log_id, committed: 1 },
        }
        .encode(),
        Request::Ping { since: Mark::default() }.encode(),
        Request::InSync { logs: vec![log()] }.encode(),
        Reply::InSync(vec![vec![1, 2], Vec::new()]).encode(),
        Request::Park {
            log: "orders".into(),
            at: (Vote::new_committed(1, 2), Some(3)),
            mark: Mark::default(),
        }
        .encode(),
        Reply::Pulse(Pulse { changed: vec!["orders".into()], ..Pulse::default() }).encode(),
        Reply::Told(Told::Entries(vec![entry()])).encode(),
        Reply::Told(Told::Report(Box::new(Report { voters: vec![[1, 2].into()], ..Report::default() })))
            .encode(),
    ];
    for round in 0..40_000 {
        let mut bytes = valid[round % valid.len()].clone();
        for _ in 0..random() % 4 {
            let place = random() as usize % bytes.len();
            bytes[place] = random() as u8;
        }
        if random().is_multiple_of(4) {
            bytes.truncate(random() as usize % bytes.len());
        }
        let bytes = Bytes::from(bytes);
        if let Ok(entry) = Entry::decode(9, bytes.clone()) {
            let _ = crate::api::reads::record::records(&entry);
            let _ = State::default().apply(&entry);
        }
        let _ = State::decode(bytes.clone());
        let _ = Request::decode(bytes.clone());
        let _ = Reply::decode(bytes.clone());
        let _ = crate::files::ledger::Book::decode(bytes.clone());
        let _ = Hello::decode(bytes);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_closes_connections_that_send_garbage_and_goes_on() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    let mut greeting = Vec::new();
    let hello = Hello { raft: 1, run: 1, ..node.host.shared.peers.identity.hello() };
    frame::write(&mut greeting, 0, &hello.encode()).await.unwrap();
    let too_long = [u32::MAX.to_le_bytes().as_slice(), &[0; 8]].concat();
    let mut garbage = Vec::new();
    frame::write(&mut garbage, 1, &[0xff; 1000]).await.unwrap();
    let attacks = [
        b"GET / HTTP/1.1\r\nHost: example\r\n\r\n".to_vec(),
        too_long.clone(),
        [greeting.clone(), too_long].concat(),
        [greeting, garbage].concat(),
    ];
    for attack in attacks {
        let mut socket = TcpStream::connect(node.address()).await.unwrap();
        socket.write_all(&attack).await.unwrap();
        // The node may send its own `Hello` before it closes the connection.
        let mut answer = Vec::new();
        let _ = socket.read_to_end(&mut answer).await;
    }
    orders.append(b"paid 42").await.unwrap();
}
