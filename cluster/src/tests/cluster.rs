//! Tests whole clusters in one process. The nodes connect over loopback.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use tempfile::TempDir;

use crate::{Config, Error, Node, ReplicatedLog};
use nodekit::ports::addresses;

/// The time limit of everything that must succeed. It only prevents a hang.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

pub(super) async fn until(holds: impl AsyncFn() -> bool) {
    let start = tokio::time::Instant::now();
    while !holds().await {
        assert!(start.elapsed() < PATIENCE, "the condition never became true");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until every one of these nodes knows that exactly they are the voters of all logs. On a
/// busy machine, any of them can be the leader.
pub(super) async fn all_vote<'a>(nodes: impl IntoIterator<Item = &'a Node>) {
    let nodes: Vec<&Node> = nodes.into_iter().collect();
    let voters = vec![nodes.iter().map(|node| node.host.shared.peers.raft()).collect::<BTreeSet<u64>>()];
    let knows = |node: &&Node| {
        let groups = node.host.logs.groups();
        groups.len() > node.host.logs.catalogue().logs.len()
            && groups
                .iter()
                .all(|group| *group.applied.state().membership.membership().get_joint_config() == voters)
    };
    until(async || nodes.iter().all(knows)).await;
}

/// Starts a node. A node that was dropped frees its port and its directory a moment later.
pub(super) async fn start(config: Config) -> Node {
    let begun = tokio::time::Instant::now();
    loop {
        match Node::start(config.clone()).await {
            Err(Error::Io { source, .. })
                if matches!(source.kind(), ErrorKind::AddrInUse | ErrorKind::WouldBlock)
                    && begun.elapsed() < PATIENCE => {}
            started => return started.unwrap(),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Shuts nodes down. No leader waits for a successor.
pub(super) async fn stop_all(nodes: Vec<Node>) {
    for node in nodes {
        node.host.logs.close();
        for group in node.host.logs.groups() {
            group.close().await;
        }
        node.shutdown().await.unwrap();
    }
}

pub(super) struct Cluster {
    directories: Vec<TempDir>,
    addresses: Vec<String>,
}

impl Cluster {
    pub(super) fn new(count: usize) -> Cluster {
        let directories = (0..count).map(|_| tempfile::tempdir().unwrap()).collect();
        Cluster { directories, addresses: addresses(count) }
    }

    /// The configuration of node `id`. The first node has the id 1.
    pub(super) fn config(&self, id: usize) -> Config {
        Config::new(self.directories[id - 1].path())
            .id(id as u64)
            .listen(&self.addresses[id - 1])
            .peers(&self.addresses)
            .election_timeout(Duration::from_millis(500))
            .timeout(PATIENCE)
    }

    /// Simulates a lost disk: replaces the node's directory with an empty one.
    pub(super) fn lose_disk(&mut self, id: usize) {
        self.directories[id - 1] = tempfile::tempdir().unwrap();
    }

    pub(super) fn directory(&self, id: usize) -> &std::path::Path {
        self.directories[id - 1].path()
    }

    pub(super) async fn start(&self, id: usize) -> Node {
        start(self.config(id)).await
    }

    pub(super) async fn start_all(&self) -> Vec<Node> {
        let starts = (1..=self.directories.len()).map(|id| self.start(id));
        let nodes = futures_util::future::join_all(starts).await;
        all_vote(&nodes).await;
        nodes
    }
}

pub(super) async fn contents(log: &ReplicatedLog, end: u64) -> Vec<Vec<u8>> {
    let mut follower = log.follow(0);
    let mut records = Vec::new();
    while (records.len() as u64) < end {
        let record = follower.next().await.unwrap();
        assert_eq!(record.offset, records.len() as u64);
        records.push(record.bytes.to_vec());
    }
    records
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_appends_reads_follows_and_restarts() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    assert_eq!(orders.append(b"paid 42").await.unwrap(), 0);
    assert_eq!(orders.append_batch([b"a", b"b"]).await.unwrap(), 1..3);
    assert_eq!(&*orders.read(0).await.unwrap().bytes, b"paid 42");
    assert_eq!(&*orders.read_latest(2).await.unwrap().bytes, b"b");
    assert!(matches!(orders.read(3).await, Err(Error::OutOfRange { offset: 3, first: 0, next: 3 })));
    assert!(matches!(
        orders.append_at(2, [b"c"]).await,
        Err(Error::UnexpectedOffset { expected: 2, next: 3 })
    ));
    let empty: [&[u8]; 0] = [];
    assert!(matches!(orders.append_at(2, empty).await, Err(Error::UnexpectedOffset { next: 3, .. })));
    assert_eq!(orders.append_at(3, empty).await.unwrap(), 3..3);
    assert_eq!(orders.append_at(3, [b"c"]).await.unwrap(), 3..4);
    assert_eq!(contents(&orders, 4).await, [&b"paid 42"[..], b"a", b"b", b"c"]);
    node.shutdown().await.unwrap();

    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    assert_eq!(orders.append(b"d").await.unwrap(), 4);
    assert_eq!(contents(&orders, 5).await.last().unwrap(), b"d");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_take_appends_everywhere_and_survive_the_loss_of_one() {
    let cluster = Cluster::new(3);
    let mut nodes = cluster.start_all().await;
    let mut logs = Vec::new();
    for node in &nodes {
        logs.push(node.log("orders").await.unwrap());
    }
    let mut acknowledged = Vec::new();
    for round in 0..20 {
        for (place, log) in logs.iter().enumerate() {
            let record = format!("{place}-{round}").into_bytes();
            acknowledged.push((log.append(&record).await.unwrap(), record));
        }
    }
    // Stop the leader, and check that the other nodes continue without it.
    let leader = nodes[0].status().logs[0].leader.unwrap_or(1) as usize;
    drop(logs);
    nodes.remove(leader - 1).shutdown().await.unwrap();
    let log = nodes[0].log("orders").await.unwrap();
    for round in 0..20 {
        let record = format!("after-{round}").into_bytes();
        acknowledged.push((log.append(&record).await.unwrap(), record));
    }
    nodes.push(cluster.start(leader).await);
    for node in &nodes {
        let log = node.log("orders").await.unwrap();
        let records = contents(&log, acknowledged.len() as u64).await;
        for (offset, record) in &acknowledged {
            assert_eq!(&records[*offset as usize], record);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_grows_to_three_and_a_member_leaves() {
    let cluster = Cluster::new(3);
    let first = Node::start(cluster.config(1).peers([] as [&str; 0])).await.unwrap();
    let orders = first.log("orders").await.unwrap();
    for number in 0..100_u32 {
        orders.append(number.to_le_bytes()).await.unwrap();
    }
    let second = cluster.start(2).await;
    let third = cluster.start(3).await;
    for node in [&second, &third] {
        let log = node.log("orders").await.unwrap();
        assert_eq!(contents(&log, 100).await.len(), 100);
    }
    all_vote([&first, &second, &third]).await;
    first.remove_member(3).await.unwrap();
    all_vote([&first, &second]).await;
    until(async || [&first, &second].iter().any(|node| node.status().logs[0].followers.len() == 1)).await;
    assert_eq!(orders.append(b"two are left").await.unwrap(), 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_records_are_gone_everywhere_and_a_new_node_starts_after_them() {
    let cluster = Cluster::new(2);
    let config = |id| cluster.config(id).segment_bytes(16 << 10);
    let first = Node::start(config(1).peers([] as [&str; 0])).await.unwrap();
    let orders = first.log("orders").await.unwrap();
    for number in 0..200_u32 {
        orders.append([number.to_le_bytes().as_slice(), &[0; 500]].concat()).await.unwrap();
    }
    orders.truncate_front(150).await.unwrap();
    assert_eq!(orders.offsets().await.unwrap(), 150..200);
    assert!(matches!(orders.read(149).await, Err(Error::OutOfRange { .. })));
    assert!(matches!(orders.truncate_front(201).await, Err(Error::Refused(_))));
    // Wait until openraft has removed the old entries.
    let group = first.host.logs.group("orders", tokio::time::Instant::now()).await.unwrap();
    until(async || group.store.indexes().start >= 100).await;
    let second = Node::start(config(2)).await.unwrap();
    let copy = second.log("orders").await.unwrap();
    copy.wait_for(200).await.unwrap();
    assert_eq!(copy.offsets().await.unwrap(), 150..200);
    assert_eq!(copy.read(150).await.unwrap(), orders.read(150).await.unwrap());
    assert!(matches!(copy.follow(0).next().await, Err(Error::OutOfRange { first: 150, .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_positions_are_replicated_and_never_move_back() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    let billing = orders.consumer("billing");
    assert_eq!(billing.position().await.unwrap(), None);
    billing.commit(None, 3).await.unwrap();
    billing.commit(Some(3), 7).await.unwrap();
    assert!(matches!(billing.commit(Some(3), 5).await, Err(Error::StalePosition { position: Some(7) })));
    node.shutdown().await.unwrap();
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    assert_eq!(orders.consumer("billing").position().await.unwrap(), Some(7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_lost_disk_is_replaced_only_when_told() {
    let mut cluster = Cluster::new(3);
    let mut nodes = cluster.start_all().await;
    let orders = nodes[0].log("orders").await.unwrap();
    for number in 0..50_u32 {
        orders.append(number.to_le_bytes()).await.unwrap();
    }
    nodes.pop().unwrap().shutdown().await.unwrap();
    cluster.directories[2] = tempfile::tempdir().unwrap();
    let refused = Node::start(cluster.config(3)).await;
    assert!(matches!(refused, Err(Error::Refused(why)) if why.contains("replace_member")));
    let node = Node::start(cluster.config(3).replace_member()).await.unwrap();
    let copy = node.log("orders").await.unwrap();
    assert_eq!(contents(&copy, 50).await.len(), 50);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_copy_of_a_disk_heals_and_a_foreign_cluster_is_refused() {
    let mut cluster = Cluster::new(2);
    let first = Node::start(cluster.config(1).peers([] as [&str; 0])).await.unwrap();
    let second = cluster.start(2).await;
    all_vote([&first, &second]).await;
    second.shutdown().await.unwrap();
    let copy = tempfile::tempdir().unwrap();
    crate::tests::nodes::directory::copy(cluster.directory(2), copy.path());
    let second = cluster.start(2).await;
    second.log("orders").await.unwrap();
    second.shutdown().await.unwrap();

    // Start node 2 from the old copy of its directory. The node says that this is its second start,
    // but the cluster has already seen its second start. Check that the node fences itself.
    cluster.directories[1] = copy;
    let second = cluster.start(2).await;
    let healed = async || second.status().catalogue.healed > 0;
    until(healed).await;
    second.log("orders").await.unwrap().append(b"paid 42").await.unwrap();

    let stranger = Cluster::new(1);
    let stranger = stranger.start(1).await;
    let refusal =
        async || stranger.host.shared.peers.links.dial(first.address()).await.unwrap_err().to_string();
    until(async || refusal().await.contains("belongs to cluster")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_starts_again_alone_with_everything_it_has() {
    let cluster = Cluster::new(3);
    let nodes = cluster.start_all().await;
    let orders = nodes[1].log("orders").await.unwrap();
    for number in 0..50_u32 {
        orders.append(number.to_le_bytes()).await.unwrap();
    }
    nodes[1].log("orders").await.unwrap().latest().await.unwrap();
    drop(orders);
    stop_all(nodes).await;
    let disk: std::sync::Arc<dyn stonelog::disk::Disk> = std::sync::Arc::new(stonelog::disk::OsDisk);
    let survivor = cluster.directories[1].path();
    let before = crate::offline::positions(&disk, survivor).unwrap();
    let after = crate::offline::start_alone(&disk, survivor).unwrap();
    let orders_of = |positions: &[crate::offline::Position]| {
        positions.iter().find(|position| position.log == "orders").unwrap().next_offset
    };
    assert_eq!((orders_of(&before), orders_of(&after)), (50, 50));
    let node = Node::start(cluster.config(2).peers([] as [&str; 0])).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    assert_eq!(orders.append(b"alone").await.unwrap(), 50);
    assert_eq!(contents(&orders, 51).await.len(), 51);
    let dumped: Vec<_> =
        crate::offline::dump(disk, survivor, "orders").unwrap().map(Result::unwrap).collect();
    assert_eq!(dumped.len(), 51);
    // A new node joins the survivor's cluster.
    let fresh = tempfile::tempdir().unwrap();
    let config = Config::new(fresh.path()).id(1).listen(&cluster.addresses[0]).peers([&cluster.addresses[1]]);
    let second = Node::start(config.timeout(PATIENCE)).await.unwrap();
    assert_eq!(contents(&second.log("orders").await.unwrap(), 51).await.len(), 51);
}

const AUTHORITY: &[u8] = include_bytes!("certificates/authority.pem");
const NODE: &[u8] = include_bytes!("certificates/node.pem");
const NODE_KEY: &[u8] = include_bytes!("certificates/node.key.pem");
const STRANGER: &[u8] = include_bytes!("certificates/stranger.pem");
const STRANGER_KEY: &[u8] = include_bytes!("certificates/stranger.key.pem");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_tls_only_nodes_with_a_certificate_get_in() {
    let cluster = Cluster::new(2);
    let config = |id| cluster.config(id).tls(AUTHORITY, NODE, NODE_KEY).unwrap();
    let first = Node::start(config(1).peers([] as [&str; 0])).await.unwrap();
    first.log("orders").await.unwrap().append(b"secret").await.unwrap();

    let stranger = cluster.config(2).tls(AUTHORITY, STRANGER, STRANGER_KEY).unwrap();
    let plain = cluster.config(2);
    for config in [stranger, plain] {
        let refused = tokio::time::timeout(Duration::from_secs(1), start(config)).await;
        assert!(refused.is_err(), "it waits for peers that reject it");
    }
    let second = start(config(2)).await;
    assert_eq!(&*second.log("orders").await.unwrap().read_latest(0).await.unwrap().bytes, b"secret");
}

#[tokio::test]
async fn other_addresses_than_loopback_need_tls_or_a_word() {
    let directory = tempfile::tempdir().unwrap();
    let config = Config::new(directory.path()).listen("0.0.0.0:0");
    let refused = Node::start(config.clone()).await.unwrap_err();
    assert!(refused.to_string().contains("insecure"), "{refused}");
    Node::start(config.insecure().advertise("127.0.0.1:1")).await.unwrap();
}
