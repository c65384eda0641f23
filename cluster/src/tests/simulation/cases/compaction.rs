//! Compaction under all faults, and its bad days one by one.

mod active_segment;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use tokio::time::sleep;

use super::broken_rules::needs;
use crate::format::operation::Operation;
use crate::format::parts::kept::Kept;
use crate::replica::storage::machine::Activity;
use crate::support::rules::Rule;
use crate::tests::simulation::damage::{files, flip_entry};
use crate::tests::simulation::faults;
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::world::{LOG, Machine, World};
use crate::tests::simulation::{PLAN, Plan, seeded, seeds, simulate_all};
use crate::tests::sized;
use crate::{Compaction, CompactionStatus, Error, Health, Messages, ReplicatedLog, Retention, offline};

const COMPACTS: Plan = Plan { compacts: true, ..PLAN };
const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn readers_have_the_models_state_during_any_fault() {
    simulate_all(Plan { faults: faults::ALL, ..COMPACTS }, seeds(1, 80));
}

#[test]
fn readers_have_the_models_state_during_any_damage() {
    simulate_all(Plan { faults: faults::DAMAGE, ..COMPACTS }, seeds(1, 30));
}

/// Starts a pass as soon as there is a new record.
fn eager() -> Compaction {
    Compaction::new().max_lag(Duration::ZERO).delete_retention(HOUR)
}

/// A scene whose records have numbers as keys, and their offsets as timestamps.
struct Keyed {
    scene: Scene,
    /// The key of each record, and whether it has a value.
    written: Vec<(u64, bool)>,
}

fn value(offset: u64) -> Vec<u8> {
    format!("{offset:01000}").into_bytes()
}

impl Keyed {
    /// Each of the keys gets a value, twice.
    async fn new(keys: u64) -> Keyed {
        let mut keyed = Keyed { scene: Scene::new(0).await, written: Vec::new() };
        keyed.write((0..keys).chain(0..keys), true).await;
        keyed
    }

    fn leader(&self) -> usize {
        self.scene.world.leader().unwrap()
    }

    fn log(&self) -> &ReplicatedLog {
        &self.scene.logs[self.leader() - 1]
    }

    async fn write(&mut self, keys: impl IntoIterator<Item = u64>, has_value: bool) {
        for keys in keys.into_iter().collect::<Vec<_>>().chunks(5) {
            let (mut messages, first) = (Messages::default(), self.written.len() as u64);
            for (key, offset) in keys.iter().zip(first..) {
                let value = has_value.then(|| value(offset));
                messages.push(Some(offset.cast_signed()), Some(&key.to_be_bytes()), value.as_deref(), &[]);
                self.written.push((*key, has_value));
            }
            assert_eq!(self.log().send(messages.numbered(7, 0, first as u32)).await.unwrap().start, first);
        }
    }

    async fn set(&self, policy: Compaction) {
        self.log().set_compaction(Some(policy)).await.unwrap();
    }

    fn advance(&self, time: Duration) {
        for disk in self.scene.world.machines.iter().map(|machine| &machine.disk) {
            disk.set_now_millis(disk.now_millis() + time.as_millis() as u64);
        }
    }

    /// Waits until the state of the node `id` is as wanted. Looks often.
    async fn until(&self, id: usize, holds: impl Fn(&Kept) -> bool) {
        for _ in 0..60_000 {
            if self.scene.world.group(id).is_some_and(|group| holds(&group.applied.state().kept)) {
                return;
            }
            sleep(SECOND / 1000).await;
        }
        panic!("compaction does not get there: {}", self.scene.world.states());
    }

    async fn until_compacted(&self, id: usize) {
        self.until(id, |kept| kept.end() == self.written.len() as u64 && kept.floor.is_none()).await;
    }

    fn status(&self) -> CompactionStatus {
        self.scene.world.machines[self.leader() - 1]
            .node()
            .unwrap()
            .status()
            .logs
            .remove(0)
            .compaction
            .unwrap()
    }

