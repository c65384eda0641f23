//! Kills and pauses random nodes.

use std::process::Command;
use std::time::Instant;

use crate::cluster::Cluster;
use crate::{between, duration, tell};

#[test]
fn killed_nodes_lose_nothing() {
    let addresses = nodekit::ports::addresses(3);
    let mut cluster = Cluster::start(addresses, Box::new(|_| Command::new(std::env::current_exe().unwrap())));
    cluster.wait_for_append(&[1, 2, 3]);
    let end = Instant::now() + duration();
    let (mut kills, mut leaders, mut pauses) = (0, 0, 0);
    while kills == 0 || Instant::now() < end {
        cluster.listen(between(50, 1500));
        let leader = cluster.leader();
        let id = if rand::random() { leader } else { rand::random_range(cluster.ids()) };
        match rand::random_range(0..8) {
            // Kill all nodes at once.
            0 => {
                cluster.ids().for_each(|id| cluster.kill(id));
                kills += 3;
            }
            1 => {
                cluster.signal(id, nodekit::Signal::STOP);
                cluster.listen(between(50, 2000));
                cluster.signal(id, nodekit::Signal::CONT);
                pauses += 1;
            }
            _ => {
                cluster.kill(id);
                kills += 1;
                leaders += usize::from(id == leader);
                cluster.listen(between(0, 1000));
            }
        }
        cluster.ids().for_each(|id| cluster.spawn(id));
    }
    let silence = cluster.silence;
    let acknowledged = cluster.finish();
    tell(&format!(
        "{kills} kills ({leaders} of a leader alone), {pauses} pauses, {acknowledged} acknowledged records, \
         at most {silence:.1?} without an acknowledgement"
    ));
}
