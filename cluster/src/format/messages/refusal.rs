//! Why a node refuses a connection.
//!
//! A greeting carries only the text of a refusal, and the refused node acts on two of them. Invariant: those
//! two keep the words [`REMOVED`] and [`OLD_COPY`], because the previous release sends and reads them.

use std::io;

const REMOVED: &str = "was removed from this cluster";
const OLD_COPY: &str = "runs on an old copy of its disk";

/// Each variant has the whole message for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The node is no longer a member.
    #[error("{0}")]
    Removed(String),
    /// The node's data directory went back in time.
    #[error("{0}")]
    OldCopy(String),
    #[error("{0}")]
    Other(String),
}

impl Refusal {
    pub(crate) fn removed(member: u64) -> Refusal {
        Refusal::Removed(format!("node {member} {REMOVED}. Start it with an empty data directory"))
    }

    /// The node has started `starts` times, but its peers remember `seen` starts.
    pub(crate) fn old_copy(member: u64, starts: u64, seen: u64) -> Refusal {
        Refusal::OldCopy(format!(
            "node {member} {OLD_COPY} (its start count is {starts}, but the other nodes have already seen \
             start count {seen}). Empty its data directory. Then start the node once with \
             Config::replace_member"
        ))
    }

    /// The node has neither a secret nor a known key.
    pub(crate) fn no_credential() -> Refusal {
        let why = "the cluster admits only nodes with a credential. The node needs a secret in common with the \
            members. For stonelogd, that is a copy of their --users file. If they have only --client-ca, all \
            nodes need --peer-ca";
        Refusal::Other(why.to_string())
    }

    pub(crate) fn old_protocol(member: u64) -> Refusal {
        Refusal::Other(format!(
            "node {member} runs a release before 0.1.5, which cannot work beside release {}. Upgrade that \
             node, and keep its data directory. To upgrade without stopping the cluster, first bring all \
             nodes to 0.1.9",
            env!("CARGO_PKG_VERSION")
        ))
    }

    /// Reads the text of a greeting. It is empty if the sender accepts the connection.
    pub(crate) fn parse(text: String) -> Option<Refusal> {
        if text.is_empty() {
            None
        } else if text.contains(REMOVED) {
            Some(Refusal::Removed(text))
        } else if text.contains(OLD_COPY) {
            Some(Refusal::OldCopy(text))
        } else {
            Some(Refusal::Other(text))
        }
    }

    /// Why the peer has refused this node, if that has ended an attempt to connect.
    pub(crate) fn behind(error: &io::Error) -> Option<&Refusal> {
        error.get_ref()?.downcast_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_that_the_previous_release_sends_and_reads_keep_their_meaning() {
        let parse = |text: &str| Refusal::parse(text.to_string());
        assert!(matches!(parse("node 3 was removed from this cluster"), Some(Refusal::Removed(_))));
        assert!(matches!(parse("node 3 runs on an old copy of its disk (its"), Some(Refusal::OldCopy(_))));
        assert_eq!(parse(""), None);
        let all = [
            Refusal::removed(3),
            Refusal::old_copy(3, 1, 2),
            Refusal::no_credential(),
            Refusal::old_protocol(3),
        ];
        for sent in all {
            assert_eq!(parse(&sent.to_string()), Some(sent));
        }
    }
}
