//! What `/health`, `status`, the metrics and the log say on a bad day.

use rustix::process::Signal;

use crate::raw::{on_any, string};
use crate::server::{Server, until};

/// Creates the topic `orders`, and writes one record. Returns the index of the partition's leader.
pub fn first_record(servers: &[Server]) -> usize {
    let (leader, ()) = on_any(servers, |raw| {
        raw.call(3, 0, &[&[0, 0, 0, 1][..], &string("orders")].concat())?;
        (raw.produce("orders", 0).0 == 0).then_some(())
    });
    leader
}

/// Whether `status` succeeds, and what it prints.
pub fn status(server: &Server, more: &[&str]) -> (bool, String) {
    let output = server.command(&[&["status"], more].concat());
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

fn status_with(server: &Server, words: &str) -> String {
    until(&format!("status says {words:?}"), || Some(status(server, &[]).1).filter(|it| it.contains(words)))
}

/// Waits until all nodes are healthy, and vote in all logs.
pub fn until_whole(servers: &[Server]) {
    until("the cluster is whole", || {
        let (is_good, text) = status(&servers[0], &["--strict"]);
        (is_good && text.matches(": clients").count() == servers.len() && !text.contains("joining"))
            .then_some(())
    });
}

#[test]
fn a_node_with_a_client_port_in_its_peers_says_so_once_and_answers_health() {
    let mut first = Server::alone(&[]);
    let mut second = Server::new(2, &["--peers", &first.address]);
    second.start();
    second.answers("/health", 503);
    second.says("waits for the other nodes");
    let warnings = second.warnings();
    let is_right = |line: &String| line.contains(&first.address) && line.contains("a port for clients");
    assert!(matches!(&warnings[..], [line] if is_right(line)), "{warnings:?}");
    assert_eq!(first.warnings(), [""; 0]);
    first.signal(Signal::HUP);
    first.terminate();
    second.terminate();
}

#[test]
fn one_line_names_a_dead_node_and_a_healthy_cluster_has_no_warning() {
    let mut servers = Server::cluster(3, &["--partitions", "4"]);
    first_record(&servers);
    until_whole(&servers);
    // The nodes did not start at the same moment.
    let warnings: Vec<String> = servers.iter().flat_map(Server::warnings).collect();
    assert!(warnings.iter().all(|line| line.contains("does not answer")), "{warnings:?}");
    servers[2].kill();
    let line = servers[0].says("node 3 does not answer");
    assert!(line.contains(&servers[2].peer), "{line}");
    servers[..2].iter().for_each(|server| server.answers("/health?strict", 200));
    let text = status_with(&servers[0], "Start node 3.");
    assert!(text.contains("node 3 down") && !text.contains("node 3 0"), "{text}");
    let strict = servers[0].http("GET /problems?strict", "").unwrap();
    assert!(strict.ends_with("\nrestart no node yet: Node 3 is down\n"), "{strict}");
    let warnings = servers[0].warnings();
    assert!(warnings.iter().all(|line| line.contains("does not answer")), "{warnings:?}");
    assert_eq!(servers[0].lines_with("leader changed"), [""; 0]);
    servers[2].start();
    servers[0].says("node 3 answers again");
}

#[test]
fn health_fails_on_a_follower_whose_leader_lives_without_a_majority() {
    let mut servers = Server::cluster(5, &[]);
    until_whole(&servers);
    let leads =
        |server: &Server| server.http("GET /status", "").is_some_and(|it| it.contains("leads stonelogd"));
    let leader = until("the registry has a leader", || servers.iter().position(leads));
    servers.swap(0, leader);
    servers.truncate(2);
    for server in &servers {
        server.says("reaches no majority");
        assert_eq!(server.code("/health"), Some(503));
    }
    let text = status_with(&servers[1], "NO MAJORITY");
    assert!(text.contains("stonelogd backup --data /"), "{text}");
}

#[test]
fn a_damaged_log_fails_status_and_the_strict_probe_and_status_names_the_repair() {
    let mut servers = Server::cluster(1, &["--partitions", "2"]);
    first_record(&servers);
    until_whole(&servers);
    let server = &mut servers[0];
    let counts = |server: &Server, count: u32| {
        let line = format!("stonelogd_unhealthy_partitions {count}\n");
        until(&line, || server.http("GET /metrics", "").filter(|all| all.contains(&line)));
    };
    counts(server, 0);
    let advice =
        format!("stonelogd repair --data {}\n", server.path("data").canonicalize().unwrap().display());
    server.terminate();
    std::fs::remove_dir_all(server.path("data/logs/orders-0")).unwrap();
    server.start();
    server.wait();
    assert!(status_with(server, &advice).contains("  orders-0 is "));
    counts(server, 1);
    let strict = server.http("GET /health?strict", "").unwrap();
    assert!(strict.starts_with("HTTP/1.1 503") && !strict.contains("orders"), "{strict}");
    assert_eq!([status(server, &[]).0, status(server, &["--strict"]).0], [false, false]);
    assert!(!status(server, &["--json"]).0);

    server.terminate();
    std::fs::remove_dir_all(server.path("data/logs/stonelogd")).unwrap();
    server.start();
    server.answers("/health", 503);
    assert!(status_with(server, &advice).contains("  stonelogd is "));
}

#[test]
fn the_first_line_names_the_page_and_only_programs_may_use_any_host_name() {
    let server = Server::alone(&[]);
    let address = server.address.replace("127.0.0.1", "localhost");
    let first = server.messages().lines().next().unwrap().to_string();
    assert!(first.ends_with(&format!(" http://{address}/")), "{first}");
    let browser = "Accept-Language: en\r\n";
    let cookies = format!("{browser}Cookie: {}\r\n", "a".repeat(20_000));
    for (path, host, headers, code) in [
        ("/", &*address, &*cookies, "200"),
        ("/", "alias.example", "", "403"),
        ("/metrics", "alias.example", browser, "403"),
        ("/metrics", "alias.example", "", "200"),
        // Node.js sends these.
        ("/metrics", "alias.example", "accept-language: *\r\nsec-fetch-mode: cors\r\n", "200"),
    ] {
        let answer = server.http(&format!("GET {path}"), &format!("Host: {host}\r\n{headers}")).unwrap();
        assert_eq!(&answer[9..12], code, "{path} {host} {headers}");
    }
}

#[test]
fn status_lists_the_logs_without_a_topic_and_a_command_deletes_only_those() {
    let mut servers = Server::cluster(1, &[]);
    first_record(&servers);
    let server = &mut servers[0];
    server.terminate();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = stonelog_cluster::Config::new(server.path("data")).timeout(crate::server::PATIENCE);
        let node = stonelog_cluster::Node::start(config).await.unwrap();
        for name in ["gone-0", "gone-1", "orders-1", "journal"] {
            node.log(name).await.unwrap().append(b"old").await.unwrap();
        }
        node.shutdown().await.unwrap();
    });
    server.start();
    let text = status_with(server, "NOTE: 3 logs have no topic: gone-0, gone-1, orders-1\n");
    assert!(text.contains(&format!("  version {} (", env!("CARGO_PKG_VERSION"))), "{text}");
    for (log, why) in [
        ("orders-0", "stays"),
        ("stonelogd", "stays"),
        ("journal", "stays"),
        ("gone-2", "no such log"),
        ("../a", "not the name"),
    ] {
        let error = String::from_utf8(server.command(&["delete-logs", log]).stderr).unwrap();
        assert!(error.contains(why), "{log}: {error}");
    }
    assert!(server.command(&["delete-logs", "gone-0", "orders-1"]).status.success());
    status_with(server, "NOTE: 1 log has no topic: gone-1\n");
    until("the files are gone", || (!server.path("data/logs/gone-0").exists()).then_some(()));
    assert!(["orders-0", "gone-1", "journal"].iter().all(|log| server.path("data/logs").join(log).exists()));
}

