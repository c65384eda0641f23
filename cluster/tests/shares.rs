//! Backs up, restores and repairs clusters whose nodes each hold only some of the logs.

use nodekit::ports;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::tool::{self, RecoveryReport, RestoreOptions, Terms};
use stonelog_cluster::offline::{self, RepairOptions};
use stonelog_cluster::{Change, Config, Copies, Error, Health, Node, ReplicatedLog};

/// The time limit of everything that must succeed. It only prevents a hang.
const PATIENCE: Duration = Duration::from_secs(60);

const MOVES_WARNING: &str = "warning: these logs move, or have just moved";

thread_local! {
    static HAS_JOURNAL: Cell<bool> = const { Cell::new(false) };
}

fn disk() -> Arc<dyn Disk> {
    Arc::new(OsDisk)
}

async fn until(holds: impl AsyncFn() -> bool) {
    let start = tokio::time::Instant::now();
    while !holds().await {
        assert!(start.elapsed() < PATIENCE, "the condition never became true");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn record(log: &str, offset: u64) -> String {
    format!("the record {offset:04} of {log}")
}

async fn fill(log: &ReplicatedLog, end: u64) {
    for offset in log.latest().await.unwrap().end..end {
        assert_eq!(log.append(record(log.name(), offset)).await.unwrap(), offset);
    }
}

/// Creates a log with five records on these nodes.
async fn pinned(node: &Node, name: &str, ids: &[u64]) -> ReplicatedLog {
    let log = node.log_with(name, Copies::On(ids.to_vec())).await.unwrap();
    fill(&log, 5).await;
    log
}

async fn move_to(log: &ReplicatedLog, id: u64) {
    log.place(Copies::On(vec![id])).await.unwrap();
    until(async || log.placement().is_some_and(|it| it.nodes == [id] && !it.is_moving)).await;
}

/// Checks the records of a log, and returns their number.
async fn count(node: &Node, name: &str) -> u64 {
    let log = node.existing_log(name).await.unwrap();
    let end = log.latest().await.unwrap().end;
    for offset in 0..end {
        assert_eq!(log.read(offset).await.unwrap().bytes, record(name, offset));
    }
    end
}

/// Waits until every node knows the newest catalogue, and has the newest records of its logs.
async fn settle(nodes: &[Node]) {
    for node in nodes {
        for name in node.logs().await.unwrap() {
            node.existing_log(&name).await.unwrap().latest().await.unwrap();
        }
    }
}

async fn stop(nodes: Vec<Node>) {
    join_all(nodes.into_iter().map(Node::shutdown)).await.into_iter().for_each(Result::unwrap);
}

/// Overwrites `text` in the stores of a log.
fn spoil(log: &Path, text: &str) {
    let mut files = std::fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    let spoiled = files.any(|path| {
        let mut bytes = std::fs::read(&path).unwrap_or_default();
        let at = bytes.windows(text.len()).position(|it| it == text.as_bytes());
        let Some(at) = at.filter(|_| path.extension().is_some_and(|it| it == "store")) else { return false };
        bytes[at..at + text.len()].fill(0xff);
        std::fs::write(path, bytes).is_ok()
    });
    assert!(spoiled, "{} lacks {text}", log.display());
}

/// The directory of a test. It has the nodes `n1`, `n2` and so on, and their backups `b1`, `b2`.
struct Home {
    directory: tempfile::TempDir,
    addresses: Vec<String>,
}

impl Home {
    fn new(size: usize) -> Home {
        Home { directory: tempfile::tempdir().unwrap(), addresses: ports::addresses(size) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn config(&self, name: &str, id: usize) -> Config {
        let config = Config::new(self.path(name)).id(id as u64).listen(&self.addresses[id - 1]);
        config.timeout(PATIENCE).reserve_bytes(1 << 20).journal(HAS_JOURNAL.get())
    }

    async fn start_with(&self, change: impl Fn(Config) -> Config) -> Vec<Node> {
        let start = |id| Node::start(change(self.config(&format!("n{id}"), id).peers(&self.addresses)));
        join_all((1..=self.addresses.len()).map(start)).await.into_iter().map(Result::unwrap).collect()
    }

    async fn start(&self) -> Vec<Node> {
        self.start_with(|config| config).await
    }

    async fn alone(&self, name: &str, id: usize) -> Node {
        offline::start_alone(&disk(), self.path(name)).unwrap();
        Node::start(self.config(name, id)).await.unwrap()
    }

    fn back_up(&self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.run(&format!("backup n{id} b{id} --share"), 0, "");
        }
    }

    /// Runs the tool. Returns its exit code, and all that it prints.
    fn output(&self, line: &str) -> (Option<i32>, String) {
        let mut tool = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
        let output = tool.args(line.split(' ')).current_dir(self.directory.path()).output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    /// Runs the tool. Checks its exit code, and that it prints `part`. Returns what it prints.
    #[track_caller]
    fn run(&self, line: &str, code: i32, part: &str) -> String {
        let (status, text) = self.output(line);
        let is_right = status == Some(code) && text.replace('\n', " ").contains(part);
        assert!(is_right, "{line}: {status:?}\n{text}");
        assert!(!text.contains("no whole copy") || text.lines().all(|line| line.len() <= 100), "{text}");
        text
    }

    /// Runs a command with `--json`, which must succeed. Returns its report.
    fn report(&self, line: &str) -> RecoveryReport {
        let json: serde_json::Value =
            serde_json::from_str(&self.run(&format!("{line} --json"), 0, "")).unwrap();
        assert_eq!((&json["exit_code"], &json["is_changed"]), (&0.into(), &true.into()), "{json}");
        serde_json::from_value(json["report"].clone()).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_are_restored_as_one_that_grows_again() {
    let home = Home::new(5);
    let nodes = home.start().await;
    let logs = [("a", 3), ("b", 3), ("c", 3), ("d", 2), ("e", 1)];
    for (name, factor) in logs {
        let log = nodes[0].log_with(name, Copies::Factor(factor)).await.unwrap();
        fill(&log, 10).await;
        log.consumer("billing").commit(None, factor.into()).await.unwrap();
    }
    pinned(&nodes[0], "by-hand", &[4, 5]).await;
    fill(&nodes[0].log("everywhere").await.unwrap(), 3).await;
    settle(&nodes).await;
    home.run("backup n1 b1", 1, "Run `backup --share` on every node");
    assert!(!home.path("b1").exists());
    // The balancer may still move logs. Then the operator does what the warning of a backup says.
    until(async || {
        let warns = |id| home.run(&format!("backup n{id} b{id} --share"), 0, "").contains(MOVES_WARNING);
        let warnings = (1..=5).filter(|id| warns(*id)).count();
        warnings == 0 || home.output("restore b1 b2 b3 b4 b5 --to new --dry-run").0 == Some(0)
    })
    .await;
    stop(nodes).await;

    home.run("restore b1 new", 1, "by-hand");
    home.run("restore b1 b2 b3 --to new", 1, "no whole copy of these logs: by-hand");
    home.run("restore b1 b2 b3 b4 b5 --to new --dry-run", 0, "can be restored");
    assert!(!home.path("new").exists());
    home.run("restore b2 b1 b3 b4 b5 --to new", 0, "has the id 2");
    let early = Node::start(home.config("new", 2)).await.unwrap_err();
    assert!(early.to_string().contains("start-alone"), "{early}");

    let mut nodes = vec![home.alone("new", 2).await];
    let check = async |node: &Node| {
        for (name, factor) in logs {
            let log = node.existing_log(name).await.unwrap();
            assert_eq!(count(node, name).await, 10);
            assert_eq!(log.consumer("billing").position().await.unwrap(), Some(factor.into()));
            assert_eq!(log.placement().unwrap().factor, factor);
        }
        assert_eq!((count(node, "by-hand").await, count(node, "everywhere").await), (5, 3));
    };
    check(&nodes[0]).await;
    for id in [1, 3, 4, 5] {
        let config = home.config(&format!("new{id}"), id).peers([&home.addresses[1]]);
        nodes.push(Node::start(config).await.unwrap());
    }
    let is_spread = || nodes[0].placements().iter().all(|it| !it.is_moving && it.copies == it.factor);
    until(async || is_spread() && nodes[0].members().iter().all(|it| it.placed_logs > 0)).await;
    for node in &nodes {
        check(node).await;
    }
    fill(&nodes[4].existing_log("a").await.unwrap(), 11).await;
    stop(nodes).await;
}

/// Says that each value is a position in the log of the same name.
struct Positions;

impl Terms for Positions {
    fn rewind(&self, name: &str, _: &[u8], is_new: &dyn Fn(&str) -> bool) -> Option<Vec<u8>> {
        is_new(name).then(|| vec![0])
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_the_newest_and_positions_are_never_ahead_of_them() {
    let home = Home::new(3);
    let nodes = home.start().await;
    let positions = nodes[0].log("positions").await.unwrap();
    let (input, output) =
        (pinned(&nodes[0], "input", &[1, 3]).await, pinned(&nodes[0], "output", &[2]).await);
    let again = pinned(&nodes[0], "again", &[3]).await;
    for id in 1..=3 {
        let end = 5 + id;
        if id == 3 {
            again.delete().await.unwrap();
            pinned(&nodes[0], "again", &[3]).await;
        }
        fill(&input, end.into()).await;
        fill(&output, end.into()).await;
        let change = Change::default().set("input", Some(vec![end])).set("again", Some(vec![end]));
        assert!(positions.change(change).await.unwrap());
        settle(&nodes).await;
        home.back_up([id.into()]);
    }
    stop(nodes).await;

    let from = ["b1", "b2", "b3"].map(|name| (home.path(name), None)).into();
    let options = RestoreOptions { from, to: home.path("new"), ..RestoreOptions::default() };
    tool::restore(&disk(), &options, &Positions, &mut tool::Output::default()).unwrap();
    let node = home.alone("new", 1).await;
    assert_eq!([count(&node, "input").await, count(&node, "output").await], [8, 7]);
    assert_eq!(count(&node, "again").await, 5);
    let positions = node.existing_log("positions").await.unwrap();
    positions.latest().await.unwrap();
    assert_eq!(
        positions.values("").unwrap(),
        [("again".to_string(), vec![0]), ("input".to_string(), vec![7])]
    );
    assert!(tool::recovered(&node).unwrap().unwrap().state_in_doubt("positions").is_some());
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_from_before_a_move_does_not_pass_as_whole() {
    let home = Home::new(3);
    let nodes = home.start().await;
    let log = pinned(&nodes[0], "moved", &[1]).await;
    settle(&nodes).await;
    home.back_up(1..=3);
    move_to(&log, 2).await;
    fill(&log, 9).await;
    settle(&nodes).await;
    until(async || !home.path("n1/logs/moved").exists()).await;
    stop(nodes).await;
    // A crash can leave the files of a dropped log.
    let stale = stonelog::Backups::new(home.path("b1/logs/moved"));
    stale.restore(home.path("n1/logs/moved"), stonelog::RestorePoint::newest()).unwrap();
    home.run("positions n1", 0, "moved: no whole copy on this node");
    home.run("start-alone n1", 1, "no whole copy of these logs: moved");
    home.back_up(1..=3);

    home.run("restore b1 b3 --to new", 1, "no whole copy of these logs: moved");
    home.run("restore b1 1 b3 --to new", 1, "no whole copy of these logs: moved");
    for (name, backups, records) in
        [("now", "b1 b2", 9), ("then", "b1 1 b2 1", 5), ("old", "b1 1 b3 --lost moved", 5)]
    {
        home.run(&format!("restore {backups} --to {name}"), 0, "has the id 1");
        let node = home.alone(name, 1).await;
        assert_eq!(count(&node, "moved").await, records, "{name}");
        node.shutdown().await.unwrap();
    }
    // The backup of a log goes with the last run that names it.
    assert!(home.path("b1/logs/moved").exists());
    std::fs::remove_file(home.path("b1/history/1")).unwrap();
    home.back_up([1]);
    assert!(!home.path("b1/logs/moved").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_still_arrives_does_not_pass_as_whole() {
    let home = Home::new(2);
    let nodes = home.start_with(|config| config.move_rate(64 << 10)).await;
    let log = nodes[0].log_with("large", Copies::On(vec![1])).await.unwrap();
    for _ in 0..32 {
        log.append(vec![7; 1 << 20]).await.unwrap();
    }
    log.place(Copies::On(vec![2])).await.unwrap();
    until(async || home.path("n2/logs/large/MANIFEST").exists()).await;
    home.back_up(1..=2);
    assert_eq!(log.placement().unwrap().adding, [2]);
    stop(nodes).await;

    assert!(!home.path("b2/logs/large").exists());
    home.run("restore b2 new", 1, "no whole copy of these logs: large");
    home.run("start-alone n2", 1, "no whole copy of these logs: large");
    assert!(offline::positions(&disk(), home.path("n2")).unwrap().iter().all(|it| it.log != "large"));
    home.run("restore b2 b1 --to new", 0, "");
    for (name, id) in [("new", 2), ("n1", 1)] {
        let node = home.alone(name, id).await;
        assert_eq!(node.existing_log("large").await.unwrap().latest().await.unwrap(), 0..32);
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_round_of_backups_during_moves_restores_every_record_or_refuses() {
    let home = Arc::new(Home::new(3));
    let nodes = home.start().await;
    let log = pinned(&nodes[0], "restless", &[1]).await;
    settle(&nodes).await;
    let mut restored = 0;
    for round in 1..=6 {
        fill(&log, 5 + round).await;
        let shared = home.clone();
        // A backup that skips a log fails, but saves the others.
        let back_up = move |id| {
            let [from, to] = ["n", "b"].map(|kind| shared.path(&format!("{kind}{id}")));
            offline::backup_share(&disk(), from, to).is_ok()
        };
        let backups = tokio::task::spawn_blocking(move || [1, 2, 3].map(back_up));
        move_to(&log, round % 3 + 1).await;
        let is_saved = backups.await.unwrap() == [true; 3];
        let (from, to) =
            (["b1", "b2", "b3"].map(|it| (home.path(it), None)), home.path(&format!("r{round}")));
        match offline::restore_shares(&disk(), from, &to, &[]) {
            Err(Error::Refused(why)) => assert!(why.contains("restless") && !to.exists(), "{why}"),
            _ if !is_saved => {}
            merged => {
                merged.unwrap();
                assert_eq!(offline::dump(disk(), to, "restless").unwrap().count() as u64, 5 + round);
                restored += 1;
            }
        }
    }
    assert!(restored > 0);
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_merge_refuses_wrong_sources_and_passes_over_a_damaged_copy() {
    let home = Home::new(2);
    let nodes = home.start().await;
    pinned(&nodes[0], "twice", &[1, 2]).await;
    pinned(&nodes[0], "once", &[2]).await;
    settle(&nodes).await;
    home.back_up(1..=2);
    stop(nodes).await;
    Node::start(home.config("other", 1)).await.unwrap().shutdown().await.unwrap();
    home.run("backup other foreign", 0, "");
    for (line, code, why) in [
        ("restore b1 foreign --to new", 1, "another cluster"),
        ("restore b1 n2 --to new", 1, "data directory of a node"),
        ("restore new b1 --to b2", 1, "new has no such backup"),
        ("restore b1 b2 --to n1", 1, "Choose a new directory"),
        ("restore b1 b2 9 --to new", 1, "b2 has no such backup"),
        ("restore b1 b2 new", 2, ""),
        ("restore --to new", 2, ""),
        ("restore b1 new --lost other", 1, "no whole copy of these logs: once"),
    ] {
        home.run(line, code, why);
        assert!(!home.path("new").exists(), "{line}");
    }

    spoil(&home.path("b1/logs/twice"), &record("twice", 2));
    home.run("restore b1 b2 --to new", 0, "");
    assert_eq!(offline::dump(disk(), home.path("new"), "twice").unwrap().map(Result::unwrap).count(), 5);
    spoil(&home.path("b2/logs/twice"), &record("twice", 2));
    home.run("restore b1 b2 --to half", 1, "Delete half");
    home.run("start-alone half", 1, "does not contain the data of a node");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_log_begins_empty_and_can_get_the_files_of_a_survivor() {
    let home = Home::new(2);
    let nodes = home.start().await;
    pinned(&nodes[0], "once", &[2]).await;
    settle(&nodes).await;
    stop(nodes).await;
    home.back_up([1]);
    home.run("restore b1 new --lost once", 0, "once: lost.");
    let node = home.alone("new", 1).await;
    assert_eq!(count(&node, "once").await, 0);
    node.shutdown().await.unwrap();

    std::fs::remove_dir_all(home.path("new/logs/once")).unwrap();
    for name in ["logs/once", "state/once.checkpoint", "state/once.witness"] {
        std::fs::rename(home.path("n2").join(name), home.path("new").join(name)).unwrap();
    }
    let node = home.alone("new", 1).await;
    assert_eq!(count(&node, "once").await, 5);
    node.shutdown().await.unwrap();
}

/// No node has a good copy of one record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn merged_shares_of_damaged_nodes_can_be_repaired() {
    let home = Home::new(3);
    let nodes = home.start().await;
    pinned(&nodes[0], "twice", &[1, 2]).await;
    pinned(&nodes[0], "once", &[3]).await;
    settle(&nodes).await;
    stop(nodes).await;
    for id in 1..=2 {
        spoil(&home.path(&format!("n{id}/logs/twice")), &record("twice", 2));
        home.run(&format!("backup n{id} b{id} --share"), 1, "was made, but");
    }
    home.run("repair n1 --apply --accept-loss", 4, "`restore` those backups together");
    home.run("repair n1 --apply --accept-loss --start-alone", 8, "no whole copy of these logs: once");
    home.back_up([3]);
    home.run("restore b1 b2 b3 --to half", 1, "add --lost twice");
    home.run("restore b1 b2 b3 --to new --lost twice", 0, "");
    home.run("repair new --apply --accept-loss --start-alone", 1, "2..3");
    let node = Node::start(home.config("new", 1)).await.unwrap();
    let twice = node.existing_log("twice").await.unwrap();
    assert!(matches!(twice.read_latest(2).await, Err(Error::Lost { .. })));
    assert_eq!((twice.append("next").await.unwrap(), count(&node, "once").await), (5, 5));
    node.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_leaves_without_a_log_only_if_the_operator_names_it() {
    let home = Home::new(3);
    let nodes = home.start().await;
    for (name, id) in [("first", 1), ("second", 2), ("third", 3)] {
        pinned(&nodes[0], name, &[id]).await;
    }
    nodes[0].log("forgotten-by-the-catalogue").await.unwrap();
    pinned(&nodes[0], "last", &[1, 2, 3]).await;
    settle(&nodes).await;
    stop(nodes).await;

    let before = std::fs::read(home.path("n1/node")).unwrap();
    assert!(matches!(offline::start_alone(&disk(), home.path("n1")), Err(Error::Refused(_))));
    home.run("start-alone n1 --lost second", 1, "no whole copy of these logs: third. To keep them");
    home.run("repair n1 --start-alone --apply", 8, "these logs: second, third");
    assert!(std::fs::read(home.path("n1/node")).unwrap() == before && !home.path("n1/logs/second").exists());
    home.run("start-alone n1 --lost second,third", 0, "second: any acknowledged records with offset 0");

    // Without a ledger, the logs of other nodes do not count as damaged.
    std::fs::remove_file(home.path("n2/ledger")).unwrap();
    let plan = offline::repair(&disk(), &RepairOptions::new(home.path("n2"))).unwrap();
    assert!(plan.to_string().starts_with("Checked 4 logs. Damaged: 0."), "{plan}");
    // A catalogue that has lost an entry does not take them for deleted.
    std::fs::remove_file(home.path("n3/state/_catalogue.checkpoint")).unwrap();
    spoil(&home.path("n3/logs/_catalogue"), "forgotten-by-the-catalogue");
    home.run("repair n3 --start-alone --apply --accept-loss", 8, "these logs: first, second");
    home.run("repair n3 --start-alone --apply --accept-loss --lost first --lost second", 1, "");

    for (id, expected) in [(1, [5, 0, 0, 5]), (3, [0, 0, 5, 5])] {
        let node = Node::start(home.config(&format!("n{id}"), id)).await.unwrap();
        assert_eq!(join_all(["first", "second", "third", "last"].map(|it| count(&node, it))).await, expected);
        assert!(tool::recovered(&node).unwrap().unwrap().state_in_doubt("second").is_some());
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_copy_of_a_log_is_repaired_in_its_cluster() {
    let home = Home::new(3);
    let nodes = home.start().await;
    move_to(&pinned(&nodes[0], "sole", &[2]).await, 1).await;
    pinned(&nodes[0], "intact", &[1]).await;
    pinned(&nodes[0], "shared", &[1, 2, 3]).await;
    pinned(&nodes[0], "elsewhere", &[3]).await;
    settle(&nodes).await;
    stop(nodes).await;
    for name in ["sole", "shared"] {
        spoil(&home.path(&format!("n1/logs/{name}")), &record(name, 2));
    }
    home.run("repair n1", 4, "They heal from the other nodes when this node runs: shared.");
    home.run("repair n1 --apply", 4, "repair n1 --apply --accept-loss");
    home.run("repair n1 --apply --accept-loss", 1, "Repaired.");

    let nodes = home.start().await;
    let sole = nodes[0].existing_log("sole").await.unwrap();
    assert!(matches!(sole.read_latest(2).await, Err(Error::Lost { .. })));
    assert_eq!(sole.append("next").await.unwrap(), 5);
    for name in ["intact", "shared", "elsewhere"] {
        assert_eq!(count(&nodes[0], name).await, 5);
    }
    // The peers have not taken the node for an old copy.
    let intact = nodes[0].status().logs.into_iter().find(|it| it.name == "intact").unwrap();
    assert_eq!((intact.health, intact.healed), (Health::Intact, 0));
    move_to(&sole, 2).await;
    let moved = nodes[1].existing_log("sole").await.unwrap();
    assert_eq!(moved.read_latest(3).await.unwrap().bytes, record("sole", 3));
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_warns_of_a_log_that_has_moved_past_the_round() {
    let home = Home::new(2);
    let nodes = home.start().await;
    let log = pinned(&nodes[0], "restless", &[2]).await;
    settle(&nodes).await;
    assert_eq!(home.run("backup n1 b1 --share", 0, ""), "");
    move_to(&log, 1).await;
    until(async || !home.path("n2/logs/restless").exists()).await;
    let warning = home.run("backup n2 b2 --share", 0, MOVES_WARNING);
    assert!(warning.contains("restless") && warning.contains("--dry-run"), "{warning}");
    home.run("restore b1 b2 --to new --dry-run", 1, "restless");
    home.back_up(1..=2);
    home.run("restore b1 b2 --to new --dry-run", 0, "can be restored");
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_catalogue_a_restore_names_each_log_that_may_have_been_deleted() {
    let home = Home::new(2);
    let nodes = home.start().await;
    pinned(&nodes[0], "deleted", &[1]).await;
    settle(&nodes).await;
    home.back_up([1]);
    nodes[0].delete_log("deleted").await.unwrap();
    settle(&nodes).await;
    home.back_up([2]);
    stop(nodes).await;
    assert!(!home.report("restore b1 b2 --to whole").logs.contains_key("deleted"));

    // Only the second backup knows of the deletion.
    home.run("restore b1 --to told --lost _catalogue", 0, "may have been deleted:");
    let report = home.report("restore b1 --to new --lost _catalogue");
    assert!(report.logs["deleted"].may_have_been_deleted, "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_report_of_start_alone_reaches_the_first_start() {
    let home = Home::new(2);
    let nodes = home.start().await;
    pinned(&nodes[0], "orders", &[1, 2]).await;
    settle(&nodes).await;
    stop(nodes).await;
    let printed = home.report("start-alone n1");
    assert_eq!((printed.is_new_cluster, printed.logs["orders"].missing_from), (true, Some(5)));
    let node = Node::start(home.config("n1", 1)).await.unwrap();
    assert!(tool::recovered(&node).unwrap().unwrap().is_new_cluster);
    node.shutdown().await.unwrap();
}

/// A journal is the default of `stonelogd`.
#[test]
fn the_tests_with_damage_also_pass_with_a_journal() {
    HAS_JOURNAL.set(true);
    a_merge_refuses_wrong_sources_and_passes_over_a_damaged_copy();
    a_lost_log_begins_empty_and_can_get_the_files_of_a_survivor();
    merged_shares_of_damaged_nodes_can_be_repaired();
    the_only_copy_of_a_log_is_repaired_in_its_cluster();
    without_the_catalogue_a_restore_names_each_log_that_may_have_been_deleted();
}
