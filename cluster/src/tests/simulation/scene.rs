//! A cluster without clients, for tests that cause one fault step by step.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::damage::{active_store, files, flip_entry, used};
use super::world::World;
use super::{PLAN, Plan};
use crate::ReplicatedLog;
use crate::tests::sized;

pub(super) const SECOND: Duration = Duration::from_secs(1);

/// Three nodes without clients. `logs` has a handle for each node.
pub(super) struct Scene {
    pub(super) world: World,
    pub(super) logs: Vec<ReplicatedLog>,
    /// The leader, and the two followers.
    pub(super) ids: [usize; 3],
}

pub(super) fn record(number: u64) -> String {
    format!("record {number:0200}")
}

impl Scene {
    pub(super) async fn new(records: u64) -> Scene {
        Scene::of(PLAN, records).await
    }

    pub(super) async fn of(plan: Plan, records: u64) -> Scene {
        let mut world = World::new(Plan { idle: true, ..plan });
        world.repair(true);
        let logs = world.logs().await;
        let mut scene = Scene { world, logs, ids: [1, 2, 3] };
        scene.until("all nodes vote", |world| world.all_vote()).await;
        let leader = scene.world.leader().unwrap();
        scene.ids = [leader, 1 + leader % 3, 1 + (leader + 1) % 3];
        scene.fill(leader, 0..records).await;
        sleep(SECOND / 10).await;
        scene
    }

    pub(super) async fn append(&self, id: usize, numbers: std::ops::Range<u64>) {
        for number in numbers {
            assert_eq!(self.logs[id - 1].append(record(number)).await.unwrap(), number);
        }
    }

    /// Like `append`, but a small run puts many records into fewer entries. Each entry then ends at a
    /// multiple of ten.
    pub(super) async fn fill(&self, id: usize, numbers: std::ops::Range<u64>) {
        if numbers.end - numbers.start < 100 || sized(false, true) {
            return self.append(id, numbers).await;
        }
        let numbers: Vec<u64> = numbers.collect();
        for batch in numbers.chunk_by(|last, _| last % 10 != 0) {
            let offsets = self.logs[id - 1].append_batch(batch.iter().copied().map(record)).await.unwrap();
            assert_eq!(offsets.start, batch[0]);
        }
    }

    pub(super) async fn until(&self, what: &str, holds: impl Fn(&World) -> bool) {
        self.poll(SECOND / 50, what, holds).await;
    }

    /// Waits until the nodes `ids` are whole. Each look reads all their files, so it looks seldom.
    pub(super) async fn until_whole(&self, ids: &[usize]) {
        let is_whole = |world: &World| ids.iter().all(|id| world.check_whole(*id).is_ok());
        self.poll(SECOND / 2, "the nodes are whole", is_whole).await;
    }

    async fn poll(&self, pause: Duration, what: &str, holds: impl Fn(&World) -> bool) {
        let end = Instant::now() + 60 * SECOND;
        while !holds(&self.world) {
            assert!(Instant::now() < end, "it never happened that {what}: {}", self.world.states());
            sleep(pause).await;
        }
    }

    /// Starts a node, and replaces the handle.
    pub(super) async fn boot(&mut self, id: usize) {
        self.world.boot(id);
        self.logs[id - 1] = self.world.machines[id - 1].log().await;
    }

    pub(super) fn remove(&mut self, id: usize, directory: &str, part: &str) {
        self.world.mark_hurt(id);
        let disk = &self.world.machine(id).disk;
        let files = files(disk, directory).into_iter().filter(|file| file.to_string_lossy().contains(part));
        assert!(files.map(|file| disk.remove_file(file).unwrap()).count() > 0);
    }

    /// Cuts the newest store of a stopped node in the middle of its records.
    pub(super) fn cut(&mut self, id: usize, log: &str) {
        self.world.mark_hurt(id);
        let disk = &self.world.machine(id).disk;
        let store = active_store(disk, log).unwrap();
        disk.truncate(&store, (1024 + used(disk, &store)) / 2).unwrap();
    }

    /// Flips a bit in a record of a running node.
    pub(super) fn flip(&mut self, id: usize, offset: u64) {
        self.world.mark_hurt(id);
        let group = self.world.group(id).unwrap();
        let index = group.store.find(offset, group.store.indexes().end).unwrap();
        flip_entry(&self.world.machine(id).disk, &group, index);
    }

    pub(super) fn limit_disk(&mut self, id: usize, free: u64) {
        let disk = &self.world.machine(id).disk;
        disk.set_capacity(Some(disk.used_bytes() + free));
    }

    /// Checks that all nodes become whole, and have these records.
    pub(super) async fn finish(mut self, records: std::ops::Range<u64>) {
        self.world.repair(true);
        self.until_whole(&[1, 2, 3]).await;
        for log in self.world.logs().await {
            assert_eq!(log.latest().await.unwrap(), records);
            for number in records.clone() {
                assert_eq!(log.read(number).await.unwrap().bytes, record(number));
            }
        }
        self.world.check_equal().unwrap();
        assert_eq!(self.world.history.violation(), None);
        (1..=3).for_each(|id| self.world.crash(id, false));
    }
}
