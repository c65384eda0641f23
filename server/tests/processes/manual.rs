//! The settings, routes, Kafka versions and fields of JSON that the manual lists.

use std::io::Write;
use std::process::{Command, Stdio};

use nodekit::Process;
use serde_json::Value;

use crate::monitoring::first_record;
use crate::operator::run;
use crate::raw::Raw;
use crate::server::{Server, stonelogd, until};

/// "anna:secret"
const LOGIN: &str = "Authorization: Basic YW5uYTpzZWNyZXQ=\r\n";

/// The key of each Kafka API, with its lowest and its highest version.
#[rustfmt::skip]
const APIS: [[i16; 3]; 46] = [
    [0, 0, 13], [1, 4, 18], [2, 1, 11], [3, 0, 13], [8, 2, 10], [9, 1, 10], [10, 0, 6], [11, 0, 9],
    [12, 0, 4], [13, 0, 5], [14, 0, 5], [15, 0, 6], [16, 0, 5], [17, 0, 1], [18, 0, 5], [19, 2, 7],
    [20, 1, 6], [21, 0, 2], [22, 0, 5], [23, 2, 4], [24, 0, 3], [25, 0, 4], [26, 0, 5], [28, 0, 6],
    [29, 1, 3], [30, 1, 3], [31, 1, 3], [32, 0, 4], [33, 0, 2], [35, 1, 5], [36, 0, 2], [37, 0, 3],
    [42, 0, 3], [43, 0, 2], [44, 0, 1], [45, 0, 1], [46, 0, 0], [47, 0, 0], [60, 0, 2], [61, 0, 0],
    [65, 0, 0], [66, 0, 2], [68, 0, 1], [69, 0, 1], [74, 0, 1], [75, 0, 0],
];

/// Pipes `input` into a command that must succeed. Returns what it prints.
fn pipe(server: &Server, line: &str, input: &str) -> String {
    let mut command = stonelogd();
    command.args(line.split(' ')).env("STONELOGD_SERVER", &server.address).current_dir(&server.home);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_fields(object: &Value, fields: &str) {
    for field in fields.split(' ') {
        assert!(object.get(field).is_some(), "{field} is not in {object}");
    }
}

#[track_caller]
fn assert_fails(command: &mut Command, words: &str) {
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(words), "{output:?}");
}

/// Three commands that give the same settings as flags, as variables and in a file. Each line of
/// `settings` is one of that file.
fn in_each_form(server: &Server, settings: &str) -> [Command; 3] {
    let [mut flags, mut variables, mut file] = [stonelogd(), stonelogd(), stonelogd()];
    for (name, value) in settings.lines().map(|line| line.trim().split_once(" = ").unwrap()) {
        let plain = value.trim_matches(['[', '"', ']']);
        flags.arg(format!("--{name}={plain}"));
        variables.env(format!("STONELOGD_{}", name.to_uppercase().replace('-', "_")), plain);
    }
    std::fs::write(server.path("settings.toml"), settings).unwrap();
    file.env("STONELOGD_CONFIG", "settings.toml");
    [flags, variables, file].map(|mut command| {
        command.current_dir(&server.home);
        command
    })
}

#[test]
fn a_setting_is_a_flag_a_variable_and_a_key_of_the_file() {
    let server = Server::new(7, &[]);
    let (client, peer) = (&server.address, &server.peer);
    let advertised = client.replace("127.0.0.1", "localhost");
    pipe(&server, "add-user anna --users users", "secret\n");
    let settings = format!(
        r#"data = "here"
        id = 7
        listeners = ["INSIDE://{client}"]
        advertised-listeners = ["INSIDE://{advertised}"]
        peer-listen = "{peer}"
        peers = ["{peer}"]
        users = "users"
        admins = ["anna"]
        rack = "zone-7"
        retention-ms = -1
        archive = "./archive"
        archive-days = 30
        journal = false
        insecure = false
        log-level = "error""#
    );
    for mut command in in_each_form(&server, &settings) {
        let _running = Process::start(&mut command);
        let shows = |path: &str, words: &str| {
            until(words, || server.http(&format!("GET {path}"), LOGIN).filter(|it| it.contains(words)))
        };
        shows("/members", &format!("\n7 {advertised} {peer}\n"));
        shows("/placement", "zone-7");
        shows("/metrics", "\nstonelogd_archive_lag_seconds ");
        assert!(server.path("here/logs").is_dir() && !server.path("here/journal").exists());
    }
    // Each of these is refused alone, so the message proves that the server has read it.
    for name in ["tls-cert", "tls-key", "client-ca", "peer-ca"] {
        for mut command in in_each_form(&server, &format!("{settings}\n{name} = \"x\"")) {
            assert_fails(&mut command, "TLS needs both");
        }
    }
}

