//! Which logs and groups a user may see in a text about the node.
//!
//! Invariant: a log is hidden unless it is known to belong to a topic that the user may describe.

use std::collections::HashSet;

use stonelog_cluster::Status;

use crate::broker::Broker;
use crate::registry;
use crate::security::rights::{Operation, Resource, Rights};
use crate::topics::topic::log_prefix;

pub struct Shown {
    pub rights: Rights,
    /// How the logs of the user's topics begin.
    prefixes: HashSet<String>,
}

/// The part of a log's name before the number of its partition.
fn prefix_of(log: &str) -> Option<&str> {
    let prefix = log.trim_end_matches(|it: char| it.is_ascii_digit());
    (prefix.ends_with('-') && prefix != log).then_some(prefix)
}

impl Shown {
    pub fn of(rights: &Rights, broker: Option<&Broker>) -> Shown {
        let topics = broker.filter(|_| !rights.is_admin()).and_then(|broker| broker.topics.all().ok());
        let seen = topics.into_iter().flatten().filter(|(name, _)| rights.sees(name));
        Shown { rights: rights.clone(), prefixes: seen.map(|(name, _)| log_prefix(&name)).collect() }
    }

    pub fn has_log(&self, log: &str) -> bool {
        self.rights.is_admin()
            || log == registry::NAME
            || prefix_of(log).is_some_and(|prefix| self.prefixes.contains(prefix))
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.rights.allows(Operation::Describe, Resource::Group(group))
    }

    pub fn only(&self, mut status: Status) -> Status {
        status.logs.retain(|log| self.has_log(&log.name));
        status
    }

    /// Removes the names of hidden partitions from a message of the cluster.
    pub fn censored(&self, message: &str) -> String {
        let is_apart = |it: char| !(it.is_ascii_alphanumeric() || "._-".contains(it));
        let censor = |piece: &str| {
            let word = piece.trim_end_matches(is_apart).trim_end_matches('.');
            match prefix_of(word).is_some() && !self.has_log(word) {
                true => piece.replacen(word, "(hidden)", 1),
                false => piece.to_string(),
            }
        };
        message.split_inclusive(is_apart).map(censor).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::acl::Client;

    #[test]
    fn a_message_keeps_only_the_logs_of_visible_topics() {
        let client = Client::new(None, [127, 0, 0, 1].into()).into();
        let rights = Rights { client, rules: Some(Default::default()) };
        let shown = Shown { rights, prefixes: ["a-".to_string()].into() };
        assert_eq!(
            shown.censored("node 3 has a-10, a-1-0, logs/b-0~2 and stonelogd, but no room for b.c-7. Stop"),
            "node 3 has a-10, (hidden), logs/(hidden)~2 and stonelogd, but no room for (hidden). Stop"
        );
    }
}
