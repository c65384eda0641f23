//! Certificates that are renewed, expired or unfit. All in `certificates/` have the same key.

use rustix::process::Signal;

use crate::server::{Server, until};
use crate::strangers::assert_refused;

const TLS: [&str; 6] = ["--tls-cert", "node.pem", "--tls-key", "key.pem", "--peer-ca", "authority.pem"];

fn stored(name: &str) -> String {
    format!("{}/tests/processes/certificates/{name}.pem", env!("CARGO_MANIFEST_DIR"))
}

fn install(server: &Server, certificate: &str, authority: &str) {
    for (from, to) in [(certificate, "node.pem"), ("node.key", "key.pem"), (authority, "authority.pem")] {
        std::fs::copy(stored(from), server.path(to)).unwrap();
    }
}

fn start(id: usize, certificate: &str, authority: &str, more: &[&str]) -> Server {
    let mut server = Server::new(id, &[&TLS, more].concat());
    install(&server, certificate, authority);
    server.start();
    server
}

fn is_trusted_by(server: &Server, authority: &str) -> bool {
    server.command(&["status", "--ca", &stored(authority)]).status.success()
}

#[test]
fn renewed_certificates_serve_clients_and_peers_without_a_restart() {
    let mut first = start(1, "first", "first-authority", &[]);
    first.says("is ready");
    first.signal(Signal::HUP);
    first.says("loaded again");
    assert_eq!((first.outcome(), first.warnings()), (None, vec![]));

    std::fs::write(first.path("node.pem"), "half a file").unwrap();
    assert!(first.says("the old ones stay").contains("node.pem has no certificate"));
    until("the old certificate works", || is_trusted_by(&first, "first-authority").then_some(()));
    assert!(!is_trusted_by(&first, "second-authority"));
    assert_eq!(first.warnings().len(), 1);

    install(&first, "second", "second-authority");
    until("clients get the new certificate", || is_trusted_by(&first, "second-authority").then_some(()));
    start(2, "second", "second-authority", &["--peers", &first.peer]).says("is ready");
}

#[test]
fn one_line_names_the_fault_of_a_certificate() {
    let cases = [
        ("expired", "certificate expired"),
        ("other-name", "not valid for name \\\"127.0.0.1\\\""),
        ("only-server", "client authentication"),
        ("second", "UnknownIssuer"),
    ];
    let servers = cases.map(|(certificate, _)| start(1, certificate, "first-authority", &[]));
    for (server, (_, words)) in servers.iter().zip(cases) {
        let line = server.says("expired or unfit");
        assert!(line.contains("node.pem") && line.contains(words), "{line}");
    }
    let second = start(2, "first", "first-authority", &["--peers", &servers[0].peer]);
    second.says("waits for the other nodes");
    let warnings = second.warnings();
    let is_right = |line: &String| line.contains(&servers[0].peer) && line.contains("certificate expired");
    assert!(matches!(&warnings[..], [line] if is_right(line)), "{warnings:?}");
}

fn with_client_ca(mut server: Server) -> Server {
    server
        .flags
        .extend([&TLS[..4], &["--client-ca", "authority.pem"]].concat().into_iter().map(String::from));
    install(&server, "first", "first-authority");
    server.start();
    server
}

#[test]
fn no_stranger_joins_nodes_that_have_only_a_client_ca() {
    for count in [1, 2] {
        let servers = Vec::from_iter(Server::planned(count, &[]).into_iter().map(with_client_ca));
        servers.iter().for_each(|server| drop(server.says("is ready")));
        servers.iter().for_each(|server| drop(server.says("closed to strangers")));
        assert_refused(Server::new(3, &[]), &servers[0]);
    }
}
