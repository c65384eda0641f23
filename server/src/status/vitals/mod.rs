//! What runs out on one node, as it tells the others. All is pure.
//!
//! Invariant: this travels as JSON between releases. So a field is never renamed, and a new one has a default.

pub mod shortages;

use serde::{Deserialize, Serialize};

use crate::budgets::{Claimant, Limit, Portion, is_high};
use crate::security::validity::Validity;

/// How much of a shared limit is taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub limit: Limit,
    pub used: usize,
    pub most: usize,
    /// It may be unknown while the usage is low.
    pub largest: Option<Portion>,
    /// Whom the limit refuses at the moment.
    pub refuses: Option<Claimant>,
}

impl Usage {
    pub fn new(limit: Limit, used: usize, most: usize) -> Usage {
        Usage { limit, used, most, largest: None, refuses: None }
    }

    pub fn is_high(&self) -> bool {
        is_high(self.used, self.most) || self.refuses.is_some()
    }

    pub fn percent(&self) -> u64 {
        self.used as u64 * 100 / self.most.max(1) as u64
    }
}

/// It has only what needs a look.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Vitals {
    #[serde(deserialize_with = "known_usages")]
    pub usages: Vec<Usage>,
    pub disk_percent: Option<u64>,
    /// The size of the logs in `damaged/`, while the disk is full.
    pub set_aside_bytes: Option<u64>,
    /// With the seconds that it has left.
    pub certificate: Option<(Validity, i64)>,
    /// How many seconds the clock is ahead of the other nodes.
    pub clock_ahead: Option<i64>,
    /// How many seconds the clock of a sole node has lately jumped ahead.
    pub clock_jump: Option<i64>,
}

/// A newer node may have a limit that this one does not know.
fn known_usages<'a, D: serde::Deserializer<'a>>(input: D) -> Result<Vec<Usage>, D::Error> {
    let all = Vec::<serde_json::Value>::deserialize(input)?;
    Ok(all.into_iter().filter_map(|usage| serde_json::from_value(usage).ok()).collect())
}

impl Vitals {
    pub fn to_note(&self) -> String {
        if *self == Vitals::default() {
            String::new()
        } else {
            serde_json::to_string(self).unwrap_or_default()
        }
    }

    pub fn of_note(note: &str) -> Vitals {
        serde_json::from_str(note).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_of_a_newer_node_keeps_what_this_one_knows() {
        let vitals = Vitals { usages: vec![Usage::new(Limit::Groups, 8, 10)], ..Vitals::default() };
        let note = vitals.to_note().replace("\"usages\":[", "\"new\":1,\"usages\":[{\"limit\":\"new\"},");
        assert!(note.contains("new"));
        assert_eq!(Vitals::of_note(&note), vitals);
        assert_eq!(Vitals::of_note(""), Vitals::default());
    }
}
