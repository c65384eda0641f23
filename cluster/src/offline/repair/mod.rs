//! Repairs the directory of a stopped node that has no peer to heal from.
//!
//! Each log is repaired on an overlay: `frames` cures what it can, `replay` finds the gaps that are
//! left, `examine` decides what they cost, and `rewrite` fills them. So a plan is a whole repair that is
//! then thrown away. To apply it, `exchange` swaps the changed files, all at once.
//!
//! Invariant: a placeholder changes what a log id means. So the caller commits only for logs that no peer
//! has, or for a node that leaves its cluster.

mod catalogue;
mod examine;
pub(super) mod exchange;
pub(super) mod frames;
mod replay;
pub(super) mod report;
mod rewrite;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};
use stonelog::internals::recovery::JournalCache;
use stonelog::internals::repair::Places;

use crate::config::Config;
use crate::files::fence::Fence;
use crate::files::identity::Identity;
use crate::files::ledger::{Ledger, Standing};
use crate::files::logs::logs;
use crate::files::{recovered, unfinished};
use crate::format::ids::LeaderId;
use crate::format::names;
use crate::format::state::{CATALOGUE, Catalogue};
use crate::heal::inspect::directory;
use crate::offline::overlay::Overlay;
use crate::offline::progress::Progress;
use crate::offline::share::{has_files, is_in_share, lacking, refusal_to_leave, unless_damaged};
use crate::support::io::damaged;
use catalogue::{agree_with_files, identity_from, is_sole_copy, may_have_peers};
use examine::{Examined, Hints, examine};
use exchange::Exchange;
use frames::Guesses;
use report::Diagnosis;
use rewrite::rewrite;

pub(super) struct Repair<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) directory: &'a Path,
    /// Backups and other places that may have lost entries.
    pub(super) search: &'a [PathBuf],
    /// The next offsets that the operator has named, by the name of the log.
    pub(super) next_offsets: &'a BTreeMap<String, u64>,
    /// Whether an earlier pass may stand in for a lost piece of compaction.
    pub(super) accepts_old_values: bool,
    pub(super) guesses: Guesses,
    /// Whether the log with this name can have records.
    pub(super) has_records: &'a dyn Fn(&str) -> bool,
    /// Whether the node must not start until `start_alone` has run.
    pub(super) leaves_cluster: bool,
    /// The names of the logs that a node which leaves its cluster may lack.
    pub(super) lost: &'a [String],
    pub(super) progress: &'a Arc<Progress>,
    pub(super) journal: JournalCache,
}

impl Repair<'_> {
    /// Reads everything, and gives the repaired files to `exchange`. Changes no file of the node.
    pub(super) fn run(&self, exchange: Option<&mut Exchange>) -> io::Result<Diagnosis> {
        let mut round = Round {
            repair: self,
            exchange,
            ledger: None,
            catalogue: Catalogue::default(),
            stays_in_cluster: false,
            sole: BTreeSet::new(),
            diagnosis: Diagnosis::default(),
        };
        let identity = round.load_node_files()?;
        // The catalogue comes first, because it says which logs there are, and who else has them.
        let (identity, keys) = round.repair_catalogue(identity).map_err(in_log(CATALOGUE))?;
        round.choose_scope(&identity)?;
        self.check_next_offsets(&keys)?;

        for (done, key) in keys.iter().enumerate() {
            self.progress.begin("checking", key, done + 1, keys.len() + 1);
            round.repair_log(key, identity.raft).map_err(in_log(key))?;
        }
        if !round.sole.is_empty() {
            round.diagnosis.narrow_to(&round.sole);
        }
        if !round.diagnosis.is_clean() {
            round.write_node_files(&identity, keys)?;
        }
        Ok(round.diagnosis)
    }

    fn check_next_offsets(&self, keys: &[String]) -> io::Result<()> {
        let exists = |name: &str| keys.iter().any(|key| names::split(key).0 == name);
        match self.next_offsets.keys().find(|name| !exists(name)) {
            Some(name) => {
                Err(io::Error::other(format!("--next-offset names the log {name:?}, which does not exist")))
            }
            None => Ok(()),
        }
    }

    fn overlay(&self) -> Arc<Overlay> {
        Overlay::new(self.disk, self.directory, self.progress)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        retry_interrupted(|| self.disk.exists(path))
    }

    /// Where the lost entries of this log may be.
    fn places(&self, key: &str) -> Places {
        // A place can be a file, such as a disk image. Then nothing exists below it.
        let exists = |path: &Path| self.exists(path).unwrap_or(false);
        let mut places = Places::default();
        for place in self.search {
            let own_folder = place.join("logs").join(key);
            // The other logs of a node's backup cannot help.
            let is_of_node = exists(&place.join("node"));
            if exists(&own_folder) {
                places.add(self.disk.clone(), own_folder);
            } else if !is_of_node {
                places.add(self.disk.clone(), place);
            }
        }
        places
    }

    fn examine(&self, key: &str, overlay: &Arc<Overlay>) -> io::Result<Examined> {
        for folder in ["logs", "state"].map(|name| self.directory.join(name)) {
            if !self.exists(&folder)? {
                overlay.create_dir(&folder)?;
            }
        }
        let config = Config::new(self.directory).disk(overlay.clone());
        let examined = examine(config, key, self.search, self.places(key), &self.journal, self.guesses);
        // A refused read can look like damage, so its error comes first.
        overlay.check_reads()?;
        examined
    }

    fn hints(&self, key: &str) -> Hints {
        let name = names::split(key).0;
        Hints {
            next_offset: self.next_offsets.get(name).copied(),
            has_records: key != CATALOGUE && (self.has_records)(name),
            accepts_old_values: self.accepts_old_values,
        }
    }
}

