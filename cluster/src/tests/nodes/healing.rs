//! Tests damage to real files, and the addresses of real sockets.

use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use stonelog::disk::{Disk, OsDisk};

use super::directory::{copy, log_repair, log_repair_in, store};
use crate::files::ledger::is_incomplete;
use crate::files::sidecar::Sidecar;
use crate::net::socket::Socket;
use crate::net::transport::{Listener, Tcp, Transport, reachable_address};
use crate::tests::cluster::{Cluster, all_vote, contents, stop_all, until};
use crate::{Config, Error, Health, LogStatus, Node, offline};

const ALONE: [&str; 0] = [];

fn disk() -> Arc<dyn Disk> {
    Arc::new(OsDisk)
}

fn status(node: &Node) -> Option<LogStatus> {
    node.status().logs.into_iter().find(|log| log.name == "orders")
}

async fn until_it_says(node: &Node, words: &str) {
    until(async || status(node).and_then(|log| log.failure).is_some_and(|why| why.contains(words))).await;
}

async fn until_healed(node: &Node) {
    until(async || status(node).is_some_and(|log| log.healed > 0 && log.health == Health::Intact)).await;
}

/// Appends twenty records, and stops all nodes once they have them.
async fn fill(nodes: Vec<Node>) {
    let orders = nodes[0].log("orders").await.unwrap();
    for number in 0..20_u8 {
        orders.append([number; 100]).await.unwrap();
    }
    for node in &nodes {
        node.log("orders").await.unwrap().wait_for(20).await.unwrap();
    }
    stop_all(nodes).await;
}

