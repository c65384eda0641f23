//! Checks invariant 11: while `status` warns of nothing, the newest moment restores.
//!
//! Invariant: the cluster gets a fixed time to notice a loss, which does not depend on what it does.

use std::time::Duration;

use tokio::time::sleep;

use super::trials::{time_after, true_time};
use super::{URL, cluster_id};
use crate::tests::judge::losses::unwrapped;
use crate::tests::judge::{Verdict, violation};
use crate::tests::operator;
use crate::tests::world::{SPARE, State, World, seconds};

/// Within this many intervals, a simulated cluster has read all its objects.
const NOTICE_INTERVALS: u64 = 80;
/// `status` warns of a lag of more than this many intervals, or this many milliseconds if that is longer.
const LAG_INTERVALS: u64 = 30;
const LEAST_LAG_MILLIS: u64 = 15_000;

pub async fn give_time_to_notice(world: &mut World) -> Verdict {
    if std::mem::take(&mut world.archive.has_fresh_harm) {
        operator::heal(world).await?;
        sleep(Duration::from_millis(NOTICE_INTERVALS * world.archive.interval_millis)).await;
    }
    Ok(())
}

/// Restores the newest moment. Returns the true time before which it has all, and what the command has said.
pub async fn restore_newest(world: &mut World, cluster: &str) -> Result<(u64, String), String> {
    world.wipe(SPARE, State::Stopped);
    let line = format!("stonelogd restore --data /data {URL} --cluster {cluster}");
    let ended = world.run_quietly(SPARE, &line, seconds(60)).await;
    world.wipe(SPARE, State::Unused);
    let text = unwrapped(&ended.output);
    if ended.code != 0 {
        return Err(text);
    }
    Ok((true_time(world, time_after(&text, "acknowledged before ")), text))
}

/// Call this while `status` warns of nothing.
pub async fn check_newest_moment(world: &mut World) -> Verdict {
    let Some(cluster) = cluster_id(world).filter(|_| !world.archive.flags.is_empty()) else { return Ok(()) };
    let most_lag = LEAST_LAG_MILLIS.max(LAG_INTERVALS * world.archive.interval_millis);
    let now = world.clock()();
    let age = |world: &World, time: u64| now.saturating_sub(time + world.skipped_since(time));
    let why = match restore_newest(world, &cluster).await {
        Ok((time, _)) if age(world, time) <= most_lag => return Ok(()),
        Ok((time, _)) => format!("its newest moment is {} ms old", age(world, time)),
        Err(said) => format!("its restore says: {said}"),
    };
    // The cluster may have become unhealthy meanwhile, or may not be old enough for its first moment.
    let Some(machine) = world.contacts().first().copied() else { return Ok(()) };
    let status = world.status(machine).await;
    if status.code != 0 || status.output.contains("has not caught up since") {
        return Ok(());
    }
    violation(11, format!("the cluster is healthy, but {why}"))
}
