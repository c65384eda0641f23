//! The newest records of a topic wait, as in Kafka's active segment.

use super::*;
use crate::format::state::State;
use crate::kafka::{ActiveSegment, without_active_segment};

/// Ten hours, or this many bytes. A record has about 1,000.
fn waiting(bytes: u64) -> Compaction {
    ActiveSegment { millis: 36_000_000, bytes }.add_to(Compaction::new().min_dirty_ratio(0.0))
}

/// The offset below which the log is compacted after this `time`.
async fn end_after(keyed: &Keyed, time: Duration) -> u64 {
    keyed.advance(time);
    sleep(2 * SECOND).await;
    keyed.status().end
}

#[test]
fn an_idle_log_waits_for_the_shorter_of_both_ages_also_under_a_new_leader() {
    for (max_lag, wait) in [(20 * HOUR, 10 * HOUR), (4 * HOUR, 4 * HOUR)] {
        seeded(1, async {
            let mut keyed = Keyed::new(2).await;
            keyed.set(waiting(1 << 30).max_lag(max_lag)).await;
            assert_eq!(end_after(&keyed, wait - HOUR).await, 0);
            assert!(keyed.status().waits.unwrap().contains("wait for segment.ms"));
            keyed.write([0, 0], true).await;
            keyed.scene.world.crash(keyed.leader(), true);
            sleep(10 * SECOND).await;
            assert_eq!(end_after(&keyed, 2 * HOUR).await, 4);
            assert_eq!(keyed.read(keyed.leader()).await, [2, 3, 4, 5]);
            keyed.scene.world.repair(true);
            sleep(10 * SECOND).await;
            keyed.advance(wait);
            keyed.finish_compacted().await;
        });
    }
}

#[test]
fn only_the_bytes_of_later_records_end_the_wait() {
    seeded(1, async {
        let mut keyed = Keyed::new(25).await;
        keyed.set(waiting(20_000)).await;
        assert_eq!(end_after(&keyed, SECOND).await, 30);
        // Neither the survivors count, nor the number of these small records.
        keyed.write(0..40, false).await;
        assert_eq!(end_after(&keyed, 6 * HOUR).await, 30);
        keyed.write(0..10, true).await;
        assert_eq!(end_after(&keyed, SECOND).await, 40);
        keyed.set(waiting(10_000)).await;
        assert_eq!(end_after(&keyed, SECOND).await, 90);
        keyed.advance(11 * HOUR);
        keyed.finish_compacted().await;
    });
}

#[test]
fn a_trickle_of_updates_leaves_few_copies_of_the_survivors() {
    seeded(1, async {
        let mut keyed = Keyed::new(20).await;
        keyed.set(waiting(1 << 30).max_lag(10 * HOUR)).await;
        for hour in 1..=24 {
            keyed.write([0], true).await;
            let waits = 40 + hour - end_after(&keyed, HOUR + SECOND).await;
            assert!(hour < 10 || (9..15).contains(&waits), "{waits} records wait in hour {hour}");
        }
        assert_eq!(keyed.status().passes, 3);
        keyed.stop();
    });
}

#[test]
fn a_disk_that_runs_short_ends_the_wait_of_a_large_log() {
    seeded(1, async {
        let mut keyed = Keyed::new(2).await;
        (1..=3).for_each(|id| keyed.scene.limit_disk(id, 400 << 10));
        keyed.set(waiting(1 << 30)).await;
        assert_eq!(end_after(&keyed, HOUR).await, 0);
        keyed.write([0; 20], true).await;
        assert!(end_after(&keyed, HOUR).await > 0);
        keyed.stop();
    });
}

#[test]
fn an_older_member_never_gets_an_active_segment() {
    let policy = waiting(1 << 30);
    for (level, stored, version, lacking) in
        [(7, Compaction { active: None, ..policy }, 6, 1), (8, policy, 8, 0)]
    {
        seeded(1, async {
            let mut keyed = Keyed::new(1).await;
            let log = keyed.with_older_member(level).await;
            log.set_compaction(Some(policy)).await.unwrap();
            assert_eq!(log.compaction().await.unwrap(), Some(stored));
            let state = keyed.scene.world.group(1).unwrap().applied.state().encode();
            assert_eq!((state[0], State::decode(state.into()).unwrap().kept.policy), (version, Some(stored)));
            let nodes = keyed.scene.world.machines.iter().filter_map(|machine| machine.node());
            assert_eq!(nodes.flat_map(|node| without_active_segment(&node)).count(), lacking);
            keyed.stop();
        });
    }
}
