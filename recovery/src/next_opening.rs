//! Describes what will happen when a log is opened.
//!
//! The prediction comes from the library's recovery plan. The library uses the same plan when it
//! opens the log.

use stonelog::internals::recovery::{Findings, Planned, Recovery, plan};
use stonelog::{DamagePolicy, Error};

use crate::output::{self, records};

/// What will happen when the log is opened for writing.
#[derive(Debug, Clone)]
pub(crate) enum NextOpening {
    /// Stonelog will create a new log.
    Begins,
    /// Stonelog will open the log.
    Opens(Box<Recovery>),
    /// By default, Stonelog will refuse to open the log. With `DamagePolicy::Serve`, the log opens
    /// for both reading and writing.
    OnlyServing(Box<Recovery>),
    /// By default, Stonelog will refuse to open the log. With `DamagePolicy::Serve`, the log opens,
    /// but only for reading.
    ReadsOnly,
    /// Stonelog will refuse to open the log, even with `DamagePolicy::Serve`.
    Refuses(Box<stonelog::Damage>),
    /// It is unknown what will happen.
    Unknown,
}

impl NextOpening {
    /// Finds out what will happen when the log is opened. `findings` must come from an inspection
    /// with `Depth::Opening`.
    pub(crate) fn of(findings: &Findings) -> NextOpening {
        let default = plan(findings, DamagePolicy::Refuse);
        match (default, plan(findings, DamagePolicy::Serve)) {
            (Ok(Planned::Begin), _) => NextOpening::Begins,
            (Ok(Planned::Proceed(plan)), _) => NextOpening::Opens(Box::new(plan.recovery)),
            (_, Ok(Planned::Proceed(plan))) => NextOpening::OnlyServing(Box::new(plan.recovery)),
            (_, Ok(Planned::ReadsOnly(_))) => NextOpening::ReadsOnly,
            (_, Err(Error::Damaged(damage))) => NextOpening::Refuses(damage),
            _ => NextOpening::Unknown,
        }
    }

    /// The steps of the recovery, if the log can be opened.
    pub(crate) fn recovery(&self) -> Option<&Recovery> {
        match self {
            NextOpening::Opens(recovery) | NextOpening::OnlyServing(recovery) => Some(recovery),
            _ => None,
        }
    }

    /// The name of this value in JSON.
    pub(crate) const fn word(&self) -> &'static str {
        match self {
            NextOpening::Begins => "begins",
            NextOpening::Opens(_) => "opens",
            NextOpening::OnlyServing(_) => "serve-only",
            NextOpening::ReadsOnly => "serve-reads-only",
            NextOpening::Refuses(_) => "refuses",
            NextOpening::Unknown => "unknown",
        }
    }

    /// Describes in one sentence what will happen when the log is opened.
    pub(crate) fn describe(&self) -> String {
        match self {
            NextOpening::Begins => "opening the log creates a new, empty log".to_string(),
            NextOpening::Opens(recovery) => steps(recovery),
            NextOpening::OnlyServing(_) => {
                "a program can open this log only with Options::on_damage(DamagePolicy::Serve). The program can \
                 then read all intact records, and append new records"
                    .to_string()
            }
            NextOpening::ReadsOnly => {
                "a program can open this log only with Options::on_damage(DamagePolicy::Serve). The program can then read records. It cannot append, because the end of the log is unknown"
                    .to_string()
            }
            NextOpening::Refuses(_) => "no program can open this log until the log is repaired".to_string(),
            NextOpening::Unknown => "it is unknown whether a program can open this log".to_string(),
        }
    }
}

/// Describes what recovery will do. The text begins in lower case.
fn steps(recovery: &Recovery) -> String {
    let next = format!("next record gets offset {}", recovery.next_offset);
    let mut steps = Vec::new();
    if !recovery.copied.is_empty() {
        steps.push(format!("copies {} into a new segment", records(&recovery.copied)));
    }
    for cut in &recovery.cut {
        let bytes = output::bytes(cut.positions.end.saturating_sub(cut.positions.start));
        steps.push(match cut.quarantined {
            true => format!("moves {} to quarantine/ (the file has {bytes} of unfinished data)", cut.file),
            false => format!("ignores {bytes} of unfinished data in {}", cut.file),
        });
    }
    if steps.is_empty() {
        return format!("the {next}");
    }
    let steps = steps.join(". Stonelog also ");
    format!("when a program opens the log, Stonelog {steps}. The {next}")
}
