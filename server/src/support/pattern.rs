//! The regular expressions of clients, for the names of topics and transactional ids.
//!
//! Invariant: a pattern is hostile. Its size has a limit, and a match takes linear time.

use regex::bytes::{Regex, RegexBuilder};

use super::limits::{COMPILED_PATTERN_BYTES, PATTERN_BYTES};

/// As in Kafka, it must match a whole name.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// The error says what is wrong with the text.
    pub fn new(text: &str) -> Result<Pattern, String> {
        if text.len() > PATTERN_BYTES {
            return Err(format!("it has {} bytes, and the limit is {PATTERN_BYTES}", text.len()));
        }
        // Within the anchors, a text such as `a)|(b` would pass, and would escape them.
        compile(text)?;
        compile(&format!("^(?:{text})$")).map(Pattern)
    }

    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

fn compile(text: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(text);
    // In Kafka too, classes such as `\w` have only ASCII.
    builder.unicode(false).size_limit(COMPILED_PATTERN_BYTES).dfa_size_limit(COMPILED_PATTERN_BYTES);
    builder.build().map_err(|error| {
        // The other lines only repeat the text.
        let message = error.to_string();
        message.lines().last().unwrap_or_default().trim_start_matches("error: ").to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let pattern = Pattern::new(r"(?i)orders-\d+|bills").unwrap();
        let names = ["orders-1", "ORDERS-22", "bills", "orders-", "old-orders-1", "bills-2"];
        assert_eq!(names.map(|name| pattern.matches(name)), [true, true, true, false, false, false]);
        assert!(Pattern::new("zäh.*").unwrap().matches("zähler-ü"));
    }

    #[test]
    fn wrong_and_huge_patterns_are_refused() {
        assert_eq!(Pattern::new("a)|(b").unwrap_err(), "unopened group");
        assert!(Pattern::new("((a{100}){100}){100}").unwrap_err().contains("size limit"));
        assert!(Pattern::new(&"a".repeat(PATTERN_BYTES + 1)).unwrap_err().contains("the limit is"));
        assert!(Pattern::new(&"a".repeat(PATTERN_BYTES)).is_ok());
    }
}
