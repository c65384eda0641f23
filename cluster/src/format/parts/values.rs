//! The named values of a log, and the changes to them.
//!
//! Invariant: a change applies whole, or not at all. All values together stay small enough for one
//! snapshot.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};

/// The size limit of all names and values of one log. A snapshot must fit into one message.
pub(crate) const MOST_BYTES: usize = 32 << 20;
/// What a value costs beside its name and its bytes.
const OVERHEAD: usize = 32;

/// A name and its value. `None` means that there is no value.
pub(crate) type Pair = (String, Option<Vec<u8>>);

pub(crate) fn cost(name: &str, value: Option<&Vec<u8>>) -> usize {
    value.map_or(0, |value| OVERHEAD + name.len() + value.len())
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Values {
    /// Clones share the map.
    map: Arc<BTreeMap<String, Vec<u8>>>,
    bytes: usize,
}

impl Values {
    pub(crate) fn is_empty(&self) -> bool {
        self.map.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Vec<u8>> {
        self.map.get(name)
    }

    pub(crate) fn starting_with(&self, prefix: &str) -> impl Iterator<Item = (&String, &Vec<u8>)> {
        let from = self.map.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from.take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// Applies the changes, unless the values would become too large. Returns whether it did.
    pub(crate) fn change(&mut self, changes: Vec<Pair>) -> bool {
        let changes: BTreeMap<_, _> = changes.into_iter().collect();
        let bytes = changes.iter().fold(self.bytes, |bytes, (name, value)| {
            bytes + cost(name, value.as_ref()) - cost(name, self.get(name))
        });
        if bytes > MOST_BYTES {
            return false;
        }
        self.bytes = bytes;
        let map = Arc::make_mut(&mut self.map);
        for (name, value) in changes {
            match value {
                Some(value) => map.insert(name, value),
                None => map.remove(&name),
            };
        }
        true
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        put_pairs(bytes, self.map.iter().map(|(name, value)| (name, Some(value))));
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Values, Malformed> {
        let mut values = Values::default();
        values.change(pairs(reader)?).then_some(values).ok_or(Malformed("state: its values are too large"))
    }
}

pub(crate) fn put_pairs<'a>(
    bytes: &mut Vec<u8>,
    pairs: impl ExactSizeIterator<Item = (&'a String, Option<&'a Vec<u8>>)>,
) {
    bytes.put_u32(length(pairs.len()));
    for (name, value) in pairs {
        bytes.put_bytes(name.as_bytes());
        bytes.put_u8(u8::from(value.is_some()));
        value.into_iter().for_each(|value| bytes.put_bytes(value));
    }
}

pub(crate) fn pairs(reader: &mut Reader) -> Result<Vec<Pair>, Malformed> {
    let pair = |reader: &mut Reader| {
        Ok((reader.string()?, if reader.flag()? { Some(reader.bytes()?.to_vec()) } else { None }))
    };
    (0..reader.count(5)?).map(|_| pair(reader)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_above_the_limit_changes_nothing() {
        let half = |name: &str| (name.to_string(), Some(vec![0; MOST_BYTES / 2]));
        let mut values = Values::default();
        assert!(values.change(vec![half("a"), half("a")]));
        assert!(!values.change(vec![("c".to_string(), Some(Vec::new())), half("b")]));
        assert_eq!(values.starting_with("").count(), 1);
        assert!(values.change(vec![half("b"), ("a".to_string(), None)]));
        assert_eq!(values.starting_with("").map(|(name, _)| name).collect::<Vec<_>>(), ["b"]);
    }
}
