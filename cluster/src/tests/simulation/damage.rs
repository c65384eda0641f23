//! Faults that destroy data on a disk, and the check that a node is whole again.
//!
//! Invariant: unless the plan says `beyond`, the faults stay within the limits in docs/library/CLUSTER.md.
//! Only a minority is damaged or being replaced at a time, and a witness has reached the disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::LogIdOptionExt;
use stonelog::Options;
use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use tokio::time::{sleep, timeout};

use super::faults::Fault::{self, *};
use super::world::{LOG, World};
use super::{between, chance};
use crate::Health;
use crate::files::sidecar::Sidecar;
use crate::format::state::CATALOGUE;
use crate::replica::group::Group;
use crate::support::runtime::random;

pub(super) const JOURNAL: &str = "data/journal";

fn pick<T: Clone>(items: &[T]) -> Option<T> {
    items.get(random() as usize % items.len().max(1)).cloned()
}

pub(super) fn files(disk: &SimDisk, directory: &str) -> Vec<PathBuf> {
    let listed = disk.list(Path::new(directory)).unwrap_or_default().into_iter();
    let wanted = listed.filter(|file| !file.is_directory && file.name != "LOCK" && file.name != "reserve");
    wanted.map(|file| Path::new(directory).join(file.name)).collect()
}

/// The length of a file, without the zeros at its end.
pub(super) fn used(disk: &SimDisk, file: &Path) -> u64 {
    disk.read_file(file)
        .and_then(|bytes| bytes.iter().rposition(|byte| *byte != 0))
        .map_or(0, |last| last as u64 + 1)
}

/// The store with the newest records.
pub(super) fn active_store(disk: &SimDisk, log: &str) -> Option<PathBuf> {
    let stores = files(disk, &format!("data/logs/{log}")).into_iter();
    stores.filter(|file| file.extension().is_some_and(|end| end == "store") && used(disk, file) > 1024).max()
}

/// Flips a bit in the entry with this index.
pub(super) fn flip_entry(disk: &SimDisk, group: &Group, index: u64) {
    let Ok(entry) = group.store.peek(index).map(|entry| entry.encode()) else { return };
    // An entry does not contain its index, so the search below could find an earlier twin.
    let is_twin = |other| group.store.peek(other).is_ok_and(|other| other.encode() == entry);
    if (group.store.indexes().start..index).rev().take(8).any(is_twin) {
        return;
    }
    for file in files(disk, &format!("data/logs/{}", group.name)) {
        let bytes = disk.read_file(&file).unwrap_or_default();
        if let Some(place) = bytes.windows(entry.len()).position(|window| window == entry) {
            disk.flip_bit(&file, (place + entry.len() / 2) as u64, 3).unwrap();
        }
    }
}

/// Damages the journal of a node that has crashed, if it has one.
fn destroy_journal(disk: &SimDisk) {
    let all = files(disk, JOURNAL);
    let Some(file) = pick(&all) else { return };
    let position = random() % used(disk, &file).max(1);
    let block = position / 512 * 512;
    match random() % 6 {
        0 => all.iter().for_each(|file| disk.remove_file(file).unwrap()),
        1 => disk.remove_file(file).unwrap(),
        2 => disk.truncate(&file, position).unwrap(),
        3 if used(disk, &file) > 0 => disk.flip_bit(&file, position, random() as u8 % 8).unwrap(),
        _ => disk.zero(&file, block..block + 512).unwrap(),
    }
}