fn in_log(key: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("log {}: {error}", key.escape_debug()))
}

/// One round over all logs.
struct Round<'a> {
    repair: &'a Repair<'a>,
    /// Takes the new files. `None` for a plan.
    exchange: Option<&'a mut Exchange>,
    /// `None` if it is missing or damaged.
    ledger: Option<Ledger>,
    /// The repaired catalogue.
    catalogue: Catalogue,
    /// Whether the node stays with its peers, and its own files and its catalogue are intact. Then only the
    /// logs without a second copy are repaired.
    stays_in_cluster: bool,
    /// The keys of those logs, if they are damaged.
    sole: BTreeSet<String>,
    diagnosis: Diagnosis,
}

impl Round<'_> {
    /// Loads the ledger, and returns the identity unless it is lost.
    fn load_node_files(&mut self) -> io::Result<Option<Identity>> {
        let Repair { disk, directory, .. } = *self.repair;
        let file = Identity::file(disk.clone(), directory);
        let bytes = unless_damaged(file.load())?.flatten();
        let identity = bytes.map(Identity::decode).transpose().map_err(damaged)?;
        if !file.is_whole() {
            self.diagnosis.damage.push("The file `node` or its copy is damaged or missing.".to_string());
        }
        let ledger = Ledger::load(disk, directory, 0, false)?;
        if ledger.is_whole() {
            self.ledger = Some(ledger);
        } else {
            self.diagnosis.damage.push("The file `ledger` is damaged or missing.".to_string());
        }
        Ok(identity)
    }

    /// Returns the node's identity, and the keys of its other logs.
    fn repair_catalogue(&mut self, identity: Option<Identity>) -> io::Result<(Identity, Vec<String>)> {
        let repair = self.repair;
        repair.progress.begin("checking", CATALOGUE, 0, 1);
        let overlay = repair.overlay();
        let mut examined = repair.examine(CATALOGUE, &overlay)?;
        let identity = match identity {
            Some(identity) => identity,
            None => {
                let cluster = u128::from(repair.disk.random()) << 64 | u128::from(repair.disk.random());
                identity_from(&examined.replay.state.catalogue, cluster)?
            }
        };
        let mut keys = self.started_logs()?;
        let leader = examined.settle(identity.raft, repair.hints(CATALOGUE))?;

        let has_lost_changes = examined.replay.doubt.is_some();
        let catalogue = &mut examined.replay.state.catalogue;
        if self.ledger.is_none() {
            // Without the ledger, only the catalogue shows a log whose directory is lost.
            let held = catalogue.logs.keys().filter(|key| is_in_share(catalogue, key, identity.raft));
            keys.extend(held.cloned());
        }
        if has_lost_changes {
            let has_peers = may_have_peers(catalogue, &identity);
            agree_with_files(catalogue, &identity, &keys, has_peers);
            self.diagnosis.has_peers |= has_peers;
        }
        self.diagnosis.has_peers |= catalogue.members.values().any(|member| member.raft != identity.raft);
        self.diagnosis.has_peers |= identity.founding > 1;
        keys.retain(|key| !names::is_deleted(&catalogue.deletions, key));
        self.catalogue = catalogue.clone();

        self.finish_log(&overlay, examined, leader)?;
        Ok((identity, keys.into_iter().collect()))
    }

    /// The keys of the logs that this node has ever written to, without the catalogue.
    fn started_logs(&self) -> io::Result<BTreeSet<String>> {
        let Repair { disk, directory, .. } = *self.repair;
        let mut keys: BTreeSet<String> = self.ledger.iter().flat_map(Ledger::logs).collect();
        if self.repair.exists(&directory.join("logs"))? {
            for key in logs(disk, directory).map_err(io::Error::other)? {
                if has_files(disk, directory, &key)? {
                    keys.insert(key);
                }
            }
        }
        keys.remove(CATALOGUE);
        Ok(keys)
    }

    /// Decides whether all damaged logs are repaired, or only those without a second copy.
    fn choose_scope(&mut self, identity: &Identity) -> io::Result<()> {
        let repair = self.repair;
        let lacking = lacking(repair.disk, repair.directory, &self.catalogue, identity.raft)?;
        if repair.leaves_cluster
            && let Some(why) = refusal_to_leave(&lacking, repair.lost)
        {
            return Err(io::Error::other(why));
        }
        let diagnosis = &mut self.diagnosis;
        diagnosis.is_share = diagnosis.has_peers && !lacking.is_empty();
        self.stays_in_cluster = diagnosis.has_peers && diagnosis.is_clean() && !repair.leaves_cluster;
        Ok(())
    }

    fn repair_log(&mut self, key: &str, own: u64) -> io::Result<()> {
        let overlay = self.repair.overlay();
        let mut examined = self.repair.examine(key, &overlay)?;
        let leader = examined.settle(own, self.repair.hints(key))?;
        self.finish_log(&overlay, examined, leader)
    }

    /// Adds a settled log to the diagnosis, and repairs it unless it is intact or can heal.
    fn finish_log(&mut self, overlay: &Overlay, mut examined: Examined, leader: LeaderId) -> io::Result<()> {
        let key = examined.finding.key.clone();
        let own = leader.node_id;
        let is_fenced =
            self.ledger.as_ref().is_some_and(|ledger| ledger.standing(&key) != Standing::default());
        if is_fenced && examined.finding.damage.is_empty() {
            examined.finding.damage.push("It is fenced, or has not caught up after a loss.".to_string());
        }
        let state = &examined.replay.state;
        self.diagnosis.logs += 1;
        self.diagnosis.has_peers |= state.membership.membership().nodes().any(|(id, _)| *id != own);
        if examined.finding.damage.is_empty() {
            return Ok(());
        }
        self.diagnosis.findings.push(examined.finding.clone());

        if self.stays_in_cluster {
            let last_leader = examined.last_vote()?.map(|vote| vote.leader_id().node_id);
            let placement = self.catalogue.placements.get(&key);
            if !placement.is_some_and(|placement| is_sole_copy(placement, state, own, last_leader)) {
                return Ok(());
            }
            self.sole.insert(key.clone());
        }
        rewrite(examined, leader)?;
        // The exchange keeps the old files, so the log needs no second copy of them.
        let own_old_files = directory(&Config::new(self.repair.directory), &key).join("repair");
        self.stage(overlay, Some(&own_old_files))
    }

    /// Gives the changed files to the exchange, except for those in the folder `left_out`.
    fn stage(&mut self, overlay: &Overlay, left_out: Option<&Path>) -> io::Result<()> {
        overlay.check_reads()?;
        let Some(exchange) = &mut self.exchange else { return Ok(()) };
        for (path, content) in overlay.changes() {
            if left_out.is_none_or(|left_out| !path.starts_with(left_out)) {
                exchange.replace(&path, content.as_deref())?;
            }
        }
        Ok(())
    }

    /// Writes the identity, a ledger without fences, and the notes for the next start.
    fn write_node_files(&mut self, identity: &Identity, mut keys: Vec<String>) -> io::Result<()> {
        let directory = self.repair.directory;
        let overlay = self.repair.overlay();
        let disk: Arc<dyn Disk> = overlay.clone();
        Identity::file(disk.clone(), directory).save(&identity.encode())?;
        if self.stays_in_cluster {
            // The peers remember the ledger's generations, and the other logs keep their fences.
            let ledger = Ledger::load(&disk, directory, disk.random(), false)?;
            // The new file no longer shows that.
            if self.ledger.as_ref().map_or(Ok(false), Ledger::is_copy)? {
                ledger.fence_all(Fence::of_copy());
            }
            for key in &self.sole {
                ledger.set_floor(key, None);
                ledger.lift(key, ledger.fences());
            }
            ledger.save()?;
        } else {
            keys.push(CATALOGUE.to_string());
            Ledger::trust(&disk, directory, keys)?;
        }
        if self.diagnosis.loses() {
            recovered::add(&disk, directory, &self.diagnosis.report())?;
        }
        if self.repair.leaves_cluster {
            unfinished::start_alone(&disk, directory).save(&[])?;
        }
        self.stage(&overlay, None)
    }
}
