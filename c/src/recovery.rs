//! Joins the reports of a recovery and of automatic repairs into one for C.
//!
//! Invariant: a report never changes, because C holds a pointer to its text.

use std::ffi::CString;
use std::ops::Range;

use stonelog::{Recovery, Repaired};

use crate::numbers::*;
use crate::wording::message_for_c;

pub struct Report {
    pub flags: u32,
    pub text: CString,
    pub lost: Vec<Range<u64>>,
}

impl Report {
    pub fn new(recovery: &Recovery, repaired: Option<Repaired>) -> Report {
        let text = repaired.as_ref().map_or_else(|| recovery.to_string(), |it| format!("{recovery}; {it}"));
        let is_repaired = repaired.is_some();
        let repaired = repaired.unwrap_or_default();
        let findings = [
            (RECOVERY_CREATED, recovery.begun),
            (RECOVERY_NOT_CLOSED, !recovery.begun && !recovery.clean),
            (RECOVERY_CUT, !recovery.cut.is_empty()),
            (RECOVERY_REPAIRED, is_repaired),
            (RECOVERY_LOST_RECORDS, !repaired.lost.is_empty()),
            (RECOVERY_UNCERTAIN_END, repaired.uncertain_from.is_some()),
            (RECOVERY_LOST_CONSUMERS, repaired.lost_values),
        ];
        let flags = findings.into_iter().filter_map(|(flag, is_found)| is_found.then_some(flag)).sum();
        Report { flags, text: message_for_c(&text), lost: repaired.lost }
    }
}
