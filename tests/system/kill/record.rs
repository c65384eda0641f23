//! Creates and checks records. Each record contains its own name.
//!
//! All bytes of a record are computed from its name. So a reader can see which thread appended the
//! record, and whether a byte is wrong.

use std::fmt;
use std::str::FromStr;

use testkit::dice::Dice;

/// The name of a record. All bytes of the record are computed from this name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name {
    /// A child increases this number each time that it opens the log. Each record contains the
    /// number that the child had when it appended the record.
    pub life: u32,
    pub thread: u32,
    /// The number of this record among all records of the same thread.
    pub number: u32,
    /// The position of this record in its batch.
    pub index: u32,
    pub batch: u32,
}

impl Name {
    pub fn alone(life: u32, thread: u32, number: u32) -> Name {
        Name { life, thread, number, index: 0, batch: 1 }
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = format!("{self}|").into_bytes();
        let mut dice =
            Dice::new(u64::from(self.life) << 40 ^ u64::from(self.thread) << 32 ^ u64::from(self.number));
        let length = if dice.one_in(60) { dice.roll(6_000) } else { dice.roll(500) };
        bytes.extend((0..length).map(|_| dice.roll(256) as u8));
        bytes
    }

    /// Reads the name from the bytes of a record. Returns `None` if a byte is wrong.
    pub fn of(bytes: &[u8]) -> Option<Name> {
        let end = bytes.iter().position(|byte| *byte == b'|')?;
        let name: Name = std::str::from_utf8(&bytes[..end]).ok()?.parse().ok()?;
        (name.bytes() == bytes).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.{}.{}", self.life, self.thread, self.number, self.index, self.batch)
    }
}

impl FromStr for Name {
    type Err = ();

    fn from_str(text: &str) -> Result<Name, ()> {
        let numbers: Result<Vec<u32>, _> = text.split('.').map(str::parse).collect();
        match numbers.map_err(drop)?[..] {
            [life, thread, number, index, batch] => Ok(Name { life, thread, number, index, batch }),
            _ => Err(()),
        }
    }
}
