//! Takes the steps that need an archive.
//!
//! Invariant: without an archive, they do nothing. So the shrinker may take the archive away.

use std::sync::Arc;

use tokio::time::sleep;

use super::bucket::Condition;
use super::{URL, cluster_id, flags, harm, health, trials};
use crate::support::bucket::SIMULATED;
use crate::tests::dice::millis;
use crate::tests::judge::losses::{number_after, unwrapped};
use crate::tests::judge::{Verdict, violation};
use crate::tests::story::Step;
use crate::tests::world::{State, TICK, World, seconds};

const HOUR_MILLIS: i64 = 3_600_000;
/// The least that `--archive-days` allows.
const SHORT_KEEP_MILLIS: u64 = 8700;
/// No story has more to upload than a slow link carries in this many seconds.
const CATCH_UP_SECONDS: u64 = 240;

/// Returns whether the step has done anything.
pub async fn take(world: &mut World, step: Step) -> Verdict<bool> {
    if world.archive.flags.is_empty() && !matches!(step, Step::Clock { .. }) {
        return Ok(false);
    }
    match step {
        Step::Rewind => trials::at_random(world).await?,
        Step::RewindToNewest => trials::at_newest(world).await?,
        Step::RewindToEach => trials::at_each(world).await?,
        Step::Verify => verify(world).await?,
        Step::AwaitArchive => await_archive(world).await?,
        Step::StopAll(order) => return stop_all(world, &order).await,
        Step::KeepLess(machine) => return Ok(keep_less(world, machine).await),
        Step::Harm(harm) => return Ok(harm::cause(world, &harm)),
        Step::Bucket(condition) => {
            world.history.note(format!("the bucket is {condition:?}"));
            world.archive.set(condition);
        }
        Step::Clock { machine, hours } => {
            world.history.note(format!("the clock of machine {machine} is {hours} h ahead"));
            world.set_clock(machine, hours * HOUR_MILLIS);
        }
        _ => unreachable!("{step} needs no archive"),
    }
    Ok(true)
}

async fn verify(world: &World) -> Verdict {
    // A node that has just started takes its bucket first.
    sleep(TICK).await;
    let usual = SIMULATED.replace(Some(Arc::new(world.archive.bucket.seen_from_afar())));
    let ended = world.run(0, &format!("stonelogd verify {URL}"), seconds(60)).await;
    SIMULATED.set(usual);
    trials::refuse_false_damage(world, &unwrapped(&ended.output))
}

async fn await_archive(world: &World) -> Verdict {
    let Some(machine) = world.contacts().first().copied() else { return Ok(()) };
    for waited in (5..=CATCH_UP_SECONDS).step_by(5) {
        sleep(seconds(5)).await;
        let status = world.status(machine).await.output;
        if (0..waited).any(|lag| status.contains(&format!("the archive is {lag} s behind"))) {
            return Ok(());
        }
    }
    violation(5, "the archive never catches up".to_string())
}

/// A slow poll can see records that were acknowledged after its moment began. Then the ends of their partitions
/// show that the moment has them.
async fn has_all_acknowledged(world: &mut World, cluster: &str) -> bool {
    let now = world.clock()();
    let acknowledged = world.model.borrow().acknowledged();
    let Ok((time, text)) = health::restore_newest(world, cluster).await else {
        return acknowledged.is_empty();
    };
    acknowledged.into_iter().all(|(age, log, offset)| {
        let (topic, partition) = log.split_once('-').unwrap();
        let words = format!("topic {topic}, partition {partition}: any acknowledged records with offset ");
        let is_earlier = now - (age + 2 * TICK).as_millis() as u64 <= time;
        is_earlier || number_after(&text, &words).is_some_and(|end| offset < end as i64)
    })
}

/// A stop either leaves all acknowledged records in the archive, or warns.
async fn stop_all(world: &mut World, order: &[usize]) -> Verdict<bool> {
    let running = world.running();
    let is_whole = running == world.in_use() && running.iter().all(|it| world.machines[*it].is_live);
    let names_all = running.iter().all(|machine| order.contains(machine));
    let Some(cluster) = cluster_id(world).filter(|_| is_whole && names_all) else { return Ok(false) };
    let mut warnings = String::new();
    for machine in order.iter().filter(|machine| running.contains(machine)) {
        world.traffic.produce(&world.client().bootstrap);
        sleep(millis(100, 600)).await;
        warnings += &world.stop(&[*machine]).await;
    }
    world.history.quote(&warnings);
    world.archive.set(Condition::Fine);
    let is_excused = warnings.contains("archive") || world.archive.is_harmed;
    if !is_excused && !has_all_acknowledged(world, &cluster).await {
        return violation(11, "the archive lacks acknowledged records, and no stop has warned".to_string());
    }
    running.into_iter().for_each(|machine| world.start(machine));
    Ok(true)
}

async fn keep_less(world: &mut World, machine: usize) -> bool {
    if world.machines[machine].state != State::Running {
        return false;
    }
    world.set_archive_flags(machine, &flags(world.archive.interval_millis, SHORT_KEEP_MILLIS));
    note_settings(world);
    world.stop(&[machine]).await;
    world.start(machine);
    true
}

/// The longest setting holds, as long as a member has it.
pub fn note_settings(world: &mut World) {
    let (usual, short): (Vec<usize>, Vec<usize>) =
        world.survivors().into_iter().partition(|machine| world.has_usual_archive_flags(*machine));
    if !short.is_empty() && !usual.iter().any(|machine| world.machines[*machine].is_staying_member()) {
        world.archive.keep_millis = SHORT_KEEP_MILLIS;
    }
}
