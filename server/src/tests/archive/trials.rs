//! Restores a moment of the archive on the spare machine, and checks invariant 10.
//!
//! Invariant: the operator knows the archive only from what the commands print.

use std::rc::Rc;

use jiff::Timestamp;
use tokio::time::sleep;

use super::URL;
use super::bucket::Condition;
use crate::tests::clients::connection::Client;
use crate::tests::dice::{below, chance, millis, pick};
use crate::tests::judge::losses::{number_after, unwrapped};
use crate::tests::judge::model::Model;
use crate::tests::judge::{Verdict, Violation, audit, violation};
use crate::tests::recovery::start_alone;
use crate::tests::world::{SPARE, State, World, address, seconds};

/// The words for a gap between two moments that can be restored.
const GAP: &str = "Z: the archive lacks";

/// A cluster, and the first and the last time of a span.
pub type Span = (String, u64, u64);

pub fn time_after(text: &str, words: &str) -> u64 {
    let time: Timestamp = text.split_once(words).unwrap().1[..24].parse().unwrap();
    time.duration_since(Timestamp::UNIX_EPOCH).as_millis() as u64
}

/// A trial runs with the same flags, so it has an archive of its own.
pub fn note_trial(world: &mut World) {
    let cluster = world.nodes().last().and_then(|node| node.status().cluster);
    world.archive.trials.extend(cluster.map(|id| format!("{id:032x}")));
}

/// Verifies the archive, and returns what can be restored.
pub async fn spans(world: &mut World) -> Verdict<Vec<Span>> {
    world.archive.set(Condition::Fine);
    let verify = format!("stonelogd verify {URL}");
    let mut text = unwrapped(&world.run(0, &verify, seconds(60)).await.output);
    // The end of a deleted log can reach a faulty bucket after later moments, which need none of it.
    if world.archive.is_complete() && text.contains(GAP) {
        sleep(seconds(15)).await;
        text = unwrapped(&world.run(0, &verify, seconds(60)).await.output);
    }
    let (now, archive, mut spans) = (world.clock()(), &mut world.archive, Vec::<Span>::new());
    if text.contains("the archive is damaged") {
        return violation(10, "the archive is damaged".to_string());
    }
    for section in text.split("Cluster ").skip(1).filter(|section| !archive.trials.contains(&section[..32])) {
        if archive.is_complete() && section.contains(GAP) {
            return violation(10, "the archive has a gap without a cause".to_string());
        }
        let span = |line| (section[..32].to_string(), time_after(line, "from "), time_after(line, " to "));
        spans.extend(section.split("Restorable").skip(1).map(span));
    }
    for (cluster, time) in archive.shown.iter().filter(|(_, time)| time + archive.keep_millis > now + 1000) {
        if !spans.iter().any(|(other, first, last)| other == cluster && (first..=last).contains(&time)) {
            return violation(10, format!("the moment {time} has gone before its time"));
        }
    }
    archive.shown.extend(spans.iter().map(|(cluster, _, last)| (cluster.clone(), *last)));
    Ok(spans)
}

/// Restores any moment. Those at which clients were busy are more likely.
pub async fn at_random(world: &mut World) -> Verdict {
    world.traffic.idle().await;
    let Some((cluster, first, last)) = pick(&spans(world).await?) else { return Ok(()) };
    let counts =
        Vec::from_iter(world.archive.past.borrow().range(first..=last).map(|(time, it)| (*time, it.count())));
    let busy = Vec::from_iter(counts.windows(2).filter(|pair| pair[0].1 < pair[1].1).map(|pair| pair[1].0));
    let any = [first, last, first + below((last - first) as usize) as u64];
    restore(world, &cluster, pick(&busy).filter(|_| chance(2)).or(pick(&any)).unwrap()).await
}

fn has_expired(world: &World, time: u64) -> bool {
    time + world.archive.keep_millis < world.clock()() + 30_000
}

pub async fn restore(world: &mut World, cluster: &str, time: u64) -> Verdict {
    let moment = format!("--cluster {cluster} --time {time}");
    world.wipe(SPARE, State::Stopped);
    let ended =
        world.run(SPARE, &format!("stonelogd restore --data /data {URL} {moment}"), seconds(60)).await;
    let text = unwrapped(&ended.output);
    match ended.code {
        0 if time_after(&text, "The moment is ") <= time => {}
        1 if has_expired(world, time) && text.contains("begins after") => return Ok(()),
        _ => return violation(10, "a moment that `verify` shows is not restored".to_string()),
    }
    sleep(seconds(1)).await;
    let moment_millis = time_after(&text, "The moment is ");
    let mut then = {
        let past = world.archive.past.borrow();
        let (_, before) = past.range(..time_after(&text, "acknowledged before ")).next_back().unwrap();
        Model::between(before, past.range(moment_millis + 1..).next().unwrap().1)
    };
    then.adopt_settings(&world.model.borrow());
    let real = Rc::new(world.model.replace(then.clone()));
    world.archive.real.set(Some(real.clone()));
    world.history.note("a trial of the moment");
    let judged = async {
        start_alone(world, SPARE, number_after(&text, "has the id ").unwrap()).await?;
        audit::of_trial(world).await?;
        note_trial(world);
        copy_topic(world, &moment, has_expired(world, time), (&then.at(moment_millis), &real)).await
    };
    judged.await.map_err(|wrong| Violation {
        invariant: 10,
        why: format!("in the restored moment, {}", wrong.why),
    })?;
    world.wipe(SPARE, State::Unused);
    world.model.replace(Model::clone(&real));
    world.archive.real.set(None);
    Ok(())
}

/// Restores the topic `a` into the trial cluster, which is often killed meanwhile.
async fn copy_topic(
    world: &mut World,
    moment: &str,
    may_expire: bool,
    (then, now): (&Model, &Model),
) -> Verdict {
    let line = format!("stonelogd restore-topic a copy {moment} --server {}", address(SPARE));
    for _ in 0..below(3) {
        world.run(0, &line, millis(100, 900)).await;
        world.crash(SPARE, chance(2));
        world.start(SPARE);
        sleep(seconds(3)).await;
    }
    let ended = world.run(0, &line, seconds(120)).await;
    let says = |words| unwrapped(&ended.output).contains(words);
    match ended.code {
        0 => {}
        _ if says("no such topic") || says("was no topic") => return then.judge_copy("a-0", &[], now),
        _ if may_expire || says("has changed since") => return Ok(()),
        _ => return violation(10, "the topic is not restored".to_string()),
    }
    let mut client = Client::new(vec![address(SPARE)]);
    for partition in client.metadata().await.unwrap().partitions.iter().filter(|it| it.topic == "copy") {
        let content = client.content(partition).await.unwrap();
        then.judge_copy(&format!("a-{}", partition.index), &content.records, now)?;
    }
    Ok(())
}