/// Changes the file that contains the records. `change` gets the position of the record `number`.
fn damage(directory: &Path, number: u8, change: impl FnOnce(&mut Vec<u8>, usize)) {
    let mut bytes = std::fs::read(store(directory)).unwrap();
    let place = bytes.windows(100).position(|window| window == [number; 100]).unwrap();
    change(&mut bytes, place);
    std::fs::write(store(directory), bytes).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_and_cut_stores_heal_and_pass_the_check() {
    let cluster = Cluster::new(3);
    fill(cluster.start_all().await).await;
    damage(cluster.directory(1), 5, |bytes, place| bytes[place] ^= 1);
    damage(cluster.directory(2), 7, |bytes, place| bytes[place..place + 50].fill(0xff));
    damage(cluster.directory(3), 10, |bytes, place| bytes.truncate(place));
    assert!((1..=3).all(|id| log_repair(&["check"], cluster.directory(id)).0 != 0));

    let cut = cluster.start(3).await;
    until_it_says(&cut, "fenced").await;
    until(async || is_incomplete(&disk(), cluster.directory(3), "orders").unwrap()).await;
    let nodes = [cluster.start(1).await, cluster.start(2).await, cut];
    let expected: Vec<Vec<u8>> = (0..20).map(|number| vec![number; 100]).collect();
    for node in &nodes {
        let orders = node.log("orders").await.unwrap();
        orders.wait_for(20).await.unwrap();
        assert_eq!(contents(&orders, 20).await, expected);
        until_healed(node).await;
    }
    stop_all(nodes.into()).await;
    for id in 1..=3 {
        let (code, output) = log_repair(&["check"], cluster.directory(id));
        assert_eq!(code, 0, "node {id}: {output}");
        assert!(!is_incomplete(&disk(), cluster.directory(id), "orders").unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sole_voter_accepts_a_loss_only_with_start_alone() {
    let cluster = Cluster::new(1);
    fill(cluster.start_all().await).await;
    damage(cluster.directory(1), 10, |bytes, place| bytes.truncate(place));
    let node = cluster.start(1).await;
    until_it_says(&node, "No voter has the entries").await;
    node.shutdown().await.unwrap();

    offline::start_alone(&disk(), cluster.directory(1)).unwrap();
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    assert_eq!(orders.append(b"new").await.unwrap(), 10);
    assert_eq!(*orders.read(9).await.unwrap().bytes, [9; 100]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_of_a_newer_version_stops_the_log_and_stays() {
    let cluster = Cluster::new(1);
    fill(cluster.start_all().await).await;
    let file = Sidecar::new(disk(), &cluster.directory(1).join("state"), "orders.checkpoint".to_string());
    file.save(&[200; 40]).unwrap();
    let node = cluster.start(1).await;
    until_it_says(&node, "Upgrade this node").await;
    node.shutdown().await.unwrap();
    assert_eq!(*file.load().unwrap().unwrap(), [200; 40]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_lost_a_log_does_not_lead_it_alone() {
    let cluster = Cluster::new(3);
    let first = Node::start(cluster.config(1).peers(ALONE)).await.unwrap();
    first.log("orders").await.unwrap();
    let nodes = vec![first, cluster.start(2).await, cluster.start(3).await];
    all_vote(&nodes).await;
    fill(nodes).await;
    // What is left looks like the directory of a version that had no ledger and no witness.
    std::fs::remove_dir_all(cluster.directory(1).join("logs/orders")).unwrap();
    for file in ["ledger", "node.copy", "state/orders.witness", "state/orders.checkpoint"] {
        std::fs::remove_file(cluster.directory(1).join(file)).unwrap();
    }
    let first = cluster.start(1).await;
    until_it_says(&first, "created it before the others joined").await;
    let _others = [cluster.start(2).await, cluster.start(3).await];
    assert_eq!(first.log("orders").await.unwrap().append(b"next").await.unwrap(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stranger_at_a_members_address_does_not_keep_a_node_from_starting() {
    let mut cluster = Cluster::new(3);
    fill(cluster.start_all().await).await;
    cluster.lose_disk(3);
    let _stranger = Node::start(cluster.config(3).peers(ALONE)).await.unwrap();
    let nodes = [cluster.start(1).await, cluster.start(2).await];
    assert_eq!(nodes[0].log("orders").await.unwrap().append(b"next").await.unwrap(), 20);
}

#[tokio::test]
async fn a_node_that_listens_on_all_interfaces_advertises_one_of_them() {
    let address = async |peers: &[&str]| {
        let peers: Vec<String> = peers.iter().map(ToString::to_string).collect();
        reachable_address("0.0.0.0:7002".parse().unwrap(), &peers).await
    };
    assert_eq!(address(&["127.0.0.1:7001", "localhost:7002"]).await.unwrap(), "localhost:7002");
    assert_eq!(address(&["127.0.0.1:7001"]).await.unwrap(), "127.0.0.1:7002");
    assert_eq!(address(&["no port"]).await, None);

    let (cluster, directory) = (Cluster::new(1), tempfile::tempdir().unwrap());
    let first = cluster.start(1).await;
    let config = Config::new(directory.path()).id(2).listen("0.0.0.0:0").insecure().peers([first.address()]);
    assert!(Node::start(config).await.unwrap().address().starts_with("127.0.0.1:"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_that_listen_on_all_interfaces_start_three_times() {
    let cluster = Cluster::new(3);
    let start = |id| {
        let config = cluster.config(id).insecure();
        let everywhere = config.listen.replace("127.0.0.1", "0.0.0.0");
        Node::start(config.listen(everywhere))
    };
    for round in 0..3 {
        let nodes = futures_util::future::try_join_all((1..=3).map(start)).await.unwrap();
        for (node, place) in nodes.iter().zip(0..) {
            assert_eq!(node.log("orders").await.unwrap().append(b"paid").await.unwrap(), round * 3 + place);
            assert!(node.status().members.iter().all(|(_, address)| address.starts_with("127.0.0.1:")));
        }
        stop_all(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_copy_in_a_log_without_a_manifest_serves_after_a_repair() {
    let cluster = Cluster::new(2);
    fill(cluster.start_all().await).await;
    damage(cluster.directory(1), 5, |bytes, place| bytes[place..place + 50].fill(0xff));
    std::fs::remove_file(cluster.directory(2).join("logs/orders/MANIFEST")).unwrap();
    let (first, second) = (cluster.start(1).await, cluster.start(2).await);
    let aside = cluster.directory(2).join("damaged/orders");
    until_it_says(&first, &format!("it cannot open the log in {}", aside.display())).await;
    second.shutdown().await.unwrap();
    let log = std::fs::read_dir(aside).unwrap().next().unwrap().unwrap().path();
    let plan = cluster.directory(2).join("plan.json");
    std::fs::write(&plan, log_repair_in(&["plan", "--json"], &log).1).unwrap();
    let plan = plan.to_str().unwrap();
    let (code, output) = log_repair_in(&["repair", "--apply", plan, "--accept-loss-from", plan], &log);
    assert!(code <= 1, "{output}");
    for node in &[first, cluster.start(2).await] {
        until_healed(node).await;
        assert_eq!(*node.log("orders").await.unwrap().read_latest(5).await.unwrap().bytes, [5; 100]);
    }
}

/// Connects only to the test's own nodes. The golden files name the ports that they once had.
#[derive(Debug)]
struct Only(Tcp, Vec<String>);

impl Transport for Only {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, std::io::Result<Socket>> {
        match self.1.iter().any(|known| known == address) {
            true => self.0.connect(address),
            false => Box::pin(async { Err(std::io::ErrorKind::ConnectionRefused.into()) }),
        }
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, std::io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }
}

/// The release 0.1.0 wrote the directories in `tests/golden`. Node 3 was shut down and lacks the
/// last ten records. The other two were killed. Never change these files.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directories_of_the_first_release_open_whole() {
    let cluster = Cluster::new(3);
    for id in 1..=3 {
        copy(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/0.1.0/node-{id}")),
            cluster.directory(id),
        );
    }
    let start = |id| {
        let config = cluster.config(id);
        let transport =
            Arc::new(Only(Tcp { tls: None, insecure: false, is_private: false }, config.peers.clone()));
        Node::start(Config { transport: Some(transport), ..config })
    };
    for node in &futures_util::future::try_join_all((1..=3).map(start)).await.unwrap() {
        let orders = node.log("orders").await.unwrap();
        assert_eq!(orders.latest().await.unwrap(), 20..70);
        for number in 20..70 {
            assert_eq!(orders.read(number).await.unwrap().bytes, format!("order {number}"));
        }
        assert!(matches!(orders.read(19).await, Err(Error::OutOfRange { .. })));
        assert_eq!(orders.consumer("billing").position().await.unwrap(), Some(25));
        assert_eq!(contents(&node.log("payments").await.unwrap(), 2).await, [b"a", b"b"]);
        node.log("visits").await.unwrap().append(b"new").await.unwrap();
        assert!(node.status().logs.iter().all(|log| log.health == Health::Intact && log.healed == 0));
    }
}
