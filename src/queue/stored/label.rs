//! The *label* of a job: its priority and its key. All functions are pure.
//!
//! Only the job's own record has the key. The memory and the listings have its hash. Invariant: equal hashes
//! prove nothing, so whoever looks for a key reads that record.

use crate::format::fields::{Decoder, stable_hash};

/// The priority, and the length of the key.
const FIXED_BYTES: usize = 2;
/// Frames are padded to this. So a label adds the same space to a job of any length.
const ALIGNMENT: usize = 8;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Label<'a> {
    pub(crate) priority: i8,
    /// Empty if the job has none.
    pub(crate) key: &'a [u8],
}

/// What the memory keeps of a [`Label`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    pub(crate) priority: i8,
    pub(super) key_length: u8,
    /// 0 if the job has no key.
    pub(super) key_hash: u64,
}

impl<'a> Label<'a> {
    pub(crate) fn is_plain(self) -> bool {
        self.priority == 0 && self.key.is_empty()
    }

    /// Its length in a record.
    pub(crate) fn bytes(self) -> usize {
        length(self.priority, self.key.len())
    }

    pub(super) fn digest(self) -> Digest {
        let key_hash = if self.key.is_empty() { 0 } else { stable_hash(self.key) };
        Digest { priority: self.priority, key_length: self.key_length(), key_hash }
    }

    fn key_length(self) -> u8 {
        assert!(self.key.len() <= u8::MAX.into(), "nobody has checked this key");
        self.key.len().try_into().unwrap_or(u8::MAX)
    }

    /// A plain label has no bytes.
    pub(super) fn encode_into(self, bytes: &mut Vec<u8>) {
        if self.is_plain() {
            return;
        }
        let end = bytes.len() + self.bytes();
        bytes.extend_from_slice(&[self.priority.cast_unsigned(), self.key_length()]);
        bytes.extend_from_slice(self.key);
        bytes.resize(end, 0);
    }

    /// Removes a label that is not plain from the start of `bytes`.
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Label<'a>> {
        let mut fields = Decoder(bytes);
        let [priority, key_length] = fields.array()?;
        let label = Label { priority: priority.cast_signed(), key: fields.0.get(..key_length.into())? };
        let padding = bytes.split_off(..label.bytes())?.get(FIXED_BYTES + label.key.len()..)?;
        padding.iter().all(|byte| *byte == 0).then_some(label)
    }
}

impl Digest {
    pub(crate) fn has_key(self) -> bool {
        self.key_length > 0
    }

    /// The space that the label adds to its job.
    pub(crate) fn stored_bytes(self) -> u64 {
        length(self.priority, self.key_length.into()) as u64
    }
}

fn length(priority: i8, key_length: usize) -> usize {
    if priority == 0 && key_length == 0 { 0 } else { (FIXED_BYTES + key_length).next_multiple_of(ALIGNMENT) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::frame::frame_bytes;

    #[test]
    fn each_label_is_read_as_it_was_written_and_adds_its_own_length() {
        for length in 0..=255 {
            let label = Label { priority: -3, key: &[7; 255][..length] };
            let mut bytes = Vec::new();
            label.encode_into(&mut bytes);
            assert_eq!(Label::take(&mut &bytes[..bytes.len() - 1]), None);
            bytes.extend(b"job");
            let added = frame_bytes(bytes.len().try_into().unwrap()) - frame_bytes(3);
            assert_eq!(label.digest().stored_bytes(), added);
            let mut rest = &bytes[..];
            assert_eq!((Label::take(&mut rest), rest), (Some(label), &b"job"[..]));
        }
    }

    #[test]
    fn a_plain_label_and_unknown_padding_are_refused() {
        assert_eq!(Label::take(&mut &[0; 8][..]), None);
        assert_eq!(Label::take(&mut &[1, 0, 0, 0, 0, 0, 0, 1][..]), None);
    }

    /// The value is from `openssl mac SIPHASH`.
    #[test]
    fn the_hash_is_the_documented_one() {
        assert_eq!(stable_hash(b"nightly report").swap_bytes(), 0xF823_44A1_98C3_AB6F);
    }
}
