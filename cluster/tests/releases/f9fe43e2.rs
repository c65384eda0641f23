//! Guards the API and the commands that commit f9fe43e2 added. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog_cluster::*;

variants!(Error {
    NoSuchLog { log: String },
    NotLeader { log: String },
    Interrupted { log: String },
    OutOfOrder { log: String },
    UnknownProducer { log: String },
    OldEpoch { log: String },
    ..
});
variants!(Health {
    Intact {},
    Fenced {},
    Healing {},
    Damaged {},
    ..
});
fields!(Status { catalogue: LogStatus, .. });
fields!(LogStatus { health: Health, entries_to_heal: u64, healed: u64, spare_voters: Option<u64>, .. });
functions!(Health {
    fn name(this: Health) -> &'static str;
});
functions!(Config {
    fn fence_at_start(this: Config) -> Config;
    fn cache_bytes(this: Config, bytes: usize) -> Config;
});
functions!(Node {
    async fn existing_log(this: &Node, name: &str) -> Result<ReplicatedLog>;
    async fn logs(this: &Node) -> Result<Vec<String>>;
    async fn delete_log(this: &Node, name: &str) -> Result<()>;
});
functions!(ReplicatedLog {
    async fn set_retention(this: &ReplicatedLog, retention: Option<Retention>) -> Result<()>;
    async fn retention(this: &ReplicatedLog) -> Result<Option<Retention>>;
    async fn delete(this: &ReplicatedLog) -> Result<()>;
    async fn read_many(this: &ReplicatedLog, offset: u64, bytes: usize) -> Result<Vec<Record>>;
    async fn find_by_time(this: &ReplicatedLog, timestamp: i64) -> Result<Option<Record>>;
    fn send(this: &ReplicatedLog, messages: Messages)
        -> impl Future<Output = Result<Range<u64>>> + Send + use<>;
    fn change(this: &ReplicatedLog, change: Change) -> impl Future<Output = Result<bool>> + Send + use<>;
    fn leader(this: &ReplicatedLog) -> Option<(u64, u64)>;
    fn value(this: &ReplicatedLog, name: &str) -> Result<Option<Vec<u8>>>;
    fn values(this: &ReplicatedLog, prefix: &str) -> Result<Vec<(String, Vec<u8>)>>;
});
functions!(Messages {
    fn with_capacity(bytes: usize) -> Messages;
    fn push(this: &mut Messages, timestamp: Option<i64>, key: Option<&[u8]>, value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)]);
    fn bytes(this: &Messages) -> usize;
    fn numbered(this: Messages, producer: u64, epoch: u32, first: u32) -> Messages;
    fn resumed(this: Messages) -> Messages;
    fn compressed(this: Messages) -> Messages;
});
functions!(Change {
    fn set(this: Change, name: impl Into<String>, value: Option<Vec<u8>>) -> Change;
    fn only_if(this: Change, name: impl Into<String>, value: Option<Vec<u8>>) -> Change;
    fn as_leader(this: Change, term: u64) -> Change;
});
functions!(Record {
    fn key(this: &Record) -> Option<&[u8]>;
    fn value(this: &Record) -> Option<&[u8]>;
    fn headers(this: &Record) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone;
    fn timestamp(this: &Record) -> Option<i64>;
});
functions!(offline {
    fn force_backup(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()>;
    fn backups(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<BTreeMap<u64, Option<u64>>>;
    fn restore(disk: &Arc<dyn Disk>, from: impl AsRef<Path>, to: impl AsRef<Path>, number: Option<u64>)
        -> Result<()>;
});
traits! {
    Health: Debug | Clone | Copy | PartialEq | Eq | Send | Sync;
    Messages: Debug | Clone | Default | Send | Sync;
    Change: Debug | Clone | Default | Send | Sync;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_and_a_script_of_f9fe43e2_run() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(Config::new(home.path().join("node")).timeout(Duration::from_secs(120))).await?;
    assert!(matches!(node.existing_log("orders").await, Err(Error::NoSuchLog { .. })));
    let (orders, mut messages) = (node.log("orders").await?, Messages::default());
    orders.latest().await?;
    messages.push(Some(7), Some(b"k"), Some(b"paid"), &[(b"h", Some(b"v"))]);
    let messages = messages.numbered(1, 0, 0).compressed();
    assert_eq!((orders.send(messages.clone()).await?, orders.send(messages).await?), (0..1, 0..1));
    assert_eq!(orders.find_by_time(7).await?.unwrap().key(), Some(&b"k"[..]));
    let change = Change::default().only_if("owner", None).set("owner", Some(b"anna".to_vec()));
    assert_eq!((orders.change(change.clone()).await?, orders.change(change).await?), (true, false));
    assert_eq!(orders.values("o")?, [("owner".to_string(), b"anna".to_vec())]);
    node.log("gone").await?.delete().await?;
    assert_eq!(node.logs().await?, ["orders"]);
    node.shutdown().await?;

    for (line, code, part) in [
        ("dump node orders", 0, "0 committed paid\ttime=7\tkey=k\theader=h=v\n"),
        ("backup node copy --force", 0, ""),
        ("history copy", 0, "1: made "),
        ("restore copy newest", 0, ""),
        ("restore copy first 1", 0, ""),
        ("restore copy other 99", 1, ""),
        ("restore copy other one", 2, ""),
        ("positions newest", 0, "next offset 1"),
        ("dump first orders", 0, "paid"),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
        let output = command.args(line.split(' ')).current_dir(home.path()).output().unwrap();
        let is_right =
            output.status.code() == Some(code) && String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(is_right, "{line}: {output:?}");
    }
    Ok(())
}
