//! Repairs the directory of a stopped node that has no peer to heal from.
//!
//! Each log is repaired on an overlay: `frames` cures what it can, `replay` finds the gaps that are
//! left, and `log` fills them. So a plan is a whole repair that is then thrown away. To apply it,
//! `journal` exchanges the changed files, all at once. Invariant: a placeholder changes what a log
//! id means. So the caller commits only for logs that no peer has, or for a node that leaves its cluster.

pub(super) mod frames;
pub(super) mod journal;
mod log;
mod replay;
pub(super) mod report;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};
use stonelog::repair::Places;

use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::ledger::{Ledger, Standing};
use crate::files::logs::logs;
use crate::files::recovered::{GAPS, Recovered};
use crate::files::unfinished;
use crate::format::names;
use crate::format::operation::{LEVEL, Operation};
use crate::format::parts::placement::{Placement, Spread};
use crate::format::state::{CATALOGUE, Catalogue, Member, State};
use crate::heal::inspect::directory;
use crate::offline::overlay::Overlay;
use crate::offline::progress::Progress;
use crate::offline::share::{has_files, is_in_share, lacking, refusal_to_leave};
use crate::support::io::{damaged, is_damage};
use journal::Journal;
use log::{Examined, Hints, examine};
use report::Report;

pub(super) struct Repair<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) directory: &'a Path,
    /// Backups and other places that may have lost entries.
    pub(super) search: &'a [PathBuf],
    /// The next offsets that the operator has named, by the name of the log.
    pub(super) next_offsets: &'a BTreeMap<String, u64>,
    /// Whether the log with this name can have records.
    pub(super) has_records: &'a dyn Fn(&str) -> bool,
    /// Whether the node must not start until `start_alone` has run.
    pub(super) leaves_cluster: bool,
    /// The names of the logs that a node which leaves its cluster may lack.
    pub(super) lost: &'a [String],
    pub(super) progress: &'a Arc<Progress>,
}

/// One pass over all logs.
struct Pass<'a> {
    repair: &'a Repair<'a>,
    /// Takes the new files. `None` for a plan.
    journal: Option<&'a mut Journal>,
    /// `None` if it is missing or damaged.
    ledger: Option<Ledger>,
    /// The repaired catalogue.
    catalogue: Catalogue,
    /// Whether the node stays in a cluster with peers, and its own files and its catalogue are intact.
    /// Then only the logs without a second copy are repaired.
    stays: bool,
    /// The keys of those logs, if they are damaged.
    sole: BTreeSet<String>,
    report: Report,
}

impl Repair<'_> {
    /// Reads everything, and gives the repaired files to `journal`. Changes no file of the node.
    pub(super) fn run(&self, journal: Option<&mut Journal>) -> io::Result<Report> {
        let (catalogue, sole, report) = Default::default();
        let mut pass = Pass { repair: self, journal, ledger: None, catalogue, stays: false, sole, report };
        let file = Identity::file(self.disk.clone(), self.directory);
        let identity = match file.load() {
            Err(error) if is_damage(&error) => None,
            bytes => bytes?.map(Identity::decode).transpose().map_err(damaged)?,
        };
        if !file.is_whole() {
            pass.report.damage.push("The file `node` or its copy is damaged or missing.".to_string());
        }
        match Ledger::load(self.disk, self.directory, 0, false)? {
            ledger if ledger.is_whole() => pass.ledger = Some(ledger),
            _ => pass.report.damage.push("The file `ledger` is damaged or missing.".to_string()),
        }
        let (identity, keys) = pass.catalogue(identity).map_err(in_log(CATALOGUE))?;
        let lacking = lacking(self.disk, self.directory, &pass.catalogue, identity.raft)?;
        if let Some(why) = refusal_to_leave(&lacking, self.lost).filter(|_| self.leaves_cluster) {
            return Err(io::Error::other(why));
        }
        pass.report.is_share = pass.report.has_peers && !lacking.is_empty();
        pass.stays = pass.report.has_peers && pass.report.is_clean() && !self.leaves_cluster;
        if let Some(name) =
            self.next_offsets.keys().find(|name| !keys.iter().any(|it| names::split(it).0 == *name))
        {
            return Err(io::Error::other(format!(
                "--next-offset names the log {name:?}, which does not exist"
            )));
        }
        for (done, key) in keys.iter().enumerate() {
            self.progress.begin("checking", key, done + 1, keys.len() + 1);
            let (overlay, examined) = pass.examine(key).map_err(in_log(key))?;
            pass.finish(&overlay, examined, identity.raft, |_| Ok(())).map_err(in_log(key))?;
        }
        if !pass.sole.is_empty() {
            pass.report.narrow_to(&pass.sole);
        }
        if !pass.report.is_clean() {
            pass.node_files(&identity, keys)?;
        }
        Ok(pass.report)
    }

    fn overlay(&self) -> Arc<Overlay> {
        Overlay::new(self.disk, self.directory, self.progress)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        retry_interrupted(|| self.disk.exists(path))
    }
}

