//! Reads ranges of offsets from the command line (`A..B`) and from files, and says which a plan needs.
//!
//! If any line of a file is invalid, the whole file is rejected.

use std::ops::Range;
use std::path::Path;
use std::str::FromStr;

use serde::Deserialize;
use stonelog::internals::{names, repair};

use super::input::read_whole;
use crate::exit::Failure;

/// The range `A..B` contains the offsets from A to B - 1.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OffsetRange(pub(crate) Range<u64>);

impl FromStr for OffsetRange {
    type Err = String;

    fn from_str(text: &str) -> Result<OffsetRange, String> {
        let (start, end) =
            text.split_once("..").ok_or_else(|| "write a range, for example 17..18".to_string())?;
        let number = |word: &str| {
            word.trim().parse::<u64>().map_err(|_| match word.trim() {
                "A" | "B" => format!("replace {word} with a number"),
                _ => format!("{word:?} is not an offset"),
            })
        };
        let (start, end) = (number(start)?, number(end)?);
        if start > end {
            return Err(format!("in the range {start}..{end}, the start is greater than the end"));
        }
        Ok(OffsetRange(start..end))
    }
}

/// One offset, or a range `A..B` that is not empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Offsets(pub(crate) Range<u64>);

impl FromStr for Offsets {
    type Err = String;

    fn from_str(text: &str) -> Result<Offsets, String> {
        let range = match text.trim().parse::<u64>() {
            Ok(offset) => offset..offset.saturating_add(1),
            Err(_) if text.contains("..") => text.parse::<OffsetRange>()?.0,
            Err(_) => return Err("write an offset or a range, for example 17 or 17..20".to_string()),
        };
        if range.is_empty() {
            return Err(format!("{text} names no record, because a range excludes its end"));
        }
        Ok(Offsets(range))
    }
}

/// The ranges that the operator must pass to `--accept-loss`, without the one whose end they must still
/// choose. The plan joins that one with a loss that ends where it begins.
pub(super) fn known_losses(plan: &repair::Plan) -> Vec<Range<u64>> {
    let Some(from) = plan.asks_from() else { return plan.to_accept() };
    let below = plan.to_accept().into_iter().filter(|range| range.start < from);
    below.map(|range| range.start..range.end.min(from)).collect()
}

/// Reads the ranges from the file at `path`. If the file is a JSON plan, the ranges come from its
/// `to_accept` field. A plain text file must have one range on each line. Empty lines and lines
/// that begin with # are ignored.
pub(crate) fn named_by(path: &Path) -> Result<Vec<Range<u64>>, Failure> {
    let shown = names::shell(path);
    let bytes = read_whole(path).map_err(|error| {
        Failure::Said(format!(
            "{shown} cannot be read: {error}. Choose a JSON plan, or a file with one range A..B on each line"
        ))
    })?;
    parse(&bytes).map_err(|why| {
        Failure::Usage(format!(
            "{shown} is invalid: {why}. It must be a JSON plan, or contain one range A..B on each line"
        ))
    })
}

fn parse(bytes: &[u8]) -> Result<Vec<Range<u64>>, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not text".to_string())?;
    if text.trim_start().starts_with('{') {
        let plan: Plan = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let ranges = plan.to_accept.into_iter().map(|span| {
            let range = span.start..span.end;
            if span.start <= span.end { Ok(range) } else { Err(format!("{range:?} ends before it begins")) }
        });
        return ranges.collect();
    }
    let lines = text.lines().map(str::trim).enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| match line.parse::<OffsetRange>() {
            Ok(range) => Ok(range.0),
            Err(why) => Err(format!("line {}: {why}", number + 1)),
        })
        .collect()
}

/// The part of a JSON plan that contains the ranges.
#[derive(Deserialize)]
struct Plan {
    to_accept: Vec<Named>,
}

#[derive(Deserialize)]
struct Named {
    start: u64,
    end: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_invalid_range_rejects_the_whole_file() {
        let lines = b"# reviewed by Ada\n5..10\n\n  70..70\r\n".as_slice();
        assert_eq!(parse(lines), Ok(vec![5..10, 70..70]));
        let plan = br#"{"verb": "plan", "to_accept": [{"start": 5, "end": 10}]}"#.as_slice();
        assert_eq!(parse(plan), Ok(vec![Range { start: 5, end: 10 }]));
        assert_eq!(parse(b""), Ok(Vec::new()));
        assert!(parse(b"5..10\n7\n").is_err_and(|why| why.starts_with("line 2: ")));
        let backwards = br#"{"to_accept": [{"start": 10, "end": 5}]}"#.as_slice();
        for bad in [backwards, b"{}", b"{", b"[5]", b"\xff"] {
            assert!(parse(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn a_guess_is_named_by_an_offset_or_by_a_range() {
        assert_eq!("17".parse(), Ok(Offsets(17..18)));
        assert_eq!("17..20".parse(), Ok(Offsets(17..20)));
        for text in ["", "all", "17..17", "20..17", "-1"] {
            assert!(text.parse::<Offsets>().is_err(), "{text}");
        }
    }

    #[test]
    fn invalid_ranges_are_rejected() {
        assert_eq!("5..10".parse(), Ok(OffsetRange(5..10)));
        assert_eq!("70..70".parse(), Ok(OffsetRange(70..70)));
        for text in ["5", "5..", "..5", "10..5", "a..b", "-1..5", "5...10", "5..=10"] {
            assert!(text.parse::<OffsetRange>().is_err(), "{text}");
        }
    }
}