/// Damages the files of a node. `old` is an earlier copy of its disk.
fn destroy(disk: &SimDisk, fault: Fault, old: &SimDisk) {
    let log = if chance(4) { CATALOGUE } else { LOG };
    let directory = format!("data/logs/{log}");
    let any = pick(&files(disk, pick(&["data", "data/state", &directory, &directory]).unwrap()));
    let remove = |files: Vec<PathBuf>| files.iter().for_each(|file| disk.remove_file(file).unwrap());
    let inside = |file: &Path| random() % used(disk, file).max(1);
    match (fault, any) {
        (FlippedBit, Some(file)) if used(disk, &file) > 0 => {
            disk.flip_bit(&file, inside(&file), random() as u8 % 8).unwrap();
        }
        (CutFile, Some(file)) => disk.truncate(&file, inside(&file)).unwrap(),
        (DeletedFile, Some(file)) => disk.remove_file(file).unwrap(),
        (CutTail, _) => {
            if let Some(file) = active_store(disk, LOG) {
                disk.truncate(&file, 1024 + random() % (used(disk, &file) - 1024)).unwrap();
            }
            // Without this file, only the witness shows the cut.
            let watermark =
                files(disk, &format!("data/logs/{LOG}")).into_iter().find(|it| it.ends_with("WATERMARK"));
            remove(watermark.filter(|_| !chance(3)).into_iter().collect());
        }
        (LostDirectory, _) => {
            remove(files(disk, &directory));
            if chance(2) {
                remove(
                    files(disk, "data/state")
                        .into_iter()
                        .filter(|file| file.to_string_lossy().contains(log))
                        .collect(),
                );
            }
        }
        (OlderLog, _) => {
            remove(files(disk, &directory));
            for file in files(old, &directory) {
                disk.write_file(&file, old.read_file(&file).unwrap()).unwrap();
            }
        }
        _ => {}
    }
}

/// Reads all files of a node, as they would be after a kill. An error names the first damage.
fn check_files(disk: &SimDisk, logs: &[&str]) -> Result<(), String> {
    let disk = disk.fork();
    disk.process_crash();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    for log in logs {
        let opened = Options::new().disk(shared.clone()).open_read_only(format!("data/logs/{log}"));
        let opened = opened.map_err(|error| error.to_string())?;
        opened.records(..).try_for_each(|record| record.map(drop)).map_err(|error| error.to_string())?;
        if let Some(damage) = opened.scrub().next() {
            return Err(format!("{damage:?}"));
        }
        let witness = crate::files::witness::Witness::open(&shared, Path::new("data/state"), log).unwrap();
        witness.seen().last.ok_or(format!("{log} has no witness"))?;
        let state =
            |kind| Sidecar::new(shared.clone(), Path::new("data/state"), format!("{log}.{kind}")).load();
        state("checkpoint").map_err(|error| error.to_string())?;
        if state("snapshot").map_err(|error| error.to_string())?.is_none() && opened.offsets().start > 0 {
            return Err(format!("{log} has no snapshot"));
        }
    }
    for name in ["node", "node.copy", "ledger"] {
        let file = Sidecar::new(shared.clone(), Path::new("data"), name.to_string());
        file.load().map_err(|error| error.to_string())?.ok_or(format!("{name} is missing"))?;
    }
    Ok(())
}

impl World {
    /// Checks that a node runs both logs, knows of no damage, and has none in its files.
    pub(super) fn check_whole(&self, id: usize) -> Result<(), String> {
        let machine = &self.machines[id - 1];
        let node = machine.node().ok_or("it does not run")?;
        let has_log = node.host.logs.holds(LOG) || node.host.shared.peers.ledger.lists(LOG);
        let logs = &[CATALOGUE, LOG][..1 + usize::from(has_log)];
        logs.iter()
            .try_for_each(|log| node.host.logs.running(log).map(drop).map_err(|_| "it does not run"))?;
        let status = node.status();
        match status.logs.iter().chain([&status.catalogue]).find(|log| log.health != Health::Intact) {
            Some(log) => Err(format!("{log:?}")),
            None => check_files(&machine.disk, logs),
        }
    }

