//! Collects the bytes of one record from the input.
//!
//! Invariant: a record that is too large, for a log or for the memory, is an error and never an abort.

use std::io::{self, BufRead};

use stonelog::internals::frame::MAX_PAYLOAD_BYTES;

use crate::output;

pub(super) const MOST_RECORD_BYTES: usize = MAX_PAYLOAD_BYTES as usize;

/// Adds `part` to `record`.
pub(super) fn append(record: &mut Vec<u8>, part: &[u8]) -> io::Result<()> {
    let length = record.len() + part.len();
    if length > MOST_RECORD_BYTES {
        return Err(io::Error::other(format!("a record has at most {MOST_RECORD_BYTES} bytes")));
    }
    if length > record.capacity() {
        let capacity = (2 * record.capacity()).clamp(length, MOST_RECORD_BYTES);
        record.try_reserve_exact(capacity - record.len()).map_err(|_| {
            let size = output::bytes(length as u64);
            io::Error::other(format!("there is not enough memory for a record of {size} or more"))
        })?;
    }
    record.extend_from_slice(part);
    Ok(())
}

/// Passes the input to `each` in parts, up to a byte that `is_end`. Consumes and returns that byte, or
/// returns `None` at the end of the input.
pub(super) fn read_until(
    input: &mut impl BufRead,
    is_end: impl Fn(u8) -> bool,
    mut each: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<Option<u8>> {
    loop {
        let buffer = match input.fill_buf() {
            Ok([]) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            buffer => buffer?,
        };
        let (part, rest) = buffer.split_at(length_before(buffer, &is_end));
        each(part)?;
        let length = part.len();
        let end = rest.first().copied();
        input.consume(length + usize::from(end.is_some()));
        if end.is_some() {
            return Ok(end);
        }
    }
}

/// The number of bytes before the first one that `is_end`.
fn length_before(bytes: &[u8], is_end: impl Fn(u8) -> bool) -> usize {
    // The inner loop has no branch, so that the compiler can use vector instructions.
    let has_no_end = |part: &&[u8; 32]| !part.iter().fold(false, |any, byte| any | is_end(*byte));
    let skipped = 32 * bytes.as_chunks().0.iter().take_while(has_no_end).count();
    skipped + bytes.iter().skip(skipped).take_while(|byte| !is_end(**byte)).count()
}
