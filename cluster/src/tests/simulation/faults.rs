//! The faults that can happen in a simulated run.

use std::time::Duration;

use stonelog::disk::sim::Fault as DiskFault;
use tokio::time::{sleep, timeout};

use super::old_copies::Way;
use super::world::World;
use super::{between, chance};
use crate::support::runtime::random;

/// A fault that lasts for some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    /// One machine loses power. In a five-node cluster, a second machine sometimes loses power too.
    PowerCut,
    /// All machines lose power.
    Blackout,
    /// One machine loses power during a write.
    TornWrite,
    /// A process is killed.
    Kill,
    /// A process transfers its leadership to another node, and then shuts down.
    Shutdown,
    /// A process is paused, and continues later. After the pause, the process sees a forward jump
    /// of the clock.
    Pause,
    /// The clock of one machine jumps to another time.
    Clock,
    /// Messages between two nodes arrive only in one direction.
    OneWay,
    /// One node loses its connection to all other nodes.
    CutOff,
    /// The network splits into two halves.
    Split,
    /// The leader loses its connection to the other nodes. The other nodes elect a new leader. Then
    /// a power cut stops those nodes.
    Deposed,
    /// Messages are slow.
    Slow,
    /// Connections break, and some messages are lost.
    Lossy,
    /// The syncs of one disk are slow.
    SlowDisk,
    /// A sync fails.
    FailedSync,
    /// A sync reports success, but the data is lost. This can happen on ext4 after a failed flush.
    FalseSync,
    /// A disk is full.
    FullDisk,
    /// A machine loses its disk. The node joins again with an empty disk.
    LostDisk,
    /// A member is removed from the cluster. Then it joins the cluster again with an empty disk.
    Leave,
    /// A bit flips in any file.
    FlippedBit,
    /// Any file loses its end.
    CutFile,
    /// The store with the newest records loses its end.
    CutTail,
    /// Any file is deleted.
    DeletedFile,
    /// All files of a log are deleted, sometimes its witness too.
    LostDirectory,
    /// A log's directory is replaced by an older copy.
    OlderLog,
    /// The whole disk is replaced by an older copy.
    OlderCopy,
    /// The files of a node are replaced by older ones, and all nodes that know better are down.
    CopiedDirectory,
    /// Each node has another damaged entry.
    Rot,
    /// A node loses its vote, and then meets only a deposed leader.
    ForgottenVote,
    /// A node with a damaged entry meets only a node that has another entry with that index.
    WrongCopy,
}

use Fault::*;

/// The faults that destroy data, and some that make healing hard.
pub(super) const DAMAGE: &[Fault] = &[
    FlippedBit,
    FlippedBit,
    CutFile,
    CutTail,
    DeletedFile,
    LostDirectory,
    OlderLog,
    OlderCopy,
    CopiedDirectory,
    Rot,
    ForgottenVote,
    WrongCopy,
    PowerCut,
    Blackout,
    TornWrite,
    Kill,
    Split,
    Lossy,
    FailedSync,
    FullDisk,
    LostDisk,
    Leave,
];

/// The faults for runs in which any number of nodes may lose data.
pub(super) const BEYOND: &[Fault] = &[
    FlippedBit,
    CutFile,
    CutTail,
    DeletedFile,
    LostDirectory,
    OlderLog,
    PowerCut,
    TornWrite,
    Kill,
    FullDisk,
];

/// All faults that leave a node's data alone, or that replace the node.
pub(super) const ALL: &[Fault] = &[
    PowerCut, Blackout, TornWrite, Kill, Shutdown, Pause, Clock, OneWay, CutOff, Split, Deposed, Slow, Lossy,
    SlowDisk, FailedSync, FalseSync, FullDisk, LostDisk, Leave,
];

impl World {
    /// Causes a fault for some time. Sometimes, the leader also loses power during the fault.
    pub(super) async fn cause_fault(&mut self) {
        let choices = self.plan.faults;
        let fault = choices[random() as usize % choices.len()];
        self.begin(fault).await;
        if self.plan.factor.is_some() && chance(2) {
            self.start_move();
        }
        let mut leader_lost = false;
        if chance(3) {
            sleep(between(1, 500)).await;
            if let Some(leader) = self.leader() {
                self.crash(leader, true);
                leader_lost = true;
            }
        }
        self.faults.push((fault, leader_lost));
        sleep(between(50, 1500)).await;
        self.repair(false);
    }

