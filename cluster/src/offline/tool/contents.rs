//! Reads what the logs of a recovered node will have at its next start, so that a command can say it now.
//!
//! Invariant: this changes no file.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::{DamagePolicy, Options};

use crate::files::logs::logs;
use crate::files::recovered::Recovered;
use crate::format::names::{is_deleted, split};
use crate::format::parts::transactions::Transactions;
use crate::format::state::State;
use crate::offline::kept::newest;
use crate::offline::share::{has_files, read_catalogue};
use crate::replica::storage::machine::{Files, load};

/// All maps have the names of logs or values as keys.
#[derive(Debug, Default)]
pub struct Contents {
    /// See [`recovered`](super::recovered).
    pub doubtful: BTreeMap<String, Vec<String>>,
    /// The named values of one log.
    pub values: BTreeMap<String, Vec<u8>>,
    /// Those of each log that the node has.
    pub transactions: BTreeMap<String, Transactions>,
}

impl Contents {
    /// Takes the values from the log `registry`. The result is empty unless the directory was recovered.
    ///
    /// # Errors
    /// Fails if a log cannot be opened.
    pub fn read(disk: &Arc<dyn Disk>, directory: &Path, registry: &str) -> io::Result<Contents> {
        let Some(Recovered(doubtful)) = Recovered::load(disk, directory)? else {
            return Ok(Contents::default());
        };
        let deletions = read_catalogue(disk, directory, State::default())?.catalogue.deletions;
        let mut contents = Contents { doubtful, ..Contents::default() };
        for key in logs(disk, directory).map_err(io::Error::other)? {
            if is_deleted(&deletions, &key) || !has_files(disk, directory, &key)? {
                continue;
            }
            let (files, name) = (Files::new(disk, &directory.join("state"), &key), split(&key).0);
            let [snapshot, checkpoint] =
                [files.snapshot, files.checkpoint].map(|file| load(&file).unwrap_or_default());
            let options = Options::new().disk(disk.clone()).on_damage(DamagePolicy::Serve);
            let (state, _) =
                newest(&options.open_read_only(directory.join("logs").join(&key))?, snapshot, checkpoint);
            let values = state.values.starting_with("").filter(|_| name == registry);
            contents.values.extend(values.map(|(name, value)| (name.clone(), value.clone())));
            contents.transactions.insert(name.to_string(), state.transactions);
        }
        Ok(contents)
    }
}
