//! Words for times, gaps and damage. All is pure.
//!
//! Invariant: `--time` takes each printed time, and then chooses exactly that moment, or offers it.

use std::time::Duration;

use jiff::Timestamp;
use stonelog_cluster::archive::{Alarm, Damage, Gap, Label, Objection, Period, Point, Timeline};

use super::names::Names;

pub fn time(millis: u64) -> String {
    let time = Timestamp::UNIX_EPOCH.checked_add(Duration::from_millis(millis));
    time.map_or_else(|_| millis.to_string(), |time| format!("{time:.3}"))
}

pub fn gap(Gap { after, until, missing, unsure }: &Gap, names: &Names) -> String {
    let why = match (missing.is_empty(), unsure.is_empty()) {
        (false, _) => format!("the archive lacks records of {}", names.logs(missing)),
        (true, false) => format!("there was no leader for {}", names.logs(unsure)),
        (true, true) => "no moment is recorded".to_string(),
    };
    let start = after.map_or("the start".to_string(), |label| time(label.millis));
    let end = until.map_or("the end".to_string(), |label| time(label.millis));
    match after.zip(*until) {
        Some((after, until)) if until.millis < after.millis => {
            format!("Gap after {start}, in which the clock went back to {end}: {why}.")
        }
        _ => format!("Gap from {start} to {end}: {why}."),
    }
}

pub fn damage(damage: &Damage, names: &Names) -> String {
    let Damage { object, why, logs } = damage;
    match logs.is_empty() {
        true => format!("{object} {why}. It lists moments, and where records are."),
        false => format!("{object} {why}. That costs records of {}.", names.logs(logs)),
    }
}

/// What the cluster has found, and what it does about it.
pub fn alarm(Alarm { damage, others, .. }: &Alarm, names: &Names) -> String {
    let mut text = format!("{} {}", damage.object, damage.why);
    if *others > 0 {
        text += &format!(", and {others} more objects are lost");
    }
    if !damage.logs.is_empty() {
        text += &format!(". Among the logs that need it: {}", names.logs(&damage.logs));
    }
    text
}

pub fn point(point: &Point) -> String {
    format!(
        "The moment is {}. It has all that was acknowledged before {}.",
        time(point.label.millis),
        time(point.begun_millis)
    )
}

fn offer(label: &Label) -> String {
    format!("--moment {}", label.number)
}

/// For the moments that a time could also mean.
pub fn other_moments(others: &[Label]) -> Option<String> {
    let each: Vec<String> = others.iter().map(|it| format!("{} ({})", offer(it), time(it.millis))).collect();
    let words = "The clock has jumped over that time elsewhere. For the moment before that, use";
    (!each.is_empty()).then(|| format!("{words} {}.", each.join(" or ")))
}

pub fn objection(objection: &Objection, names: &Names) -> String {
    match objection {
        Objection::InGap(within) => {
            let nearest = [within.after, within.until].into_iter().flatten();
            let times: String = nearest.map(|label| format!("\n  --time {}", time(label.millis))).collect();
            let advice = if times.is_empty() { "No moment works." } else { "The nearest moments that work:" };
            format!("that moment cannot be restored. {} {advice}{times}", gap(within, names))
        }
        Objection::NoMoment => "no moment can be restored.".to_string(),
        Objection::TooEarly(first) => {
            format!("the archive begins after that time. Try --time {}", time(first.millis))
        }
        Objection::TooLate(last) => {
            format!("the archive ends before that time. Try --time {}", time(last.millis))
        }
        Objection::Ambiguous(all) => {
            let offers: String =
                all.iter().map(|it| format!("\n  {}    {}", offer(it), time(it.millis))).collect();
            format!(
                "a clock of the cluster has jumped, so that time does not name one moment. Use one of these in \
                 its place. They are in their true order:{offers}"
            )
        }
        Objection::NoSuchNumber(number) => {
            format!("the archive has no moment {number}. It may have expired.")
        }
    }
}

/// The periods, and the deleted topics.
pub fn history(timeline: &Timeline, names: &Names) -> Vec<String> {
    let mut lines = Vec::new();
    if !is_restorable(timeline) {
        lines.push("No moment can be restored.".to_string());
    }
    for period in &timeline.periods {
        lines.push(match period {
            Period::Restorable(first, last) => {
                format!("Restorable from {} to {}.", time(first.millis), time(last.millis))
            }
            Period::Gap(between) => gap(between, names),
            Period::ClockBack(before, after) => {
                format!("The clock went back between moment {} and moment {}.", before.number, after.number)
            }
        });
    }
    for (label, log) in timeline.deleted.iter().filter(|(_, log)| log.ends_with("-0")) {
        lines.push(format!(
            "Topic {} was deleted. Its last moment is {}.",
            names.topic(log),
            time(label.millis)
        ));
    }
    lines
}

pub fn is_restorable(timeline: &Timeline) -> bool {
    timeline.periods.iter().any(|period| matches!(period, Period::Restorable(..)))
}