    /// The offset of each key's last record.
    fn survivors(&self) -> Vec<u64> {
        let last: BTreeMap<u64, u64> = self.written.iter().map(|(key, _)| *key).zip(0..).collect();
        let mut offsets: Vec<u64> = last.into_values().collect();
        offsets.sort_unstable();
        offsets
    }

    /// The offsets that a reader gets from the node `id`. Checks each record.
    async fn read(&self, id: usize) -> Vec<u64> {
        let log = &self.scene.logs[id - 1];
        let all = log.latest().await.unwrap();
        let (mut follower, mut offsets) = (log.follow(all.start), Vec::new());
        while offsets.last() != Some(&(all.end - 1)) {
            let record = follower.next().await.unwrap();
            let (key, has_value) = self.written[record.offset as usize];
            assert_eq!(record.key(), Some(&key.to_be_bytes()[..]));
            assert_eq!(record.value(), has_value.then(|| value(record.offset)).as_deref());
            offsets.push(record.offset);
        }
        offsets
    }

    /// Checks that every node ends with these records, and has purged the originals.
    async fn finish(mut self, offsets: Vec<u64>) {
        self.scene.world.repair(true);
        self.scene.world.align_clocks();
        self.scene.logs = self.scene.world.logs().await;
        for id in 1..=3 {
            self.until_compacted(id).await;
        }
        sleep(SECOND).await;
        for id in 1..=3 {
            assert_eq!(self.read(id).await, offsets, "on node {id}");
            assert!(self.scene.world.group(id).unwrap().store.offsets().is_empty());
        }
        self.scene.world.check_equal().unwrap();
        self.stop();
    }

    async fn finish_compacted(self) {
        let survivors = self.survivors();
        self.finish(survivors).await;
    }

    fn stop(mut self) {
        assert_eq!(self.scene.world.history.violation(), None);
        (1..=3).for_each(|id| self.scene.world.crash(id, false));
    }

    /// Stops node 3, and gives it this level. Returns the log on node 1.
    async fn with_older_member(&mut self, level: u32) -> ReplicatedLog {
        let hosts: Vec<_> =
            self.scene.world.machines.iter().map(|it| it.node().unwrap().host.clone()).collect();
        // Only a cluster that has an old member accepts one.
        let raft = hosts[2].shared.peers.raft();
        for group in hosts.iter().flat_map(|host| host.logs.groups()) {
            group.applied.state().catalogue.members.entry(3).and_modify(|member| member.level = level);
        }
        self.scene.world.crash(3, false);
        let join = Operation::Join { member: 3, raft, address: "3".into(), level, replaces: None };
        let log = self.scene.logs[0].clone();
        hosts[0].router.operate(crate::format::state::CATALOGUE, join, log.deadline()).await.unwrap();
        sleep(SECOND).await;
        log
    }

    /// Flips a bit in an entry of a running node.
    fn flip(&mut self, id: usize, index: u64) {
        self.scene.world.mark_hurt(id);
        let group = self.scene.world.group(id).unwrap();
        flip_entry(&self.scene.world.machine(id).disk, &group, index);
        group.store.free_memory();
    }

    fn piece(&self, place: usize) -> u64 {
        self.scene.world.group(self.leader()).unwrap().applied.state().kept.pieces[place].index.unwrap()
    }
}

