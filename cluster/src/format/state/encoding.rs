//! The bytes of a [`State`], in checkpoints, snapshots and the archive. All is pure.
//!
//! Invariant: the encoding of a version never changes.

use std::sync::Arc;

use bytes::Bytes;
use openraft::StoredMembership as Stored;

use super::{Catalogue, Producer, State};
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::ids::{log_id, membership, put_log_id, put_membership};
use crate::format::operation::{put_retention, retention};
use crate::format::parts::ages::Ages;
use crate::format::parts::kept::Kept;
use crate::format::parts::restating::Restating;
use crate::format::parts::senders::Senders;
use crate::format::parts::transactions::Transactions;
use crate::format::parts::values::Values;

/// The newest format version of an encoded `State`. Version 2 appends the retention and the
/// deletions, and version 3 the senders, the latest timestamp and the values. Version 4 appends the
/// version of the limits, version 5 the times of the senders, version 6 the compaction, and version 7
/// the placements and the ages. In version 8, the compaction can have an active segment. Version 9 appends
/// the transactions. Version 10 has its values in pages, and appends what only a large state has. A state has
/// the lowest version that fits, because older members must read its snapshot.
const VERSION: u8 = 10;

impl State {
    fn version(&self) -> u8 {
        if self.is_large() {
            VERSION
        } else if !self.transactions.producers().is_empty() {
            9
        } else if self.kept.policy.is_some_and(|policy| policy.active.is_some()) {
            8
        } else if self.catalogue.is_placing() || !self.ages.0.is_empty() {
            7
        } else if self.kept.is_used() {
            6
        } else if self.senders.has_times() {
            5
        } else if self.retention_version > 0 {
            4
        } else if !self.senders.is_empty() || self.latest.is_some() || !self.values.is_empty() {
            3
        } else {
            1 + u8::from(self.retention.is_some() || !self.catalogue.deletions.is_empty())
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let version = self.version();
        let mut bytes = vec![version];
        put_log_id(&mut bytes, self.applied.as_ref());
        put_log_id(&mut bytes, self.membership.log_id().as_ref());
        put_membership(&mut bytes, self.membership.membership());
        bytes.put_u64(self.first_offset);
        bytes.put_u64(self.next_offset);
        bytes.put_u64(self.next_producer);
        bytes.put_u32(length(self.producers.len()));
        for (id, producer) in &self.producers {
            bytes.put_u64(*id);
            bytes.put_u64(producer.used);
            bytes.put_u64(producer.confirmed);
            bytes.put_u32(length(producer.answers.len()));
            for (number, first) in &producer.answers {
                bytes.put_u64(*number);
                bytes.put_u64(*first);
            }
        }
        bytes.put_u32(length(self.consumers.len()));
        for (name, position) in &self.consumers {
            bytes.put_bytes(name.as_bytes());
            bytes.put_u64(*position);
        }
        self.catalogue.encode(&mut bytes);
        if version > 1 {
            put_retention(&mut bytes, self.retention);
            bytes.put_u32(length(self.catalogue.deletions.len()));
            for (name, count) in self.catalogue.deletions.iter() {
                bytes.put_bytes(name.as_bytes());
                bytes.put_u64(*count);
            }
        }
        if version > 2 {
            self.senders.encode(&mut bytes);
            bytes.put_option(self.latest.map(i64::cast_unsigned));
        }
        match version {
            ..=2 => {}
            3..=9 => self.values.encode(&mut bytes),
            10.. => self.values.encode_pages(&mut bytes),
        }
        if version > 3 {
            bytes.put_u64(self.retention_version);
        }
        if version > 5 {
            self.kept.encode(&mut bytes);
            bytes.put_u8(self.senders.has_times().into());
        }
        if self.senders.has_times() {
            self.senders.encode_times(&mut bytes);
        }
        if version > 6 {
            self.catalogue.encode_placements(&mut bytes);
            self.ages.encode(&mut bytes);
        }
        if version > 8 {
            self.transactions.encode(&mut bytes);
        }
        if version > 9 {
            self.transactions.aborted.encode_blocks(&mut bytes);
            self.restating.encode(&mut bytes);
        }
        bytes
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<State, Malformed> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8()?;
        if !(1..=VERSION).contains(&version) {
            return Err(Malformed("state: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        let applied = log_id(&mut reader)?;
        let changed = log_id(&mut reader)?;
        let mut state = State {
            applied,
            membership: Stored::new(changed, membership(&mut reader)?),
            first_offset: reader.u64()?,
            next_offset: reader.u64()?,
            next_producer: reader.u64()?,
            ..State::default()
        };
        for _ in 0..reader.count(28)? {
            let id = reader.u64()?;
            let mut producer =
                Producer { used: reader.u64()?, confirmed: reader.u64()?, ..Producer::default() };
            for _ in 0..reader.count(16)? {
                producer.answers.insert(reader.u64()?, reader.u64()?);
            }
            state.producers.insert(id, producer);
        }
        for _ in 0..reader.count(12)? {
            state.consumers.insert(reader.string()?, reader.u64()?);
        }
        state.catalogue = Catalogue::decode(&mut reader)?;
        if version > 1 {
            state.retention = retention(&mut reader)?;
            for _ in 0..reader.count(12)? {
                Arc::make_mut(&mut state.catalogue.deletions).insert(reader.string()?, reader.u64()?);
            }
        }
        if version > 2 {
            state.senders = Senders::decode(&mut reader)?;
            state.latest = reader.option()?.map(u64::cast_signed);
            state.values =
                if version > 9 { Values::decode_pages(&mut reader)? } else { Values::decode(&mut reader)? };
        }
        if version > 3 {
            state.retention_version = reader.u64()?;
        }
        if version > 5 {
            state.kept = Kept::decode(&mut reader)?;
        }
        if version == 5 || (version > 5 && reader.flag()?) {
            state.senders.decode_times(&mut reader)?;
        }
        if version > 6 {
            state.catalogue.decode_placements(&mut reader)?;
            state.ages = Ages::decode(&mut reader)?;
        }
        if version > 8 {
            state.transactions = Transactions::decode(&mut reader)?;
        }
        if version > 9 {
            state.transactions.aborted.decode_blocks(&mut reader)?;
            state.restating = Restating::decode(&mut reader)?;
        }
        reader.end()?;
        Ok(state)
    }
}
