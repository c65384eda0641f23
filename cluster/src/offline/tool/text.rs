//! The texts of the commands. All is pure.
//!
//! Invariant: a name from a file is escaped before it reaches the terminal.

use std::collections::BTreeSet;
use std::ops::Range;

use textwrap::{WordSeparator, WordSplitter, WrapAlgorithm};

use super::options::RepairOptions;
use super::terms::Terms;
use crate::format::names;
use crate::format::recovery::{LogReport, LostEnd, RecoveryReport, StateInDoubt};
use crate::format::state::CATALOGUE;
use crate::offline::backup::{RestoreOptions, Restored};
use crate::offline::repair::report::{Diagnosis, Finding};
use crate::support::io::shell;

const COLUMNS: usize = 100;
/// A list shows this many items, and then counts the rest.
const MOST_SHOWN: usize = 50;

/// Breaks `text` into lines that begin with `indent`. A path or a flag stays whole, so that it can be copied.
pub fn wrap(indent: &str, text: &str) -> String {
    let escape = |it: char| if it.is_control() { it.escape_debug().collect() } else { it.to_string() };
    let text: String = text.chars().map(escape).collect();
    let options = textwrap::Options::new(COLUMNS)
        .initial_indent(indent)
        .subsequent_indent(indent)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation)
        // These two defaults change if another crate of the program turns on a feature of textwrap.
        .word_separator(WordSeparator::AsciiSpace)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(&text, options) + "\n"
}

