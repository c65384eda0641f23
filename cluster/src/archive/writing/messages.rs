//! What the coordinator asks the nodes, and their answers.
//!
//! Invariant: nodes of different releases exchange these. A change needs a new protocol version, but a new
//! kind does not: an older node refuses it, and its sender must cope with that.

use std::collections::BTreeMap;

use crate::archive::journal::{Bundle, Tail, encoded};
use crate::format::codec::{Malformed, Reader};
use crate::format::messages::inquiry::{ByLog, Wire};

/// The kinds of `Inquiry::Archive`.
pub(super) const POLL: u8 = 1;
pub(super) const UPLOAD: u8 = 2;
/// Any node asks the registry's leader for a moment and a round at once. The answer is a flag that says
/// nothing.
pub(super) const HURRY: u8 = 3;
/// Any node asks another about its logs whose keys begin with some text. The answer is [`Files`].
pub(super) const FILES: u8 = 4;

/// The answer to a [`Poll`], by the keys of the logs.
pub(super) type Reports = BTreeMap<String, Report>;

encoded! {
    /// Asks where the logs end, and tells how far the archive has come.
    struct Poll {
        /// The number of the last commit of a transaction that the moment has.
        commits: u64,
        /// See `Holds::learn`. `None` while the coordinator has not read the bucket.
        archived: Option<ByLog>,
        lag_millis: Option<u64>,
        trouble: Option<String>,
    }

    /// One node's copy of a log.
    #[derive(Default)]
    struct Report {
        /// The index of its first entry, and the one after its last applied entry.
        first: u64,
        end: u64,
        /// The term and the node of its vote.
        vote: Option<(u64, u64)>,
        leading: Option<Leading>,
    }

    /// Only a leader that has applied an entry of its own term sends this.
    struct Leading {
        /// One set, or two during a change.
        voters: Vec<Vec<u64>>,
        /// The highest number of a commit in the log.
        commits: u64,
        /// The end before the first commit that is later than [`Poll::commits`], if that is known.
        end_before: Option<u64>,
    }

    struct Files {
        /// The keys of those that have files.
        present: Vec<String>,
        /// See `Holds::abandoned`.
        abandoned: Vec<(String, u64)>,
    }

    struct Upload {
        /// The number of the next journal.
        journal: u64,
        /// The `Journal::writer` of the one before. A node with another bucket does not find it there.
        writer: u64,
        tasks: Vec<UploadTask>,
    }

    /// What one node does for one log.
    struct UploadTask {
        key: String,
        tail: Option<Tail>,
        wants_base: bool,
        /// Whether this copy must have all that the archive has, because it is that of the leader.
        is_newest: bool,
    }

    /// For each stream, the pieces continue its tail without a hole, even after a failure.
    #[derive(Default)]
    struct Uploaded {
        bundles: Vec<Bundle>,
        failure: Option<String>,
    }
}
