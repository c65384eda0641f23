//! The results of a command, and their exit codes.
//!
//! Scripts depend on the exit codes, so their meaning must not change.

pub(crate) const EXIT_CODES: &str = "\
Exit codes, as in fsck(8):
   0  all acknowledged records are present
   1  the log was repaired, or a repair was undone
   2  `queue health` has found a problem
   4  the log is damaged, or a repair is unfinished
   8  the command could not run. The message says why
  16  usage error
  32  cancelled";

/// The result of a command that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// No acknowledged record is missing.
    Clean,
    /// Everything was repaired.
    Corrected,
    /// A queue is not being worked off.
    Unhealthy,
    /// There is damage.
    Damage,
    /// A signal asked the command to stop, and it has finished its work.
    Cancelled,
}

impl Exit {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Exit::Clean => 0,
            Exit::Corrected => 1,
            Exit::Unhealthy => 2,
            Exit::Damage => 4,
            Exit::Cancelled => 32,
        }
    }

    pub(crate) const fn of(damaged: bool) -> Exit {
        if damaged { Exit::Damage } else { Exit::Clean }
    }
}

pub(crate) const OPERATIONAL: u8 = 8;
pub(crate) const USAGE: u8 = 16;
/// The exit code after the user pressed Ctrl-C.
pub const CANCELLED: i32 = 32;

/// Why a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// An error message: what happened, and what to do next.
    Said(String),
    /// The log is so damaged that the command cannot show anything.
    Damaged(String),
    /// The command refused to continue. The log still has damage or an unfinished repair.
    Left(String),
    /// Invalid arguments.
    Usage(String),
    /// The result could not be written.
    Output(std::io::Error),
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::Output(error)
    }
}

impl From<stonelog::Error> for Failure {
    fn from(error: stonelog::Error) -> Failure {
        match error {
            stonelog::Error::Damaged(_) => Failure::Damaged(error.to_string()),
            stonelog::Error::RepairUnfinished { .. } | stonelog::Error::BackupUnfinished { .. } => {
                Failure::Left(error.to_string())
            }
            // Replace the library's message, which suggests `truncate_front`. An operator cannot
            // call that method from the command line.
            stonelog::Error::NoSpace { path, needed, .. } => Failure::Said(format!(
                "no space left: {} needs {needed} more bytes. Free some space, or enlarge the disk. Then run the \
                 command again",
                stonelog::internals::names::shell(&path)
            )),
            _ => Failure::Said(error.to_string()),
        }
    }
}
