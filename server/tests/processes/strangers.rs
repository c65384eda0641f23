//! With `--users` or `--client-ca`, the port for peers needs a credential too.

use std::io::Write;
use std::process::Stdio;

use crate::raw::{Raw, on_any, sized, string};
use crate::server::{Server, stonelogd, until};

const USERS: [&str; 2] = ["--users", "users"];
const CLOSED: &str = "closed to strangers";

/// Each call makes a new salt. So two files never have a line in common, unless one is a copy.
pub fn set_password(server: &Server, password: &str) {
    let mut command = stonelogd();
    command.args(["add-user", "anna"]).args(USERS).current_dir(&server.home).stdin(Stdio::piped());
    let mut adding = command.spawn().unwrap();
    adding.stdin.take().unwrap().write_all(password.as_bytes()).unwrap();
    assert!(adding.wait().unwrap().success());
}

fn logs_in(raw: &mut Raw, password: &str) -> bool {
    let login = sized(format!("\0anna\0{password}").as_bytes());
    raw.call(17, 1, &string("PLAIN"))
        .and_then(|_| raw.call(36, 0, &login))
        .is_some_and(|answer| answer[1] == 0)
}

/// Writes record number `sequence` of the topic `orders`.
fn produce(servers: &[Server], password: &str, sequence: i32) {
    let (_, offset) = on_any(servers, |raw| {
        logs_in(raw, password).then_some(())?;
        raw.call(3, 0, &[&[0, 0, 0, 1][..], &string("orders")].concat())?;
        Some(raw.produce("orders", sequence)).filter(|(code, _)| *code == 0).map(|(_, offset)| offset)
    });
    assert_eq!(offset, i64::from(sequence));
}

/// Starts a node that has no line of the cluster's users, and expects it to get nothing.
pub fn assert_refused(mut stranger: Server, member: &Server) {
    stranger.flags.extend(["--peers".to_string(), member.peer.clone()]);
    stranger.start();
    let has_joined = |it: &Server| !it.lines_with("cluster joined").is_empty();
    let outcome = until("the stranger ends", || stranger.outcome().or(has_joined(&stranger).then_some(true)));
    assert!(!outcome, "the stranger has joined");
    stranger.says("a copy of their --users file");
    assert_eq!(std::fs::read_dir(stranger.path("data/logs")).unwrap().count(), 0);
}

fn alone_with_users(more: &[&str]) -> Server {
    let mut server = Server::new(1, &[&USERS, more].concat());
    set_password(&server, "sesame");
    server.start();
    server.wait();
    server
}

#[test]
fn only_a_node_with_a_copy_of_the_users_joins() {
    for more in [&[][..], &["--insecure"]] {
        let mut servers = vec![alone_with_users(more)];
        produce(&servers, "sesame", 0);
        assert_refused(Server::new(2, more), &servers[0]);
        let other = Server::new(2, &USERS);
        set_password(&other, "another");
        assert_refused(other, &servers[0]);

        let mut second = Server::new(2, &["--users", "users", "--peers", &servers[0].peer]);
        std::fs::copy(servers[0].path("users"), second.path("users")).unwrap();
        second.start();
        second.says(CLOSED);
        second.answers("/health?strict", 200);
        assert_refused(Server::new(3, &[]), &second);
        servers.push(second);
        produce(&servers, "sesame", 1);
    }
}

#[test]
fn the_ports_close_when_all_members_have_users_although_their_files_differ() {
    let mut servers = Server::cluster(3, &[]);
    servers.iter().for_each(|server| set_password(server, "sesame"));
    for index in 0..servers.len() {
        servers[index].terminate();
        servers[index].flags.extend(USERS.map(String::from));
        servers[index].start();
        servers[index].answers("/health?strict", 200);
        if index == 0 {
            assert!(servers[0].says("stays open to strangers").contains("members="));
        }
    }
    servers.iter().for_each(|server| drop(server.says(CLOSED)));
    produce(&servers, "sesame", 0);

    // A node that restarts alone hears from nobody that all members have users.
    servers.iter_mut().for_each(Server::kill);
    servers.iter().for_each(|server| set_password(server, "new"));
    servers[0].start();
    servers[0].answers("/health", 503);
    assert_refused(Server::new(4, &[]), &servers[0]);
    servers[1..].iter_mut().for_each(Server::start);
    servers.iter().for_each(|server| server.answers("/health?strict", 200));
    produce(&servers, "new", 1);
}

#[test]
fn members_find_each_other_after_one_has_lost_its_keys_or_dropped_its_users() {
    let mut servers = Server::planned(2, &USERS);
    set_password(&servers[0], "sesame");
    std::fs::copy(servers[0].path("users"), servers[1].path("users")).unwrap();
    servers.iter_mut().for_each(Server::start);
    servers.iter().for_each(|server| drop(server.says(CLOSED)));
    produce(&servers, "sesame", 0);
    servers[1].kill();
    for name in ["data/keys/keys", "data/keys/keys.copy"] {
        std::fs::write(servers[1].path(name), "damaged").unwrap();
    }
    servers[1].start();
    servers[1].says("has lost its keys");
    servers[1].wait();
    assert_refused(Server::new(3, &[]), &servers[1]);
    produce(&servers, "sesame", 1);
    servers[1].terminate();
    servers[1].flags.drain(..USERS.len());
    servers[1].start();
    servers[1].answers("/health?strict", 200);
}

#[test]
fn a_client_port_in_the_peers_of_a_node_with_users_costs_each_node_one_line() {
    let first = alone_with_users(&[]);
    let mut second = Server::new(2, &["--users", "users", "--peers", &first.address]);
    std::fs::copy(first.path("users"), second.path("users")).unwrap();
    second.start();
    second.says("waits for the other nodes");
    for (server, words) in [(&first, "this port in its --peers"), (&second, "a port for clients")] {
        let warnings = server.warnings();
        assert!(matches!(&warnings[..], [line] if line.contains(words)), "{warnings:?}");
    }
    assert_eq!(first.lines_with("not let in"), [""; 0]);
}

#[test]
fn a_typo_in_the_users_keeps_the_last_good_ones_and_warns_once() {
    let server = alone_with_users(&[]);
    let good = std::fs::read_to_string(server.path("users")).unwrap();
    let replace = |text: &str| {
        std::fs::write(server.path("new"), text).unwrap();
        std::fs::rename(server.path("new"), server.path("users")).unwrap();
    };
    let are_in = || ["sesame", "other"].map(|password| logs_in(&mut Raw::to(&server), password));
    replace(&format!("{good}typo\n"));
    assert_eq!([are_in(), are_in(), are_in()], [[true, false]; 3]);
    let warnings = server.warnings();
    assert!(matches!(&warnings[..], [line] if line.contains("line 3 of users")), "{warnings:?}");
    replace(&good);
    set_password(&server, "other");
    assert_eq!(are_in(), [false, true]);
}
