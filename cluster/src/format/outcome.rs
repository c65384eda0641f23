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
    /// A refusal that soon ends: no log can be created until all initial members have joined.
    Founding(String),
}

/// `Founding` travels as a refusal with these words. The previous release sends and reads them.
const FOUNDING: &str = "initial members";

const WRITTEN: u8 = 1;
const REGISTERED: u8 = 2;
const DONE: u8 = 3;
const MOVED: u8 = 4;
const REFUSED: u8 = 5;

impl Outcome {
    pub(crate) fn founding(joined: usize, size: u32) -> Outcome {
        Outcome::Founding(format!("only {joined} of the {size} {FOUNDING} have joined: start the others"))
    }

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
            Outcome::Refused(why) | Outcome::Founding(why) => {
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
            REFUSED => match reader.string()? {
                why if why.contains(FOUNDING) => Outcome::Founding(why),
                why => Outcome::Refused(why),
            },
            _ => return Err(Malformed("answer: its kind is unknown")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unfinished_founding_travels_as_in_the_previous_release() {
        let mut released = vec![5];
        released.put_bytes(b"only 2 of the 3 initial members have joined: start the others");
        let mut sent = Vec::new();
        Outcome::founding(2, 3).encode(&mut sent);
        assert_eq!(sent, released);
        assert_eq!(Outcome::decode(&mut Reader::new(released.into())), Ok(Outcome::founding(2, 3)));
    }
}
