//! Tests how a node treats peers of other releases, which the tests imitate on loopback.

use std::io::ErrorKind;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::Node;
use crate::format::messages::health::{Generation, Remembered};
use crate::format::messages::pulse::{Mark, Pulse};
use crate::format::messages::refusal::Refusal;
use crate::format::messages::wire::{Hello, PROTOCOL, Reply, Request};
use crate::net::frame::{self, Framing, MAX_HELLO_BYTES};
use crate::tests::cluster::{Cluster, start};

/// Protocol 8, as the previous release speaks it.
const GREETING: &str = "\
    53544f4e45434c5508000000010700000000000000000000000000000001000000000000000200000000000000030000\
    0000000000040000000000000003000000613a3103000000776879010500000000000000060000000000000007000000\
    00000000080000000000000009000000000000000a000000a71ed044";
const PULSE: &str =
    "0b01000000000000000200000000000000010000000100000061010300000000000000010400000000000000";

#[test]
fn the_greeting_and_the_pulse_keep_their_bytes() {
    let remembered = Remembered { raft: 5, starts: 6, run: 7, generation: Generation { run: 8, counter: 9 } };
    let hello = Hello {
        protocol: PROTOCOL,
        cluster: Some(7),
        member: 1,
        raft: 2,
        starts: 3,
        run: 4,
        address: "a:1".into(),
        refusal: Some(Refusal::Other("why".into())),
        remembered: Some(remembered),
        level: 10,
    };
    assert_eq!(hex::encode(hello.encode()), GREETING);
    assert_eq!(Hello::decode(hello.encode().into()), Ok(hello));
    let mark = Mark { run: 1, changes: 2 };
    let pulse = Pulse { mark, changed: vec!["a".into()], leading: Some(3), is_full: true, millis: 4 };
    assert_eq!(hex::encode(Reply::Pulse(pulse).encode()), PULSE);
}

/// The greeting of a member 2 in the cluster of `node`.
fn of_member(node: &Node, protocol: u32) -> Hello {
    Hello { protocol, member: 2, raft: 2, run: 2, ..node.host.shared.peers.identity.hello() }
}

/// The same, as the releases with an older protocol have encoded it.
fn old_greeting(node: &Node, protocol: u32) -> Vec<u8> {
    let mut bytes = of_member(node, protocol).encode();
    // Protocol 2 has added a flag, protocol 3 the checksum, and protocol 6 the level before that.
    let dropped = match protocol {
        1 => 9,
        2..=5 => 8,
        _ => 4,
    };
    bytes.truncate(bytes.len() - dropped);
    if protocol >= 3 {
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    }
    bytes
}

async fn send_greeting(socket: &mut TcpStream, greeting: &[u8]) {
    frame::write(socket, 0, greeting).await.unwrap();
    socket.flush().await.unwrap();
}

async fn receive_greeting(socket: &mut TcpStream) -> Hello {
    let (_, bytes) = frame::read(socket, MAX_HELLO_BYTES).await.unwrap().unwrap();
    Hello::decode(bytes).unwrap()
}

#[track_caller]
fn names_the_upgrade(why: &str) {
    for words in ["node 2 runs a release before 0.1.5", "Upgrade that node", "all nodes to 0.1.9"] {
        assert!(why.contains(words), "{why}");
    }
}

/// A node with secrets is alone, so its gate is closed. The upgrade is still the first step for its peer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_peer_that_dials_is_told_to_upgrade() {
    for has_secrets in [false, true] {
        let cluster = Cluster::new(1);
        let config = cluster.config(1);
        let node = start(if has_secrets { config.peer_secrets(|| vec![vec![7; 32]]) } else { config }).await;
        for protocol in 1..PROTOCOL {
            let mut socket = TcpStream::connect(node.address()).await.unwrap();
            send_greeting(&mut socket, &old_greeting(&node, protocol)).await;
            let answer = receive_greeting(&mut socket).await;
            names_the_upgrade(&answer.refusal.expect("the peer was let in").to_string());
            assert_eq!(socket.read(&mut [0]).await.unwrap(), 0, "the connection must end");
        }
        assert!(node.status().peers.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dialling_an_older_peer_fails_and_names_the_upgrade() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for protocol in 1..PROTOCOL {
        let old_peer = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            receive_greeting(&mut socket).await;
            send_greeting(&mut socket, &old_greeting(&node, protocol)).await;
        };
        let (dialled, ()) = tokio::join!(node.host.shared.peers.links.dial(&address), old_peer);
        let error = dialled.unwrap_err();
        names_the_upgrade(&error.to_string());
        // `PermissionDenied` would end the start of this node, although only its peer has to change.
        assert_eq!(error.kind(), ErrorKind::InvalidData);
    }
    assert!(node.status().peers.is_empty());
}

async fn call(socket: &mut TcpStream, request: &[u8]) -> Reply {
    frame::write_framed(socket, Framing::Checked, 1, &[request]).await.unwrap();
    socket.flush().await.unwrap();
    let read = frame::read_watched(socket, Framing::Checked, 1 << 10, |_, _| {});
    let (_, reply) = read.await.unwrap().unwrap();
    Reply::decode(reply).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_request_of_a_newer_peer_leaves_the_connection_open() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let mut socket = TcpStream::connect(node.address()).await.unwrap();
    send_greeting(&mut socket, &of_member(&node, PROTOCOL + 1).encode()).await;
    assert_eq!(receive_greeting(&mut socket).await.refusal, None);
    let known = Request::ReadIndex { log: "_catalogue".to_string() }.encode();
    let unknown = [&[200], &known[1..]].concat();
    assert!(matches!(call(&mut socket, &unknown).await, Reply::Failed(why) if why.contains("unknown")));
    assert!(matches!(call(&mut socket, &known).await, Reply::ReadIndex(_)));
}
