//! What a server needs: records with attributes, numbered batches, and named values.

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::format::kafka::tests::batch as kafka_batch;
use crate::kafka::{Batch, Codec, Rules};
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::seeded;
use crate::tests::sized;
use crate::{Change, Error, Messages, ReplicatedLog};

fn batch(timestamps: &[i64]) -> Messages {
    let mut messages = Messages::default();
    for time in timestamps {
        messages.push(Some(*time), Some(b"key"), Some(&[7; 100]), &[(b"name", None)]);
    }
    messages
}

/// Waits until a running node leads. Returns its handle and its term.
async fn leading(scene: &Scene) -> (ReplicatedLog, u64) {
    loop {
        for (log, id) in scene.logs.iter().zip(1..) {
            if let Some((_, term)) = log.leader().filter(|(leader, _)| *leader == id) {
                return (log.clone(), term);
            }
        }
        sleep(SECOND / 20).await;
    }
}

fn stop(mut scene: Scene) {
    scene.world.check_equal().unwrap();
    (1..=3).for_each(|id| scene.world.crash(id, false));
}

#[test]
fn numbered_batches_keep_their_order_and_are_appended_once_through_crashes() {
    for seed in 1..=sized(1, 4) {
        seeded(seed, async {
            let mut scene = Scene::new(0).await;
            let numbered = |number: u32| batch(&[number.into(); 2]).numbered(9, 0, number * 2).compressed();
            let mut next = 0;
            for round in 0..12 {
                let (log, _) = leading(&scene).await;
                let sent: Vec<_> = (next..next + 5).map(|number| log.send(numbered(number))).collect();
                let victim = log.leader().unwrap().0 as usize;
                if round % 2 == 1 {
                    sleep(SECOND * (round - 1) / 2000).await;
                    scene.world.crash(victim, true);
                }
                for offsets in join_all(sent).await.into_iter().map_while(Result::ok) {
                    assert_eq!(offsets, u64::from(next) * 2..u64::from(next) * 2 + 2);
                    next += 1;
                }
                if round % 2 == 1 {
                    sleep(SECOND).await;
                    scene.boot(victim).await;
                    sleep(SECOND).await;
                }
            }
            assert!(next >= 25, "{next}");
            let end = scene.logs[0].latest().await.unwrap().end;
            for record in scene.logs[0].read_many(0, usize::MAX).await.unwrap() {
                assert_eq!(record.timestamp(), Some(record.offset.cast_signed() / 2));
            }
            assert!((u64::from(next) * 2..=u64::from(next) * 2 + 10).contains(&end));
            stop(scene);
        });
    }
}

#[test]
fn a_deposed_leader_never_calls_a_batch_out_of_order() {
    seeded(1, async {
        let scene = Scene::new(0).await;
        let (old, term) = leading(&scene).await;
        let follower = &scene.logs[scene.ids[1] - 1];
        assert!(matches!(follower.send(batch(&[1])).await, Err(Error::NotLeader { .. })));
        assert!(matches!(old.send(batch(&[1]).numbered(9, 1, 4)).await, Err(Error::UnknownProducer { .. })));
        assert_eq!(old.send(batch(&[1]).numbered(9, 1, 4).resumed()).await.unwrap(), 0..1);
        assert!(matches!(old.send(batch(&[1]).numbered(9, 0, 5)).await, Err(Error::OldEpoch { .. })));
        assert!(matches!(old.send(batch(&[1]).numbered(9, 1, 6)).await, Err(Error::OutOfOrder { .. })));
        let stale = old.change(Change::default().set("a", Some(vec![1])).as_leader(term + 1)).await;
        assert!(matches!(stale, Err(Error::NotLeader { .. })));

        scene.world.network.split(3, |node| node == scene.ids[0]);
        let refused = old.send(batch(&[1]).numbered(9, 1, 6)).await;
        assert!(matches!(refused, Err(Error::NotLeader { .. } | Error::Interrupted { .. })), "{refused:?}");
        sleep(SECOND * 2).await;
        assert_eq!(old.leader(), None);
        scene.world.network.heal();
        sleep(SECOND * 2).await;
        stop(scene);
    });
}

