//! The trait for workloads. Each file in `workloads/` implements it.

use anyhow::Result;

use crate::level::Level;
use crate::limits::Limit;
use crate::subject::Variant;
use crate::task::{Outcome, Task};

/// How the bench prepares the logs before the measurement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Preparation {
    /// No preparation. The directory is empty.
    Nothing,
    /// The bench prepares one log for each library. All logs stay on disk, and the libraries take
    /// turns.
    Once,
    /// The bench prepares one log for each library, and then runs all rounds of this library. To
    /// save disk space, the bench deletes the log before the next library starts.
    OnceAlone,
    /// The bench prepares a new log before each round, and deletes the log after the round.
    EachRound,
}

/// A workload to measure.
pub trait Workload: Sync {
    /// The name of the workload for the option `--only`.
    fn name(&self) -> &str;

    /// The size of a record in bytes.
    fn size(&self) -> usize;

    /// Only the libraries that offer this level take part. Reading has no level: all libraries
    /// take part, and each fills its log at its lowest level.
    fn level(&self) -> Option<Level>;

    fn preparation(&self) -> Preparation {
        Preparation::Nothing
    }

    /// Returns the number of rounds to run. `asked` is the number that the user requested.
    fn rounds(&self, asked: usize) -> usize {
        asked
    }

    /// Returns the name of a similar but smaller workload, and a factor. The factor is the
    /// preparation time of `self` divided by that of the smaller workload. The bench uses the
    /// factor to skip libraries that would need too much time.
    fn grows_from(&self) -> Option<(String, f64)> {
        None
    }

    /// Whether a quick run includes this workload.
    fn is_quick(&self) -> bool {
        true
    }

    /// The variant that this workload measures too.
    fn variant(&self) -> Option<Variant> {
        None
    }

    fn limits(&self) -> Vec<Limit> {
        Vec::new()
    }

    fn prepare(&self, _task: &Task<'_>) -> Result<Outcome> {
        Ok(Outcome::default())
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome>;
}