#[test]
fn readers_skip_the_gaps_and_producers_keep_their_numbers() {
    needs(Rule::PiecesStay, 1, async || {
        let mut keyed = Keyed::new(5).await;
        keyed.write([0, 2, 2], true).await;
        let term = keyed.log().term_at(0).await.unwrap();
        keyed.set(eager()).await;
        keyed.until_compacted(keyed.leader()).await;
        sleep(SECOND).await;
        let (log, status) = (keyed.log().clone(), keyed.status());
        assert_eq!((status.passes, status.end, status.kept_records, status.percent), (1, 13, 5, None));
        assert_eq!(status.waits.unwrap(), "there are no new records");
        assert_eq!(log.offsets().await.unwrap(), 0..13);
        assert!(matches!(log.read(1).await, Err(Error::Compacted { offsets }) if offsets == (1..6)));
        assert_eq!(log.read(6).await.unwrap().bytes, value(6));
        assert_eq!(log.read_many(7, 0).await.unwrap()[0].offset, 8);
        assert_eq!(log.find_by_time(11).await.unwrap().unwrap().offset, 12);
        assert_eq!(log.find_newest().await.unwrap().unwrap().offset, 12);
        assert_eq!(log.term_at(3).await.unwrap(), term);
        let mut again = Messages::default();
        (0..3).for_each(|_| again.push(None, Some(b"key"), None, &[]));
        assert_eq!(log.send(again.numbered(7, 0, 10)).await.unwrap(), 10..13);

        let mut keyless = Messages::default();
        keyless.push(None, None, Some(b"value"), &[]);
        for refused in [log.append("plain").await.map(drop), log.send(keyless).await.map(drop)] {
            assert!(matches!(refused, Err(Error::Refused(why)) if why.contains("needs a key")));
        }
        for wrong in [eager().min_lag(HOUR), eager().min_dirty_ratio(f64::NAN)] {
            assert!(matches!(log.set_compaction(Some(wrong)).await, Err(Error::Config(_))));
        }
        log.truncate_front(7).await.unwrap();
        assert_eq!(log.find_by_time(0).await.unwrap().unwrap().offset, 8);
        log.set_compaction(None).await.unwrap();
        keyed.write([2, 2], true).await;
        sleep(SECOND).await;
        assert_eq!(keyed.read(keyed.scene.ids[1]).await, [8, 9, 10, 12, 13, 14]);
        keyed.set(eager()).await;
        keyed.finish(vec![8, 9, 10, 14]).await;
    });
}

#[test]
fn a_new_leader_resumes_a_pass_from_any_step() {
    for pieces in (0..=8).step_by(sized(4, 1)) {
        seeded(pieces as u64, async {
            let mut keyed = Keyed::new(8).await;
            let [leader, follower, _] = keyed.scene.ids;
            keyed.set(eager()).await;
            keyed.until(leader, |kept| kept.pending.len() >= pieces || kept.passes > 0).await;
            keyed.scene.world.crash(leader, true);
            keyed.until_compacted(follower).await;
            let kept = keyed.scene.world.group(follower).unwrap().applied.state().kept.clone();
            assert_eq!((kept.passes, kept.pass), (1, 2));
            keyed.finish_compacted().await;
        });
    }
}

#[test]
fn a_pass_without_a_majority_lets_other_logs_have_their_turn() {
    needs(Rule::PassesYield, 1, async || {
        let mut keyed = Keyed::new(30).await;
        let [leader, followers @ ..] = keyed.scene.ids;
        keyed.set(eager()).await;
        keyed.until(leader, |kept| !kept.pending.is_empty()).await;
        followers.into_iter().for_each(|id| keyed.scene.world.crash(id, false));
        let space = keyed.scene.world.group(leader).unwrap().shared.space.clone();
        assert!(space.passes.try_lock().is_err());
        sleep(20 * SECOND).await;
        assert!(space.passes.try_lock().is_ok());
        keyed.finish_compacted().await;
    });
}

#[test]
fn a_key_that_is_deleted_during_a_pass_never_returns() {
    needs(Rule::GoalOnlyFalls, 1, async || {
        let mut keyed = Keyed::new(30).await;
        let [leader, follower, _] = keyed.scene.ids;
        keyed.set(eager()).await;
        keyed.until(leader, |kept| !kept.pending.is_empty()).await;
        keyed.write([0], false).await;
        keyed.write([29], true).await;
        keyed.until(leader, |kept| kept.passes == 0).await;
        keyed.scene.world.crash(leader, true);
        keyed.until_compacted(follower).await;
        keyed.advance(2 * HOUR);
        keyed.finish((31..59).chain([61]).collect()).await;
    });
}

