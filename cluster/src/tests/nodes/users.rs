//! Without a credential, a node talks only to its own user. Root can give a socket to another user.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::fd::AsFd;

use tokio::net::TcpSocket;
use tokio::runtime::Builder;

use crate::Config;
use crate::format::messages::wire::Hello;
use crate::net::link::Link;
use crate::tests::cluster::{Cluster, start};

const OTHER_USER: u32 = 4321;

/// Returns `false` if this process may not do that.
fn give_away(socket: impl AsFd) -> bool {
    std::os::unix::fs::fchown(socket, Some(OTHER_USER), None).is_ok()
}

#[tokio::test]
async fn a_node_answers_another_user_only_if_it_is_insecure() {
    for is_insecure in [false, true] {
        let cluster = Cluster::new(1);
        let node = start(if is_insecure { cluster.config(1).insecure() } else { cluster.config(1) }).await;
        let socket = TcpSocket::new_v4().unwrap();
        if !give_away(&socket) {
            return;
        }
        let stream = socket.connect(node.address().parse().unwrap()).await.unwrap();
        let own = node.host.shared.peers.identity.hello();
        let hello = Hello { cluster: None, member: 2, raft: 2, run: 2, ..own };
        assert_eq!(Link::greet(Box::new(stream), &hello).await.is_ok(), is_insecure);
    }
}

#[test]
fn a_node_does_not_connect_to_another_user() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    // The check needs the only thread that may block, so it cannot come between the two calls.
    let runtime = Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
    let accepting = runtime.spawn_blocking(move || {
        let (accepted, _) = listener.accept().unwrap();
        (give_away(&accepted), accepted)
    });
    let dialled = runtime.block_on(Config::new("unused").transport().connect(&address));
    let (is_given_away, _accepted) = runtime.block_on(accepting).unwrap();
    assert_eq!(dialled.err().map(|error| error.kind()), is_given_away.then_some(ErrorKind::InvalidData));
}
