//! Writes a moment of the archive as the data directory of a node.
//!
//! Invariant: the file `node` comes last, and no node starts on the result before `start_alone` has run.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use stonelog::disk::Disk;
use stonelog::{Change, Durability, Log};

use super::index::Archive;
use super::point::Point;
use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::tree::{files_in, remove_tree};
use crate::files::{recovered, unfinished};
use crate::format::entry::{Batch, Entry};
use crate::format::ids::{LogId, Vote};
use crate::format::names::split;
use crate::format::operation::Operation;
use crate::format::parts::values::{Values, in_entries};
use crate::format::payloads::Payloads;
use crate::format::recovery::RecoveryReport;
use crate::format::state::{CATALOGUE, State};
use crate::heal::inspect::{directory, options};
use crate::offline::backup::{create, foreign_name};
use crate::offline::owner::Owner;
use crate::replica::storage::machine::Files;
use crate::replica::storage::store::with_marks;
use crate::support::io::damaged;

/// With more logs than this, none keeps its buffers between two writes.
const FEW_LOGS: usize = 16;
const FOLDERS: [&str; 2] = ["logs", "state"];

impl Point {
    /// What a restore of this point costs.
    pub fn report(&self) -> RecoveryReport {
        let mut report =
            RecoveryReport { is_one_moment: !self.has_older_index, ..RecoveryReport::of_new_cluster() };
        for name in &self.lost {
            let log = report.log_mut(name);
            log.is_given_up = true;
            log.doubt_state();
        }
        report
    }
}

impl Archive {
    /// Restores the point to the empty directory `to`. The node lacks the logs that were not wanted, and the
    /// named values that `drops`. A failed call removes what it has written.
    ///
    /// # Errors
    /// Fails if the bucket or the disk does, and at damage.
    pub async fn restore(
        &self,
        point: &Point,
        (disk, to): (&Arc<dyn Disk>, &Path),
        drops: &(dyn Fn(&str) -> bool + Sync),
    ) -> io::Result<RecoveryReport> {
        // After a failed call, a disk that cannot remove directories still has the empty ones.
        let is_empty =
            |folder: &&str| files_in(&**disk, &to.join(folder)).is_ok_and(|files| files.is_empty());
        let leftovers = Vec::from_iter(FOLDERS.into_iter().filter(is_empty));
        if let Some(name) = foreign_name(disk, to, &leftovers)? {
            return Err(io::Error::other(format!(
                "{} contains {name:?}. Choose a new directory",
                to.display()
            )));
        }
        let owner = Owner::of(to);
        let written = self.write_logs(point, &Config::new(to).disk(disk.clone()), drops).await;
        let (member, raft) = written.inspect_err(|_| {
            FOLDERS.into_iter().for_each(|folder| _ = remove_tree(&**disk, &to.join(folder)));
            let _ = unfinished::start_alone(disk, to).remove();
        })?;
        let report = RecoveryReport { node_id: Some(member), ..point.report() };
        recovered::add(disk, to, &report)?;
        let cluster = Some(self.objects.cluster);
        let identity = Identity { cluster, member, raft, starts: 0, founding: 0, peers: BTreeMap::new() };
        Identity::file(disk.clone(), to).save(&identity.encode())?;
        owner.give_back()?;
        Ok(report)
    }

    /// Returns the id and the raft id of the first member.
    async fn write_logs(
        &self,
        point: &Point,
        config: &Config,
        drops: &(dyn Fn(&str) -> bool + Sync),
    ) -> io::Result<(u64, u64)> {
        let mut replay = self.begin(&Vec::from_iter(point.logs.values().cloned())).await?;
        create(&config.disk, &config.directory.join("state"))?;
        unfinished::start_alone(&config.disk, &config.directory).save(&[])?;
        let mut logs = BTreeMap::new();
        for ((key, _), (base, _)) in &replay.0 {
            logs.insert(key.clone(), begin_log(config, key, base)?);
        }
        let mut append = |key: &str, entries: Vec<Entry>| {
            if let Some(log) = logs.get(key).filter(|_| !entries.is_empty()) {
                log.append_batch(entries.iter().map(Entry::encoded))?;
                if logs.len() > FEW_LOGS {
                    log.shrink_to_fit();
                }
            }
            Ok(())
        };
        self.finish(&mut replay, &mut append).await?;
        let mut first = None;
        for (((key, _), (mut state, _)), log) in replay.0.into_iter().zip(logs.into_values()) {
            let values = state.values.clone();
            for batch in removals(&state, &values, point, drops) {
                let entry = entry_after(&state, batch)?;
                log.append(entry.encoded())?;
                state.apply(&entry).map_err(damaged)?;
            }
            log.change(with_marks(Change::values(), None, &vote(&state)))?;
            log.close()?;
            files(config, &key).checkpoint.save(&state.encode())?;
            if key == CATALOGUE {
                first = state.catalogue.members.first_key_value().map(|(id, member)| (*id, member.raft));
            }
        }
        // Without a catalogue, `start_alone` makes one from the logs, and any ids will do.
        let any = point.lost.contains(CATALOGUE).then_some((1, 1));
        first.or(any).ok_or_else(|| damaged("the archive lists no member"))
    }
}

fn files(config: &Config, key: &str) -> Files {
    Files::new(&config.disk, &config.directory.join("state"), key)
}

fn vote(state: &State) -> Vote {
    let leader = state.applied.map(|last| *last.committed_leader_id());
    leader.map_or(Vote::new(0, 0), |leader| Vote::new(leader.term, leader.node_id))
}

fn begin_log(config: &Config, key: &str, base: &State) -> io::Result<Log> {
    // The key becomes a path.
    let is_plain = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-~".contains(&byte));
    if !is_plain || key.is_empty() || key.starts_with('.') {
        return Err(damaged(format!("the archive has a log with the impossible name {key:?}")));
    }
    let log = options(config).durability(Durability::Manual).open(directory(config, key))?;
    if let Some(last) = base.applied {
        log.change(with_marks(Change::reset_to(base.end()), Some((last, base.next_offset)), &vote(base)))?;
        files(config, key).snapshot.save(&base.encode())?;
    }
    Ok(log)
}

/// The contents of the entries that remove the logs of `state` and the `values` that were not wanted.
fn removals<'a>(
    state: &State,
    values: &'a Values,
    point: &Point,
    drops: &'a dyn Fn(&str) -> bool,
) -> impl Iterator<Item = Batch> + use<'a> {
    let stays = |name: &str| point.logs.contains_key(name) || point.lost.contains(name);
    let mut deletions = None::<Batch>;
    for key in state.catalogue.logs.keys().filter(|key| !stays(split(key).0)) {
        deletions.get_or_insert_default().push(&Operation::Delete { log: key.clone() }, Payloads::default());
    }
    let dropped = values.starting_with("").filter(|(name, _)| drops(name)).map(|(name, _)| (name, None));
    let puts = in_entries(dropped).map(|changes| {
        let mut batch = Batch::default();
        batch.push(&Operation::Put { conditions: Vec::new(), changes }, Payloads::default());
        batch
    });
    deletions.into_iter().chain(puts)
}

fn entry_after(state: &State, batch: Batch) -> io::Result<Entry> {
    let last = state.applied.ok_or_else(|| damaged("the archive has a state without an entry"))?;
    let log_id = LogId::new(*last.committed_leader_id(), state.end());
    Ok(Entry { log_id, first_offset: state.next_offset, payload: EntryPayload::Normal(batch.finish()) })
}