#[test]
fn a_tombstone_stays_for_its_time_and_the_last_record_for_ever() {
    for rule in [Rule::TombstonesStay, Rule::LastRecordStays].into_iter().take(sized(1, 2)) {
        needs(rule, 1, async || {
            let mut keyed = Keyed::new(3).await;
            keyed.write([0], false).await;
            // Its time begins with the pass.
            keyed.advance(2 * HOUR);
            keyed.set(eager()).await;
            keyed.until_compacted(keyed.leader()).await;
            keyed.advance(HOUR / 2);
            keyed.write([1], false).await;
            keyed.until_compacted(keyed.leader()).await;
            assert_eq!(keyed.read(1).await.last_chunk(), Some(&[5, 6, 7]));
            keyed.advance(9 * HOUR);
            sleep(2 * SECOND).await;
            assert_eq!(keyed.status().passes, 3);
            keyed.finish(vec![5, 7]).await;
        });
    }
}

#[test]
fn a_jump_of_all_clocks_ends_neither_the_least_lag_nor_the_time_of_a_tombstone() {
    seeded(1, async {
        let jump = async |keyed: &Keyed| {
            for disk in keyed.scene.world.machines.iter().map(|machine| &machine.disk) {
                disk.jump_to_millis(disk.now_millis() + 9 * HOUR.as_millis() as u64);
            }
            // The nodes must hear of each other's new time.
            keyed.log().latest().await.unwrap();
            sleep(15 * SECOND).await;
        };
        let mut keyed = Keyed::new(3).await;
        keyed.write([0], false).await;
        keyed.write([1], true).await;
        keyed.set(eager().min_lag(HOUR / 4).max_lag(HOUR / 4)).await;
        jump(&keyed).await;
        assert_eq!(keyed.status().passes, 0);
        keyed.advance(HOUR / 3);
        keyed.until_compacted(keyed.leader()).await;
        jump(&keyed).await;
        assert_eq!(keyed.status().passes, 1);
        keyed.write([1], true).await;
        keyed.advance(HOUR / 3);
        keyed.until_compacted(keyed.leader()).await;
        keyed.finish(vec![5, 6, 8]).await;
    });
}

#[test]
fn a_pass_waits_for_the_least_lag_and_for_the_ratio_or_the_most_lag() {
    needs(Rule::YoungRecordsStay, 1, async || {
        let mut keyed = Keyed::new(10).await;
        keyed.set(Compaction::new().min_lag(HOUR).max_lag(9 * HOUR)).await;
        let after = async |keyed: &Keyed, time| {
            keyed.advance(time);
            sleep(SECOND).await;
            (keyed.status().end, keyed.status().waits.unwrap().replace("the new records are ", ""))
        };
        assert_eq!(after(&keyed, HOUR / 2).await, (0, "too young".into()));
        keyed.write(0..5, true).await;
        assert_eq!(after(&keyed, HOUR * 3 / 4).await, (20, "below the dirty ratio".into()));
        assert_eq!(after(&keyed, 2 * HOUR).await.0, 20);
        keyed.write(0..8, true).await;
        assert_eq!(after(&keyed, 2 * HOUR).await.0, 33);
        keyed.write([0], true).await;
        assert_eq!(after(&keyed, 8 * HOUR).await.0, 33);
        keyed.advance(2 * HOUR);
        keyed.finish_compacted().await;
    });
}

