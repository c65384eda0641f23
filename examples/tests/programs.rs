//! Tests that the examples `ledger`, `backup` and `tail` do what their comments say. Also tests
//! that the examples are short.

mod device;
mod support;

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use stonelog::Log;
use support::example;

/// Short examples are easier to read.
#[test]
fn the_examples_are_short() {
    for (source, most) in [
        (include_str!("../queue.rs"), 65),
        (include_str!("../tail.rs"), 40),
        (include_str!("../ledger.rs"), 120),
    ] {
        let lines = source.lines().count();
        assert!(
            lines <= most,
            "{lines} lines, at most {most} are allowed: {}",
            source.lines().next().unwrap()
        );
    }
}

#[test]
fn the_ledger_overdraws_no_account() {
    let directory = tempfile::tempdir().unwrap();
    let ledger = |arguments: &[&str]| {
        let program = example("stonelog-examples", "ledger");
        let output = Command::new(program).arg(directory.path()).args(arguments).output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    };
    assert!(ledger(&["bank", "alice", "100"]).0);
    assert_eq!(ledger(&["alice", "bob", "30"]), (true, "alice 70\nbank -100\nbob 30\n".to_string()));
    assert!(!ledger(&["bob", "alice", "31"]).0);
    assert_eq!(ledger(&[]), (true, "alice 70\nbank -100\nbob 30\n".to_string()));
}

#[test]
fn the_ledger_keeps_many_accounts_in_a_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path()).unwrap();
    log.append_batch((0..20_000).map(|account| format!("bank account-{account} 2"))).unwrap();
    log.close().unwrap();
    for bank in ["bank -40001", "bank -40002"] {
        let mut ledger = Command::new(example("stonelog-examples", "ledger"));
        let output = ledger.arg(directory.path()).args(["bank", "alice", "1"]).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert_eq!((said.lines().count(), said.lines().last()), (20_002, Some(bank)));
    }
    assert_eq!(Log::open(directory.path()).unwrap().offsets(), 20_001..20_002);
}

#[test]
fn the_last_three_backups_are_kept() {
    let directory = tempfile::tempdir().unwrap();
    let (path, backups) = (directory.path().join("log"), directory.path().join("backups"));
    let log = Log::open(&path).unwrap();
    for round in 1..=5_u64 {
        log.append(format!("round {round}")).unwrap();
        let program = example("stonelog-examples", "backup");
        let output = Command::new(program).args([&path, &backups]).output().unwrap();
        let said = String::from_utf8(output.stdout).unwrap();
        assert_eq!(said, format!("backup {round}: records 0..{round}\n"));
    }
    let kept = stonelog::Backups::new(&backups).list().unwrap();
    assert_eq!(kept.into_iter().map(|backup| backup.offsets).collect::<Vec<_>>(), [0..3, 0..4, 0..5]);
}

#[test]
fn tail_resumes_where_it_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let logs = directory.path().join("log");
    let log = Log::open(&logs).unwrap();
    let mut expected = 0;
    for round in 0..3 {
        let mut tail = Command::new(example("stonelog-examples", "tail"));
        let mut tail = tail.arg(&logs).arg("tail").stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(tail.stdout.take().unwrap()).lines();
        for _ in 0..5 {
            log.append(format!("round {round}")).unwrap();
            let line = lines.next().unwrap().unwrap();
            let (offset, record) = line.split_once('\t').unwrap();
            // A record that was printed just before the kill may be printed again.
            if offset != format!("{expected}") {
                assert_eq!(offset, format!("{}", expected - 1));
                assert!(lines.next().unwrap().unwrap().starts_with(&format!("{expected}\t")));
            } else {
                assert_eq!(record, format!("round {round}"));
            }
            expected += 1;
        }
        tail.kill().unwrap();
        tail.wait().unwrap();
    }
}
