//! Guards what the commits after 754884cf added, up to 993eb8ce. Never edit this file.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

/// Runs a command that prints one object, which must have these fields.
fn prints(home: &Path, line: &str, fields: Value) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    let output = command.arg("queue").args(line.split(' ')).arg("--json").current_dir(home).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap();
    for (name, value) in fields.as_object().unwrap() {
        assert_eq!(printed.get(name), Some(value), "{line}: {name} in {printed}");
    }
    printed
}

#[test]
fn a_script_of_993eb8ce_lists_and_changes_jobs() {
    let home = tempfile::tempdir().unwrap();
    let prints = |line, fields| prints(home.path(), line, fields);
    let queue = stonelog::Queue::open(home.path().join("q")).unwrap();
    for _ in queue.push_batch(["a", "b", "c"]).unwrap() {
        queue.take(Duration::ZERO).unwrap().unwrap().set_aside("down").unwrap();
    }
    queue.close().unwrap();

    let job = json!({"id": 0, "state": "failed", "attempts": 1, "reason": "down", "due_at": null});
    let listed = prints("list q --state failed --limit 1", job);
    assert!(listed["pushed_at"].is_string() && listed["failed_at"].is_string());
    prints("show q 1", json!({"schema_version": 1, "length": 1, "text": "b", "hex": null}));
    prints("retry q 0", json!({"action": "retry", "applied": true, "jobs": 1, "skipped": 0, "id": null}));
    prints("discard q --all", json!({"action": "discard", "applied": false, "jobs": 2}));
    prints("discard q 1 --apply", json!({"applied": true, "jobs": 1}));
    prints("retry q --all", json!({"jobs": 1}));
    prints("push q d --delay 2h", json!({"schema_version": 1, "action": "push", "id": 3}));
    assert!(prints("list q --state delayed", json!({"text": "d"}))["due_at"].is_string());
    prints("cancel q 0 3 --apply", json!({"action": "cancel", "jobs": 2}));
    prints("clear q", json!({"applied": false, "jobs": 1}));
    prints("clear q --apply", json!({"action": "clear", "applied": true, "jobs": 1}));
}

#[test]
fn a_script_of_993eb8ce_gets_the_code_of_a_foreign_record() {
    let home = tempfile::tempdir().unwrap();
    let queue = stonelog::Queue::open(&home).unwrap();
    queue.push("job").unwrap();
    queue.close().unwrap();
    let log = stonelog::Log::open(&home).unwrap();
    log.append("no job").unwrap();
    log.close().unwrap();

    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    let output = command.args(["check", "--json"]).arg(home.path()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("W-QUEUE-FOREIGN"), "{output:?}");
}
