//! Reads what the members of a group of the kind `consumer` tell each other. All is pure.
//!
//! Invariant: these bytes come from clients, and may be anything. What cannot be read is `None`.

use std::collections::BTreeSet;

use crate::protocol::codec::Reader;

pub const KIND: &str = "consumer";

/// The topics in a member's metadata. The rest of it changes with each restart.
pub fn subscription(metadata: &[u8]) -> Option<BTreeSet<String>> {
    Some(Reader::new(metadata.get(2..)?).array(Reader::string).ok()?.into_iter().collect())
}

/// Each topic in a member's assignment, with its partitions.
pub fn assignment(bytes: &[u8]) -> Option<Vec<(String, Vec<i32>)>> {
    let Some(topics) = bytes.get(2..) else { return Some(Vec::new()) };
    Reader::new(topics).array(|input| Ok((input.string()?, input.array(Reader::i32)?))).ok()
}