/// The command line for these options.
pub(super) fn command(options: &RepairOptions, terms: &dyn Terms) -> String {
    let mut line = format!("{} repair {}{}", terms.program(), terms.data_flag(), shell(&options.directory));
    line.extend(options.search.iter().map(|place| format!(" --search {}", shell(place))));
    line.extend(options.next_offset.iter().map(|(log, offset)| format!(" --next-offset {log}={offset}")));
    line.extend(options.lost.iter().map(|log| format!(" --lost {log}")));
    let flags = [
        (options.accept_old_values, " --accept-old-values"),
        (options.accept_guess, " --accept-guess"),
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

fn list(heading: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let mut text = wrap("  ", heading);
    for item in items.iter().take(MOST_SHOWN) {
        text += &wrap("    ", item);
    }
    if items.len() > MOST_SHOWN {
        text += &wrap("    ", &format!("and {} more", items.len() - MOST_SHOWN));
    }
    text
}

/// What a repair has found.
pub(super) fn diagnosis(diagnosis: &Diagnosis, terms: &dyn Terms) -> String {
    let logs = counted(diagnosis.logs as u64, "log");
    if diagnosis.is_clean() {
        return format!("Checked {logs}. Nothing is damaged.\n");
    }
    let mut paragraphs = vec![format!("Checked {logs}. Damaged: {}.\n", diagnosis.findings.len())];
    paragraphs.extend(diagnosis.damage.iter().map(|damage| wrap("", damage)));
    paragraphs.extend(diagnosis.findings.iter().map(|found| finding(found, terms)));
    if !diagnosis.left_to_heal.is_empty() {
        let names: Vec<_> = diagnosis.left_to_heal.iter().map(|key| names::split(key).0).collect();
        let heal = "These logs are damaged too. They heal from the other nodes when this node runs";
        paragraphs.push(wrap("", &format!("{heal}: {}.", names.join(", "))));
    }
    paragraphs.join("\n") + "\n"
}

fn finding(finding: &Finding, terms: &dyn Terms) -> String {
    let is_catalogue = finding.key == CATALOGUE;
    let title =
        if is_catalogue { "the list of members and logs".to_string() } else { terms.log(finding.name()) };
    let mut text = wrap("", &format!("{title} (logs/{}):", finding.key));
    text += &wrap("  ", &finding.damage.join(" "));
    if !finding.recovered.is_empty() {
        text += &wrap("  ", &format!("Recovered: {}.", records(&finding.recovered)));
    }
    let heading =
        if finding.uses_guesses { "Guessed:" } else { "With --accept-guess, these can be guessed:" };
    text += &list(heading, &finding.guesses);
    for sentences in lost_records(finding) {
        text += &wrap("  ", &sentences);
    }
    match &finding.loss.state_in_doubt {
        Some(_) if is_catalogue => {
            text + &wrap("  ", "Lost: some changes. The list is built again from the files.")
        }
        Some(doubt) => text + &state_in_doubt(doubt, finding.has_records, terms),
        None if finding.loses() => text,
        None => text + &wrap("  ", "Nothing is lost."),
    }
}

fn lost_records(finding: &Finding) -> Vec<String> {
    let loss = &finding.loss;
    let mut lines = Vec::new();
    if let Some(end) = loss.old_values_below {
        lines.push(format!(
            "Some records below offset {end} come from an earlier pass of compaction. So older values can be \
             back, even of deleted keys. Each stays until its key is written again."
        ));
    }
    if !loss.lost.is_empty() {
        lines.push(format!("Lost: {}.", records(&loss.lost)));
    }
    if let Some(offsets) = &loss.lost_if_compacted {
        lines.push(format!("Lost, if the log was compacted: the records at the offsets {offsets:?}."));
    }
    if finding.is_compacted && (!loss.lost.is_empty() || loss.lost_end.is_some()) {
        let keys = match finding.may_lose_deletion {
            true => "missing, or have an older value, even after a deletion",
            false => "missing",
        };
        lines.push(format!(
            "The log is compacted, so fewer records may be lost. But their keys can now be {keys}."
        ));
    }
    if finding.has_unused_pass {
        let words =
            "An earlier pass of compaction has some of them, but also older values, even of deleted keys.";
        lines.push(words.to_string());
    }
    if let Some(end) = &loss.lost_end {
        lines.push(lost_end(end, finding.name()));
    }
    lines
}

fn lost_end(end: &LostEnd, log: &str) -> String {
    match end {
        LostEnd::Skipped(Range { start, end }) => format!(
            "Lost: the last entries, with any records from offset {start} on. So that no offset is used \
             twice, the next record gets offset {end}. If you know the right one, add --next-offset {log}=N."
        ),
        LostEnd::Named(offsets) => format!("Lost: the last entries, with the offsets {offsets:?}."),
        LostEnd::Unknown(start) => {
            format!("Lost: any records from offset {start} on. No file shows how many.")
        }
    }
}

fn state_in_doubt(doubt: &StateInDoubt, has_records: bool, terms: &dyn Terms) -> String {
    let described =
        |names: &BTreeSet<String>| Vec::from_iter(names.iter().filter_map(|name| terms.value(name)));
    let mut older = described(&doubt.values);
    older.extend(doubt.consumers.iter().map(|name| format!("the consumer {name}")));
    let missing = "Lost: some changes. Whatever only they had created is missing.";
    let mut text = wrap("  ", if has_records { terms.after_doubt() } else { missing });
    text += &list("These may be older than they were:", &older);
    text +=
        &list("Later changes of these depend on a lost change. They are kept:", &described(&doubt.assumed));
    text += &list(
        "Later changes of these fail their condition, as they may have before:",
        &described(&doubt.failed),
    );
    text
}

/// The age of a backup. `millis` is `None` if its time is unknown.
pub(super) fn age(millis: Option<u64>, now: u64) -> String {
    let minutes = millis.map(|millis| now.saturating_sub(millis) / 60_000);
    minutes.map_or("unknown time".to_string(), |it| format!("made {} h {} min ago", it / 60, it % 60))
}

/// What a backup says about the logs that have moved.
pub(super) fn moved(names: &[String], terms: &dyn Terms) -> String {
    let shown = names.iter().take(MOST_SHOWN).cloned().collect::<Vec<_>>().join(", ");
    let more = if names.len() > MOST_SHOWN { ", and more" } else { "" };
    let program = terms.program();
    let warning = format!(
        "{program}: warning: these logs move, or have just moved, so the backups of all nodes can miss them: \
         {shown}{more}. After the last node's backup, run `{program} restore --dry-run` with all backups. If \
         it refuses, back up all nodes again."
    );
    wrap("", &warning)
}

/// What a restore has chosen.
pub(super) fn restored(options: &RestoreOptions, restored: &Restored, now: u64, terms: &dyn Terms) -> String {
    let mut text = String::new();
    for ((directory, _), origin) in options.from.iter().zip(&restored.origins) {
        let age = age(origin.made_millis, now);
        text += &wrap("", &format!("{}: node {}, {age}", shell(directory), origin.member));
    }
    let mut say = |name: &str, words: &str| text += &wrap("", &format!("{}: {words}", terms.log(name)));
    let logs = &restored.report.logs;
    for (name, _) in logs.iter().filter(|(_, log)| log.is_from_older_backup) {
        say(name, "comes from an older backup, so that no position is ahead of its records");
    }
    for (name, _) in logs.iter().filter(|(_, log)| log.is_given_up) {
        say(name, "lost. It keeps an outdated or incomplete copy, or begins empty");
    }
    for (name, log) in logs.iter().filter(|(_, log)| !log.lost.is_empty()) {
        let why = "Lost, because the only copy with them lacks more of the older ones";
        say(name, &format!("{why}: the records at the offsets {}", ranges(&log.lost)));
    }
    text += &possibly_deleted(&restored.report, terms);
    match options.is_dry_run {
        true => {
            text + "These backups can be restored. Their records were not checked. Nothing was written.\n"
        }
        false => text + &format!("The restored node has the id {}.\n", restored.member),
    }
}

fn possibly_deleted(report: &RecoveryReport, terms: &dyn Terms) -> String {
    let logs = report.logs.iter().filter(|(name, log)| log.may_have_been_deleted && terms.has_records(name));
    let titles: Vec<String> = logs.map(|(name, _)| terms.log(name)).collect();
    list("The list of logs is not whole. So these are kept, but may have been deleted:", &titles)
}

/// What `start_alone` has done.
pub(super) fn new_cluster(report: &RecoveryReport, terms: &dyn Terms) -> String {
    let mut text = "This node is now the only member. What may be missing:\n\n".to_string();
    // The names of the cluster's own logs begin with an underscore.
    for (name, log) in report.logs.iter().filter(|(name, _)| !name.starts_with('_')) {
        text += &missing_end(name, log, terms);
    }
    text += &possibly_deleted(report, terms);
    if let Some(advice) = terms.after_start_alone(report) {
        text += "\n";
        text += &wrap("", &advice);
    }
    text + "\nStart this node with its usual configuration and no peers. Start the other nodes with empty\n\
            directories, and with this node as their peer.\n"
}

fn missing_end(name: &str, log: &LogReport, terms: &dyn Terms) -> String {
    let Some(next_offset) = log.missing_from else { return String::new() };
    let missing = match terms.has_records(name) {
        true => format!("any acknowledged records with offset {next_offset} or higher"),
        false => "the newest changes".to_string(),
    };
    let mut text = wrap("", &format!("{}: {missing}", terms.log(name)));
    if !log.lost.is_empty() {
        let lost = "Lost, because this node had not got them yet: the compacted records at the offsets";
        text += &wrap("  ", &format!("{lost} {}", ranges(&log.lost)));
    }
    if let Some(offsets) = &log.unacknowledged {
        text += &format!("  Records {offsets:?} are kept, but may never have been acknowledged\n");
        text += "  If the leader has changed since, acknowledged records with those offsets may be missing\n";
    }
    text
}

pub(super) fn conclusion(report: &RecoveryReport, terms: &dyn Terms) -> String {
    terms.conclusion(report).iter().map(|sentence| wrap("", sentence)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapping_keeps_flags_and_paths_whole_and_escapes_controls() {
        let (start, path) = ("x".repeat(88), "/a-b".repeat(30));
        let wrapped = wrap("  ", &format!("{start} --accept-loss {path} a\x1b\nb"));
        assert_eq!(wrapped, format!("  {start}\n  --accept-loss\n  {path}\n  a\\u{{1b}}\\nb\n"));
    }
}
