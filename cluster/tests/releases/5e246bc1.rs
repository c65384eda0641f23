//! Guards the API and the commands that commit 5e246bc1 added. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::{RepairOptions, RepairReport};
use stonelog_cluster::*;

variants!(Error {
    Lost { offsets: Range<u64> },
    Compacted { offsets: Range<u64> },
    TooManyProducers { log: String },
    ..
});
variants!(Copies {
    Factor { 0: u32 },
    On { 0: Vec<u64> },
    ..
});
fields!(Status { peers: Vec<u64>, down: Vec<u64>, has_majority: bool, without_key: Vec<u64>, .. });
fields!(LogStatus { joining: Vec<u64>, compaction: Option<CompactionStatus>, .. });
fields!(CompactionStatus {
    passes: u64, end: u64, kept_records: u64, kept_bytes: u64, finished_millis: Option<u64>,
    percent: Option<u8>, waits: Option<String>, is_blocked: bool, ..
});
fields!(MemberStatus {
    id: u64, rack: Option<String>, is_leaving: bool, logs: u32, placed_logs: u32, most_logs: u32, ..
});
fields!(Placement {
    log: String, factor: u32, is_pinned: bool, nodes: Vec<u64>, adding: Vec<u64>, removing: Vec<u64>,
    is_moving: bool, leader: Option<u64>, copies: u32, lacks_copies: bool, ..
});
fields!(offline::Position { given_up: Vec<Range<u64>>, .. });
fields!(RepairOptions {
    directory: PathBuf, search: Vec<PathBuf>, next_offset: Vec<(String, u64)>, apply: bool,
    accept_loss: bool, start_alone: bool, lost: Vec<String>, undo: bool, ..
});
fields!(RepairReport { is_damaged: bool, is_changed: bool, lost: BTreeMap<String, Vec<Range<u64>>>, .. });
functions!(Config {
    fn peer_secrets(this: Config, secrets: impl Fn() -> Vec<Vec<u8>> + Send + Sync + 'static) -> Config;
    fn keep_max_bytes(this: Config) -> Config;
    fn rack(this: Config, rack: impl Into<String>) -> Config;
    fn move_rate(this: Config, bytes_per_second: u64) -> Config;
    fn max_logs(this: Config, logs: u32) -> Config;
});
functions!(Compaction {
    fn new() -> Compaction;
    fn delete_retention(this: Compaction, time: Duration) -> Compaction;
    fn min_lag(this: Compaction, age: Duration) -> Compaction;
    fn max_lag(this: Compaction, age: Duration) -> Compaction;
    fn min_dirty_ratio(this: Compaction, ratio: f64) -> Compaction;
});
functions!(Node {
    fn level(this: &Node) -> u32;
    fn dead_members(this: &Node) -> Vec<u64>;
    async fn in_sync(this: &Node, logs: &[ReplicatedLog]) -> Vec<Option<Vec<u64>>>;
    fn reload_tls(this: &Node, authority: impl AsRef<[u8]>, certificate: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>) -> Result<()>;
    async fn hand_over(this: &Node);
    async fn log_with(this: &Node, name: &str, copies: Copies) -> Result<ReplicatedLog>;
    fn placements(this: &Node) -> Vec<Placement>;
    fn members(this: &Node) -> Vec<MemberStatus>;
    fn racks(this: &Node) -> Vec<(u64, String)>;
    async fn cancel_removal(this: &Node, id: u64) -> Result<()>;
});
functions!(ReplicatedLog {
    async fn set_compaction(this: &ReplicatedLog, compaction: Option<Compaction>) -> Result<()>;
    async fn compaction(this: &ReplicatedLog) -> Result<Option<Compaction>>;
    async fn bytes(this: &ReplicatedLog) -> Result<u64>;
    async fn set_retention_from[E: From<Error>](this: &ReplicatedLog,
        limits: impl Future<Output = Result<Option<Retention>, E>>) -> Result<bool, E>;
    async fn place(this: &ReplicatedLog, copies: Copies) -> Result<()>;
    async fn cancel_move(this: &ReplicatedLog) -> Result<bool>;
    fn placement(this: &ReplicatedLog) -> Option<Placement>;
    async fn term_at(this: &ReplicatedLog, offset: u64) -> Result<u64>;
    async fn end_of_term(this: &ReplicatedLog, term: u64) -> Result<Option<(u64, u64)>>;
    async fn find_newest(this: &ReplicatedLog) -> Result<Option<Record>>;
});
functions!(RepairOptions {
    fn new(directory: impl AsRef<Path>) -> RepairOptions;
});
functions!(offline {
    fn backup_share(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()>;
    fn restore_shares[P: AsRef<Path>](disk: &Arc<dyn Disk>, from: impl IntoIterator<Item = (P, Option<u64>)>,
        to: impl AsRef<Path>, lost: &[&str]) -> Result<u64>;
    fn repair(disk: &Arc<dyn Disk>, options: &RepairOptions) -> Result<RepairReport>;
});
traits! {
    Compaction: Debug | Clone | Copy | PartialEq | Eq | Default | Send | Sync;
    CompactionStatus: Debug | Clone | PartialEq | Eq | Send | Sync;
    Copies: Debug | Clone | PartialEq | Eq | Send | Sync;
    MemberStatus: Debug | Clone | PartialEq | Eq | Send | Sync;
    Placement: Debug | Clone | PartialEq | Eq | Send | Sync;
    RepairOptions: Debug | Clone | Default | Send | Sync;
    RepairReport: Debug | Clone | Default | Send | Sync;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_and_a_script_of_5e246bc1_run() -> Result<()> {
    let (home, disk) = (tempfile::tempdir().unwrap(), Arc::new(OsDisk) as Arc<dyn Disk>);
    let config = Config::new(home.path().join("node")).rack("east").max_logs(9).move_rate(1 << 20);
    let node = Node::start(config.timeout(Duration::from_secs(120))).await?;
    let orders = node.log_with("orders", Copies::Factor(3)).await?;
    assert_eq!((orders.append("paid").await?, orders.placement().unwrap().nodes), (0, vec![1]));
    let (table, compaction) = (node.log("table").await?, Some(Compaction::new().min_dirty_ratio(0.25)));
    table.set_compaction(compaction).await?;
    assert_eq!(table.compaction().await?, compaction);
    assert!(node.level() >= 7 && node.dead_members().is_empty());
    node.shutdown().await?;
    assert!(!offline::repair(&disk, &RepairOptions::new(home.path().join("node")))?.is_damaged);

    for (line, code, part) in [
        ("backup node copy --share --force", 0, ""),
        ("restore copy 1 --to merged --dry-run", 0, ""),
        ("restore copy --to merged", 0, ""),
        ("dump merged orders", 0, "paid"),
        ("repair node --search copy", 0, ""),
        ("repair node --apply --accept-loss", 0, ""),
        ("repair node --undo", 8, ""),
        ("repair node --no-such-flag", 16, ""),
        // A wrong flag would give another code than the missing directory.
        ("repair nowhere --next-offset orders=5 --start-alone --lost a,b", 8, ""),
        ("restore nowhere --to other --lost a,b", 1, ""),
        ("start-alone nowhere --lost a,b", 1, ""),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
        let output = command.args(line.split(' ')).current_dir(&home).output().unwrap();
        let has_part = String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(output.status.code() == Some(code) && has_part, "{line}: {output:?}");
    }
    Ok(())
}
