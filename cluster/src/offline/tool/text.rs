//! The texts of the commands. All is pure.
//!
//! Invariant: a name from a file is escaped before it reaches the terminal.

use std::ops::Range;

use super::options::RepairOptions;
use crate::format::names;
use crate::format::state::CATALOGUE;
use crate::offline::alone::Position;
use crate::offline::backup::{RestoreOptions, Restored};
use crate::offline::repair::report::{End, Finding, Outdated, Report};
use crate::support::io::shell;
use crate::support::rules::{Rule, broken};

const COLUMNS: usize = 100;
/// A list shows this many items, and then counts the rest.
const MOST_SHOWN: usize = 50;

/// What a program calls its logs and values. The defaults are those of `stonelog-cluster`.
pub trait Terms {
    /// The name of the program.
    fn program(&self) -> &str {
        "stonelog-cluster"
    }

    /// What comes between a command and its data directory.
    fn data_flag(&self) -> &str {
        ""
    }

    /// The log with this name, at the start of a line.
    fn log(&self, name: &str) -> String {
        name.to_string()
    }

    /// A named value. `None` if the operator need not know about it.
    fn value(&self, name: &str) -> Option<String> {
        Some(format!("the value {name}"))
    }

    /// Whether the log with this name can have records.
    fn has_records(&self, _name: &str) -> bool {
        true
    }

    /// What a named value must become, if it is a position in a log that `is_new`: one that was deleted
    /// and created again after the value was saved.
    fn rewind(&self, _name: &str, _value: &[u8], _is_new: &dyn Fn(&str) -> bool) -> Option<Vec<u8>> {
        None
    }

    /// Whether the program's `restore` goes on with `start-alone`.
    fn restores_alone(&self) -> bool {
        false
    }

    /// What the operator should check, because the newest changes may be missing.
    fn after_start_alone(&self) -> Option<String> {
        None
    }

    /// What it means that the lost entries of a log with records may have changed its state.
    fn after_doubt(&self) -> &str {
        "The lost entries may also have changed values, consumers or limits. So retention is off for this \
         log, until you call set_retention. So is compaction, until you call set_compaction."
    }
}

/// The terms of `stonelog-cluster`.
#[derive(Debug)]
pub struct Plain;

impl Terms for Plain {}

/// Breaks `text` into lines that begin with `indent`.
pub fn wrap(indent: &str, text: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let escape = |it: char| if it.is_control() { it.escape_debug().collect() } else { it.to_string() };
        let word: String = word.chars().map(escape).collect();
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < COLUMNS => *line += &format!(" {word}"),
            _ => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n") + "\n"
}

pub(super) fn name(key: &str) -> &str {
    names::split(key).0
}

