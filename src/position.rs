//! A saved position. A position consists of the log's uuid, the log's epoch, and an offset.
//!
//! The text format and the binary format of a position never change.

use std::fmt;
use std::str::FromStr;

/// A position in a log. You can save a position, and check later whether it is still valid.
///
/// An offset alone does not identify a record, because the log reuses offsets after
/// `truncate_back`. A position therefore includes the log's uuid and epoch.
/// [`Log::resume`](crate::Log::resume) checks both.
///
/// Save a position as text (`to_string`, `parse`) or as bytes ([`Position::to_bytes`]).
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// use stonelog::{Log, Position};
///
/// let log = Log::open(directory.path())?;
/// log.append_batch(["one", "two"])?;
/// let mut reader = log.reader(0);
/// reader.next()?;
/// let saved = reader.position().to_string();
///
/// // Later, maybe in another process:
/// let mut reader = log.resume(saved.parse::<Position>()?)?;
/// assert_eq!(reader.next()?.unwrap().bytes(), b"two");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Position {
    pub(crate) uuid: [u8; 16],
    pub(crate) epoch: u64,
    pub(crate) offset: u64,
}

/// The length of an encoded position in bytes.
const BYTES: usize = 32;

impl Position {
    /// The offset of the next record.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The uuid of the log.
    pub fn uuid(&self) -> [u8; 16] {
        self.uuid
    }

    /// The log's epoch when this position was created. An epoch is a random id. The log gets a new
    /// epoch whenever records are removed from its end.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the position as bytes: the uuid, then the epoch, then the offset. The numbers are in
    /// little-endian order.
    pub fn to_bytes(&self) -> [u8; BYTES] {
        let parts = self.uuid.into_iter().chain(self.epoch.to_le_bytes()).chain(self.offset.to_le_bytes());
        let mut bytes = [0; BYTES];
        for (place, byte) in bytes.iter_mut().zip(parts) {
            *place = byte;
        }
        bytes
    }

    /// Reads a position from bytes.
    ///
    /// # Errors
    /// Returns [`InvalidPosition`] if the length is not 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Position, InvalidPosition> {
        let parts = bytes.split_first_chunk::<16>().and_then(|(uuid, rest)| {
            let (epoch, offset) = rest.split_first_chunk::<8>()?;
            Some((uuid, epoch, <&[u8; 8]>::try_from(offset).ok()?))
        });
        match parts {
            Some((uuid, epoch, offset)) => Ok(Position {
                uuid: *uuid,
                epoch: u64::from_le_bytes(*epoch),
                offset: u64::from_le_bytes(*offset),
            }),
            None => Err(InvalidPosition { text: format!("{} bytes", bytes.len()) }),
        }
    }
}

/// Prints `UUID:EPOCH:OFFSET`. The uuid and the epoch are hexadecimal numbers.
impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}:{:016x}:{}", u128::from_be_bytes(self.uuid), self.epoch, self.offset)
    }
}

/// Ignores white space around the position, such as the line break at the end of a file. Also
/// ignores a byte order mark, which some editors add.
impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Position, InvalidPosition> {
        let hexadecimal = |part: &str, digits: usize| {
            let fits = part.len() == digits && part.bytes().all(|byte| byte.is_ascii_hexdigit());
            fits.then(|| u128::from_str_radix(part, 16).ok()).flatten()
        };
        let position = || {
            let (uuid, rest) = text.trim_start_matches('\u{feff}').trim().split_once(':')?;
            let (epoch, offset) = rest.split_once(':')?;
            let digits = !offset.is_empty() && offset.bytes().all(|byte| byte.is_ascii_digit());
            Some(Position {
                uuid: hexadecimal(uuid, 32)?.to_be_bytes(),
                epoch: u64::try_from(hexadecimal(epoch, 16)?).ok()?,
                offset: offset.parse().ok().filter(|_| digits)?,
            })
        };
        position().ok_or_else(|| InvalidPosition { text: text.chars().take(80).collect() })
    }
}

/// The error for text or bytes that do not contain a valid position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidPosition {
    text: String,
}

impl fmt::Display for InvalidPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not a position: a position has the form UUID:EPOCH:OFFSET, or 32 bytes", self.text)
    }
}

impl std::error::Error for InvalidPosition {}

/// The reason why a saved position cannot be used with a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Misfit {
    /// The position belongs to another log.
    OtherLog,
    /// `truncate_back` shortened the log to an offset below the saved position.
    CutBack {
        /// The truncation did not affect the records below this offset.
        end: u64,
        /// The offset at which to resume reading. It is `end` or the log's first offset, whichever
        /// is higher.
        next: u64,
    },
    /// The position's epoch is not in the log's history. The position may come from a copy of this
    /// log. Or the position may be too old: the log remembers only its most recent epochs.
    UnknownEpoch,
}

impl fmt::Display for Misfit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Misfit::OtherLog => f.write_str("it belongs to another log"),
            Misfit::CutBack { end, next } if end == next => {
                write!(
                    f,
                    "the log was truncated to offset {end} after this position was saved. Continue at \
                           offset {end}, where you will find different records"
                )
            }
            Misfit::CutBack { end, next } => write!(
                f,
                "the log was truncated to offset {end} after this position was saved, and now begins at offset \
                 {next}. Continue at offset {next}"
            ),
            Misfit::UnknownEpoch => f.write_str(
                "the log does not know the epoch of this position. The position may be very old, or \
                             from a copy of the log",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_round_trip_as_text_and_bytes_and_bad_input_is_rejected() {
        let position = Position { uuid: *b"tinylog!tinylog!", epoch: 0xfeed, offset: 42 };
        let text = position.to_string();
        assert_eq!(text, "74696e796c6f672174696e796c6f6721:000000000000feed:42");
        assert_eq!(text.parse::<Position>().unwrap(), position);
        assert_eq!(Position::from_bytes(&position.to_bytes()).unwrap(), position);
        for wrong in ["", "42", "a:b:1", &text[1..], &text.replace(":42", ":+42"), &text.replace(":42", ":")]
        {
            assert!(wrong.parse::<Position>().is_err(), "{wrong:?}");
        }
        for length in (0..80).filter(|length| *length != 32) {
            assert!(Position::from_bytes(&vec![0; length]).is_err());
        }
    }
}
