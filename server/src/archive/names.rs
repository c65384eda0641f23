//! Names logs as the operator knows them: `TOPIC-PARTITION`.
//!
//! Invariant: the log of a topic with an unusual name has a hash in its own. No message shows that hash.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use stonelog_cluster::archive::{Archive, Choice, Label, Period, Timeline, When};

use crate::registry;
use crate::topics::TOPIC;
use crate::topics::recovered::split_log;
use crate::topics::topic::log_prefix;

pub const CATALOGUE: &str = "_catalogue";
/// A list names this many items, and counts the rest.
const EXAMPLES: usize = 8;

/// Some topics, by the prefixes of their logs. A log has only the start of a long name.
#[derive(Debug, Default)]
pub struct Names(BTreeMap<String, String>);

fn without_incarnation(key: &str) -> &str {
    key.split('~').next().unwrap_or(key)
}

impl Names {
    pub fn of<'a>(topics: impl IntoIterator<Item = &'a str>) -> Names {
        Names(topics.into_iter().map(|topic| (log_prefix(topic), topic.to_string())).collect())
    }

    fn find<'a>(&'a self, log: &'a str) -> Option<(&'a str, &'a str)> {
        let (_, partition) = log.rsplit_once('-')?;
        let known = self.0.get(log.strip_suffix(partition)?).map(String::as_str);
        Some((known.or_else(|| Some(split_log(log)?.0))?, partition))
    }

    fn is_unknown(&self, key: &str) -> bool {
        key.starts_with("x.") && self.find(without_incarnation(key)).is_none()
    }

    /// The topic of a log. Of an unknown one, only the start of its name.
    pub fn topic(&self, log: &str) -> String {
        if let Some((topic, _)) = self.find(log) {
            return topic.to_string();
        }
        let start = log.strip_prefix("x.").and_then(|rest| Some(rest.rsplit_once('.')?.0));
        start.map_or_else(|| log.to_string(), |start| format!("{start}..."))
    }

    pub fn log(&self, key: &str) -> String {
        let log = without_incarnation(key);
        match (log, log.rsplit_once('-')) {
            (registry::NAME, _) => "the registry".to_string(),
            (CATALOGUE, _) => "the catalogue".to_string(),
            (_, Some((_, partition))) if log.starts_with("x.") => format!("{}-{partition}", self.topic(log)),
            _ => log.to_string(),
        }
    }

    pub fn logs(&self, keys: &BTreeSet<String>) -> String {
        let names: Vec<String> = keys.iter().take(EXAMPLES).map(|key| self.log(key)).collect();
        match keys.len() - names.len() {
            0 => names.join(", "),
            more => format!("{} and {more} more", names.join(", ")),
        }
    }

    /// The cluster's own errors know only logs.
    pub fn in_text(&self, text: &str) -> String {
        let translate = |word: &str| {
            let key = word.trim_end_matches([':', '.', ',']);
            if key.starts_with("x.") { word.replacen(key, &self.log(key), 1) } else { word.to_string() }
        };
        Vec::from_iter(text.split(' ').map(translate)).join(" ")
    }

    /// Looks the long names of a timeline up, in the registry of their time.
    pub async fn learn(&mut self, archive: &Archive, timeline: &Timeline) {
        let mut wanted: Vec<(Label, String)> = timeline.deleted.clone();
        let damaged: Vec<String> = archive.damage().into_iter().flat_map(|damage| damage.logs).collect();
        for period in &timeline.periods {
            let Period::Gap(gap) = period else { continue };
            let Some(label) = gap.until.or(gap.after) else { continue };
            let logs = gap.missing.iter().chain(&gap.unsure).chain(&damaged);
            wanted.extend(logs.map(|log| (label, log.clone())));
        }
        let mut tried = BTreeSet::new();
        for (label, log) in wanted {
            if self.is_unknown(&log) && tried.insert(label.number) {
                // The registry may be what is damaged. Then the start of the name must do.
                let _ = self.learn_at(archive, timeline, label).await;
            }
        }
    }

    async fn learn_at(&mut self, archive: &Archive, timeline: &Timeline, label: Label) -> io::Result<()> {
        let when = When::Number(label.number);
        let choice = Choice { when, registry: registry::NAME, wants: &|_| false, may_lose: &|_| true };
        let point = archive.point(timeline, choice, label).await?;
        let values = archive.values(&point, registry::NAME).await?;
        let keys = Vec::from_iter(values.starting_with(TOPIC).map(|(key, _)| key));
        self.0.append(&mut Names::of(keys.iter().filter_map(|key| key.strip_prefix(TOPIC))).0);
        Ok(())
    }
}

/// Whether the operator means this log with `word`, which is `TOPIC-PARTITION` or the name of a log.
pub fn means(word: &str, log: &str) -> bool {
    let of_topic =
        word.rsplit_once('-').map(|(topic, partition)| format!("{}{partition}", log_prefix(topic)));
    word == log || of_topic.is_some_and(|name| name == log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_shows_its_hash() {
        let long = format!("_{}", "a".repeat(60));
        let key = |topic: &str| format!("{}3~2", log_prefix(topic));
        let unknown = Names::default();
        assert_eq!([unknown.log(&key("orders")), unknown.log(&key("_schemas"))], ["orders-3", "_schemas-3"]);
        assert_eq!(unknown.log(&key(&long)), format!("{long:.50}...-3"));
        let said = Names::of([long.as_str()]).in_text(&format!("node 1: {}: it fails", key(&long)));
        assert_eq!(said, format!("node 1: {long}-3: it fails"));
        assert!(means("_schemas-3", without_incarnation(&key("_schemas"))));
    }
}