#[test]
fn each_route_answers_head_and_a_refusal_asks_for_a_basic_login() {
    let mut server = Server::new(1, &["--users", "users"]);
    pipe(&server, "add-user anna --users users", "secret\n");
    server.start();
    server.wait();
    for path in ["/", "/health", "/metrics?x=1", "/members", "/status", "/placement", "/problems"] {
        let answer = server.http(&format!("HEAD {path}"), LOGIN).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("\r\n\r\n"), "{path}: {answer}");
    }
    for (request, login, code, words) in [
        ("GET /metrics", "", "401", "\r\nwww-authenticate: basic "),
        ("DELETE /members/1", "", "401", "wrong user or password"),
        ("DELETE /members/8", LOGIN, "404", "no such member"),
        ("DELETE /members/8/removal", LOGIN, "404", "no such member"),
        ("PUT /topics/none/factor/1", LOGIN, "404", "no such topic"),
    ] {
        let answer = server.http(request, login).unwrap().to_lowercase();
        assert!(&answer[9..12] == code && answer.contains(words), "{request}: {answer}");
    }
}

#[test]
fn the_server_offers_these_kafka_versions() {
    let server = Server::alone(&[]);
    let answer = Raw::to(&server).call(18, 0, &[]).unwrap();
    let numbers = Vec::from_iter(answer[6..].as_chunks().0.iter().map(|pair| i16::from_be_bytes(*pair)));
    let mut offered = numbers.as_chunks::<3>().0.to_vec();
    offered.sort_unstable();
    assert_eq!(offered, APIS);
}

#[test]
fn the_commands_print_their_fields_and_the_metrics_count_their_traffic() {
    let server = Server::alone(&[]);
    let json =
        |line: &str| serde_json::from_str::<Value>(&pipe(&server, &format!("{line} --json"), "")).unwrap();
    assert_fields(&json("topic create orders"), "created error");
    pipe(&server, "produce orders --record-key anna", "paid\n");
    let record = json("consume orders");
    assert_fields(&record, "topic partition offset timestamp key value headers encoding");
    assert_eq!([&record["key"], &record["value"]], ["anna", "paid"]);

    let metrics = server.http("GET /metrics", "").unwrap();
    assert!(metrics.contains("\nstonelogd_produced_records_total 1\n"), "{metrics}");
    let fetched = metrics.lines().find_map(|line| line.strip_prefix("stonelogd_fetched_bytes_total "));
    assert!(fetched.is_some_and(|bytes| bytes != "0"), "{metrics}");

    let status =
        until("the status has the topic", || Some(json("status")).filter(|it| it["topics"][0].is_object()));
    assert_fields(&status, "error node version has_majority archive_lag_seconds problems groups");
    assert_fields(&status["nodes"][0], "id state address rack free_bytes");
    assert_fields(
        &status["topics"][0]["partitions"][0],
        "partition leader first_offset next_offset bytes replicas",
    );
    for (line, fields) in [
        ("topic list", "topics"),
        ("topic describe orders --all", "name partitions configs"),
        ("topic add-partitions orders --total 2", "partitions"),
        ("topic set-config orders retention.ms=900000 --yes", "configs is_changed"),
        ("group reset billing --topic orders --offset 1 --partition 0 --yes", "partitions is_changed"),
        ("group list", "groups"),
        ("group describe billing", "name state protocol lag partitions members"),
        ("group delete --prefix bill --yes", "deleted kept"),
        ("topic trim orders --offset 1 --partition 0 --yes", "partitions trimmed"),
        ("topic delete orders --yes", "deleted"),
    ] {
        assert_fields(&json(line), fields);
    }
    let mut with_authority = stonelogd();
    with_authority.args(["status", "--server", &server.address]).env("STONELOGD_CA", "missing.pem");
    assert_fails(&mut with_authority, "missing.pem");
}

#[test]
fn the_commands_for_a_stopped_node_have_their_fields_and_exit_codes() {
    let mut servers = Server::cluster(1, &[]);
    first_record(&servers);
    let server = &mut servers[0];
    server.terminate();
    run(server, "stonelogd backup copy --data data --share --force", 0);
    assert!(run(server, "stonelogd history copy", 0).contains("1: made "));
    run(server, "stonelogd restore copy 1 --data new --dry-run", 0);
    for line in ["repair --accept-old-values", "restore copy --data new", "start-alone --data data"] {
        let answer = serde_json::from_str(&pipe(server, &format!("{line} --json"), "")).unwrap();
        assert_fields(&answer, "schema_version verb exit_code error is_changed text report");
    }
    run(server, "stonelogd repair --undo", 8);
    assert!(run(server, "stonelogd repair --data nowhere --start-alone --lost a,b", 8).contains("nowhere"));
    run(server, "stonelogd repair --no-such-flag", 16);
    run(server, "stonelogd --no-such-flag", 2);
    assert!(run(server, "stonelogd --version", 0).contains("format level "));
}

#[test]
fn a_topic_is_restored_only_from_the_cluster_that_the_command_names() {
    let servers = Server::cluster(1, &["--archive", "./archive", "--archive-interval-ms", "100"]);
    first_record(&servers);
    let server = &servers[0];
    let entry =
        until("the archive has begun", || server.path("archive/clusters").read_dir().ok()?.next()?.ok());
    let own = &entry.file_name().into_string().unwrap()[..2];
    let other = if own == "ab" { "cd" } else { "ab" };
    let restore = |cluster| server.command(&["restore-topic", "orders", "copy", "--cluster", cluster]);
    let refused = restore(other);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("no such --cluster"), "{refused:?}");
    until("the topic is restored", || restore(own).status.success().then_some(()));
}
