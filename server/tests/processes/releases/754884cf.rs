//! Guards the commands, settings, metrics and Kafka versions that the commits after e2ee60d3 added, up
//! to 754884cf. Never edit this file. It has its own client, so that no change of a shared helper can
//! weaken it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::ports::addresses;

/// The key of each new Kafka API, with its lowest and its highest version.
const APIS: [[i16; 3]; 4] = [[66, 0, 2], [68, 0, 1], [69, 0, 1], [74, 0, 1]];
const SETTINGS: [(&str, &str); 6] = [
    ("disk-warning-percent", "100"),
    ("group-consumer-heartbeat-interval-ms", "4000"),
    ("group-consumer-session-timeout-ms", "40000"),
    ("group-min-session-timeout-ms", "1000"),
    ("journal", "false"),
    ("page-hosts", "[\"proxy.example\"]"),
];
const METRICS: [&str; 5] =
    ["archive_damaged", "clock_ahead_seconds", "disk_used_ratio", "limit_refusing", "limit_used_ratio"];
/// Each command, and the fields of its JSON. The topic `orders` has records.
const COMMANDS: [(&str, &str); 15] = [
    ("topic create orders --if-not-exists", "created error"),
    ("topic list", "topics"),
    ("topic describe orders --all", "name partitions configs"),
    ("topic add-partitions orders --total 3", "partitions"),
    ("topic set-config orders max.message.bytes=100000 --unset retention.ms --yes", "configs is_changed"),
    ("produce orders", "records"),
    ("consume orders --follow --count 1", "topic partition offset timestamp key value headers encoding"),
    ("group reset billing --topic orders --offset 1 --partition 0 --yes", "partitions is_changed"),
    ("group reset billing --time 2020-01-01T00:00:00Z --yes", "partitions is_changed"),
    ("group list", "groups"),
    ("group describe billing", "name state protocol lag partitions members"),
    ("group delete --prefix bill --yes", "deleted kept"),
    ("topic trim orders --offset 1 --partition 0 --yes", "partitions trimmed"),
    ("topic trim orders --time 2020-01-01T00:00:00Z --yes", "error"),
    ("topic delete orders --yes", "deleted"),
];
const RULES: [&str; 3] = [
    "shop --producer --topic orders --transactional-id x --prefix",
    "billing --consumer --topic orders --group billing",
    "ops --operation describe --cluster --host 127.0.0.1 --deny",
];

/// A directory in which the program runs, and the node that runs there.
struct Home<'a>(&'a Path, Option<Child>);

impl Home<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stonelogd"));
        command.current_dir(self.0).args(line.split_whitespace()).env("STONELOGD_PASSWORD", "secret");
        command
    }

    /// Repeats a command until it has this exit code, and prints all these parts.
    fn prints(&self, line: &str, code: i32, parts: &[&str]) {
        eventually(|| {
            let output = self.command(line).output().unwrap();
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let is_right = output.status.code() == Some(code) && parts.iter().all(|part| text.contains(part));
            is_right.then_some(()).ok_or(format!("{line}: {}\n{text}", output.status))
        });
    }

    /// Runs a command once, which must succeed. Returns what it has printed.
    fn pipes(&self, line: &str, input: &str) -> String {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn has_fields(&self, line: &str, fields: &str) {
        let text = self.pipes(&format!("{line} --json"), "");
        for field in fields.split(' ') {
            assert!(text.contains(&format!("\"{field}\":")), "{line} lacks {field}: {text}");
        }
    }

    fn stop(&mut self) {
        if let Some(mut node) = self.1.take() {
            node.kill().and_then(|()| node.wait()).unwrap();
        }
    }
}

impl Drop for Home<'_> {
    fn drop(&mut self) {
        self.stop();
    }
}

fn eventually(attempt: impl Fn() -> Result<(), String>) {
    let begun = Instant::now();
    while let Err(why) = attempt() {
        assert!(begun.elapsed() < Duration::from_secs(120), "{why}");
        std::thread::sleep(begun.elapsed() / 4);
    }
}

fn serves(client: &str, path: &str, part: &str) {
    eventually(|| {
        let mut answer = String::new();
        let asked = TcpStream::connect(client).and_then(|mut socket| {
            socket.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes())?;
            socket.read_to_string(&mut answer)
        });
        let is_right = answer.starts_with("HTTP/1.1 200 ") && answer.contains(part);
        is_right.then_some(()).ok_or(format!("{path} lacks {part}: {asked:?}\n{answer}"))
    });
}

