//! Reads and writes what the classic members of a group of the kind `consumer` tell each other. All is pure.
//!
//! Invariant: these bytes come from clients, and may be anything.

use std::collections::BTreeSet;

use crate::protocol::codec::{Decoded, Reader, Writer};

pub const KIND: &str = "consumer";
/// The newest known version of a member's metadata and assignment.
pub const VERSION: i16 = 3;

/// Each topic with its partitions.
pub type NamedPartitions = Vec<(String, Vec<i32>)>;

/// The topics in a member's metadata. The rest of it changes with each restart.
pub fn subscription(metadata: &[u8]) -> Option<BTreeSet<String>> {
    Some(Reader::new(metadata.get(2..)?).array(Reader::string).ok()?.into_iter().collect())
}

/// The partitions in a member's assignment.
pub fn assignment(bytes: &[u8]) -> Option<NamedPartitions> {
    let Some(topics) = bytes.get(2..) else { return Some(Vec::new()) };
    named_partitions(&mut Reader::new(topics)).ok()
}

pub fn named_partitions(input: &mut Reader<'_>) -> Decoded<NamedPartitions> {
    input.array(|input| Ok((input.string()?, input.array(Reader::i32)?)))
}

/// A member's metadata, without its assignor's own data.
#[derive(Debug, Default)]
pub struct ClassicSubscription {
    pub topics: Vec<String>,
    /// An eager member has given all its partitions up before it joins.
    pub owned: NamedPartitions,
    pub rack: Option<String>,
}

impl ClassicSubscription {
    pub fn decode(metadata: &[u8]) -> Decoded<ClassicSubscription> {
        let mut input = Reader::new(metadata);
        let version = input.i16()?;
        let mut subscription =
            ClassicSubscription { topics: input.array(Reader::string)?, ..Default::default() };
        let _user_data = input.bytes()?;
        if version >= 1 {
            subscription.owned = named_partitions(&mut input)?;
        }
        if version >= 3 {
            let _generation = input.i32()?;
            subscription.rack = input.nullable_string()?.filter(|rack| !rack.is_empty());
        }
        Ok(subscription)
    }
}

#[derive(Debug, Default)]
pub struct ClassicAssignment {
    pub partitions: NamedPartitions,
    pub has_user_data: bool,
}

impl ClassicAssignment {
    /// A member that has had no assignment yet has no bytes.
    pub fn decode(bytes: &[u8]) -> Decoded<ClassicAssignment> {
        if bytes.is_empty() {
            return Ok(ClassicAssignment::default());
        }
        let mut input = Reader::new(bytes);
        let _version = input.i16()?;
        let partitions = named_partitions(&mut input)?;
        Ok(ClassicAssignment { partitions, has_user_data: !input.bytes()?.is_empty() })
    }
}

/// The assignment for a member with this metadata, in the version that it speaks.
pub fn encode_assignment(metadata: &[u8], partitions: &NamedPartitions) -> Vec<u8> {
    const NO_USER_DATA: i32 = -1;
    let version = Reader::new(metadata).i16().unwrap_or(0).clamp(0, VERSION);
    let mut out = Writer::default();
    out.i16(version);
    out.array(partitions, |out, (topic, indexes)| {
        out.string(topic).array(indexes, |out, index| out.i32(*index))
    });
    out.i32(NO_USER_DATA);
    out.0
}
