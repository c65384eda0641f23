//! Words for times, gaps and damage. All is pure.
//!
//! Invariant: `--time` takes each printed time, and then chooses exactly that moment.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use stonelog_cluster::archive::{Damage, Gap, Point, Timeline};

use crate::registry;
use crate::topics::recovered::split_log;

/// A list names this many items, and counts the rest.
const EXAMPLES: usize = 8;

pub fn time(millis: u64) -> String {
    let time = Timestamp::UNIX_EPOCH.checked_add(Duration::from_millis(millis));
    time.map_or_else(|_| millis.to_string(), |time| format!("{time:.3}"))
}

fn logs(keys: &BTreeSet<String>) -> String {
    let names = keys.iter().take(EXAMPLES).filter_map(|key| key.split('~').next()).map(|name| match name {
        registry::NAME => "the registry",
        "_catalogue" => "the catalogue",
        name => name,
    });
    let more = Some(keys.len().saturating_sub(EXAMPLES)).filter(|more| *more > 0);
    Vec::from_iter(names).join(", ") + &more.map(|more| format!(" and {more} more")).unwrap_or_default()
}

pub fn gap(Gap { after, until, missing, unsure }: &Gap) -> String {
    let why = match (missing.is_empty(), unsure.is_empty()) {
        (false, _) => format!("the archive lacks records of {}", logs(missing)),
        (true, false) => format!("there was no leader for {}", logs(unsure)),
        (true, true) => "no moment is recorded".to_string(),
    };
    format!(
        "Gap from {} to {}: {why}.",
        after.map_or("the start".into(), time),
        until.map_or("the end".into(), time)
    )
}

pub fn damage(damage: &Damage) -> String {
    match damage.logs.is_empty() {
        true => format!("{} {}. It lists moments, and where records are.", damage.object, damage.why),
        false => format!("{} {}. That costs records of {}.", damage.object, damage.why, logs(&damage.logs)),
    }
}

pub fn point(point: &Point) -> String {
    format!(
        "The moment is {}. It has all that was acknowledged before {}.",
        time(point.millis),
        time(point.begun_millis)
    )
}

/// The spans, the gaps between them, and the deleted topics.
pub fn history(timeline: &Timeline) -> Vec<String> {
    let span = |start, end| format!("Restorable from {} to {}.", time(start), time(end));
    let (mut lines, mut start) = (Vec::new(), timeline.span.map(|(first, _)| first));
    lines.extend(start.is_none().then(|| "No moment can be restored.".to_string()));
    for next in &timeline.gaps {
        lines.extend(start.zip(next.after).map(|(start, end)| span(start, end)));
        lines.push(gap(next));
        start = next.until;
    }
    lines.extend(start.zip(timeline.span).map(|(start, (_, end))| span(start, end)));
    for (millis, log) in timeline.deleted.iter().filter(|(_, log)| log.ends_with("-0")) {
        let topic = split_log(log).map_or(log.as_str(), |(topic, _)| topic);
        lines.push(format!("Topic {topic} was deleted. Its last moment is {}.", time(*millis)));
    }
    lines
}
