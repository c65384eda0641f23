//! Restores one backup of a node, or merges the backups of several nodes into one directory.
//!
//! Invariants: every check comes before the first write, and the file `node` comes last. The result
//! has every log of its catalogue, except those that the operator has named as lost.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::RestorePoint;
use stonelog::disk::{Disk, retry_interrupted};
use stonelog::internals::recovery::JournalCache;

use super::partial;
use super::plan::{RestorePlan, Sources};
use super::runs::{History, Saved, save_or_remove, state_files};
use super::source::Source;
use super::target::{create, foreign_name};
use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::tree::remove_tree;
use crate::files::{recovered, unfinished};
use crate::format::names;
use crate::format::recovery::RecoveryReport;
use crate::format::state::CATALOGUE;
use crate::offline::owner::Owner;
use crate::offline::progress::Progress;
use crate::offline::share::{is_named, unnamed};
use crate::offline::takeover::change_values;
use crate::support::error::{Error, Result};

const ACTION: &str = "restoring a node";

/// Copies a backup of a node to the new directory `to`. Without a `number`, takes the newest one.
///
/// # Errors
/// Returns [`Error::Config`] if there is no such backup, or if `to` is not empty. Returns
/// [`Error::Refused`] if the backup lacks a log: see [`restore_shares`]. Returns [`Error::Io`] if a
/// file is damaged, or cannot be read or written. Then delete `to`.
pub fn restore(
    disk: &Arc<dyn Disk>,
    from: impl AsRef<Path>,
    to: impl AsRef<Path>,
    number: Option<u64>,
) -> Result<()> {
    restore_shares(disk, [(from, number)], to, &[]).map(drop)
}

/// Merges backups of one cluster into the new directory `to`. Each backup is a directory and a number,
/// as in [`restore`]. Returns the id with which the node starts, after
/// [`start_alone`](crate::offline::start_alone).
///
/// Takes the newest copy of each log. An unplaced log with values but no records may hold positions.
/// So it is only as new as the oldest backup that is needed. A log that `lost` names keeps an outdated
/// or damaged copy, or begins empty, if the backups have nothing better.
///
/// # Errors
/// As for [`restore`]. Backups of different clusters give [`Error::Config`].
pub fn restore_shares<P: AsRef<Path>>(
    disk: &Arc<dyn Disk>,
    from: impl IntoIterator<Item = (P, Option<u64>)>,
    to: impl AsRef<Path>,
    lost: &[&str],
) -> Result<u64> {
    let options = RestoreOptions {
        from: from.into_iter().map(|(path, number)| (path.as_ref().to_path_buf(), number)).collect(),
        to: to.as_ref().to_path_buf(),
        lost: lost.iter().map(ToString::to_string).collect(),
        is_dry_run: false,
    };
    Ok(copy_back(disk, &options, &|_, _, _| None, false, &Progress::default())?.member)
}

/// The arguments of the command `restore`.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// The directories with the backups, each with a number or for the newest backup.
    pub from: Vec<(PathBuf, Option<u64>)>,
    /// The new directory.
    pub to: PathBuf,
    /// The names of the logs that the operator gives up.
    pub lost: Vec<String>,
    /// Only checks that the backups have every log.
    pub is_dry_run: bool,
}

/// See `Terms::rewind`.
pub(crate) type Rewind<'a> = &'a dyn Fn(&str, &[u8], &dyn Fn(&str) -> bool) -> Option<Vec<u8>>;

/// What a restore has chosen.
#[derive(Debug)]
pub(crate) struct Restored {
    /// The id of the restored node.
    pub(crate) member: u64,
    /// One for each of [`RestoreOptions::from`].
    pub(crate) origins: Vec<Origin>,
    pub(crate) report: RecoveryReport,
}

#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) member: u64,
    pub(crate) made_millis: Option<u64>,
}

