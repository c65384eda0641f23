//! The result of an operation, and its encoding between nodes.

use crate::format::codec::{Malformed, Put, Reader};

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The records were appended. The first record has this offset.
    Written(u64),
    /// A new producer was registered with this id. For `Create`: the name was deleted this often.
    Registered(u64),
    /// The operation was done.
    Done,
    /// The consumer is not at the expected position. The value is its actual position. For
    /// `Put` and `RetainIf`: a condition does not hold.
    Moved(Option<u64>),
    /// The operation cannot be done.
    Refused(String),
}

const WRITTEN: u8 = 1;
const REGISTERED: u8 = 2;
const DONE: u8 = 3;
const MOVED: u8 = 4;
const REFUSED: u8 = 5;

impl Outcome {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Outcome::Written(first) => {
                bytes.put_u8(WRITTEN);
                bytes.put_u64(*first);
            }
            Outcome::Registered(producer) => {
                bytes.put_u8(REGISTERED);
                bytes.put_u64(*producer);
            }
            Outcome::Done => bytes.put_u8(DONE),
            Outcome::Moved(position) => {
                bytes.put_u8(MOVED);
                bytes.put_option(*position);
            }
            Outcome::Refused(why) => {
                bytes.put_u8(REFUSED);
                bytes.put_bytes(why.as_bytes());
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Outcome, Malformed> {
        Ok(match reader.u8()? {
            WRITTEN => Outcome::Written(reader.u64()?),
            REGISTERED => Outcome::Registered(reader.u64()?),
            DONE => Outcome::Done,
            MOVED => Outcome::Moved(reader.option()?),
            REFUSED => Outcome::Refused(reader.string()?),
            _ => return Err(Malformed("answer: its kind is unknown")),
        })
    }
}
