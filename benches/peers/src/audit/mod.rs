//! Measures the level of each setting of a library, and fails if its adapter declares another.
//!
//! A setting that loses a record in a kill survives only a clean end. One that loses none survives
//! a power cut if each append syncs, and otherwise a kill. A level that is declared too low fails
//! too, because it would make its rivals look fast.

pub mod kill;
pub mod trace;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::level::Level;
use crate::subject::Kind;
use kill::Loss;
use trace::Trace;

/// One measured library.
#[derive(Debug, Serialize, Deserialize)]
pub struct About {
    pub name: String,
    pub verifies_reads: bool,
    /// One for each level at which the library has run.
    pub audits: Vec<Audit>,
}

impl About {
    pub fn way(&self, level: Level) -> Option<Way> {
        self.audits.iter().find(|audit| audit.declared == level).map(Audit::way)
    }
}

/// What one setting of a library really does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Audit {
    pub declared: Level,
    pub setting: String,
    pub loss: Loss,
    pub trace: Trace,
}

/// What an append does with its record before it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    Sync,
    SystemCall,
    /// The kernel gets the record without a system call.
    Map,
    Buffer,
}

impl std::fmt::Display for Way {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Way::Sync => "sync",
            Way::SystemCall => "system call",
            Way::Map => "map",
            Way::Buffer => "buffer",
        })
    }
}

impl Audit {
    pub fn way(&self) -> Way {
        if self.loss.lost > 0 {
            Way::Buffer
        } else if self.trace.least > 0 {
            Way::Sync
        } else if self.trace.writes() >= self.trace.appends {
            Way::SystemCall
        } else {
            Way::Map
        }
    }

    pub fn measured(&self) -> Level {
        match self.way() {
            Way::Sync => Level::PowerCut,
            Way::SystemCall | Way::Map => Level::Kill,
            Way::Buffer => Level::CleanEnd,
        }
    }

    fn contradiction(&self, name: &str) -> Option<String> {
        (self.measured() != self.declared).then(|| {
            format!(
                "{name} is declared to survive {}, but it survives {}: kills lost {}, and {} appends made {} syncs",
                self.declared,
                self.measured(),
                self.loss,
                self.trace.appends,
                self.trace.syncs
            )
        })
    }
}

/// Audits those of `levels` that each library declares. With `open_at`, the libraries have that
/// level's setting instead of the right one.
pub fn run(
    kinds: &[&'static dyn Kind],
    levels: &[Level],
    open_at: Option<Level>,
    parent: &Path,
) -> Result<Vec<About>> {
    let mut abouts = Vec::new();
    let mut contradictions = Vec::new();
    for kind in kinds {
        let name = kind.name();
        let mut audits = Vec::new();
        for &(declared, setting) in kind.offers().iter().filter(|(level, _)| levels.contains(level)) {
            let level = open_at.unwrap_or(declared);
            let context = || format!("auditing whether {name} survives {declared}");
            let audit = Audit {
                declared,
                setting: setting.to_string(),
                loss: kill::count(name, level, parent).with_context(context)?,
                trace: trace::record(name, level, parent).with_context(context)?,
            };
            contradictions.extend(audit.contradiction(name));
            audits.push(audit);
        }
        abouts.push(About { name: name.to_string(), verifies_reads: kind.verifies_reads(), audits });
    }
    ensure!(
        contradictions.is_empty(),
        "{}\nCorrect `offers` or `open` in the adapter.",
        contradictions.join("\n")
    );
    Ok(abouts)
}