#[test]
fn a_follower_that_slept_through_passes_waits_for_the_survivors() {
    for rule in [Rule::PartialWaits, Rule::SurvivorsOutliveSnapshot].into_iter().take(sized(1, 2)) {
        needs(rule, 1, async || {
            let mut keyed = Keyed::new(6).await;
            let [leader, _, sleeper] = keyed.scene.ids;
            keyed.scene.world.crash(sleeper, false);
            keyed.write([0], false).await;
            keyed.write([1], true).await;
            keyed.set(eager()).await;
            keyed.until_compacted(leader).await;
            keyed.advance(2 * HOUR);
            sleep(2 * SECOND).await;
            assert_eq!(keyed.status().passes, 2);

            keyed.scene.world.network.set_distance(SECOND / 50);
            keyed.scene.world.boot(sleeper);
            keyed.until(sleeper, |kept| kept.floor.is_some()).await;
            keyed.scene.world.network.split(3, |node| node == sleeper);
            let machine = &keyed.scene.world.machines[sleeper - 1];
            let log = ReplicatedLog::new(machine.node().unwrap().host.clone(), LOG);
            assert!(matches!(log.read_many(0, 0).await, Err(Error::Behind { .. })));
            assert_eq!(machine.node().unwrap().status().logs[0].health, Health::Healing);

            let copy = machine.disk.fork();
            copy.process_crash();
            let copy: Arc<dyn Disk> = Arc::new(copy);
            let skipped = offline::backup(&copy, "data", "backup").unwrap_err().to_string();
            assert!(skipped.contains("log orders was skipped: it has not yet got"), "{skipped}");
            assert!(offline::dump(copy.clone(), "data", LOG).unwrap().next().unwrap().is_err());
            let alone = offline::start_alone(&copy, "data").unwrap();
            assert_eq!(alone.iter().find(|it| it.log == LOG).unwrap().given_up.first(), Some(&(0..14)));
            assert_eq!(offline::dump(copy, "data", LOG).unwrap().count(), 0);
            keyed.finish(vec![8, 9, 10, 11, 13]).await;
        });
    }
}

#[test]
fn damage_before_during_and_after_a_pass_is_healed() {
    seeded(1, async {
        let mut keyed = Keyed::new(20).await;
        let [leader, follower, _] = keyed.scene.ids;
        let store = keyed.scene.world.group(leader).unwrap().store.clone();
        keyed.flip(leader, store.find(22, store.indexes().end).unwrap());
        keyed.set(eager()).await;
        keyed.until(follower, |kept| kept.pending.len() > 2).await;
        let index = keyed.scene.world.group(follower).unwrap().applied.state().kept.pending[0].index.unwrap();
        keyed.flip(follower, index);
        keyed.until_compacted(keyed.leader()).await;
        keyed.scene.until_whole(&[1, 2, 3]).await;
        assert_eq!(keyed.read(follower).await, keyed.survivors());
        keyed.flip(keyed.leader(), keyed.piece(1));
        keyed.write([0], true).await;
        keyed.finish_compacted().await;
    });
}

#[test]
fn damage_without_a_copy_stops_the_pass_until_it_is_truncated() {
    needs(Rule::DamageStopsPass, 1, async || {
        let mut keyed = Keyed::new(8).await;
        keyed.set(eager()).await;
        sleep(SECOND).await;
        let index = keyed.piece(1);
        (1..=3).for_each(|id| keyed.flip(id, index));
        keyed.write([7], true).await;
        sleep(2 * SECOND).await;
        let status = keyed.status();
        assert!(status.passes == 1 && status.is_blocked, "{status:?}");
        assert!(status.waits.unwrap().contains("an entry is damaged"));
        keyed.log().truncate_front(14).await.unwrap();
        keyed.finish(vec![14, 16]).await;
    });
}

#[test]
fn a_pass_waits_for_room_on_the_disk_and_says_so() {
    needs(Rule::RoomForCopy, 1, async || {
        let mut keyed = Keyed::new(40).await;
        (1..=3).for_each(|id| keyed.scene.limit_disk(id, 112 << 10));
        keyed.set(eager()).await;
        sleep(2 * SECOND).await;
        let status = keyed.status();
        assert!(status.passes == 0 && status.is_blocked, "{status:?}");
        assert!(status.waits.unwrap().contains("no room for a second copy"));
        keyed.write([0], true).await;
        assert!(keyed.read(1).await.into_iter().eq(0..81));
        keyed.finish_compacted().await;
    });
}

