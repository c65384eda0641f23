//! The three levels of durability. Only libraries at the same level are compared.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The worst event that a record survives, once its append has returned. A greater level is safer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, ValueEnum)]
pub enum Level {
    /// The record can still be in the memory of the process.
    CleanEnd,
    /// The kernel has the record.
    Kill,
    /// The disk has the record.
    PowerCut,
}

impl Level {
    pub const ALL: [Level; 3] = [Level::PowerCut, Level::Kill, Level::CleanEnd];

    /// The value of `--level`.
    pub fn argument(self) -> &'static str {
        match self {
            Level::CleanEnd => "clean-end",
            Level::Kill => "kill",
            Level::PowerCut => "power-cut",
        }
    }
}

impl std::fmt::Display for Level {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Level::CleanEnd => "a clean end",
            Level::Kill => "a kill",
            Level::PowerCut => "a power cut",
        })
    }
}

/// A level that a library declares, and the setting that is fastest at this level.
pub type Offer = (Level, &'static str);