/// With `leaves_cluster`, the restored node does not start until `start_alone` has run.
pub(crate) fn copy_back(
    disk: &Arc<dyn Disk>,
    options: &RestoreOptions,
    rewind: Rewind<'_>,
    leaves_cluster: bool,
    progress: &Progress,
) -> Result<Restored> {
    let failed = Error::io(ACTION);
    let backups = load(disk, options)?;
    let target_existed = retry_interrupted(|| disk.exists(&options.to)).map_err(&failed)?;
    let sources = Sources::with_last_resorts(backups).map_err(&failed)?;
    let plan = sources.plan(progress);
    if !target_existed {
        // A look at an earlier backup creates the target, for a scratch file. Mostly there is none to remove.
        let _ = disk.remove_dir(&options.to);
    }
    let plan = plan.map_err(&failed)?;
    if let Some(names) = unnamed(&plan.lost, &options.lost) {
        return Err(Error::Refused(format!(
            "cannot restore: the backups have no whole copy of these logs: {names}. Nothing was written. \
             Name the backups of all nodes together. If a log has moved, an earlier or later backup may \
             have it. To give a log up, add --lost LOG. It then keeps the best copy, or begins empty"
        )));
    }

    let is_member = |source: &&Source<'_>| plan.catalogue.members.contains_key(&source.identity.member);
    let Some(node) = sources.named().iter().find(is_member).or(sources.named().first()) else {
        return Err(Error::Config("cannot restore: name at least one backup".to_string()));
    };
    let mut report = plan.report(&options.lost);
    report.node_id = Some(node.identity.member);
    if !options.is_dry_run {
        let writer =
            Writer { disk, options, sources: &sources, plan: &plan, rewind, leaves_cluster, progress };
        Owner::of(&options.to).keep(|| {
            writer.write(node, &report).map_err(|error| {
                let why = format!("{error}. Delete {} before you try again", options.to.display());
                failed(io::Error::new(error.kind(), why))
            })
        })?;
    }
    let origin =
        |source: &Source<'_>| Origin { member: source.identity.member, made_millis: source.run.time() };
    let origins = sources.named().iter().map(origin).collect();
    Ok(Restored { member: node.identity.member, origins, report })
}

/// Loads the backups, and checks that they fit together and that the target is empty.
fn load<'a>(disk: &'a Arc<dyn Disk>, options: &'a RestoreOptions) -> Result<Vec<Source<'a>>> {
    let failed = Error::io(ACTION);
    let mut sources: Vec<Source<'a>> = Vec::new();
    for (directory, number) in &options.from {
        let refused = |why: &str| Error::Config(format!("cannot restore: {} {why}", directory.display()));
        if options.from.len() > 1
            && retry_interrupted(|| disk.exists(&directory.join("LOCK"))).map_err(&failed)?
        {
            return Err(refused("is the data directory of a node. Back it up with --share first"));
        }
        let source = Source::load(History { disk, directory }, *number, &options.to).map_err(&failed)?;
        let source = source.ok_or_else(|| refused("has no such backup of a node"))?;
        // A node that has not joined yet has no cluster, and no log.
        let is_foreign = |other: &&Source<'_>| {
            other.identity.cluster.zip(source.identity.cluster).is_some_and(|(theirs, own)| theirs != own)
        };
        if let Some(first) = sources.iter().find(is_foreign) {
            let first = first.history.directory.display();
            return Err(refused(&format!("is a backup of another cluster than {first}. Leave one out")));
        }
        sources.push(source);
    }
    if let Some(name) = foreign_name(disk, &options.to, &[]).map_err(&failed)? {
        let to = options.to.display();
        return Err(Error::Config(format!(
            "cannot restore to {to}: it contains {name}. Choose a new directory"
        )));
    }
    Ok(sources)
}

struct Writer<'a> {
    disk: &'a Arc<dyn Disk>,
    options: &'a RestoreOptions,
    sources: &'a Sources<'a>,
    plan: &'a RestorePlan,
    rewind: Rewind<'a>,
    leaves_cluster: bool,
    progress: &'a Progress,
}

