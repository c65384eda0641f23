//! `stonelog-cluster repair`, as an operator runs it.

use std::path::Path;
use std::process::Command;

use stonelog_cluster::{Config, Error, Node};

fn repair(directory: &Path, flags: &[&str]) -> (i32, String) {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
    let output = tool.arg("repair").arg(directory).args(flags).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test]
async fn the_tool_gives_up_only_the_damaged_record_and_can_undo_that() {
    repair_and_undo(false).await;
    repair_and_undo(true).await;
}

async fn repair_and_undo(has_journal: bool) {
    let home = tempfile::tempdir().unwrap();
    let (directory, record) = (home.path(), |offset: u64| format!("the record at offset {offset}"));
    let node = Node::start(Config::new(directory).journal(has_journal)).await.unwrap();
    let log = node.log("orders").await.unwrap();
    for offset in 0..5 {
        log.append(record(offset)).await.unwrap();
    }
    node.shutdown().await.unwrap();
    assert_eq!(repair(directory, &[]).0, 0);

    let store = directory.join("logs/orders/0000000000000001.store");
    let mut bytes = std::fs::read(&store).unwrap();
    let at = bytes.windows(record(2).len()).position(|it| it == record(2).as_bytes()).unwrap();
    bytes[at..at + 6].fill(0xff);
    std::fs::write(&store, &bytes).unwrap();
    let (code, plan) = repair(directory, &[]);
    assert!(code == 4 && plan.contains("2..3"), "{code}: {plan}");
    for wrong in [&["--search"][..], &["--next-offset", "orders"], &["--force"], &["second"]] {
        assert_eq!(repair(directory, wrong).0, 16, "{wrong:?}");
    }
    assert_eq!(repair(directory, &["--apply"]).0, 4);
    assert_eq!(repair(directory, &["--apply", "--accept-loss"]).0, 1);
    assert_eq!(repair(directory, &["--undo", "--apply"]).0, 1);
    assert_eq!(std::fs::read(&store).unwrap(), bytes);
    assert_eq!(repair(directory, &["--accept-loss", "--apply"]).0, 1);

    let node = Node::start(Config::new(directory).journal(has_journal)).await.unwrap();
    let log = node.existing_log("orders").await.unwrap();
    assert!(matches!(log.read_latest(2).await, Err(Error::Lost { .. })));
    assert_eq!(log.read(3).await.unwrap().bytes, record(3));
    assert_eq!(log.append("next").await.unwrap(), 5);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn root_leaves_all_files_to_the_user_of_the_node() {
    use std::os::unix::fs::MetadataExt;
    const USER: &str = "12345";

    let home = tempfile::tempdir().unwrap();
    if std::fs::metadata(home.path()).unwrap().uid() != 0 {
        return testkit::skip("root", "only root can give files away");
    }
    let output = |program: &str, line: &str| {
        let output = Command::new(program).args(line.split(' ')).current_dir(home.path()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let node = Node::start(Config::new(home.path().join("node"))).await.unwrap();
    node.log("orders").await.unwrap().append("a record").await.unwrap();
    node.shutdown().await.unwrap();
    std::fs::create_dir(home.path().join("new")).unwrap();
    output("chown", &format!("-R {USER} node new"));

    for line in ["backup node copy", "start-alone node", "restore copy new", "start-alone new"] {
        output(env!("CARGO_BIN_EXE_stonelog-cluster"), line);
        assert_eq!(output("find", &format!("node new ! -uid {USER}")), "", "after {line}");
    }
}