fn in_log(key: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("log {}: {error}", key.escape_debug()))
}

impl Pass<'_> {
    fn examine(&self, key: &str) -> io::Result<(Arc<Overlay>, Examined)> {
        let (repair, mut places) = (self.repair, Places::default());
        for place in repair.search {
            let inner = place.join("logs").join(key);
            // The other logs of a node's backup cannot help.
            match (
                repair.exists(&inner).unwrap_or(false),
                repair.exists(&place.join("node")).unwrap_or(false),
            ) {
                (true, _) => places.add(repair.disk.clone(), inner),
                (false, false) => places.add(repair.disk.clone(), place),
                (false, true) => {}
            }
        }
        let overlay = repair.overlay();
        let config = Config::new(repair.directory).disk(overlay.clone());
        for name in ["logs", "state"] {
            if !repair.exists(&repair.directory.join(name))? {
                overlay.create_dir(&repair.directory.join(name))?;
            }
        }
        let examined = examine(config, key, repair.search, places);
        overlay.check_reads()?;
        Ok((overlay, examined?))
    }

    /// Adds an examined log to the report, and repairs it. `amend` may correct a state in doubt.
    fn finish(
        &mut self,
        overlay: &Overlay,
        mut examined: Examined,
        own: u64,
        amend: impl FnOnce(&mut Examined) -> io::Result<()>,
    ) -> io::Result<()> {
        let (repair, key) = (self.repair, examined.finding.key.clone());
        let name = names::split(&key).0;
        let has_records = key != CATALOGUE && (repair.has_records)(name);
        let leader = examined
            .settle(own, Hints { next_offset: repair.next_offsets.get(name).copied(), has_records })?;
        amend(&mut examined)?;
        let is_fenced =
            self.ledger.as_ref().is_some_and(|ledger| ledger.standing(&key) != Standing::default());
        if is_fenced && examined.finding.damage.is_empty() {
            examined.finding.damage.push("It is fenced, or has not caught up after a loss.".to_string());
        }
        self.report.logs += 1;
        self.report.has_peers |=
            examined.replay.state.membership.membership().nodes().any(|(id, _)| *id != own);
        if examined.finding.damage.is_empty() {
            return Ok(());
        }
        self.report.findings.push(examined.finding.clone());
        if self.stays {
            let placement = self.catalogue.placements.get(&key);
            if !placement.is_some_and(|placement| is_sole(placement, &examined.replay.state, own)) {
                return Ok(());
            }
            self.sole.insert(key.clone());
        }
        examined.rewrite(leader)?;
        // The journal keeps the old files, so the log needs no second copy of them.
        self.stage(overlay, Some(&directory(&Config::new(repair.directory), &key).join("repair")))
    }

    fn stage(&mut self, overlay: &Overlay, left_out: Option<&Path>) -> io::Result<()> {
        overlay.check_reads()?;
        let Some(journal) = &mut self.journal else { return Ok(()) };
        for (path, content) in overlay.changes() {
            if left_out.is_none_or(|left_out| !path.starts_with(left_out)) {
                journal.replace(&path, content.as_deref())?;
            }
        }
        Ok(())
    }

    /// Repairs the catalogue. Returns the node's identity, and the keys of its other logs.
    fn catalogue(&mut self, identity: Option<Identity>) -> io::Result<(Identity, Vec<String>)> {
        self.repair.progress.begin("checking", CATALOGUE, 0, 1);
        let (overlay, examined) = self.examine(CATALOGUE)?;
        let identity = match identity {
            Some(identity) => identity,
            None => identity_from(&examined.replay.state.catalogue, &**self.repair.disk)?,
        };
        let (mut keys, mut has_peers) = (self.started_logs()?, false);
        let (has_ledger, mut repaired) = (self.ledger.is_some(), Catalogue::default());
        self.finish(&overlay, examined, identity.raft, |examined| {
            let catalogue = &mut examined.replay.state.catalogue;
            if !has_ledger {
                let held = catalogue.logs.keys().filter(|key| is_in_share(catalogue, key, identity.raft));
                keys.extend(held.cloned());
            }
            if examined.replay.doubt.is_some() {
                // A lost entry may have added a member.
                has_peers = identity
                    .peers
                    .keys()
                    .any(|raft| *raft != identity.raft && !catalogue.gone.contains(raft));
                has_peers |= catalogue.members.keys().any(|member| *member != identity.member);
                agree_with_files(catalogue, &identity, &keys, has_peers);
            }
            has_peers |= catalogue.members.values().any(|member| member.raft != identity.raft);
            keys.retain(|key| !names::is_deleted(&catalogue.deletions, key));
            repaired = catalogue.clone();
            Ok(())
        })?;
        self.catalogue = repaired;
        self.report.has_peers |= has_peers || identity.founding > 1;
        Ok((identity, keys.into_iter().collect()))
    }

    /// The keys of the logs that this node has ever written to, without the catalogue.
    fn started_logs(&self) -> io::Result<BTreeSet<String>> {
        let Repair { disk, directory, .. } = self.repair;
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

    /// Writes the identity, a ledger without fences, and the notes for the next start.
    fn node_files(&mut self, identity: &Identity, mut keys: Vec<String>) -> io::Result<()> {
        let (overlay, directory) = (self.repair.overlay(), self.repair.directory);
        let disk: Arc<dyn Disk> = overlay.clone();
        Identity::file(disk.clone(), directory).save(&identity.encode())?;
        if self.stays {
            // The peers remember the ledger's generations, and the other logs keep their fences.
            let ledger = Ledger::load(&disk, directory, disk.random(), false)?;
            for key in &self.sole {
                ledger.set_floor(key, None);
                ledger.lift(key, ledger.fences());
            }
            ledger.save()?;
        } else {
            keys.push(CATALOGUE.to_string());
            Ledger::trust(&disk, directory, keys)?;
        }
        if self.report.loses() {
            let losses = self.report.findings.iter().filter(|finding| finding.loses()).map(|finding| {
                let log = names::split(&finding.key).0.to_string();
                match &finding.outdated {
                    Some(outdated) => (log, outdated.values.clone()),
                    None => (GAPS.to_string(), vec![log]),
                }
            });
            Recovered::add(&disk, directory, losses)?;
        }
        if self.repair.leaves_cluster {
            unfinished::start_alone(&disk, directory).save(&[])?;
        }
        self.stage(&overlay, None)
    }
}