impl Writer<'_> {
    /// The new directory gets the identity of `node`.
    fn write(&self, node: &Source<'_>, report: &RecoveryReport) -> io::Result<()> {
        let to = &self.options.to;
        create(self.disk, &to.join("state"))?;
        for (done, (key, places)) in self.plan.picks.iter().enumerate() {
            self.progress.begin("restoring", key, done, self.plan.picks.len());
            self.copy_log(key, places)?;
        }
        for key in &self.plan.older {
            self.rewind_positions(key)?;
        }
        recovered::add(self.disk, to, report)?;
        if self.must_start_alone() {
            unfinished::start_alone(self.disk, to).save(&[])?;
        }
        // Without this file, no node and no tool takes the directory for a whole one.
        Identity::file(self.disk.clone(), to).save(&node.run.identity)
    }

    /// Under its old identity, the node would drop the logs that it never held.
    fn must_start_alone(&self) -> bool {
        let plan = self.plan;
        let uses_last_resort = plan.picks.values().any(|places| places.first() > Some(&0));
        let is_merged = self.options.from.len() > 1 || uses_last_resort;
        self.leaves_cluster || is_merged || !plan.catalogue.placements.is_empty() || !plan.lost.is_empty()
    }

    /// A log that was created again has other records than the old positions in the log `key` mean.
    fn rewind_positions(&self, key: &str) -> io::Result<()> {
        let now = &self.plan.catalogue;
        let then = self.sources.state(CATALOGUE, self.plan.picks.get(key))?.catalogue;
        if then.deletions == now.deletions {
            return Ok(());
        }
        let is_new = |name: &str| then.key(name) != now.key(name);
        let config = Config::new(&self.options.to).disk(self.disk.clone());
        change_values(&config, key, |name, value| (self.rewind)(name, value, &is_new))
    }

    /// Restores a log from the first of these sources that has no damage.
    fn copy_log(&self, key: &str, places: &[usize]) -> io::Result<()> {
        let to = &self.options.to;
        let path = to.join("logs").join(key);
        let mut sources = self.sources.at(places).peekable();
        while let Some(source) = sources.next() {
            let Some(saved) = source.run.logs.get(key) else { continue };
            if let Some(directory) = &source.partial {
                return partial::copy(self.disk, directory, &JournalCache::default(), to, key);
            }
            match source.history.of_log(key).restore(&path, RestorePoint::backup(saved.number)) {
                Ok(_) => {}
                Err(stonelog::Error::Damaged(_)) if sources.peek().is_some() => {
                    remove_tree(&**self.disk, &path)?;
                    continue;
                }
                Err(error @ stonelog::Error::Damaged(_)) => self.accept_damage(key, source, error)?,
                Err(error) => return Err(error.into()),
            }
            return self.copy_states(key, saved);
        }
        Ok(())
    }

    /// Fails unless the damaged copy is usable, and the operator has named the log as lost.
    fn accept_damage(&self, key: &str, source: &Source<'_>, damage: stonelog::Error) -> io::Result<()> {
        // The MANIFEST shows that the restore has gone to the end, and has copied all that is intact.
        if !self.disk.exists(&self.options.to.join("logs").join(key).join("MANIFEST"))? {
            return Err(damage.into());
        }
        if is_named(&self.options.lost, key) {
            return Ok(());
        }
        let name = names::split(key).0;
        let why = format!(
            "log {name} is damaged in {}. Choose another backup. Or add --lost {name} to keep its intact \
             records, and run `repair` afterwards",
            source.history.directory.display()
        );
        Err(io::Error::new(io::Error::from(damage).kind(), why))
    }

    fn copy_states(&self, key: &str, saved: &Saved) -> io::Result<()> {
        let files = state_files(self.disk, &self.options.to, key);
        save_or_remove(&files.snapshot, saved.snapshot.as_ref())?;
        save_or_remove(&files.checkpoint, saved.checkpoint.as_ref())
    }
}