#[test]
fn a_full_follower_refuses_the_survivors_and_holds_up_no_pass() {
    seeded(1, async {
        let mut keyed = Keyed::new(40).await;
        let [leader, _, full] = keyed.scene.ids;
        keyed.scene.limit_disk(full, 60 << 10);
        let is_full = |world: &World| world.machines[full - 1].node().unwrap().status().disk_full;
        keyed.scene.until("the disk is full", is_full).await;
        keyed.set(eager()).await;
        keyed.until(leader, |kept| kept.pending.len() > 8).await;
        let kept = keyed.scene.world.group(full).unwrap().applied.state().kept.clone();
        assert_eq!((kept.policy, kept.pending.len()), (Some(eager()), 0));
        keyed.until_compacted(leader).await;
        keyed.write([0], true).await;
        keyed.finish_compacted().await;
    });
}

#[test]
fn a_pass_that_fills_the_disks_of_the_followers_waits_and_says_so() {
    seeded(1, async {
        let mut keyed = Keyed::new(60).await;
        let [leader, followers @ ..] = keyed.scene.ids;
        followers.into_iter().for_each(|id| keyed.scene.limit_disk(id, 70 << 10));
        keyed.set(eager()).await;
        sleep(5 * SECOND).await;
        let status = keyed.status();
        assert!(status.is_blocked && status.end < 120, "{status:?}");
        assert!(status.waits.unwrap().contains("the disk of a member is full"));
        assert!(keyed.read(leader).await.ends_with(&keyed.survivors()));
        keyed.finish_compacted().await;
    });
}

#[test]
fn the_status_shows_the_progress_of_a_pass() {
    seeded(1, async {
        let keyed = Keyed::new(40).await;
        keyed.set(eager()).await;
        let mut shown = Vec::new();
        for pieces in [2, 9, 16] {
            keyed.until(keyed.leader(), |kept| kept.pending.len() >= pieces).await;
            shown.push(keyed.status().percent.unwrap());
        }
        assert!(shown.is_sorted_by(|one, next| one < next), "{shown:?}");
        keyed.finish_compacted().await;
    });
}

#[test]
fn more_keys_than_the_map_holds_take_more_passes() {
    seeded(1, async {
        let keyed = Keyed::new(70).await;
        keyed.advance(HOUR);
        keyed.set(Compaction::new().min_dirty_ratio(0.99)).await;
        keyed.until_compacted(keyed.leader()).await;
        assert_eq!(keyed.status().passes, 4);
        keyed.finish_compacted().await;
    });
}

#[test]
fn survivors_expire_oldest_first() {
    needs(Rule::SurvivorsExpire, 1, async || {
        let mut keyed = Keyed::new(5).await;
        keyed.advance(10 * HOUR);
        keyed.write(5..25, true).await;
        keyed.advance(HOUR);
        keyed.set(eager()).await;
        keyed.until_compacted(keyed.leader()).await;
        let first_under = async |limits| {
            keyed.log().set_retention(Some(limits)).await.unwrap();
            sleep(SECOND).await;
            keyed.log().offsets().await.unwrap().start
        };
        assert_eq!(first_under(Retention::new().max_age(12 * HOUR).max_bytes(30_000)).await, 0);
        assert_eq!(first_under(Retention::new().max_age(5 * HOUR)).await, 10);
        let first = first_under(Retention::new().max_bytes(11_500)).await;
        assert!((20..=21).contains(&first), "{first}");
        keyed.finish((first..30).collect()).await;
    });
}

#[test]
fn a_log_can_be_trimmed_reconfigured_and_deleted_during_a_pass() {
    seeded(1, async {
        let mut keyed = Keyed::new(40).await;
        let leader = keyed.leader();
        keyed.set(eager()).await;
        keyed.until(leader, |kept| kept.pending.len() > 1).await;
        keyed.log().set_compaction(None).await.unwrap();
        sleep(SECOND).await;
        assert!(keyed.read(leader).await.into_iter().eq(0..80));

        keyed.set(eager()).await;
        keyed.until(leader, |kept| kept.pending.len() > 1).await;
        keyed.log().truncate_front(62).await.unwrap();
        keyed.until_compacted(leader).await;
        assert!(keyed.read(leader).await.into_iter().eq(62..80));

        keyed.write([39], true).await;
        keyed.until(leader, |kept| !kept.pending.is_empty()).await;
        keyed.log().delete().await.unwrap();
        let has_files = |machine: &Machine| !files(&machine.disk, "data/logs/orders").is_empty();
        keyed.scene.until("the files are gone", |world| !world.machines.iter().any(has_files)).await;
        for machine in &keyed.scene.world.machines {
            assert!(machine.node().unwrap().host.shared.space.passes.try_lock().is_ok());
        }
        keyed.stop();
    });
}

