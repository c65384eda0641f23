//! Guards the commands, settings, routes and Kafka versions of commit f9fe43e2. Never edit this file.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::ports::addresses;

/// Each is a flag, a variable and a key of the file. These need certificates, and `settings` has the others.
const TLS_SETTINGS: [&str; 4] = ["tls-cert", "tls-key", "client-ca", "peer-ca"];
/// "anna:secret"
const LOGIN: &str = "Authorization: Basic YW5uYTpzZWNyZXQ=\r\n";
/// The key of each Kafka API, with its lowest and its highest version.
#[rustfmt::skip]
const APIS: [[i16; 3]; 25] = [
    [0, 0, 8], [1, 4, 11], [2, 1, 5], [3, 0, 8], [8, 2, 7], [9, 1, 5], [10, 0, 2], [11, 0, 5], [12, 0, 3],
    [13, 0, 3], [14, 0, 3], [15, 0, 4], [16, 0, 2], [17, 0, 1], [18, 0, 2], [19, 2, 4], [20, 1, 3],
    [21, 0, 1], [22, 0, 1], [32, 0, 2], [33, 0, 1], [36, 0, 1], [37, 0, 1], [42, 0, 1], [44, 0, 0],
];

/// The names, and their values in TOML.
fn settings(client: &str, peer: &str) -> Vec<(&'static str, String)> {
    let texts = [
        ("data", "here"),
        ("listen", client),
        ("advertise", client),
        ("peer-listen", peer),
        ("peer-advertise", peer),
        ("users", "users"),
        ("log-level", "error"),
    ];
    let others = [
        ("id", "7"),
        ("insecure", "false"),
        ("auto-create", "false"),
        ("partitions", "2"),
        ("retention-ms", "-1"),
        ("retention-bytes", "1000000"),
        ("segment-bytes", "65536"),
        ("offsets-retention-days", "3"),
        ("max-connections", "50"),
    ];
    let texts = texts.map(|(name, text)| (name, format!("{text:?}"))).into_iter();
    let others = others.map(|(name, value)| (name, value.to_string()));
    texts.chain(others).chain([("peers", format!("[{peer:?}]"))]).collect()
}

fn variable(name: &str) -> String {
    format!("STONELOGD_{}", name.to_uppercase().replace('-', "_"))
}

fn stonelogd(home: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stonelogd"));
    command.args(line.split_whitespace()).current_dir(home);
    command
}

/// Compares the exit code, and a part of both outputs.
#[track_caller]
fn ends(command: &mut Command, code: i32, part: &str) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.code() == Some(code) && text.contains(part),
        "{command:?}: {}\n{text}",
        output.status
    );
}

fn http(address: &str, request: &str, headers: &str) -> String {
    let mut answer = String::new();
    if let Ok(mut socket) = TcpStream::connect(address) {
        let _ = socket.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n").as_bytes());
        let _ = socket.read_to_string(&mut answer);
    }
    answer
}

struct Running(Child);

impl Running {
    fn start(command: &mut Command, address: &str) -> Running {
        let (mut running, begun) = (Running(command.spawn().unwrap()), Instant::now());
        while !http(address, "GET /health", "").ends_with("\r\n\r\nok\n") {
            assert!(running.0.try_wait().unwrap().is_none(), "{command:?} has ended");
            assert!(begun.elapsed() < Duration::from_secs(120), "{command:?} hangs");
            std::thread::sleep(Duration::from_millis(20));
        }
        running
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn has_routes(client: &str, peer: &str) {
    for (request, login, status, part) in [
        ("HEAD /health", "", 200, ""),
        ("GET /metrics", "", 401, "WWW-Authenticate: Basic"),
        ("GET /metrics", LOGIN, 200, "\nstonelogd_connections "),
        ("GET /metrics?x=1", LOGIN, 200, "\nstonelogd_failed_authentications_total "),
        ("GET /members", LOGIN, 200, &format!("\n7 {client} {peer}\n")),
        ("GET /status", LOGIN, 200, "leads stonelogd"),
        ("HEAD /metrics", LOGIN, 200, ""),
        ("HEAD /members", LOGIN, 200, ""),
        ("HEAD /status", LOGIN, 200, ""),
        ("DELETE /members/7", "", 401, ""),
        ("DELETE /members/8", LOGIN, 404, "no such member"),
        ("GET /no-such-route", LOGIN, 404, ""),
    ] {
        let answer = http(client, request, login);
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(part),
            "{request}: {answer}"
        );
    }
}

fn has_apis(client: &str) {
    let (mut socket, mut head) = (TcpStream::connect(client).unwrap(), [0; 14]);
    socket.write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 0, 0, 0]).unwrap();
    socket.read_exact(&mut head).unwrap();
    let mut number = || {
        let mut bytes = [0; 2];
        socket.read_exact(&mut bytes).map(|()| i16::from_be_bytes(bytes)).unwrap()
    };
    let offered: Vec<[i16; 3]> = (0..head[13]).map(|_| [number(), number(), number()]).collect();
    for [key, low, high] in APIS {
        assert!(offered.iter().any(|it| it[0] == key && it[1] <= low && it[2] >= high), "API {key}");
    }
}

