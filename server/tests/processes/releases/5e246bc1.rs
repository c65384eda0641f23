//! Guards the commands, settings, routes and Kafka versions that commit 5e246bc1 added. Never edit
//! this file. It has its own client, so that no change of a shared helper can weaken it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::ports::addresses;

/// "anna:secret" and "bob:secret"
const ANNA: &str = "Authorization: Basic YW5uYTpzZWNyZXQ=\r\n";
const BOB: &str = "Authorization: Basic Ym9iOnNlY3JldA==\r\n";
/// The key of each Kafka API, with its lowest and its highest version.
#[rustfmt::skip]
const APIS: [[i16; 3]; 34] = [
    [0, 0, 13], [1, 4, 18], [2, 1, 11], [3, 0, 13], [8, 2, 10], [9, 1, 10], [10, 0, 6], [11, 0, 9],
    [12, 0, 4], [13, 0, 5], [14, 0, 5], [15, 0, 6], [16, 0, 5], [17, 0, 1], [18, 0, 5], [19, 2, 7],
    [20, 1, 6], [21, 0, 2], [22, 0, 5], [23, 2, 4], [29, 1, 3], [30, 1, 3], [31, 1, 3], [32, 0, 4],
    [33, 0, 2], [35, 1, 5], [36, 0, 2], [37, 0, 3], [42, 0, 3], [44, 0, 1], [45, 0, 1], [46, 0, 0],
    [47, 0, 0], [60, 0, 2],
];

fn stonelogd(home: &Path, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stonelogd"));
    command.args(line.split_whitespace()).current_dir(home).env("STONELOGD_PASSWORD", "secret");
    command
}

/// Compares the exit code, and a part of both outputs.
#[track_caller]
fn ends(home: &Path, line: &str, code: i32, part: &str) {
    let output = stonelogd(home, line).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(part), "{line}: {}\n{text}", output.status);
}

/// Waits for an answer with this status and this part.
fn answers(address: &str, (request, login, status, part): (&str, &str, u16, &str)) {
    let (begun, mut answer) = (Instant::now(), String::new());
    while !(answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(part)) {
        assert!(begun.elapsed() < Duration::from_secs(120), "{request}: {answer}");
        std::thread::sleep(begun.elapsed() / 4);
        answer.clear();
        if let Ok(mut socket) = TcpStream::connect(address) {
            let _ = socket.write_all(format!("{request} HTTP/1.1\r\n{login}\r\n").as_bytes());
            let _ = socket.read_to_string(&mut answer);
        }
    }
}

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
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
        assert!(offered.iter().any(|api| api[0] == key && api[1] <= low && api[2] >= high), "API {key}");
    }
}

fn has_routes_and_commands(home: &Path, client: &str) {
    for route in [
        ("GET /", ANNA, 200, "text/html"),
        ("GET /page/overview", ANNA, 200, "application/json"),
        ("GET /status?brief", ANNA, 200, ""),
        ("GET /metrics", ANNA, 200, "\nstonelogd_unhealthy_partitions "),
        ("DELETE /members/8/removal", ANNA, 404, "no such member"),
        ("PUT /topics/none/factor/1", ANNA, 404, "no such topic"),
        ("PUT /topics/none/factor/1", BOB, 403, ""),
    ] {
        answers(client, route);
    }
    for (line, code, part) in [
        ("status --all --strict", 0, "node 1"),
        ("remove 8 --cancel", 1, "no such member"),
        ("set-factor none 1", 1, "no such topic"),
    ] {
        ends(home, &format!("{line} --server {client} --user anna"), code, part);
    }
}

fn has_offline_commands(home: &Path) {
    for (line, code, part) in [
        ("--version", 0, "stonelogd 0.1."),
        ("backup copy --data data --share --force", 0, ""),
        ("history copy", 0, "1: made "),
        ("restore copy 1 --data restored --dry-run", 0, ""),
        ("restore copy --data restored", 0, ""),
        ("repair --search copy", 0, ""),
        ("repair --apply --accept-loss", 0, ""),
        ("repair --undo", 8, ""),
        ("repair --no-such-flag", 16, ""),
        ("start-alone", 0, ""),
        // A wrong flag would give another code than the missing directory.
        ("repair --data nowhere --next-offset orders-0=5 --start-alone --lost a,b", 8, "nowhere"),
        ("restore nowhere elsewhere --data other --lost a,b", 1, "nowhere"),
        ("start-alone --data nowhere --lost a,b", 1, "nowhere"),
    ] {
        ends(home, line, code, part);
    }
}

#[test]
fn the_settings_routes_and_commands_of_5e246bc1_work() {
    let (home, [client, peer]) = (tempfile::tempdir().unwrap(), addresses(2).try_into().unwrap());
    let (home, advertised) = (home.path(), client.replace("127.0.0.1", "localhost"));
    for user in ["anna", "bob"] {
        let mut adding =
            stonelogd(home, "add-user --users users").arg(user).stdin(Stdio::piped()).spawn().unwrap();
        adding.stdin.take().unwrap().write_all(b"secret\n").unwrap();
        assert!(adding.wait().unwrap().success());
    }
    let node =
        |more| stonelogd(home, &format!("--users users --peer-listen {peer} --log-level error {more}"));
    let (mut flags, mut variables, mut file) = (node(""), node(""), String::new());
    for (name, value) in [
        ("listeners", &*format!("[\"INSIDE://{client}\"]")),
        ("advertised-listeners", &format!("[\"INSIDE://{advertised}\"]")),
        ("admins", "[\"anna\"]"),
        ("rack", "\"zone-7\""),
        ("default-replication-factor", "3"),
        ("move-rate", "10000000"),
    ] {
        let variable = format!("STONELOGD_{}", name.to_uppercase().replace('-', "_"));
        let plain = value.trim_matches(['"', '[', ']']);
        ends(home, "--help", 0, &variable);
        flags.arg(format!("--{name}={plain}"));
        variables.env(variable, plain);
        file += &format!("{name} = {value}\n");
    }
    std::fs::write(home.join("file.toml"), file).unwrap();
    for (round, mut command) in [flags, variables, node("--config file.toml")].into_iter().enumerate() {
        let _running = Running(command.spawn().unwrap());
        answers(&client, ("GET /health?strict", "", 200, ""));
        answers(&client, ("GET /members", BOB, 200, &advertised));
        answers(&client, ("GET /placement", ANNA, 200, "zone-7"));
        answers(&client, ("GET /placement", BOB, 403, ""));
        if round == 0 {
            has_apis(&client);
            has_routes_and_commands(home, &client);
        }
    }
    has_offline_commands(home);
}