fn offers_the_apis(client: &str) {
    let mut socket = TcpStream::connect(client).unwrap();
    socket.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, 0, 0]).unwrap();
    let mut length = [0; 4];
    socket.read_exact(&mut length).unwrap();
    let mut answer = vec![0; u32::from_be_bytes(length) as usize];
    socket.read_exact(&mut answer).unwrap();
    let numbers: Vec<i16> =
        answer[10..].chunks(2).map(|pair| i16::from_be_bytes([pair[0], pair[1]])).collect();
    for [key, low, high] in APIS {
        assert!(numbers.chunks(3).any(|api| api[0] == key && api[1] <= low && api[2] >= high), "API {key}");
    }
}

fn has_commands(home: &Home<'_>, login: &str) {
    let pipes = |line: &str, input: &str| home.pipes(&format!("{line} {login}"), input);
    pipes("topic create orders --partitions 2 --replication-factor 1 retention.ms=-1", "");
    pipes("produce orders --partition 0 --record-key a --header source=shop", "one\n");
    pipes("produce orders --partition 0 --key-separator :", "b:two\n");
    pipes("produce orders --partition 0 --json-input", "{\"key\":\"c\",\"value\":\"three\"}\n");
    assert_eq!(pipes("consume orders --partition 0 --offset 1 --key-separator :", ""), "b:two\nc:three\n");
    assert!(pipes("consume orders --time 2020-01-01T00:00:00Z --details", "").contains("shop"));
    for (line, fields) in COMMANDS {
        home.has_fields(&format!("{line} {login}"), fields);
    }
    for rule in RULES {
        home.has_fields(&format!("acl grant {rule} {login}"), "acls");
        home.has_fields(&format!("acl list {login}"), "acls");
        home.has_fields(&format!("acl revoke {rule} --yes {login}"), "acls is_changed");
    }
    pipes(&format!("acl grant {}", RULES[0]), "");
    pipes("acl revoke shop --all --yes", "");
    // An unknown flag would give the exit code 2.
    home.prints(&format!("restore-topic none copy --moment 999.0 --accept-loss {login}"), 1, &[]);
    home.prints(&format!("topic list --ca none --cert none --key none {login}"), 1, &["none"]);
}

fn has_offline_commands(home: &Home<'_>) {
    for shell in ["bash", "zsh", "fish"] {
        home.prints(&format!("completions {shell}"), 0, &["stonelogd"]);
    }
    home.prints("restore archive --data late --moment 999.0 --accept-loss", 1, &[]);
    home.prints("backup saved --data data", 0, &[]);
    for line in ["repair --drop-old-values", "restore saved --data new", "start-alone --data data"] {
        home.has_fields(line, "schema_version verb exit_code error is_changed text report");
    }
}

#[test]
fn the_commands_of_754884cf_work() {
    let directory = tempfile::tempdir().unwrap();
    let mut home = Home(directory.path(), None);
    let [client, peer] = addresses(2).try_into().unwrap();
    home.pipes("add-user anna --users users", "secret\n");
    let node = format!("--listen {client} --peer-listen {peer} --log-level error --archive ./archive");
    home.1 = Some(home.command(&format!("{node} --users users --admins anna")).spawn().unwrap());
    let login = format!("--server {client} --user anna --insecure");
    home.prints(&format!("health {login}"), 0, &[]);
    assert!(directory.path().join("data/journal").exists());
    has_commands(&home, &login);
    home.stop();
    has_offline_commands(&home);
}

#[test]
fn the_settings_and_metrics_of_754884cf_work() {
    let directory = tempfile::tempdir().unwrap();
    let mut home = Home(directory.path(), None);
    let [client, peer] = addresses(2).try_into().unwrap();
    let node = format!("--listen {client} --peer-listen {peer} --log-level error --archive ./archive");
    let mut flags = home.command(&node);
    let mut variables = home.command(&node);
    let mut file = String::new();
    for (name, value) in SETTINGS {
        let plain = value.trim_matches(['[', '"', ']']);
        flags.arg(format!("--{name}={plain}"));
        variables.env(format!("STONELOGD_{}", name.to_uppercase().replace('-', "_")), plain);
        file += &format!("{name} = {value}\n");
    }
    std::fs::write(directory.path().join("file.toml"), file).unwrap();
    let from_file = home.command(&format!("{node} --config file.toml"));
    for mut command in [from_file, flags, variables] {
        home.1 = Some(command.spawn().unwrap());
        serves(&client, "/health", "");
        offers_the_apis(&client);
        for metric in METRICS {
            serves(&client, "/metrics", &format!("# TYPE stonelogd_{metric} "));
        }
        assert!(!directory.path().join("data/journal").exists());
        home.stop();
    }
}