/// Makes a new identity for the only member of a cluster.
fn identity_from(catalogue: &Catalogue, disk: &dyn Disk) -> io::Result<Identity> {
    let (Some((member, known)), 1) = (catalogue.members.first_key_value(), catalogue.members.len()) else {
        return Err(io::Error::other(
            "the files `node` and `node.copy` are lost, and the catalogue does not show which node this is. \
             Copy `node` from a backup of this node",
        ));
    };
    let cluster = Some(u128::from(disk.random()) << 64 | u128::from(disk.random()));
    Ok(Identity {
        cluster,
        member: *member,
        raft: known.raft,
        starts: 1,
        founding: 0,
        peers: BTreeMap::new(),
    })
}

/// Whether no other node has entries of this log, or is about to get some.
fn is_sole(placement: &Placement, state: &State, own: u64) -> bool {
    // Lost entries can leave the members of the time before the last move.
    let is_outdated = *state.membership.log_id() < placement.floor;
    let is_alone = is_outdated || state.membership.membership().nodes().all(|(id, _)| *id == own);
    is_alone && placement.before.is_none() && placement.holders.iter().eq([&own])
}

/// Corrects a catalogue that lacks some changes. The node has started exactly the logs in `keys`. It
/// forgets a log only after its deletion, or after a move to its peers.
fn agree_with_files(
    catalogue: &mut Catalogue,
    identity: &Identity,
    keys: &BTreeSet<String>,
    has_peers: bool,
) {
    let (logs, deletions) = (Arc::make_mut(&mut catalogue.logs), Arc::make_mut(&mut catalogue.deletions));
    for key in keys {
        logs.entry(key.clone()).or_insert_with(|| BTreeSet::from([identity.raft]));
    }
    for key in logs.keys() {
        let (name, before) = names::split(key);
        let may_exist = keys.contains(key) || has_peers && catalogue.placements.contains_key(key);
        let count = before.saturating_add((!may_exist).into());
        if count > deletions.get(name).copied().unwrap_or(0) {
            deletions.insert(name.to_string(), count);
        }
    }
    logs.retain(|key, _| !names::is_deleted(deletions, key));
    Arc::make_mut(&mut catalogue.placements).retain(|key, _| logs.contains_key(key));
    if !has_peers {
        catalogue.perform(Operation::Spread(Box::new(Spread::Gather { raft: identity.raft })));
    }
    // The node announces its address when it starts.
    let own = Member { raft: identity.raft, address: String::new(), level: LEVEL };
    catalogue.members.entry(identity.member).or_insert(own).raft = identity.raft;
    catalogue.size = 1;
}
