//! Guards the commands and configs that the commits after 754884cf added, up to 993eb8ce. Never edit this
//! file. It has its own client, so that no change of shared code can weaken it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde_json::Value;
use stonelog::QueueOptions;
use tempfile::TempDir;

use crate::ports::addresses;

const PROGRAM: &str = env!("CARGO_BIN_EXE_stonelogd");

struct Node {
    process: Child,
    address: String,
    home: TempDir,
}

impl Node {
    fn with_orders() -> Node {
        let home = tempfile::tempdir().unwrap();
        let [address, peer] = addresses(2).try_into().unwrap();
        let flags = ["--listen", &address, "--peer-listen", &peer, "--log-level", "error"];
        let process = Command::new(PROGRAM).args(flags).current_dir(&home).spawn().unwrap();
        let node = Node { process, address, home };
        until(|| node.run("topic create orders --partitions 2 --if-not-exists", "").status.success());
        node
    }

    /// Each command gets a list of servers.
    fn run(&self, line: &str, input: &str) -> Output {
        let mut command = Command::new(PROGRAM);
        command.args(line.split(' ')).arg(format!("--server={0},{0}", self.address)).current_dir(&self.home);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    }

    fn json(&self, line: &str, input: &str, code: i32) -> Value {
        let output = self.run(&format!("{line} --json"), input);
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[track_caller]
fn until(is_done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < Duration::from_secs(120));
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn the_commands_of_993eb8ce_work() {
    let node = Node::with_orders();
    let lines = "{\"partition\":1,\"value\":\"a\"}\n{\"partition\":1,\"value\":\"b\"}\n";
    assert_eq!(node.json("produce orders --json-input --keep-partitions", lines, 0)["records"], 2);
    assert_eq!(node.json("consume orders --partition 1 --last 1", "", 0)["value"], "b");

    let failed = node.json("produce orders --json-input", "{\"value\":\"c\"}\nnonsense\n", 1);
    assert_eq!(failed["failed_line"], 2);
    assert!(failed["later_lines"].is_array() && failed["uncertain_lines"].is_array(), "{failed}");
    assert!(node.json("transaction list", "", 0)["transactions"].is_array());
    assert_eq!(node.json("transaction abort unknown --yes", "", 1)["is_changed"], false);
}

#[test]
#[cfg(unix)]
fn the_forwarder_of_993eb8ce_keeps_its_header_and_its_timestamp() {
    let node = Node::with_orders();
    let queue = QueueOptions::new().shared(true).open(node.home.path().join("queue")).unwrap();
    queue.push(r#"{"key":"anna","value":"paid"}"#).unwrap();
    let pushed_at = queue.jobs(None).next().unwrap().unwrap().pushed_at;
    let millis = pushed_at.duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    assert!(node.run("forward queue orders --json-input --until-empty", "").status.success());

    let record = node.json("consume orders", "", 0);
    assert!(
        record["key"] == "anna" && record["value"] == "paid" && record["timestamp"] == millis,
        "{record}"
    );
    let headers = record["headers"].to_string();
    assert!(headers.contains("\"stonelog-job\"") && headers.contains(&format!(":0:{millis}\"")), "{headers}");
    assert_eq!(queue.jobs(None).count(), 0);
}

#[test]
fn a_group_takes_the_configs_of_993eb8ce() {
    let node = Node::with_orders();
    // IncrementalAlterConfigs, version 0, for the group `g`.
    let mut request = vec![0, 44, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 32, 0, 1, b'g', 0, 0, 0, 2];
    let string = |text: &str| [&[0, text.len() as u8], text.as_bytes()].concat();
    for (name, value) in
        [("consumer.session.timeout.ms", "50000"), ("consumer.heartbeat.interval.ms", "6000")]
    {
        request.extend([string(name), vec![0], string(value)].concat());
    }
    request.push(0);
    until(|| {
        let mut socket = TcpStream::connect(&node.address).unwrap();
        socket.write_all(&(request.len() as u32).to_be_bytes()).unwrap();
        socket.write_all(&request).unwrap();
        let mut answer = [0; 18];
        socket.read_exact(&mut answer).is_ok() && answer[12..] == [0, 0, 0, 1, 0, 0]
    });
}
