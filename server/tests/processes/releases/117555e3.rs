//! Guards the flags that the commits after 993eb8ce added, up to 117555e3. Never edit this file.

use std::process::{Child, Command, Output};
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde_json::Value;
use stonelog::{PushOptions, QueueOptions};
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
        let begun = Instant::now();
        while !node.run("topic create orders --partitions 1 --if-not-exists").status.success() {
            assert!(begun.elapsed() < Duration::from_secs(120));
            std::thread::sleep(Duration::from_millis(100));
        }
        node
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(PROGRAM);
        command.args(line.split(' ')).args(["--server", &self.address]).current_dir(&self.home);
        command.output().unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

#[test]
fn the_forwarder_of_117555e3_takes_its_flags_and_a_queue_of_version_5() {
    let node = Node::with_orders();
    let queue = QueueOptions::new().shared(true).open(node.home.path().join("queue")).unwrap();
    queue.push_with("paid", &PushOptions::new().priority(1).key("order 42")).unwrap();
    let pushed_at = queue.job(0).unwrap().unwrap().pushed_at;
    let millis = pushed_at.duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    // The time of sending must differ from that of the push.
    std::thread::sleep(Duration::from_millis(5));
    let forwarded = node.run("forward queue orders --send-time --batch-bytes 1000000 --until-empty");
    assert!(forwarded.status.success(), "{forwarded:?}");

    let record: Value = serde_json::from_slice(&node.run("consume orders --json").stdout).unwrap();
    assert!(record["value"] == "paid" && record["timestamp"].as_u64() > Some(millis), "{record}");
    assert!(record["headers"].to_string().contains(&format!(":0:{millis}\"")), "{record}");
    assert_eq!(queue.jobs(None).count(), 0);
}