#[test]
fn a_search_by_time_finds_the_first_record_that_is_late_enough() {
    seeded(1, async {
        let scene = Scene::new(2).await;
        let (log, _) = leading(&scene).await;
        let mut times = vec![None; 2];
        for stamps in [&[10, 30, 20][..], &[5], &[40, 35], &[90], &[50, 60], &[45]] {
            log.send(batch(stamps)).await.unwrap();
            log.append(b"plain").await.unwrap();
            times.extend(stamps.iter().copied().map(Some).chain([None]));
        }
        for front in [0, 4, 13] {
            log.truncate_front(front).await.unwrap();
            for time in 0..=91 {
                let expected =
                    (front..times.len() as u64).find(|offset| times[*offset as usize] >= Some(time));
                let found = scene.logs[scene.ids[1] - 1].find_by_time(time).await.unwrap();
                assert_eq!(found.map(|record| record.offset), expected, "{time} from {front}");
            }
        }
        let offsets = async |bytes| {
            log.read_many(13, bytes).await.unwrap().iter().map(|it| it.offset).collect::<Vec<_>>()
        };
        assert_eq!((offsets(0).await, offsets(370).await), (vec![13], vec![13, 14, 15]));
        stop(scene);
    });
}

#[test]
fn readers_see_the_records_of_kafka_batches_like_any_others() {
    seeded(1, async {
        let scene = Scene::new(0).await;
        let (log, _) = leading(&scene).await;
        let kafka = |codec, numbers, times: [i64; 3], is_log_append_time| {
            let bytes = kafka_batch(codec, numbers, &times.map(|time| (time, [7; 100])));
            Batch::check(&bytes, &Rules { is_log_append_time, ..Rules::default() }).unwrap().send(&log, false)
        };
        // Each entry has a batch, and then the same records in the other form.
        for (codec, time) in Codec::ALL.into_iter().zip((10..).step_by(10)) {
            let times = [time, time + 2, time + 1];
            let (one, other) =
                tokio::join!(kafka(codec, None, times, false), log.send(batch(&times).compressed()));
            assert_eq!(
                (one.unwrap().offsets.end, other.as_ref().unwrap().end % 6),
                (other.unwrap().start, 0)
            );
        }
        let reader = &scene.logs[scene.ids[1] - 1];
        reader.latest().await.unwrap();
        let (all, mut follower) = (reader.read_many(0, usize::MAX).await.unwrap(), reader.follow(1));
        for (offset, record) in (0..30).zip(&all).skip(1) {
            let mut twin = all[offset / 6 * 6 + 3 + offset % 3].clone();
            twin.offset = offset as u64;
            assert_eq!(
                [record, &follower.next().await.unwrap(), &reader.read(twin.offset).await.unwrap()],
                [&twin; 3]
            );
        }
        assert_eq!(reader.find_by_time(31).await.unwrap().unwrap(), all[13]);

        let set_clock = |millis| scene.world.machines[scene.ids[0] - 1].disk.set_now_millis(millis);
        // The leader uses its own time only once it has heard that the others agree.
        scene.world.machines.iter().for_each(|machine| machine.disk.set_now_millis(7000));
        sleep(SECOND).await;
        set_clock(7000);
        let first = kafka(Codec::Lz4, Some((9, 0)), [1, 2, 99_000], true).await.unwrap();
        assert!(matches!(first.time, Some(7000..7500)), "{first:?}");
        set_clock(8000);
        assert_eq!(kafka(Codec::Lz4, Some((9, 0)), [1, 2, 99_000], true).await.unwrap(), first);
        let found = reader.find_by_time(60).await.unwrap().unwrap();
        assert_eq!((found.offset, found.timestamp()), (30, first.time));
        assert_eq!(reader.find_by_time(7500).await.unwrap(), None);
        stop(scene);
    });
}

#[test]
fn values_survive_compaction_and_reach_a_node_that_was_down() {
    seeded(1, async {
        let mut scene = Scene::new(0).await;
        let (log, term) = leading(&scene).await;
        let [leader, follower, down] = scene.ids;
        scene.world.crash(down, false);
        for number in 0..200 {
            let change = Change::default().set(format!("n/{}", number % 3), Some(vec![number]));
            assert!(log.change(change.as_leader(term)).await.unwrap());
        }
        let removal = |old| Change::default().only_if("n/2", Some(vec![old])).set("n/2", None);
        assert!(!scene.logs[follower - 1].change(removal(1)).await.unwrap());
        assert!(scene.logs[follower - 1].change(removal(197)).await.unwrap());
        sleep(SECOND * 10).await;
        let kept = scene.world.group(leader).unwrap().store.indexes();
        assert!(kept.end - kept.start <= 50, "{kept:?}");
        scene.boot(down).await;
        scene.world.crash(leader, true);
        sleep(SECOND).await;
        scene.boot(leader).await;
        for log in &scene.logs {
            log.latest().await.unwrap();
            assert_eq!(
                log.values("n/").unwrap(),
                [("n/0".to_string(), vec![198]), ("n/1".to_string(), vec![199])]
            );
        }
        stop(scene);
    });
}
