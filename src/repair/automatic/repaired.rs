//! What an automatic repair has lost, and the text in which the log keeps that. All functions are pure.
//!
//! Invariant: a report that cannot be read never passes for one without a loss.

use std::fmt;
use std::ops::Range;

use crate::manifest::OffsetRanges;
use crate::repair::apply::journal::{checked_lines, with_checksum};
use crate::repair::words;

const TITLE: &str = "stonelog repair report, version 1";
/// A program that never acknowledges a report must not make it grow for ever.
const MOST_NOTES: usize = 64;

/// What automatic repairs have lost. See [`Log::repaired`](crate::Log::repaired).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Repaired {
    /// The offsets that were given up, in order. Reading one returns [`Error::Lost`](crate::Error::Lost).
    pub lost: Vec<Range<u64>>,
    /// The files did not show where the log ended. An unknown number of records from this offset on are
    /// lost, possibly none. If a range of `lost` has this offset, the log has skipped that range, so that it
    /// reuses no offset.
    pub uncertain_from: Option<u64>,
    /// Whether the MANIFEST had to be replaced. Named values and the positions of consumers are then lost
    /// or older, and records that a truncation had removed may be back.
    pub lost_values: bool,
    /// More details, for people.
    pub notes: Vec<String>,
}

impl Repaired {
    /// Whether the log has all its records and named values.
    pub fn is_lossless(&self) -> bool {
        self.lost.is_empty() && self.uncertain_from.is_none() && !self.lost_values
    }

    /// Returns the report of both repairs.
    pub(super) fn after(self, earlier: Option<Repaired>) -> Repaired {
        let earlier = earlier.unwrap_or_default();
        let mut lost = OffsetRanges::default();
        for offsets in earlier.lost.into_iter().chain(self.lost) {
            lost.insert(offsets);
        }
        let mut notes = self.notes;
        for note in earlier.notes {
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
        notes.truncate(MOST_NOTES);
        Repaired {
            lost: lost.iter().collect(),
            uncertain_from: earlier.uncertain_from.into_iter().chain(self.uncertain_from).min(),
            lost_values: earlier.lost_values || self.lost_values,
            notes,
        }
    }

    pub(super) fn encode(&self) -> String {
        let mut text = format!("{TITLE}\n");
        for offsets in &self.lost {
            text += &format!("lost {} {}\n", offsets.start, offsets.end);
        }
        if let Some(offset) = self.uncertain_from {
            text += &format!("uncertain {offset}\n");
        }
        if self.lost_values {
            text += "values lost\n";
        }
        for note in &self.notes {
            // A note can name a file, and a file name can have any character.
            text += &format!("note {}\n", note.replace(char::is_control, " "));
        }
        with_checksum(text)
    }

    /// A damaged report must not keep the program from starting. So it becomes one that assumes the worst.
    pub(super) fn decode(bytes: &[u8]) -> Repaired {
        Repaired::parse(bytes).unwrap_or_else(|| Repaired {
            lost: Vec::new(),
            uncertain_from: Some(0),
            lost_values: true,
            notes: vec![
                "the report of a repair is damaged, so it is unknown what that repair has lost".to_string(),
            ],
        })
    }

    fn parse(bytes: &[u8]) -> Option<Repaired> {
        let mut report = Repaired::default();
        for line in checked_lines(bytes, TITLE).ok()? {
            match line.split_once(' ')? {
                ("lost", offsets) => {
                    let (start, end) = offsets.split_once(' ')?;
                    report.lost.push(start.parse().ok()?..end.parse().ok()?);
                }
                ("uncertain", offset) => report.uncertain_from = Some(offset.parse().ok()?),
                ("values", "lost") => report.lost_values = true,
                ("note", note) => report.notes.push(note.to_string()),
                _ => return None,
            }
        }
        report.lost.iter().all(|offsets| !offsets.is_empty()).then_some(report)
    }
}

impl fmt::Display for Repaired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MOST_RANGES: usize = 10;
        f.write_str("the log was repaired")?;
        if self.is_lossless() {
            f.write_str(", and nothing is lost")?;
        }
        for offsets in self.lost.iter().take(MOST_RANGES) {
            write!(f, "; lost: {}", words::records(offsets))?;
        }
        if self.lost.len() > MOST_RANGES {
            write!(f, "; {} more ranges are lost", self.lost.len() - MOST_RANGES)?;
        }
        if let Some(offset) = self.uncertain_from {
            write!(f, "; it is unknown whether the log had records from offset {offset} on")?;
        }
        if self.lost_values {
            f.write_str("; named values and consumers are lost or older")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Repaired {
        Repaired {
            lost: vec![3..5, 9..40],
            uncertain_from: Some(30),
            lost_values: true,
            notes: vec!["a b".into()],
        }
    }

    #[test]
    fn a_report_has_the_documented_text() {
        let text = example().encode();
        let lines =
            "stonelog repair report, version 1\nlost 3 5\nlost 9 40\nuncertain 30\nvalues lost\nnote a b\n";
        assert_eq!(text, format!("{lines}end {:08x}\n", crc32fast::hash(lines.as_bytes())));
        assert_eq!(Repaired::decode(text.as_bytes()), example());
    }

    #[test]
    fn a_damaged_report_assumes_the_worst() {
        let bytes = Repaired::default().encode().into_bytes();
        assert!(Repaired::decode(&bytes).is_lossless());
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(Repaired::decode(&changed).uncertain_from, Some(0), "byte {at} changed");
            assert!(Repaired::decode(&bytes[..at]).lost_values, "cut at {at}");
        }
    }

    #[test]
    fn a_later_report_includes_the_earlier_one() {
        let later = Repaired { lost: vec![5..7, 50..51], uncertain_from: Some(60), ..Repaired::default() };
        assert_eq!(later.after(Some(example())), Repaired { lost: vec![3..7, 9..40, 50..51], ..example() });
    }
}