#[test]
fn endless_updates_need_only_a_few_times_the_live_data() {
    seeded(1, async {
        let mut keyed = Keyed::new(0).await;
        keyed.set(Compaction::new()).await;
        for round in 0..sized(60, 1000) {
            keyed.write((0..5).map(|key| (round * 5 + key) % 30), true).await;
            keyed.scene.world.align_clocks();
            keyed.advance(SECOND / 20);
            sleep(SECOND / 20).await;
            let bytes = keyed.log().bytes().await.unwrap();
            assert!(bytes < 4 * 30_000 + 4 * (16 << 10), "{bytes} bytes in round {round}");
        }
        keyed.stop();
    });
}

#[test]
fn a_pass_writes_faster_than_a_producer_that_never_pauses() {
    seeded(1, async {
        let mut keyed = Keyed::new(60).await;
        let group = keyed.scene.world.group(keyed.leader()).unwrap();
        // Each entry now takes much longer to commit than to make.
        keyed.scene.world.network.set_distance(SECOND / 50);
        keyed.set(eager()).await;
        let mut during = 0;
        while group.applied.state().kept.passes == 0 {
            during += if group.applied.state().kept.pending.is_empty() { 0 } else { 2 };
            keyed.write([0, 1], true).await;
        }
        assert!((10..=40).contains(&during), "{during} new records beside 60 survivors");
        keyed.finish_compacted().await;
    });
}

#[test]
fn an_older_member_keeps_compaction_off_and_everything_else_working() {
    seeded(1, async {
        let mut keyed = Keyed::new(1).await;
        let log = keyed.with_older_member(5).await;
        let refused = log.set_compaction(Some(eager())).await;
        assert!(matches!(refused, Err(Error::Refused(why)) if why.contains("Upgrade all members")));
        log.set_compaction(None).await.unwrap();
        assert!(
            log.set_cleanup_from(async { Ok::<_, Error>((Some(Retention::new()), None)) }).await.unwrap()
        );
        assert!(keyed.scene.world.group(1).unwrap().applied.state().encode()[0] <= 5);
        keyed.stop();
    });
}

#[test]
fn a_slow_node_never_switches_compaction_on_again() {
    seeded(1, async {
        let keyed = Keyed::new(1).await;
        let [slow, fast, _] = &keyed.scene.logs[..] else { panic!() };
        let outdated = async {
            assert!(fast.set_cleanup_from(async { Ok::<_, Error>((None, None)) }).await?);
            Ok::<_, Error>((Some(Retention::new()), Some(eager())))
        };
        assert!(!slow.set_cleanup_from(outdated).await.unwrap());
        assert_eq!((slow.retention().await.unwrap(), slow.compaction().await.unwrap()), (None, None));
        keyed.stop();
    });
}

#[test]
fn new_options_do_not_wait_for_the_next_check() {
    seeded(1, async {
        let keyed = Keyed::new(5).await;
        let applied = keyed.scene.world.group(keyed.leader()).unwrap().applied.clone();
        // The checks are 100 ms apart, so some of these changes come early in a pause.
        for millis in (1000..1100).step_by(20) {
            keyed.log().set_compaction(None).await.unwrap();
            sleep(Duration::from_millis(millis)).await;
            *applied.activity.lock().unwrap() = Activity::Unknown;
            keyed.set(Compaction::new().min_lag(HOUR)).await;
            sleep(SECOND / 100).await;
            assert_eq!(*applied.activity.lock().unwrap(), Activity::Waits("the new records are too young"));
        }
        keyed.stop();
    });
}
