//! Guards what the commits after e2ee60d3 added, up to 754884cf. Never edit this file.

use std::path::Path;
use std::process::Command;

fn prints(home: &Path, line: &str, code: i32, part: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    let output = command.args(line.split(' ')).current_dir(home).output().unwrap();
    let text: String = String::from_utf8_lossy(&output.stdout).split_whitespace().collect();
    assert!(output.status.code() == Some(code) && text.contains(part), "{line}: {output:?}");
}

#[test]
fn a_script_of_754884cf_reads_the_counts_of_a_queue() {
    let home = tempfile::tempdir().unwrap();
    let queue = stonelog::Queue::open(home.path().join("queue")).unwrap();
    queue.push_batch(["a", "b", "c"]).unwrap();
    queue.close().unwrap();
    for part in ["\"queue\":{", "\"waiting\":3", "\"oldest_millis\":"] {
        prints(home.path(), "stat queue --json", 0, part);
    }
    for name in ["delayed", "running", "failed", "dropped", "lost", "uncounted_losses"] {
        prints(home.path(), "stat queue --json", 0, &format!("\"{name}\":0"));
    }
}

#[test]
fn a_script_of_754884cf_gets_the_codes_of_the_journal() {
    let home = crate::data::unpack("754884cf-journal", "server/data");
    prints(home.path(), "check logs/orders-0 --json", 0, "N-JOURNAL");
    std::fs::remove_dir_all(home.path().join("journal")).unwrap();
    prints(home.path(), "check logs/orders-0 --json", 4, "E-JOURNAL");
}