/// The command line for these options.
pub(super) fn command(options: &RepairOptions, terms: &dyn Terms) -> String {
    let mut line = format!("{} repair {}{}", terms.program(), terms.data_flag(), shell(&options.directory));
    line.extend(options.search.iter().map(|place| format!(" --search {}", shell(place))));
    line.extend(options.next_offset.iter().map(|(log, offset)| format!(" --next-offset {log}={offset}")));
    line.extend(options.lost.iter().map(|log| format!(" --lost {log}")));
    let flags = [
        (options.undo, " --undo"),
        (options.start_alone, " --start-alone"),
        (options.apply, " --apply"),
        (options.accept_loss, " --accept-loss"),
    ];
    line.extend(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
    line
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn ranges(all: &[Range<u64>]) -> String {
    let shown: Vec<_> = all.iter().take(MOST_SHOWN).map(|range| format!("{range:?}")).collect();
    shown.join(", ") + if all.len() > MOST_SHOWN { ", and more" } else { "" }
}

fn records(all: &[Range<u64>]) -> String {
    let count = all.iter().map(|range| range.end - range.start).sum();
    format!("{}, at the offsets {}", counted(count, "record"), ranges(all))
}

fn list(heading: &str, items: Vec<String>) -> String {
    if items.is_empty() {
        return String::new();
    }
    let more =
        items.len().checked_sub(MOST_SHOWN).filter(|more| *more > 0).map(|more| format!("and {more} more"));
    let lines = items.into_iter().take(MOST_SHOWN).chain(more).map(|item| wrap("    ", &item));
    wrap("  ", heading) + &lines.collect::<String>()
}

pub(super) fn report(report: &Report, terms: &dyn Terms) -> String {
    let logs = counted(report.logs as u64, "log");
    if report.is_clean() {
        return format!("Checked {logs}. Nothing is damaged.\n");
    }
    let mut text = format!("Checked {logs}. Damaged: {}.\n\n", report.findings.len());
    text.extend(report.damage.iter().map(|damage| wrap("", damage) + "\n"));
    text.extend(report.findings.iter().map(|found| finding(found, terms) + "\n"));
    if !report.left_to_heal.is_empty() {
        let names: Vec<_> = report.left_to_heal.iter().map(|key| name(key)).collect();
        let heal = "These logs are damaged too. They heal from the other nodes when this node runs";
        text += &(wrap("", &format!("{heal}: {}.", names.join(", "))) + "\n");
    }
    text
}

fn finding(finding: &Finding, terms: &dyn Terms) -> String {
    let is_catalogue = finding.key == CATALOGUE;
    let title =
        if is_catalogue { "the list of members and logs".to_string() } else { terms.log(name(&finding.key)) };
    let mut lines = vec![finding.damage.join(" ")];
    lines.extend(
        (!finding.recovered.is_empty()).then(|| format!("Recovered: {}.", records(&finding.recovered))),
    );
    lines.extend(finding.uncompacted.map(|end| {
        format!(
            "Some records below offset {end} come from an earlier pass of compaction. So older values can be \
             back, even of deleted keys. Each stays until its key is written again."
        )
    }));
    lines.extend((!finding.lost.is_empty()).then(|| format!("Lost: {}.", records(&finding.lost))));
    lines.extend(
        finding.unexplained.as_ref().map(|offsets| {
            format!("Lost, if the log was compacted: the records at the offsets {offsets:?}.")
        }),
    );
    if finding.is_compacted && (!finding.lost.is_empty() || finding.end.is_some()) {
        lines.push(
            "The log is compacted, so fewer records may be lost. But their keys can now be missing, or \
             have an older value, even after a deletion."
                .to_string(),
        );
    }
    lines.extend(finding.end.as_ref().map(|end| match end {
        End::Skipped(Range { start, end }) => format!(
            "Lost: the last entries, with any records from offset {start} on. So that no offset is used \
             twice, the next record gets offset {end}. If you know the right one, add --next-offset {}=N.",
            name(&finding.key)
        ),
        End::Named(offsets) => format!("Lost: the last entries, with the offsets {offsets:?}."),
        End::Unknown(start) => format!("Lost: any records from offset {start} on. No file shows how many."),
    }));
    lines.extend((!finding.loses()).then(|| "Nothing is lost.".to_string()));
    let mut text = wrap("", &format!("{title} (logs/{}):", finding.key));
    text.extend(lines.iter().map(|line| wrap("  ", line)));
    match &finding.outdated {
        Some(_) if is_catalogue => {
            text + &wrap("  ", "Lost: some changes. The list is built again from the files.")
        }
        Some(found) => text + &outdated(found, terms),
        None => text,
    }
}

fn outdated(outdated: &Outdated, terms: &dyn Terms) -> String {
    let values = |names: &[String]| names.iter().filter_map(|name| terms.value(name)).collect::<Vec<_>>();
    let mut older = values(&outdated.values);
    older.extend(outdated.consumers.iter().map(|name| format!("the consumer {name}")));
    let missing = "Lost: some changes. Whatever only they had created is missing.";
    wrap("  ", if outdated.stops_retention { terms.after_doubt() } else { missing })
        + &list("These may be older than they were:", older)
        + &list("Later changes of these depend on a lost change. They are kept:", values(&outdated.assumed))
        + &list(
            "Later changes of these fail their condition, as they may have before:",
            values(&outdated.failed),
        )
}

/// The age of a backup. `millis` is `None` if its time is unknown.
pub(super) fn age(millis: Option<u64>, now: u64) -> String {
    let minutes = millis.map(|millis| now.saturating_sub(millis) / 60_000);
    minutes.map_or("unknown time".to_string(), |it| format!("made {} h {} min ago", it / 60, it % 60))
}

/// What a restore has chosen.
pub(super) fn restored(options: &RestoreOptions, restored: &Restored, now: u64, terms: &dyn Terms) -> String {
    let mut text = String::new();
    for ((directory, _), origin) in options.from.iter().zip(&restored.origins) {
        let age = age(Some(origin.made_millis).filter(|millis| *millis > 0), now);
        text += &wrap("", &format!("{}: node {}, {age}", shell(directory), origin.member));
    }
    let older = "comes from an older backup, so that no position is ahead of its records";
    text.extend(restored.older.iter().map(|key| wrap("", &format!("{}: {older}", terms.log(name(key))))));
    let lost = "lost. It keeps an outdated or incomplete copy, or begins empty";
    text.extend(restored.lost.iter().map(|key| wrap("", &format!("{}: {lost}", terms.log(name(key))))));
    for (key, offsets) in &restored.left_out {
        let why =
            "Lost, because the only copy with them lacks more of the older ones: the records at the offsets";
        text += &wrap("", &format!("{}: {why} {offsets:?}", terms.log(name(key))));
    }
    text + &match options.is_dry_run {
        true => {
            "These backups can be restored. Their records were not checked. Nothing was written.\n".into()
        }
        false => format!("The restored node has the id {}.\n", restored.member),
    }
}

/// What `start_alone` has done.
pub(super) fn alone(positions: &[Position], terms: &dyn Terms) -> String {
    let mut text = "This node is now the only member. What may be missing:\n\n".to_string();
    for Position { log, committed_offset, next_offset, given_up, .. } in positions {
        if log.starts_with('_') || broken(Rule::LostEndsNamed) && terms.has_records(name(log)) {
            continue;
        }
        let title = terms.log(name(log));
        text += &match terms.has_records(name(log)) {
            true => {
                wrap("", &format!("{title}: any acknowledged records with offset {next_offset} or higher"))
            }
            false => wrap("", &format!("{title}: the newest changes")),
        };
        if !given_up.is_empty() {
            let lost = "Lost, because this node had not got them yet: the compacted records at the offsets";
            text += &wrap("  ", &format!("{lost} {}", ranges(given_up)));
        }
        if committed_offset < next_offset {
            text += &format!(
                "  Records {committed_offset}..{next_offset} are kept, but may never have been acknowledged\n"
            );
        }
    }
    text.extend(terms.after_start_alone().map(|advice| format!("\n{}", wrap("", &advice))));
    text + "\nStart this node with its usual configuration and no peers. Start the other nodes with empty\n\
            directories, and with this node as their peer.\n"
}
