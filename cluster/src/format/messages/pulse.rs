//! What two nodes tell each other in place of the heartbeats of their parked logs.
//!
//! Invariant: a change of the encoding needs a new protocol version.

use crate::format::codec::{Malformed, Put, Reader, length};

/// A moment in the run of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) run: u64,
    /// How often a log has started or stopped in this run, or a placed one has got or lost this leader.
    pub(crate) changes: u64,
}

impl Mark {
    pub(crate) fn encode(self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.run);
        bytes.put_u64(self.changes);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Mark, Malformed> {
        Ok(Mark { run: reader.u64()?, changes: reader.u64()? })
    }
}

/// The answer to a ping.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Pulse {
    pub(crate) mark: Mark,
    /// The logs that have started or stopped since the mark in the ping.
    pub(crate) changed: Vec<String>,
    /// The number of logs that the node leads. `None` if it should not get more.
    pub(crate) leading: Option<u64>,
    pub(crate) is_full: bool,
    /// The node's wall clock, in milliseconds since the Unix epoch.
    pub(crate) millis: u64,
}

impl Pulse {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        self.mark.encode(bytes);
        bytes.put_u32(length(self.changed.len()));
        self.changed.iter().for_each(|log| bytes.put_bytes(log.as_bytes()));
        bytes.put_option(self.leading);
        bytes.put_u8(u8::from(self.is_full));
        bytes.put_u64(self.millis);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Pulse, Malformed> {
        Ok(Pulse {
            mark: Mark::decode(reader)?,
            changed: (0..reader.count(4)?).map(|_| reader.string()).collect::<Result<_, Malformed>>()?,
            leading: reader.option()?,
            is_full: reader.flag()?,
            millis: reader.u64()?,
        })
    }
}
