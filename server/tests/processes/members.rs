//! Nodes that join, leave and stop, and a network that changes their messages.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rskafka::client::partition::Compression;
use rskafka::record::Record;
use rustix::process::Signal;

use crate::monitoring::{first_record, until_whole};
use crate::ports::addresses;
use crate::raw::Raw;
use crate::records::{connect, create, record};
use crate::server::{Server, until};

const NOT_LEADER: i16 = 6;

fn joining(id: usize, member: &Server, more: &[&str]) -> Server {
    Server::new(id, &[&["--peers", &member.peer], more].concat())
}

#[test]
fn once_nobody_is_joining_the_first_node_can_die() {
    let mut servers = Server::cluster(1, &["--partitions", "4"]);
    first_record(&servers);
    servers.extend([2, 3].map(|id| joining(id, &servers[0], &[])));
    servers[1..].iter_mut().for_each(Server::start);
    until_whole(&servers);
    servers[0].kill();
    servers[1].says("node 1 does not answer");
    servers[1..].iter().for_each(|server| server.answers("/health?strict", 200));
}

#[test]
fn the_removal_of_the_founder_succeeds_through_itself_and_through_another_node() {
    for through in [0, 1] {
        let servers = Server::cluster(3, &["--partitions", "3"]);
        first_record(&servers);
        until_whole(&servers);
        let output = servers[through].command(&["remove", "1"]);
        assert!(output.status.success(), "{output:?}");
        until_whole(&servers[1..]);
    }
}

#[test]
fn a_stopping_leader_sends_its_clients_away_before_it_hangs_up() {
    let mut servers = Server::cluster(3, &[]);
    // The client has only a moment to ask. On a busy machine, it may need another chance.
    until("a client hears that the node no longer leads", || {
        until_whole(&servers);
        let leader = first_record(&servers);
        let (mut raw, server) = (Raw::to(&servers[leader]), &mut servers[leader]);
        (raw.produce("orders", 0).0 == 0).then_some(())?;
        server.signal(Signal::TERM);
        let mut codes = std::iter::from_fn(|| raw.try_produce("orders", 0));
        let has_heard = codes.any(|(code, _)| code == NOT_LEADER);
        assert!(until("the server ends", || server.outcome()));
        server.start();
        has_heard.then_some(())
    });
}

/// Copies bytes. While `is_armed`, it flips one bit in a run of the letter A.
fn carry(mut from: TcpStream, mut to: TcpStream, is_armed: &AtomicBool) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let run = buffer[..count].windows(16).position(|bytes| bytes == [b'A'; 16]);
        if let Some(at) = run.filter(|_| is_armed.load(Ordering::Relaxed)) {
            buffer[at + 8] ^= 1;
        }
        if to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

#[tokio::test]
async fn a_bit_that_flips_between_two_nodes_is_never_stored() {
    let mut servers = Server::cluster(1, &[]);
    let sent = Record { value: Some(vec![b'A'; 200]), ..record(1) };
    create(&connect(&servers).await, "orders")
        .await
        .produce(vec![sent], Compression::NoCompression)
        .await
        .unwrap();

    let (detour, is_armed) = (addresses(1).remove(0), Arc::new(AtomicBool::new(true)));
    servers.push(joining(2, &servers[0], &["--peer-advertise", &detour]));
    let (listener, target, armed) =
        (TcpListener::bind(&detour).unwrap(), servers[1].peer.clone(), is_armed.clone());
    std::thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let Ok(far) = TcpStream::connect(&target) else { continue };
            for (from, to) in [(&near, &far), (&far, &near)] {
                let (from, to, armed) = (from.try_clone().unwrap(), to.try_clone().unwrap(), armed.clone());
                std::thread::spawn(move || carry(from, to, &armed));
            }
        }
    });
    servers[1].start();
    let stored = until("the second node has the record", || {
        // The leader sends the entry again and again, so each copy must change until one is noticed.
        is_armed.store(servers[1].lines_with("checksum mismatch").is_empty(), Ordering::Relaxed);
        let files = std::fs::read_dir(servers[1].path("data/logs/orders-0")).ok()?;
        let bytes: Vec<u8> =
            files.flatten().flat_map(|it| std::fs::read(it.path()).unwrap_or_default()).collect();
        bytes.split(|byte| *byte != b'A').map(<[u8]>::len).max().filter(|longest| *longest > 100)
    });
    assert!(stored >= 200, "the record has changed");
    servers[1].says("checksum mismatch");
}
