//! Reads from the output of a command what it has given up.
//!
//! Invariant: a loss counts as named only if the text tells its partition and its offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The numbers of some records.
pub type Numbers = BTreeSet<usize>;
/// The number and the offset of records on a disk. A deposed leader can have a record at another offset.
pub type Copies = BTreeSet<(usize, i64)>;

/// What a command has said about one partition.
#[derive(Debug, Clone, Default)]
pub struct Named {
    /// These records are damaged, or have never reached the node.
    pub offsets: Vec<Range<i64>>,
    /// Any record from here on may be missing.
    pub from: Option<i64>,
    /// Transactions that began from here on may be aborted.
    pub aborted: Option<i64>,
    /// Below this offset, records that compaction had dropped may be back.
    pub uncompacted: Option<i64>,
    /// Whether the partition was given up with `--lost`.
    pub is_given_up: bool,
}

/// One repair, restore or `start-alone`.
#[derive(Debug, Clone, Default)]
pub struct Recovery {
    pub partitions: BTreeMap<String, Named>,
    /// What it has said of all other partitions.
    pub others: Named,
    /// Whether it has said that topics may be older or missing.
    pub names_topics: bool,
    pub names_rules: bool,
    /// Whether it has said that transactions may be partial.
    pub names_transactions: bool,
    /// The records that were sent before it, and whose fate has not been judged since.
    pub concerns: Numbers,
    /// The records that were intact in the directory which it has changed.
    pub intact_here: Copies,
    /// The records that were intact on any disk which it could use.
    pub intact_anywhere: Copies,
    /// The records that its backups must have, because their nodes were live followers.
    pub promised: Numbers,
}

/// The text on one line.
pub fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The number that follows `words`.
pub fn number_after(text: &str, words: &str) -> Option<usize> {
    text.split_once(words)?.1.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

fn range(word: &str) -> Option<Range<i64>> {
    let (start, end) = word.trim_end_matches([',', '.']).split_once("..")?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

impl Recovery {
    pub fn read(output: &str) -> Recovery {
        let mut partitions = BTreeMap::<String, Named>::new();
        for section in format!("\n{output}").split("\ntopic ").skip(1).map(unwrapped) {
            let (topic, rest) = section.split_once(',').unwrap();
            let named = partitions
                .entry(format!("{topic}-{}", number_after(rest, "partition ").unwrap()))
                .or_default();
            for lost in rest.split("Lost").skip(1).filter_map(|lost| lost.split_once("the offsets ")) {
                named.offsets.extend(lost.1.split(' ').map_while(range));
            }
            let from = number_after(rest, "from offset ").or(number_after(rest, "records with offset "));
            named.from = named.from.into_iter().chain(from.map(|offset| offset as i64)).min();
            named.aborted =
                named.aborted.or(number_after(rest, "The first began at offset ").map(|it| it as i64));
            let uncompacted = number_after(rest, "Some records below offset ");
            named.uncompacted = named.uncompacted.max(uncompacted.map(|it| it as i64));
            named.is_given_up |= rest.contains(": lost.");
        }
        let text = unwrapped(output);
        let names_topics = text.contains("the newest changes") || text.contains("Lost: some changes");
        let others = Named {
            from: text.contains("not in the list above has lost all").then_some(0),
            ..Named::default()
        };
        Recovery {
            partitions,
            others,
            names_topics,
            names_rules: text.contains("ACLs"),
            names_transactions: text.contains("So the last transactions may be partial"),
            ..Recovery::default()
        }
    }
}

#[test]
fn only_lost_offsets_count_as_named() {
    let output = "topic a, partition 1 (logs/a-1):\n  Recovered: 2 records, at the offsets 1..3.\n  \
                  Lost: 3 records, at the offsets 4..5,\n  7..9.\n\n\
                  topic a, partition 1: any acknowledged records with offset 20 or higher\n  \
                  Records 18..20 are kept\n";
    let named = &Recovery::read(output).partitions["a-1"];
    assert_eq!((&named.offsets[..], named.from, named.is_given_up), (&[4..5, 7..9][..], Some(20), false));
}