/// Runs `status` against a node that gives each page the answer of `answer`. Returns the error.
fn error_of_status(flags: &[&str], answer: fn(&str) -> (u16, &'static str)) -> String {
    use std::io::{BufRead, BufReader, Write};
    let node = Server::new(1, &[]);
    let (listener, address) = (std::net::TcpListener::bind(&node.address).unwrap(), node.address.clone());
    std::thread::spawn(move || {
        let members = format!("1 {address} {address}\n");
        for mut socket in listener.incoming().flatten() {
            let lines = BufReader::new(&socket).lines().map(Result::unwrap);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let (code, body) = match head[0].split([' ', '?']).nth(1).unwrap() {
                "/members" => (200, &*members),
                path => answer(path),
            };
            write!(socket, "HTTP/1.1 {code} -\r\n\r\n{body}").unwrap();
        }
    });
    let output = node.command(&[&["status"], flags].concat());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn status_fails_if_it_cannot_learn_the_problems() {
    let error =
        error_of_status(&[], |path| if path == "/problems" { (503, "it is stopping") } else { (200, "") });
    assert!(error.contains("it is stopping"), "{error}");
}

#[test]
fn strict_status_fails_while_no_node_should_restart() {
    const RISK: &str =
        "WARNING: Node 1 cannot reach node 2\nrestart no node yet: Node 1 cannot reach node 2\n";
    let error = error_of_status(&["--strict"], |path| (200, if path == "/problems" { RISK } else { "" }));
    assert!(error.contains("restart no node yet: Node 1 cannot reach"), "{error}");
}

#[test]
fn status_tells_refusals_apart_by_their_code_and_not_by_their_words() {
    let forbidden = error_of_status(&[], |_| (403, "other words"));
    assert!(forbidden.contains("other words"), "{forbidden}");
    let unavailable = error_of_status(&[], |_| (503, "lacks the permission"));
    assert!(unavailable.contains("1 of 1 nodes did not answer"), "{unavailable}");
    let old = error_of_status(&[], |path| if path == "/problems" { (404, "") } else { (200, "") });
    assert!(old.contains("too old for this command. Upgrade it"), "{old}");
}
