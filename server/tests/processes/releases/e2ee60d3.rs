//! Guards the commands, settings, routes, metrics and Kafka versions that the commits after 5e246bc1
//! added, up to e2ee60d3. Never edit this file. It has its own client, so that no change of a shared
//! helper can weaken it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::ports::addresses;

/// The key of each new Kafka API, with its lowest and its highest version.
const APIS: [[i16; 3]; 9] = [
    [24, 0, 3],
    [25, 0, 4],
    [26, 0, 5],
    [28, 0, 6],
    [43, 0, 2],
    [61, 0, 0],
    [65, 0, 0],
    [66, 0, 1],
    [75, 0, 0],
];
const SETTINGS: [(&str, &str); 7] = [
    ("archive", "\"./archive\""),
    ("archive-days", "30"),
    ("archive-interval-ms", "300"),
    ("group-initial-rebalance-delay-ms", "0"),
    ("id-from-hostname", "false"),
    ("log-format", "\"json\""),
    ("transaction-max-timeout-ms", "60000"),
];
const TOPICS: &str = r#"
[[topics]]
name = "orders"
partitions = 2
replication-factor = 3
configs = { "retention.ms" = 604800000 }
"#;
const METRICS: [&str; 10] = [
    "archive_lag_seconds",
    "build_info",
    "failed_authentications_total",
    "fetch_seconds",
    "fetched_bytes_total",
    "oldest_transaction_seconds",
    "open_transactions",
    "produce_seconds",
    "produced_records_total",
    "transactions_total",
];
const STATUS_FIELDS: &str = "error node version has_majority archive_lag_seconds problems groups nodes id state \
    address rack free_bytes topics name partitions partition leader first_offset next_offset bytes replicas";

/// A directory in which the program runs, and the node that runs there.
struct Home<'a>(&'a Path, Option<Child>);

impl Home<'_> {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stonelogd"));
        command.current_dir(self.0).args(line.split_whitespace());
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

fn has_routes_and_commands(home: &Home<'_>, client: &str) {
    serves(client, "/health?live", "");
    serves(client, "/problems", "");
    serves(client, "/status?json", "\"orders\"");
    for metric in METRICS {
        serves(client, "/metrics", &format!("# TYPE stonelogd_{metric} "));
    }
    let fields: Vec<String> = STATUS_FIELDS.split_whitespace().map(|name| format!("\"{name}\":")).collect();
    let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
    home.prints(&format!("status --json --server {client}"), 0, &fields);
    home.prints(&format!("delete-logs none-0 --server {client}"), 1, &["no such log"]);
    home.prints(&format!("restore-topic orders copy --server {client}"), 0, &["copy"]);
    home.prints(&format!("restore-topic orders old --time 2020-01-01T00:00:00Z --server {client}"), 1, &[]);
    home.prints(&format!("restore-topic orders other --cluster ab --server {client}"), 1, &[]);
}

fn has_offline_commands(home: &Home<'_>) {
    let mut adding = home.command("add-user anna --users users").stdin(Stdio::piped()).spawn().unwrap();
    adding.stdin.take().unwrap().write_all(b"secret\n").unwrap();
    assert!(adding.wait().unwrap().success());
    let cluster = std::fs::read_dir(home.0.join("archive/clusters")).unwrap().next().unwrap().unwrap();
    let cluster = cluster.file_name().into_string().unwrap();
    for (line, code, part) in [
        ("--version", 0, "format level "),
        ("list-users --users users", 0, "anna"),
        ("remove-user bob --users users", 1, "bob"),
        (&format!("history archive --cluster {cluster}"), 0, "Restorable"),
        (&format!("verify archive --cluster {cluster}"), 0, ""),
        ("restore archive --data early --time 2020-01-01T00:00:00Z", 1, ""),
        (&format!("restore archive --data restored --topics orders --cluster {cluster}"), 0, "has the id 1"),
        ("backup copy --data data", 0, ""),
        ("verify copy", 0, ""),
    ] {
        home.prints(line, code, &[part]);
    }
}

#[test]
fn the_settings_routes_and_commands_of_e2ee60d3_work() {
    let directory = tempfile::tempdir().unwrap();
    let mut home = Home(directory.path(), None);
    let [client, peer] = addresses(2).try_into().unwrap();
    let node = format!("--listen {client} --peer-listen {peer} --log-level error");
    let mut flags = home.command(&node);
    let mut variables = home.command(&node);
    let mut file = String::new();
    for (name, value) in SETTINGS {
        let plain = value.trim_matches('"');
        flags.arg(format!("--{name}={plain}"));
        variables.env(format!("STONELOGD_{}", name.to_uppercase().replace('-', "_")), plain);
        file += &format!("{name} = {value}\n");
    }
    std::fs::write(directory.path().join("file.toml"), file + TOPICS).unwrap();
    let from_file = home.command(&format!("{node} --config file.toml"));
    for (round, mut command) in [from_file, flags, variables].into_iter().enumerate() {
        home.1 = Some(command.spawn().unwrap());
        serves(&client, "/health?strict", "");
        serves(&client, "/metrics", "\nstonelogd_archive_lag_seconds ");
        if round == 0 {
            offers_the_apis(&client);
            has_routes_and_commands(&home, &client);
        }
        home.stop();
    }
    has_offline_commands(&home);
}
