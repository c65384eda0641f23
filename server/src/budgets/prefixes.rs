//! Guesses from their names which groups, ids or topics belong to one program. All is pure.
//!
//! Invariant: each name begins with its prefix, so a command for that prefix covers all its names.

use std::collections::BTreeMap;

use super::Portion;

/// The part of a name before its counter or its random part. It is empty for a bare UUID.
pub fn prefix_of(name: &str) -> &str {
    let is_separator = |letter: char| !letter.is_alphanumeric();
    let Some(digit) = name.find(|letter: char| letter.is_ascii_digit()) else {
        // Without a digit, only the last word can be random.
        let words = name.trim_end_matches(char::is_alphanumeric);
        return if words.is_empty() { name } else { words };
    };
    let (before, rest) = name.split_at(digit);
    let words = before.trim_end_matches(char::is_alphanumeric);
    let stem = before.strip_prefix(words).unwrap_or_default();
    let ends_with_number =
        rest.trim_start_matches(|it: char| it.is_ascii_digit()).chars().next().is_none_or(is_separator);
    // "run7" is a word with a counter, but "abc7" may be the start of a UUID.
    let is_word = ends_with_number && !stem.chars().all(|letter| letter.is_ascii_hexdigit());
    if is_word { before } else { words }
}

/// Sums amounts by a name.
#[derive(Debug, Default)]
pub struct Tally(BTreeMap<String, usize>);

impl Tally {
    pub fn add(&mut self, name: &str, amount: usize) {
        match self.0.get_mut(name) {
            Some(sum) => *sum += amount,
            None => {
                self.0.insert(name.to_string(), amount);
            }
        }
    }

    pub fn of(&self, name: &str) -> usize {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub fn amounts(&self) -> impl Iterator<Item = usize> {
        self.0.values().copied()
    }

    pub fn largest(&self) -> Option<Portion> {
        let (name, amount) = self.0.iter().max_by_key(|(_, amount)| **amount)?;
        Some(Portion { name: name.clone(), amount: *amount })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_part_that_changes() {
        let cases = [
            ("console-consumer-48213", "console-consumer-"),
            ("flink-sink-17-20114", "flink-sink-"),
            ("job.550e8400-e29b-41d4-a716-446655440000", "job."),
            ("job.abc12345-e29b-41d4-a716-446655440000", "job."),
            ("f47ac10b-58cc-4372-a567-0e02b2c3d479", ""),
            ("run17", "run"),
            ("report_xkqzpt", "report_"),
            ("billing", "billing"),
            ("größe→7", "größe→"),
            ("", ""),
        ];
        for (name, prefix) in cases {
            assert_eq!(prefix_of(name), prefix, "{name}");
        }
    }
}
