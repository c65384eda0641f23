//! Tests partitions of a real network, in one direction and in both directions.

use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::network::{Network, run_in_namespaces};
use crate::{between, duration, tell};

#[test]
fn a_partitioned_network_loses_nothing() {
    run_in_namespaces("partitions::inside");
}

#[test]
#[ignore = "runs in the namespaces that a_partitioned_network makes; does nothing by itself"]
fn inside() {
    let Some(network) = Network::create(3) else { return };
    let mut cluster = Cluster::start(network.addresses(), Box::new(Network::runner));
    let others = |id: usize| (1..=3).filter(|other| *other != id).collect::<Vec<usize>>();

    // The leader loses its connection to the other nodes. The other nodes continue without it.
    let leader = cluster.leader();
    network.cut_off(leader);
    cluster.wait_for_append(&others(leader));
    network.heal();
    cluster.wait_for_append(&[leader]);

    // The leader receives everything, but nobody receives its messages.
    let leader = cluster.leader();
    others(leader).into_iter().for_each(|other| network.block(leader, other));
    cluster.wait_for_append(&others(leader));
    network.heal();
    cluster.wait_for_append(&[leader]);

    // Two nodes cannot reach each other. The third node can reach both of them.
    let leader = cluster.leader();
    let other = others(leader)[0];
    network.block(leader, other);
    network.block(other, leader);
    cluster.listen(Duration::from_secs(1));
    network.heal();
    cluster.wait_for_append(&[other]);

    let mut partitions = 3;
    let end = Instant::now() + duration();
    while Instant::now() < end {
        let id = rand::random_range(1..=3);
        if rand::random() {
            network.cut_off(id);
        } else {
            let others = others(id);
            network.block(id, others[rand::random_range(0..2)]);
        }
        partitions += 1;
        cluster.listen(between(100, 2000));
        // Sometimes, this partition continues during the next partition.
        if rand::random() {
            network.heal();
            cluster.listen(between(0, 1000));
        }
    }
    network.heal();
    let acknowledged = cluster.finish();
    tell(&format!("{partitions} partitions, {acknowledged} acknowledged records"));
}