#[test]
fn each_setting_is_a_flag_a_variable_and_a_key_and_the_routes_answer() {
    let (home, addresses) = (tempfile::tempdir().unwrap(), addresses(2));
    let (home, client, peer) = (home.path(), &addresses[0], &addresses[1]);
    let mut adding = stonelogd(home, "add-user anna --users users").stdin(Stdio::piped()).spawn().unwrap();
    adding.stdin.take().unwrap().write_all(b"secret\n").unwrap();
    assert!(adding.wait().unwrap().success());

    let (mut flags, mut variables, mut file) = (stonelogd(home, ""), stonelogd(home, ""), String::new());
    for (name, value) in settings(client, peer) {
        let plain = value.trim_matches(['"', '[', ']']);
        flags.arg(format!("--{name}={plain}"));
        variables.env(variable(name), plain);
        file += &format!("{name} = {value}\n");
        ends(&mut stonelogd(home, "--help"), 0, &variable(name));
    }
    std::fs::write(home.join("file.toml"), &file).unwrap();
    let mut named = stonelogd(home, "--insecure");
    named.env("STONELOGD_CONFIG", "file.toml");
    for mut command in [flags, variables, named] {
        let _running = Running::start(&mut command, client);
        assert!(home.join("here/logs").is_dir());
        has_apis(client);
        has_routes(client, peer);
    }

    let _running = Running::start(&mut stonelogd(home, "--config file.toml"), client);
    let remote = |line: &str| {
        let mut command = stonelogd(home, &format!("{line} --server {client} --user anna --insecure"));
        command.env("STONELOGD_PASSWORD", "secret");
        command
    };
    ends(&mut remote("status"), 0, &format!("node 7: clients {client}"));
    ends(&mut remote("remove 8"), 1, "no such member");
    ends(&mut remote("status --ca missing.pem --cert missing.pem --key missing.pem"), 1, "missing.pem");
    let login =
        [("STONELOGD_SERVER", &**client), ("STONELOGD_USER", "anna"), ("STONELOGD_PASSWORD", "secret")];
    ends(stonelogd(home, "status").envs(login), 0, "node 7");
    ends(stonelogd(home, "status").envs(login).env("STONELOGD_CA", "missing.pem"), 1, "missing.pem");

    // Each of these settings is refused alone, so the message proves that the server has read it.
    for name in TLS_SETTINGS {
        std::fs::write(home.join("tls.toml"), format!("{file}{name} = \"x\"")).unwrap();
        ends(&mut stonelogd(home, "--config tls.toml"), 1, "--tls-key");
        ends(&mut stonelogd(home, &format!("--config file.toml --{name} x")), 1, "--tls-key");
        ends(stonelogd(home, "--config file.toml").env(variable(name), "x"), 1, "--tls-key");
    }
    ends(&mut stonelogd(home, &format!("replace --data other --listen {client} --id 7")), 1, "--peers");
    for (line, code) in [("--version", 0), ("-V", 0), ("-h", 0), ("help replace", 0), ("--no-such-flag", 2)] {
        ends(&mut stonelogd(home, line), code, "stonelogd");
    }
}
