//! The commands of `stonelog-cluster`, as an operator runs them.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use stonelog_cluster::{Config, Error, Messages, Node};

fn repair(directory: &Path, flags: &[&str]) -> (i32, String) {
    let mut tool = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
    let output = tool.arg("repair").arg(directory).args(flags).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

/// Each line has its exit code, and a part of its standard output. Later lines use the files of earlier ones.
const COMMANDS: &[(&str, i32, &str)] = &[
    ("help", 0, "start-alone"),
    ("--help", 0, "start-alone"),
    ("-h", 0, "start-alone"),
    ("repair --help", 0, "16  usage error"),
    ("no-such-command", 2, ""),
    ("dump node", 2, ""),
    ("dump node no-such-log", 1, ""),
    ("dump node orders", 0, "0 committed paid\n1 committed sent\ttime=7\tkey=k\theader=h=v\n"),
    ("positions node", 0, "next offset 2"),
    ("backup node copy", 0, ""),
    ("backup node copy --share --force", 0, ""),
    ("history copy", 0, "1: made "),
    ("restore copy newest --json", 0, "\"report\""),
    ("restore copy first 1", 0, ""),
    ("dump first orders", 0, "paid"),
    ("restore copy other 99", 1, ""),
    ("restore copy other one", 2, ""),
    ("restore copy", 2, ""),
    ("restore copy 1 --to merged --dry-run", 0, "can be restored"),
    ("restore copy --to merged", 0, ""),
    ("positions merged", 0, "next offset 2"),
    ("restore nowhere --to other --lost a,b --json", 1, "\"exit_code\": 1"),
    ("start-alone first", 0, "orders"),
    ("start-alone newest --json", 0, "\"missing_from\""),
    ("start-alone nowhere --lost a,b", 1, ""),
    ("accept-move node", 0, "trusts this directory"),
    ("accept-move copy", 1, ""),
    ("repair node --search copy", 0, "Nothing is damaged"),
    ("repair node --accept-old-values --json", 0, "\"schema_version\""),
    ("repair node --apply --accept-loss", 0, ""),
    ("repair node --undo", 8, ""),
    ("repair nowhere --next-offset orders=5 --start-alone --lost a,b", 8, ""),
    ("repair", 16, ""),
];

#[tokio::test]
async fn each_command_has_its_output_and_its_exit_code() {
    let home = tempfile::tempdir().unwrap();
    let config = Config::new(home.path().join("node")).timeout(Duration::from_secs(120));
    let node = Node::start(config).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    orders.append("paid").await.unwrap();
    let mut messages = Messages::default();
    messages.push(Some(7), Some(b"k"), Some(b"sent"), &[(b"h", Some(b"v"))]);
    orders.send(messages).await.unwrap();
    node.shutdown().await.unwrap();

    for (line, code, part) in COMMANDS {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
        let output = tool.args(line.split(' ')).current_dir(&home).output().unwrap();
        assert_eq!(output.status.code(), Some(*code), "{line}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(part), "{line}: {output:?}");
    }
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
    assert_eq!(directory.join("journal").exists(), has_journal);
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
