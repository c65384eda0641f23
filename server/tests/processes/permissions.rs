//! Stored ACLs apply whatever flags a node starts with.

use std::process::Output;

use crate::monitoring::first_record;
use crate::server::{Server, stonelogd, until};
use crate::strangers::set_password;

/// "anna:sesame"
const LOGIN: &str = "Authorization: Basic YW5uYTpzZXNhbWU=\r\n";

fn as_anna(server: &Server, line: &str) -> Output {
    let mut command = stonelogd();
    command.args(line.split(' ')).args(["--server", &server.address, "--user", "anna"]);
    command.env("STONELOGD_PASSWORD", "sesame").output().unwrap()
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The node has the topic `orders`, and a rule that shows anna only `open`. Its last flag is `--users`.
fn stopped_with_a_rule() -> Server {
    let mut server = Server::alone(&[]);
    first_record(std::slice::from_ref(&server));
    server.terminate();
    set_password(&server, "sesame");
    server.flags.extend(["--users=users", "--admins=anna"].map(String::from));
    server.start();
    server.wait();
    for line in ["topic create open", "acl grant anna --operation describe --topic open"] {
        stdout(as_anna(&server, line));
    }
    server.kill();
    server.flags.pop();
    server
}

#[test]
fn the_rules_apply_after_a_restart_without_admins_or_without_users() {
    let server = &mut stopped_with_a_rule();
    server.start();
    server.says("they limit every user. Set --admins");
    let listed = stdout(as_anna(server, "topic list"));
    assert!(listed.contains("open") && !listed.contains("orders"), "{listed}");
    let consumed = as_anna(server, "consume orders");
    assert!(!consumed.status.success() && consumed.stdout.is_empty(), "{consumed:?}");
    assert!(server.http("GET /status", LOGIN).unwrap().starts_with("HTTP/1.1 403"));

    server.terminate();
    server.flags.pop();
    server.start();
    server.wait();
    let listed = stdout(server.command(&["topic", "list"]));
    assert!(!listed.contains("open") && !listed.contains("orders"), "{listed}");
    assert_eq!(server.code("/status"), Some(403));
}

#[test]
fn a_node_without_admins_shows_no_topic_before_it_has_learnt_whether_there_are_rules() {
    let mut servers = Server::cluster(2, &[]);
    first_record(&servers);
    for server in &mut servers {
        server.kill();
        set_password(server, "sesame");
        server.flags.push("--users=users".to_string());
    }
    let status_with = |server: &Server, words: &str| {
        until(words, || server.http("GET /status", LOGIN).filter(|it| it.contains(words)))
    };
    servers[0].start();
    let status = status_with(&servers[0], "NO MAJORITY");
    assert!(status.contains("Start node 2") && !status.contains("orders"), "{status}");
    let page = servers[0].http("GET /page/overview", LOGIN).unwrap();
    assert!(!page.contains("orders"), "{page}");

    servers[1].start();
    until("it shows the topic", || {
        servers[0].http("GET /page/overview", LOGIN).filter(|it| it.contains("orders"))
    });
}
