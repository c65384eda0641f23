//! The simulated world of this crate's tests, and of those of `stonelogd`. Nothing here is promised.
//!
//! Invariant: a run has one thread, and takes every random number from its seed.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "only tests use this, and they fail by panic"
)]

pub(crate) mod network;
mod panics;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use stonelog::disk::Disk;
use stonelog::{DamagePolicy, Options};

use crate::api::reads::record::{Record, each_kept, records};
use crate::config::Config;
use crate::format::compacted::runs::Run;
use crate::format::entry::Entry;
use crate::format::operation::Operation;
use crate::replica::storage::store::read;
pub use crate::support::rules::break_rule;
pub use crate::support::runtime::Tasks;
use crate::support::runtime::{current, print_error};
pub use crate::support::seed::Stream;
pub use network::Network;

/// Runs a future with a simulated clock, and with random numbers from a seed. Fails if any task
/// panics.
pub fn try_seeded<T>(number: u64, test: impl Future<Output = T>) -> Result<T, String> {
    crate::support::seed::seed(number);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    panics::forbid(|| runtime.unwrap().block_on(test))
}

/// Adds a line to the output of the process that runs. A killed one prints nothing.
pub fn log(text: &str) {
    if current().is_some() {
        print_error(text);
    }
}

/// Connects a node to `network`, as the machine with this number.
pub fn connected(config: Config, network: Arc<Network>, machine: usize) -> Config {
    Config { transport: Some(Arc::new(network::Cable { network, node: machine })), ..config }
}

/// An entry that can be read.
#[derive(Debug)]
pub struct Intact {
    /// Its records or survivors.
    pub records: Vec<Record>,
    /// Equal for entries that have the same job.
    pub kind: String,
    pub bytes: Vec<u8>,
}

fn kind_of(entry: &Entry) -> String {
    let EntryPayload::Normal(payload) = &entry.payload else { return "Raft".to_string() };
    match payload.operations().unwrap_or_default().pop() {
        Some(Operation::Keep(keep)) if keep.piece.end == keep.goal => "LastKeep".to_string(),
        Some(Operation::Keep(keep)) if keep.from == 0 => "FirstKeep".to_string(),
        last => last
            .iter()
            .flat_map(|last| format!("{last:?}").split([' ', '(']).next().map(String::from))
            .collect(),
    }
}

/// The entries in the directory of a log, by their indexes.
pub fn intact_entries(disk: Arc<dyn Disk>, log: &Path) -> BTreeMap<u64, Intact> {
    let Ok(log) = Options::new().disk(disk).on_damage(DamagePolicy::Serve).open_read_only(log) else {
        return BTreeMap::new();
    };
    let of_entry = |index| {
        let entry = read(&log, index).ok()?;
        let mut all = records(&entry).unwrap_or_default();
        for run in Run::all_of(&entry).unwrap_or_default() {
            let take = |record| {
                all.push(record);
                true
            };
            each_kept(run, 0, take).ok()?;
        }
        all.retain(|record| !record.is_marker());
        Some((index, Intact { records: all, kind: kind_of(&entry), bytes: log.read(index).ok()?.to_vec() }))
    };
    log.offsets().filter_map(of_entry).collect()
}
