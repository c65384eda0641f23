//! Restores a moment of the archive on the spare machine, and checks invariant 10.
//!
//! Invariant: the operator knows the archive only from what the commands print.

use std::ops::Range;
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

/// When a clock has shown `label`.
pub fn true_time(world: &World, label: u64) -> u64 {
    world.archive.clocks.borrow().true_time(label, world.clock()())
}

/// `text` is what a command has printed.
pub fn refuse_false_damage(world: &World, text: &str) -> Verdict {
    let names_damage = [
        "is damaged. It",
        "is damaged. That",
        "is missing",
        "are missing",
        "is too short",
        "cannot be applied",
    ];
    match names_damage.iter().find(|words| text.contains(**words)) {
        Some(words) if !world.archive.is_harmed => {
            violation(10, format!("of a whole archive, it says {words:?}"))
        }
        _ => Ok(()),
    }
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
    refuse_false_damage(world, &text)?;
    let archive = &world.archive;
    let mut spans = Vec::<Span>::new();
    for section in text.split("Cluster ").skip(1).filter(|section| !archive.trials.contains(&section[..32])) {
        if archive.is_complete() && section.contains(GAP) {
            return violation(10, "the archive has a gap without a cause".to_string());
        }
        let span = |line| (section[..32].to_string(), time_after(line, "from "), time_after(line, " to "));
        spans.extend(section.split("Restorable").skip(1).map(span));
    }
    if spans.iter().any(|(_, first, last)| first > last) {
        return violation(10, "`history` shows a range that runs backwards".to_string());
    }
    let is_promised = |label| true_time(world, label) + archive.keep_millis > world.clock()() + 1000;
    for (cluster, time) in archive.shown.iter().filter(|(_, time)| is_promised(*time) && !archive.is_harmed) {
        if !spans.iter().any(|(other, first, last)| other == cluster && (first..=last).contains(&time)) {
            return violation(10, format!("the moment {time} has gone before its time"));
        }
    }
    world.archive.shown.extend(spans.iter().map(|(cluster, _, last)| (cluster.clone(), *last)));
    Ok(spans)
}

/// Restores any moment. Those at which clients were busy are more likely.
pub async fn at_random(world: &mut World) -> Verdict {
    world.traffic.idle().await;
    let Some((cluster, first, last)) = pick(&spans(world).await?) else { return Ok(()) };
    let counts =
        Vec::from_iter(world.archive.past.borrow().range(first..=last).map(|(time, it)| (*time, it.count())));
    let busy = Vec::from_iter(counts.windows(2).filter(|pair| pair[0].1 < pair[1].1).map(|pair| pair[1].0));
    let mut any = vec![first, last];
    // A span can bridge the jump of a clock, and no clock has shown the times in between.
    if !world.archive.clocks.borrow().were_ever_wrong() {
        any.push(first + below((last - first) as usize) as u64);
    }
    restore(world, &cluster, pick(&busy).filter(|_| chance(2)).or(pick(&any)).unwrap()).await
}

pub async fn at_newest(world: &mut World) -> Verdict {
    world.traffic.idle().await;
    let newest = spans(world).await?.pop();
    let Some((cluster, _, last)) = newest.filter(|span| span.2 + 10_000 > world.clock()()) else {
        return violation(10, "no recent moment can be restored".to_string());
    };
    restore(world, &cluster, last).await
}

/// Each time that `history` shows must restore, with whole transactions, and with nothing later.
pub async fn at_each(world: &mut World) -> Verdict {
    world.traffic.idle().await;
    for (cluster, first, last) in spans(world).await? {
        let times: Vec<u64> =
            world.archive.past.borrow().range(first..=last).map(|(time, _)| *time).collect();
        for time in times {
            let said = run_restore(world, &cluster, time).await?;
            if let Some((_, text)) = said.filter(|(_, text)| text.contains("may be partial")) {
                return violation(10, text);
            }
        }
    }
    world.wipe(SPARE, State::Unused);
    Ok(())
}

fn has_expired(world: &World, time: u64) -> bool {
    true_time(world, time) + world.archive.keep_millis < world.clock()() + 30_000
}

