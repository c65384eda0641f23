//! The files without which a log cannot show where it ended, and the words for them. All calls block.
//!
//! Invariant: a running node never opens such files when they come back. Their copy may be unfinished, and
//! would then look like a log that has crashed earlier. Only the next start reads them.

use std::io;
use std::path::Path;

use stonelog::disk::retry_interrupted;
use stonelog::internals::manifest::{self, Reading, State};
use stonelog::internals::names;

use crate::config::Config;
use crate::files::fence::{JOURNAL_IS_BACK, JOURNAL_IS_MISSING, OF_JOURNAL};
use crate::files::journal::{self, Absence};
use crate::support::io::shell;

/// What a log has lacked since this node first opened it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Missing {
    Manifest,
    /// An unsealed store. `is_linked` says whether the log has used the journal.
    Store {
        id: u64,
        is_linked: bool,
    },
    Journal(Absence),
    /// The journal is there, but cannot show where the log ended.
    JournalEnd,
}

impl Missing {
    /// The journal, if the node has started without it, and the log in `log` needs it.
    pub(super) fn awaited_journal(config: &Config, log: &Path) -> io::Result<Option<Missing>> {
        let Some(absence) = config.awaited_journal.get() else { return Ok(None) };
        let is_linked = state_of(config, log)?.is_some_and(|state| state.journal.is_some());
        Ok(is_linked.then(|| Missing::Journal(absence.clone())))
    }

    /// The first unsealed store that the log in `log` lacks.
    pub(super) fn store(config: &Config, log: &Path) -> io::Result<Option<Missing>> {
        let Some(state) = state_of(config, log)? else { return Ok(None) };
        for (id, _) in state.unsealed() {
            if !retry_interrupted(|| config.disk.exists(&log.join(names::store(id))))? {
                return Ok(Some(Missing::Store { id, is_linked: state.journal.is_some() }));
            }
        }
        Ok(None)
    }

    /// See [`Found::lacks_journal`](super::inspect::Found::lacks_journal).
    pub(super) fn involves_journal(&self) -> bool {
        !matches!(self, Missing::Manifest | Missing::Store { is_linked: false, .. })
    }

    /// The reason of the fence.
    pub(super) fn describe(&self, config: &Config, log: &Path) -> io::Result<String> {
        let journal = format!("{OF_JOURNAL}{}", shell(&config.directory.join(journal::FOLDER)));
        let store = |id: &u64| shell(&log.join(names::store(*id)));
        Ok(match self {
            Missing::Manifest => format!("the log in {} is missing, or its MANIFEST is", log.display()),
            Missing::Store { id, is_linked: false } => format!("the store {} is missing", store(id)),
            Missing::Store { id, is_linked: true } => {
                format!("{journal} cannot replace the store {}, which is missing", store(id))
            }
            _ if journal::is_missing(&*config.disk, &config.directory)? => {
                format!("{journal}{JOURNAL_IS_MISSING}")
            }
            Missing::Journal(Absence::Missing) => format!("{journal}{JOURNAL_IS_BACK}"),
            Missing::Journal(Absence::HalfCopied(file)) => {
                format!("{journal}{JOURNAL_IS_BACK}. At this start, {} was missing or cut short", shell(file))
            }
            Missing::JournalEnd => format!("{journal} is damaged or another one"),
        })
    }
}

fn state_of(config: &Config, log: &Path) -> io::Result<Option<State>> {
    match manifest::read(&*config.disk, log)? {
        Reading::Whole { state, .. } => Ok(Some(state)),
        Reading::Absent | Reading::Damaged(_) => Ok(None),
    }
}
