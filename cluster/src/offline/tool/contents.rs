//! Reads what the logs of a recovered node will have at its next start, so that a command can say it now.
//!
//! Invariant: this changes no file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::internals::OptionsInternals;
use stonelog::internals::recovery::JournalCache;
use stonelog::{DamagePolicy, Options};

use crate::files::logs::logs;
use crate::files::recovered;
use crate::format::names::{is_deleted, split};
use crate::format::parts::transactions::Transactions;
use crate::format::parts::values::Values;
use crate::format::recovery::RecoveryReport;
use crate::format::state::State;
use crate::offline::kept::replay_intact;
use crate::offline::share::{has_files, read_catalogue};
use crate::replica::storage::machine::{Files, load};

/// All maps have the names of logs or values as keys.
#[derive(Debug, Default)]
pub struct Contents {
    /// What the next start will find in the file `recovered`.
    pub report: RecoveryReport,
    /// The named values of one log.
    pub values: Values,
    /// Those of each log that the node has.
    pub transactions: BTreeMap<String, Transactions>,
}

impl Contents {
    /// Takes the values from the log `registry`. Returns `None` unless the directory was recovered.
    ///
    /// # Errors
    /// Fails if a log cannot be opened.
    pub fn read(disk: &Arc<dyn Disk>, directory: &Path, registry: &str) -> io::Result<Option<Contents>> {
        let Some(report) = recovered::load(disk, directory)? else { return Ok(None) };
        let deletions = read_catalogue(disk, directory)?.deletions;
        let mut contents = Contents { report, ..Contents::default() };
        let journal = JournalCache::default();
        for key in logs(disk, directory).map_err(io::Error::other)? {
            if is_deleted(&deletions, &key) || !has_files(disk, directory, &key)? {
                continue;
            }
            let name = split(&key).0;
            let state = state_at_end(disk, directory, &key, &journal)?;
            if name == registry {
                contents.values = state.values;
            }
            contents.transactions.insert(name.to_string(), state.transactions);
        }
        Ok(Some(contents))
    }
}

fn state_at_end(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    key: &str,
    journal: &JournalCache,
) -> io::Result<State> {
    // A damaged file belongs to a log that heals from its peers. Its entries still show most of the state.
    let files = Files::new(disk, &directory.join("state"), key);
    let snapshot = load(&files.snapshot).unwrap_or_default();
    let checkpoint = load(&files.checkpoint).unwrap_or_default();
    let options = Options::new().disk(disk.clone()).on_damage(DamagePolicy::Serve).journal_cache(journal);
    let entries = options.open_read_only(directory.join("logs").join(key))?;
    Ok(replay_intact(&entries, snapshot, checkpoint).0)
}
