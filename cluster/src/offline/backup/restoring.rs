//! Restores one backup of a node, or merges the backups of several nodes into one directory.
//!
//! Invariants: every check comes before the first write, and the file `node` comes last. The result
//! has every log of its catalogue, except those that the operator has named as lost.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::RestorePoint;
use stonelog::disk::{Disk, retry_interrupted};

use super::merge::{Held, Kind, drop_lacking, has_whole, newest, not_ahead};
use super::runs::History;
use super::source::Source;
use super::{create, foreign_name, partial, put, state_file};
use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::recovered::Recovered;
use crate::files::tree::remove_tree;
use crate::files::unfinished;
use crate::format::names;
use crate::format::state::{CATALOGUE, Catalogue, State};
use crate::offline::alone::change_values;
use crate::offline::progress::Progress;
use crate::offline::share::{is_current, is_named, moving, unnamed};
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
    /// The keys of the logs with positions of which a newer copy was left out.
    pub(crate) older: Vec<String>,
    /// The keys of the logs of which no backup has a whole copy.
    pub(crate) lost: Vec<String>,
    /// Those of them with newer records in a worse copy, and the offsets of those records.
    pub(crate) left_out: BTreeMap<String, Range<u64>>,
}

#[derive(Debug)]
pub(crate) struct Origin {
    pub(crate) member: u64,
    /// 0 if the time is unknown.
    pub(crate) made_millis: u64,
}

