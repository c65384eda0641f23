//! Chooses the cluster and the moment for a restore.
//!
//! Invariant: a restore never takes an earlier moment than it was asked for in silence.

use std::io;
use std::sync::Arc;

use stonelog_cluster::archive::{Archive, Bucket, Choice, Gap, Point, Timeline, clusters};

use super::text;
use crate::topics::topic::{log_prefix, partition_of};

/// `--time now` works while the cluster runs, even if it is idle.
const RECENT_MILLIS: u64 = 90_000;

/// The clusters whose ids begin with `wanted`, each with the time of its first start.
pub async fn matching(bucket: &dyn Bucket, wanted: Option<&str>) -> Result<Vec<(u128, u64)>, String> {
    let mut all = clusters(bucket).await.map_err(|error| error.to_string())?;
    if all.is_empty() {
        return Err("there is no archive. Use the same URL as for --archive".to_string());
    }
    all.retain(|(id, _)| format!("{id:032x}").starts_with(wanted.unwrap_or_default()));
    if all.is_empty() {
        Err("the archive has no such --cluster. Run `stonelogd history`".into())
    } else {
        Ok(all)
    }
}

pub async fn cluster(bucket: &Arc<dyn Bucket>, wanted: Option<&str>) -> Result<u128, String> {
    match &matching(&**bucket, wanted).await?[..] {
        [(id, _)] => Ok(*id),
        all => {
            let each = all
                .iter()
                .map(|(id, millis)| format!("\n  --cluster {id:032x}    since {}", text::time(*millis)));
            Err(format!("several clusters have used this archive. Choose one:{}", String::from_iter(each)))
        }
    }
}

/// Tells whether a log belongs to one of the topics. Without any, all logs do.
pub fn is_of(topics: &[String]) -> impl Fn(&str) -> bool + Sync + use<> {
    let prefixes: Vec<String> = topics.iter().map(|topic| log_prefix(topic)).collect();
    move |log| prefixes.is_empty() || prefixes.iter().any(|prefix| partition_of(log, prefix).is_some())
}

fn nearest(gap: &Gap) -> String {
    let times =
        [gap.after, gap.until].into_iter().flatten().map(|time| format!("\n  --time {}", text::time(time)));
    match String::from_iter(times) {
        none if none.is_empty() => format!("{} No moment works.", text::gap(gap)),
        times => format!("{} The nearest moments that work:{times}", text::gap(gap)),
    }
}

/// Why the timeline's point is not what the operator wants.
fn objection(
    timeline: &Timeline,
    Choice { time, undeletes, .. }: Choice<'_>,
    is_damaged: bool,
) -> Option<String> {
    let chosen = timeline.point.as_ref().map(|point| point.millis);
    let is_in_the_way = |gap: &&Gap| match time {
        Some(time) => gap.after < Some(time) && gap.until.is_none_or(|until| time < until),
        // The last uploads of a lost cluster are often missing. The notes say so.
        None => gap.after >= chosen && (is_damaged || chosen.is_none()),
    };
    if let Some(gap) = timeline.gaps.iter().rfind(is_in_the_way) {
        return Some(format!("that moment cannot be restored. {}", nearest(gap)));
    }
    let Some((first, last)) = timeline.span else { return Some("no moment can be restored.".to_string()) };
    let outside =
        |which, nearest| Some(format!("the archive {which} that time. Try --time {}", text::time(nearest)));
    match time {
        Some(time) if time < first => outside("begins after", first),
        Some(time) if time > last.saturating_add(RECENT_MILLIS) => outside("ends before", last),
        _ => (undeletes && chosen.is_none())
            .then(|| "the archive has no such topic until that time.".to_string()),
    }
}

/// Returns the point, and what the operator must know about it.
pub async fn point(archive: &Archive, choice: Choice<'_>) -> Result<(Point, Vec<String>), String> {
    let timeline = archive.timeline(choice).await.map_err(|error| error.to_string())?;
    let damage: Vec<String> = archive.damage().iter().take(8).map(text::damage).collect();
    match (objection(&timeline, choice, !damage.is_empty()), timeline.point) {
        (None, Some(point)) => {
            let matters = |gap: &&Gap| match choice.time {
                None if gap.after == Some(point.millis) => true,
                _ => gap.after < Some(point.millis) && !gap.missing.is_empty(),
            };
            let mut notes = vec![text::point(&point)];
            notes.extend(timeline.gaps.iter().filter(matters).map(text::gap));
            if !choice.undeletes && timeline.gaps.iter().filter(matters).any(|gap| gap.until.is_none()) {
                notes.push("For a later moment, name those partitions with --lost.".to_string());
            }
            Ok((point, notes))
        }
        (why, _) => Err(Vec::from_iter(why.into_iter().chain(damage)).join("\n")),
    }
}

/// Damage in a bundle shows only when it is read. Then this names the nearest moment without it.
pub async fn explain(archive: &Archive, choice: Choice<'_>, error: io::Error) -> String {
    match error.kind() {
        io::ErrorKind::InvalidData => match point(archive, choice).await {
            Ok(_) => format!("{error}. Run `stonelogd verify`"),
            Err(why) => why,
        },
        _ => error.to_string(),
    }
}
