//! What commits cost, and what the server says about a request that it refuses.

use rustix::process::Signal;

use crate::raw::{Raw, string};
use crate::server::{Server, until};

const METADATA: i16 = 3;

#[test]
fn a_thousand_commits_in_a_row_share_their_syncs_and_keep_their_order() {
    let mut server = Server::alone(&[]);
    let mut client = Raw::to(&server);
    client.call(METADATA, 1, &[&[0, 0, 0, 1][..], &string("t")].concat()).unwrap();
    until("a commit succeeds", || (client.commit("t", 0) == 0).then_some(()));
    // So the commits wait in the socket, however slowly this thread sends them.
    server.signal(Signal::STOP);
    (1..=1000).for_each(|offset| client.send_commit("t", offset));
    server.signal(Signal::CONT);
    assert!((1..=1000).all(|_| client.produced("t").0 == 0));
    assert_eq!(client.committed("t"), Some(1000));
    server.terminate();
    let entries = stonelog::Log::open(server.path("data/logs/stonelogd")).unwrap().offsets().end;
    assert!(entries < 100, "the registry has {entries} entries, and each costs a sync");
}

#[test]
fn a_refused_request_is_logged_with_its_api_version_and_client() {
    let server = Server::alone(&[]);
    for (key, version, expected) in [
        (1, 3, r#"api="Fetch" key=1 version=3 client="a\nb" why="the server does not offer"#),
        (76, 1, r#"api="unknown" key=76 version=1 client="a\nb""#),
        (3, 12, r#"api="Metadata" key=3 version=12 client="a\nb" why="it ends early""#),
    ] {
        let mut client = Raw::to(&server);
        client.send_as("a\nb", key, version, &[]);
        assert_eq!(client.receive(), None);
        server.says(expected);
    }
}