/// Returns the flags that have chosen the moment, and what the command has said. `None` if it has expired.
async fn run_restore(world: &mut World, cluster: &str, time: u64) -> Verdict<Option<(String, String)>> {
    let mut flags = format!("--cluster {cluster} --time {time}");
    let command = |flags: &str| format!("stonelogd restore --data /data {URL} {flags}");
    world.wipe(SPARE, State::Stopped);
    let mut ended = world.run(SPARE, &command(&flags), seconds(60)).await;
    let offers: Vec<&str> = ended.output.lines().filter(|line| line.starts_with("  --moment ")).collect();
    let were_clocks_wrong = world.archive.clocks.borrow().were_ever_wrong();
    let offer = pick(&offers).filter(|_| ended.code == 1 && were_clocks_wrong).map(String::from);
    if let Some(offer) = &offer {
        flags = format!("--cluster {cluster} --moment {}", offer.split_whitespace().nth(1).unwrap());
        ended = world.run(SPARE, &command(&flags), seconds(60)).await;
    }
    let text = unwrapped(&ended.output);
    let may_have_gone =
        ["begins after", "Gap from the start"].iter().any(|words| text.contains(words)) || were_clocks_wrong;
    match ended.code {
        0 if time_after(&text, "The moment is ") <= time => {}
        1 if has_expired(world, time) && may_have_gone => return Ok(None),
        _ => return violation(10, "a moment that `verify` shows is not restored".to_string()),
    }
    let is_label_true = true_time(world, time) == time && world.archive.clocks.borrow().were_right_near(time);
    if offer.is_none() && is_label_true && true_time(world, time_after(&text, "The moment is ")) > time {
        return violation(10, "a wrong clock makes the restore take a later moment".to_string());
    }
    Ok(Some((flags, text)))
}

pub async fn restore(world: &mut World, cluster: &str, time: u64) -> Verdict {
    let Some((moment, text)) = run_restore(world, cluster, time).await? else { return Ok(()) };
    sleep(seconds(1)).await;
    let moment_millis = true_time(world, time_after(&text, "The moment is "));
    let begun_millis = true_time(world, time_after(&text, "acknowledged before "));
    let millis = begun_millis..moment_millis;
    let then = model_during(world, millis.clone(), &world.model.borrow());
    let real = Rc::new(world.model.replace(then));
    world.archive.real.set(Some(real.clone()));
    world.history.note("a trial of the moment");
    let judged = async {
        start_alone(world, SPARE, number_after(&text, "has the id ").unwrap()).await?;
        audit::of_trial(world).await?;
        note_trial(world);
        copy_topic(world, &moment, has_expired(world, time), (millis, &real)).await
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

/// The model of a moment that has taken these `millis`.
fn model_during(world: &World, millis: Range<u64>, now: &Model) -> Model {
    let past = world.archive.past.borrow();
    let (_, before) = past.range(..millis.start).next_back().unwrap();
    let mut model = Model::between(before, past.range(millis.end + 1..).next().unwrap().1);
    model.adopt_settings(now);
    model
}

/// Restores the topic `a` into the trial cluster, which is often killed meanwhile.
async fn copy_topic(
    world: &mut World,
    moment: &str,
    may_expire: bool,
    (moment_millis, now): (Range<u64>, &Model),
) -> Verdict {
    let line = format!("stonelogd restore-topic a copy {moment} --server {}", address(SPARE));
    for _ in 0..below(3) {
        world.run(0, &line, millis(100, 900)).await;
        world.crash(SPARE, chance(2));
        world.start(SPARE);
        sleep(seconds(3)).await;
    }
    let ended = world.run(0, &line, seconds(120)).await;
    let says = |words: &str| unwrapped(&ended.output).contains(words);
    // One topic can have a later whole moment than the cluster. The command says which one it took.
    let named = ["The moment is ", "as of "].into_iter().find(|words| ended.code == 0 && says(words));
    let named = named.map(|words| true_time(world, time_after(&unwrapped(&ended.output), words)));
    let end_millis = named.unwrap_or(0).max(moment_millis.end);
    let then = model_during(world, moment_millis.start..end_millis, now).at(end_millis);
    let were_clocks_wrong = world.archive.clocks.borrow().were_ever_wrong();
    let lacks_topic = says("no such topic") || says("was no topic");
    match ended.code {
        0 => {}
        // Once a moment is pruned, its time can fall into the jump of a clock, and name another one.
        _ if lacks_topic && may_expire && were_clocks_wrong => return Ok(()),
        _ if lacks_topic => return then.judge_copy("a-0", &[], now),
        _ if may_expire || says("has changed since") => return Ok(()),
        _ if says("With --accept-loss") && !world.archive.is_complete() => return Ok(()),
        _ => return violation(10, "the topic is not restored".to_string()),
    }
    let mut client = Client::new(vec![address(SPARE)]);
    for partition in client.metadata().await.unwrap().partitions.iter().filter(|it| it.topic == "copy") {
        let content = client.content(partition).await.unwrap();
        then.judge_copy(&format!("a-{}", partition.index), &content.records, now)?;
    }
    Ok(())
}