/// With `leaves_cluster`, the restored node does not start until `start_alone` has run.
pub(crate) fn copy_back(
    disk: &Arc<dyn Disk>,
    options: &RestoreOptions,
    rewind: Rewind<'_>,
    leaves_cluster: bool,
    progress: &Progress,
) -> Result<Restored> {
    let (failed, sources) = (Error::io(ACTION), load(disk, options)?);
    let existed = retry_interrupted(|| disk.exists(&options.to)).map_err(&failed)?;
    let partial = sources.iter().map(Source::partial).chain(sources.iter().map(Source::moved_away));
    let partial: Vec<_> = partial.collect::<io::Result<_>>().map_err(&failed)?;
    let merge =
        Merge { disk, options, sources: sources.iter().chain(&partial).collect(), leaves_cluster, progress };
    let plan = merge.plan();
    // A look at an earlier backup creates the target, for a scratch file.
    if !existed {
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
    let is_member = |it: &&Source<'_>| plan.catalogue.members.contains_key(&it.identity.member);
    let node = sources.iter().find(is_member).or(sources.first());
    let node = node.ok_or_else(|| Error::Config("cannot restore: name at least one backup".to_string()))?;
    if !options.is_dry_run {
        merge.write(&plan, node, rewind).map_err(|error| {
            let advice = format!("Delete {} before you try again", options.to.display());
            failed(io::Error::new(error.kind(), format!("{error}. {advice}")))
        })?;
    }
    let origin = |it: &Source<'_>| Origin { member: it.identity.member, made_millis: it.run.made_millis };
    let (member, origins) = (node.identity.member, sources.iter().map(origin).collect());
    Ok(Restored { member, origins, older: plan.older, lost: plan.lost, left_out: plan.left_out })
}

/// Loads the backups, and checks that they fit together and that the target is empty.
fn load<'a>(disk: &'a Arc<dyn Disk>, options: &'a RestoreOptions) -> Result<Vec<Source<'a>>> {
    let (failed, mut sources) = (Error::io(ACTION), Vec::<Source<'a>>::new());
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

struct Plan {
    catalogue: Catalogue,
    /// For each log, the sources that have the chosen copy.
    picks: BTreeMap<String, Vec<usize>>,
    /// See [`Restored`].
    older: Vec<String>,
    lost: Vec<String>,
    left_out: BTreeMap<String, Range<u64>>,
}

/// The copies of one log.
#[derive(Default)]
struct Copies {
    held: Vec<Held>,
    has_records: bool,
}

struct Merge<'a> {
    disk: &'a Arc<dyn Disk>,
    options: &'a RestoreOptions,
    /// The operator's backups, then the partial copies of each, and then the copies in their earlier runs.
    sources: Vec<&'a Source<'a>>,
    leaves_cluster: bool,
    progress: &'a Progress,
}

impl Merge<'_> {
    fn copies(&self) -> io::Result<BTreeMap<String, Copies>> {
        let mut all = BTreeMap::<String, Copies>::new();
        let has_choice = self.sources.iter().filter(|source| !source.run.logs.is_empty()).count() > 1;
        for (place, source) in self.sources.iter().enumerate() {
            let (then, raft) = (source.state(CATALOGUE)?.catalogue, source.identity.raft);
            for (done, key) in source.run.logs.keys().enumerate() {
                self.progress.begin("comparing", key, done, source.run.logs.len());
                let placement = moving(&then, key);
                let kind = match placement {
                    _ if source.is_last_resort => Kind::Partial,
                    Some(placement) if !is_current(placement, &source.state(key)?, raft) => Kind::Outdated,
                    _ => Kind::Current,
                };
                let lacking = if kind == Kind::Partial { source.lacking(key)? } else { None };
                let end = if has_choice || placement.is_some() { source.end(key)? } else { None };
                let (copies, last) = (all.entry(key.clone()).or_default(), end.map(|(id, _)| id));
                let next_offset = end.map_or(0, |(_, next_offset)| next_offset);
                copies.held.push(Held { source: place, raft, last, kind, next_offset, lacking });
                copies.has_records |= next_offset > 0;
            }
        }
        Ok(all)
    }

    /// The state of a log in the first of these sources.
    fn state(&self, key: &str, sources: Option<&Vec<usize>>) -> io::Result<State> {
        let source = sources.and_then(|sources| self.sources.get(*sources.first()?));
        source.map_or(Ok(State::default()), |source| source.state(key))
    }

    fn plan(&self) -> io::Result<Plan> {
        let mut all = self.copies()?;
        let dropped = all.iter_mut().filter_map(|(key, it)| Some((key.clone(), drop_lacking(&mut it.held)?)));
        let mut left_out: BTreeMap<_, _> = dropped.collect();
        let mut picks: BTreeMap<_, _> = all.iter().map(|(key, it)| (key.clone(), newest(&it.held))).collect();
        let catalogue = self.state(CATALOGUE, picks.get(CATALOGUE))?.catalogue;
        let is_whole = |key: &String| {
            let placement = catalogue.placements.get(key).map(Arc::as_ref);
            all.get(key).is_some_and(|copies| has_whole(&copies.held, placement))
        };
        let keys = catalogue.logs.keys().cloned().chain([CATALOGUE.to_string()]);
        let lost = keys.filter(|key| !is_whole(key) || left_out.contains_key(key)).collect();
        left_out.retain(|key, offsets| catalogue.logs.contains_key(key) && !offsets.is_empty());
        picks.retain(|key, _| !names::is_deleted(&catalogue.deletions, key));

        let (mut positions, mut records) = (Vec::new(), Vec::new());
        for (key, copies) in all.iter().filter(|(key, _)| catalogue.logs.contains_key(*key)) {
            let may_be =
                copies.held.len() > 1 && !copies.has_records && !catalogue.placements.contains_key(key);
            if may_be && !self.state(key, picks.get(key))?.values.is_empty() {
                positions.push((key, &copies.held));
            } else {
                records
                    .push(newest(&copies.held).iter().map(|place| place % self.options.from.len()).collect());
            }
        }
        let (records, mut older): (Vec<&[usize]>, _) = (records.iter().map(Vec::as_slice).collect(), vec![]);
        for (key, held) in positions {
            let whole: Vec<Held> = held.iter().filter(|copy| copy.kind != Kind::Partial).copied().collect();
            let sources = if whole.is_empty() { newest(held) } else { not_ahead(&whole, &records) };
            older.extend((sources.first() != newest(held).first()).then(|| key.clone()));
            picks.insert(key.clone(), sources);
        }
        Ok(Plan { catalogue, picks, older, lost, left_out })
    }

    fn write(&self, plan: &Plan, node: &Source<'_>, rewind: Rewind<'_>) -> io::Result<()> {
        let (disk, RestoreOptions { to, lost, .. }) = (self.disk, self.options);
        create(disk, &to.join("state"))?;
        for (done, (key, sources)) in plan.picks.iter().enumerate() {
            self.progress.begin("restoring", key, done, plan.picks.len());
            self.copy(key, sources)?;
        }
        // A log that was created again has other records than its old positions mean.
        for key in &plan.older {
            let then = self.state(CATALOGUE, plan.picks.get(key))?.catalogue;
            let is_new = |name: &str| then.key(name) != plan.catalogue.key(name);
            if then.deletions != plan.catalogue.deletions {
                let config = Config::new(to).disk(disk.clone());
                change_values(&config, key, |name, value| rewind(name, value, &is_new))?;
            }
        }
        let doubtful = plan.older.iter().chain(plan.catalogue.logs.keys().filter(|key| is_named(lost, key)));
        Recovered::add_behind(disk, to, doubtful.map(|key| (names::split(key).0.to_string(), Vec::new())))?;
        // Under its old identity, the node would drop the logs that it never held.
        let is_merged =
            self.options.from.len() > 1 || plan.picks.values().any(|sources| sources.first() > Some(&0));
        if self.leaves_cluster || is_merged || !plan.catalogue.placements.is_empty() || !plan.lost.is_empty()
        {
            unfinished::start_alone(disk, to).save(&[])?;
        }
        Identity::file(disk.clone(), to).save(&node.run.identity)
    }

    /// Restores a log from the first of `sources` that has no damage.
    fn copy(&self, key: &str, sources: &[usize]) -> io::Result<()> {
        let (disk, to) = (self.disk, &self.options.to);
        let path = to.join("logs").join(key);
        let mut sources = sources.iter().filter_map(|place| self.sources.get(*place)).peekable();
        while let Some(source) = sources.next() {
            let Some(saved) = source.run.logs.get(key) else { continue };
            if let Some(directory) = &source.partial {
                return partial::copy(&**disk, directory, to, key);
            }
            match source.history.of_log(key).restore(&path, RestorePoint::backup(saved.number)) {
                Err(stonelog::Error::Damaged(_)) if sources.peek().is_some() => {
                    remove_tree(&**disk, &path)?;
                    continue;
                }
                // The restore has gone to the end, and has copied all that is intact.
                Err(error @ stonelog::Error::Damaged(_)) if disk.exists(&path.join("MANIFEST"))? => {
                    if !is_named(&self.options.lost, key) {
                        let (name, from) = (names::split(key).0, source.history.directory.display());
                        return Err(io::Error::new(
                            io::Error::from(error).kind(),
                            format!(
                                "log {name} is damaged in {from}. Choose another backup. Or add --lost \
                                 {name} to keep its intact records, and run `repair` afterwards"
                            ),
                        ));
                    }
                }
                restored => drop(restored?),
            }
            put(&state_file(disk, to, key, "snapshot"), saved.snapshot.as_ref())?;
            return put(&state_file(disk, to, key, "checkpoint"), saved.checkpoint.as_ref());
        }
        Ok(())
    }
}