    pub(super) async fn all_whole(&self) {
        while self.check_placed(LOG).is_err() || (1..=self.plan.nodes).any(|id| self.check_whole(id).is_err())
        {
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Checks that all nodes have the same committed entries, as far as they still keep them.
    pub(super) fn check_equal(&self) -> Result<(), String> {
        let groups: Vec<Arc<Group>> = (1..=self.plan.nodes).filter_map(|id| self.group(id)).collect();
        let end = groups.iter().map(|group| group.applied.state().end()).min().unwrap_or_default();
        // Each initial member writes its own entry 0.
        for index in 1..end {
            let mut copies = groups.iter().filter_map(|group| group.store.peek(index).ok());
            let first = copies.next();
            if let Some(other) =
                copies.find(|other| Some(other.encode()) != first.as_ref().map(|first| first.encode()))
            {
                return Err(format!("the nodes differ: {first:?} and {other:?}"));
            }
        }
        Ok(())
    }

    pub(super) fn group(&self, id: usize) -> Option<Arc<Group>> {
        self.machines[id - 1].node()?.host.logs.groups().into_iter().find(|group| &*group.name == LOG)
    }

    /// How many more nodes may lose data now.
    pub(super) fn margin(&mut self) -> usize {
        let hurt = std::mem::take(&mut self.hurt);
        self.hurt = hurt.into_iter().filter(|id| self.check_whole(*id).is_err()).collect();
        ((self.plan.factor.unwrap_or(self.plan.nodes) - 1) / 2)
            .saturating_sub(self.hurt.len() + usize::from(!self.all_vote()))
    }

    /// Notes that a node is about to be damaged. Makes its witnesses durable, because damage to the
    /// last second before a power cut can go unseen.
    pub(super) fn mark_hurt(&mut self, id: usize) {
        self.hurt.insert(id);
        self.damages += 1;
        let machine = self.machine(id);
        machine.was_damaged.store(true, Ordering::Relaxed);
        for file in files(&machine.disk, "data/state") {
            let _ =
                machine.disk.open(&file, stonelog::disk::OpenMode::ReadWrite).and_then(|file| file.sync());
        }
    }

    /// Ends all faults, and waits a while for the nodes to heal. Returns whether they did.
    pub(super) async fn calm(&mut self) -> bool {
        self.repair(true);
        let calm = async {
            while !self.all_vote() {
                sleep(Duration::from_millis(100)).await;
            }
            self.all_whole().await;
        };
        timeout(Duration::from_secs(15), calm).await.is_ok()
    }

    /// Takes a copy of a node's disk, and waits until all peers have saved a newer generation.
    async fn copy_of(&mut self, id: usize) -> Option<SimDisk> {
        let peers = self.machine(id).node()?.host.shared.peers.clone();
        let (copy, then) = (self.machine(id).disk.fork(), peers.ledger.generation());
        sleep(Duration::from_millis(2500)).await;
        for other in (1..=self.plan.nodes).filter(|other| *other != id) {
            let ledger = self.machine(other).node()?.host.shared.peers.ledger.clone();
            (ledger.generation_of(peers.raft()).counter > then.counter).then(|| ledger.save().ok())??;
        }
        Some(copy)
    }

    /// Damages one node. Often, a minority lags at that time, and the other nodes that have the
    /// newest records are down while the damaged node starts.
    pub(super) async fn damage(&mut self, fault: Fault, id: usize) {
        let nodes = self.plan.nodes;
        let is_whole_disk = fault == OlderCopy;
        let has_margin = self.margin() > 0 || (self.plan.beyond && !self.hurt.contains(&id));
        if ((!has_margin || is_whole_disk || self.group(id).is_none()) && !self.calm().await)
            || (is_whole_disk && nodes == 1)
        {
            return;
        }
        let old = if is_whole_disk { self.copy_of(id).await } else { Some(self.machine(id).disk.fork()) };
        let Some(old) = old.filter(|_| self.check_whole(id).is_ok()) else { return };
        if matches!(fault, FlippedBit | DeletedFile) && chance(2) {
            self.mark_hurt(id);
            return destroy(&self.machine(id).disk, fault, &old);
        }
        let lags = |node: usize| (1..=nodes / 2).contains(&((node + nodes - id) % nodes));
        if !chance(4) {
            self.network.split(nodes, lags);
        }
        sleep(between(300, 1500)).await;
        let holders: Vec<usize> = (1..=nodes).filter(|node| *node != id && !lags(*node)).collect();
        let accomplice = pick(&holders)
            .filter(|other| self.plan.beyond && !is_whole_disk && self.check_whole(*other).is_ok());
        if self.group(id).is_none() {
            return;
        }
        if !chance(4) {
            holders.iter().for_each(|holder| self.crash(*holder, false));
        }
        for victim in accomplice.filter(|_| fault != OlderLog).into_iter().chain([id]) {
            self.crash(victim, false);
            self.mark_hurt(victim);
            self.destroy_after_crash(victim, fault, &old);
        }
        if is_whole_disk {
            old.power_loss(Loss::Seeded(random()));
            self.machine(id).disk = old;
        }
        self.network.heal();
        self.boot(id);
        sleep(between(500, 2000)).await;
        if chance(2) {
            self.repair(true);
            if self.floor_is_set(id).await {
                holders.iter().for_each(|holder| self.crash(*holder, chance(2)));
                sleep(between(1000, 2000)).await;
            }
        }
    }

    /// Only a power cut leaves the stores without the entries that the journal has.
    fn destroy_after_crash(&mut self, id: usize, fault: Fault, old: &SimDisk) {
        if self.plan.has_journal && !chance(4) {
            self.crash(id, true);
        }
        let hits_journal = self.plan.has_journal && chance(2);
        let disk = &self.machine(id).disk;
        if hits_journal {
            destroy_journal(disk);
        }
        if !hits_journal || chance(2) {
            destroy(disk, fault, old);
        }
    }

    /// Waits a while until a node has heard from all voters.
    async fn floor_is_set(&mut self, id: usize) -> bool {
        let has_floor = || {
            self.machines[id - 1]
                .node()
                .is_some_and(|node| node.host.shared.peers.ledger.standing(LOG).floor.is_some())
        };
        let set = async {
            while !has_floor() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(3), set).await.is_ok()
    }

    /// Damages another old entry on each node. Sometimes, one node then loses its disk.
    pub(super) async fn rot(&mut self, id: usize) {
        if self.plan.nodes == 1 || !self.calm().await {
            return;
        }
        let groups: Vec<Arc<Group>> = (1..=self.plan.nodes).filter_map(|id| self.group(id)).collect();
        let start = groups.iter().map(|group| group.store.indexes().start).max().unwrap_or_default().max(1);
        let end = groups
            .iter()
            .map(|group| group.store.witness.seen().committed.next_index())
            .min()
            .unwrap_or_default();
        let Some(spread) = end.checked_sub(start + groups.len() as u64) else { return };
        let first = start + random() % (spread + 1);
        for (group, index) in groups.iter().zip(first..) {
            let node = group.shared.config.id as usize;
            self.mark_hurt(node);
            flip_entry(&self.machine(node).disk, group, index);
            // A running node would read the entry from its memory.
            self.crash(node, false);
        }
        if chance(2) {
            self.replace_disk(id);
        }
    }

    /// Deposes the leader without its knowledge. Returns it, the new leader, and a third node.
    async fn fork_history(&mut self) -> Option<(usize, usize, usize)> {
        let old = if self.plan.nodes == 3 && self.calm().await { self.leader()? } else { return None };
        self.network.split(3, |node| node == old);
        sleep(Duration::from_millis(2000)).await;
        let new = self.leader().filter(|new| *new != old)?;
        Some((old, new, 6 - old - new))
    }

    /// Lets two nodes talk to each other, but not to the third. If `bridge`, `one` reaches both.
    fn connect(&self, one: usize, other: usize, bridge: bool) {
        self.network.heal();
        for node in [other].into_iter().chain((!bridge).then_some(one)) {
            self.network.block(node, 6 - one - other);
            self.network.block(6 - one - other, node);
        }
    }

    /// A node forgets that it voted for a new leader, and then meets only the old leader.
    pub(super) async fn forget_vote(&mut self) {
        let Some((old, new, victim)) = self.fork_history().await else { return };
        self.crash(victim, false);
        self.mark_hurt(victim);
        let disk = self.machine(victim).disk.clone();
        let state =
            files(&disk, "data/state").into_iter().filter(|file| file.to_string_lossy().contains(LOG));
        state.chain(files(&disk, "data/logs/orders")).for_each(|file| disk.remove_file(file).unwrap());
        self.connect(victim, old, true);
        self.boot(victim);
        if self.floor_is_set(victim).await {
            self.crash(new, false);
            sleep(Duration::from_secs(3)).await;
        }
    }

    /// A node needs a copy of an entry, and meets only a node with another entry at that index.
    pub(super) async fn offer_wrong_copy(&mut self) {
        let Some((old, _, victim)) = self.fork_history().await else { return };
        let (Some(stale), Some(group)) = (self.group(old), self.group(victim)) else { return };
        self.mark_hurt(victim);
        flip_entry(&self.machine(victim).disk, &group, stale.store.indexes().end - 1);
        self.crash(victim, false);
        self.connect(victim, old, false);
        self.boot(victim);
        sleep(Duration::from_secs(1)).await;
    }
}