    async fn begin(&mut self, fault: Fault) {
        let nodes = self.plan.nodes;
        let id = self.victim().unwrap_or_else(|| 1 + random() as usize % nodes);
        let other = 1 + (id + random() as usize % (nodes - 1).max(1)) % nodes;
        match fault {
            PowerCut => {
                self.crash(id, true);
                if nodes > 3 && chance(2) {
                    self.crash(other, true);
                }
            }
            Blackout => (1..=nodes).for_each(|id| self.crash(id, true)),
            TornWrite => {
                self.machine(id).disk.crash_mid_write(true);
                self.machine(id).disk.crash_at_mutation(1 + random() % 20);
                sleep(between(10, 200)).await;
                self.crash(id, true);
            }
            Kill => self.crash(id, false),
            Shutdown => self.shut_down(id).await,
            Pause => self.machine(id).tasks.stop(),
            Clock => self.machine(id).disk.set_now_millis(random() >> 20),
            OneWay => self.network.block(id, other),
            CutOff => self.network.split(nodes, |node| node == id),
            Split => self.network.split(nodes, |node| (node + id).is_multiple_of(2)),
            Deposed => self.depose().await,
            Slow => self.network.set_latency(between(20, 200)),
            Lossy => self.network.set_loss(5 + random() % 50),
            SlowDisk => self.machine(id).tasks.slow_disk(between(50, 500)),
            FailedSync => self.machine(id).disk.inject(DiskFault::sync_error(1 + random() % 5)),
            FalseSync => {
                self.machine(id).disk.inject(DiskFault::FalseSync { nth: 1 + random() % 5 });
                sleep(between(10, 500)).await;
                // Crash the machine, because a false sync leaves the filesystem read-only until the
                // next restart.
                self.crash(id, true);
            }
            FullDisk => {
                let disk = &self.machine(id).disk;
                disk.set_capacity(Some(disk.used_bytes() + random() % (64 << 10)));
                sleep(between(500, 3000)).await;
            }
            // Not all nodes are Raft voters yet. Destroying a disk now could leave the data on only
            // a minority of the nodes. Simulate a power cut instead.
            LostDisk | Leave if !self.all_vote() || self.margin() == 0 => self.crash(id, true),
            LostDisk => self.replace_disk(id),
            FlippedBit | CutFile | CutTail | DeletedFile | LostDirectory | OlderLog | OlderCopy => {
                self.damage(fault, id).await;
            }
            CopiedDirectory => self.go_back(id, if chance(2) { Way::NewFiles } else { Way::InPlace }).await,
            Rot => self.rot(id).await,
            ForgottenVote => self.forget_vote().await,
            WrongCopy => self.offer_wrong_copy().await,
            Leave => {
                let machine = self.machine(other);
                if let Some(node) = machine.node() {
                    let mut removed = machine.tasks.run(async move { node.remove_member(id as u64).await });
                    let _ = timeout(between(1, 3000), &mut removed).await;
                    // The removal request may still be in flight when the replacement node joins.
                    removed.abort();
                }
                self.replace_disk(id);
            }
        }
    }

    async fn depose(&mut self) {
        let Some(leader) = self.leader() else { return };
        self.network.split(self.plan.nodes, |node| node == leader);
        sleep(between(400, 1500)).await;
        (1..=self.plan.nodes).filter(|id| *id != leader).for_each(|id| self.crash(id, true));
        self.repair(true);
    }

    /// Replaces a node's disk with an empty one. Restarts the node immediately, without waiting for
    /// `repair`.
    pub(super) fn replace_disk(&mut self, id: usize) {
        self.crash(id, true);
        self.machine(id).replace_disk();
        self.boot(id);
    }

    pub(super) async fn shut_down(&mut self, id: usize) {
        let machine = self.machine(id);
        if let Some(node) = machine.take() {
            let _ = timeout(Duration::from_secs(5), machine.tasks.run(node.shutdown())).await;
        }
        self.crash(id, chance(2));
    }
}
