//! Cuts the power at each step of any piece of work. `explore` does that for the operations of one log,
//! with a model. Here the test brings its own judge.
//!
//! Invariant: each single change is lost once while all others survive, because that is the state which
//! shows a missing sync between two steps.

use std::collections::{BTreeMap, BTreeSet};

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::{Moment, SimInternals};

use crate::common::{after, killed};

/// What a power cut has left.
pub struct Cut {
    pub disk: SimDisk,
    /// Whether the work had returned.
    pub is_done: bool,
    /// For the message of a failure.
    pub story: String,
}

fn moments(disk: &SimDisk, work: impl FnOnce()) -> Vec<Moment> {
    disk.record_moments(true);
    work();
    let moments = disk.take_moments();
    disk.record_moments(false);
    moments
}

/// Runs `work`, and returns each distinct state that a power cut during or after it can leave.
pub fn power_cuts(disk: &SimDisk, work: impl FnOnce()) -> Vec<Cut> {
    let during = moments(disk, work).into_iter().map(|moment| (moment.disk, false));
    let mut seen = BTreeSet::new();
    let mut cuts = Vec::new();
    for (step, (running, is_done)) in during.chain([(disk.fork(), true)]).enumerate() {
        let each_alone = (0..running.pending()).map(Loss::DropOne);
        for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(step as u64)].into_iter().chain(each_alone) {
            let disk = after(&running, loss);
            if seen.insert((disk.digest(), is_done)) {
                cuts.push(Cut { disk, is_done, story: format!("step {step}, {loss:?}") });
            }
        }
    }
    assert!(cuts.len() > 2, "the work has changed nothing");
    cuts
}

/// Runs `work`, and returns each state with unsynced changes that a kill during it can leave.
pub fn kills(disk: &SimDisk, work: impl FnOnce()) -> Vec<SimDisk> {
    let all = moments(disk, work).into_iter();
    let unsettled = all.filter(|moment| !moment.mid_write && moment.disk.pending() > 0);
    unsettled.map(|moment| killed(&moment.disk)).collect()
}

/// The files in and below `directory`, without those that need no sync: the lock, the reserve for
/// the next MANIFEST, the watermark, and the place where the verification of backups goes on.
pub fn tree(disk: &SimDisk, directory: &str) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut names = disk.file_names(directory);
    names.retain(|name| !["LOCK", "MANIFEST.next", "WATERMARK", "verified.txt"].contains(&name.as_str()));
    for path in names.iter().map(|name| format!("{directory}/{name}")) {
        match disk.read_file(&path) {
            Some(bytes) => _ = files.insert(path, bytes),
            None => files.extend(tree(disk, &path)),
        }
    }
    files
}

/// Checks that a power cut changes no file of [`tree`], and brings back no deleted one.
#[track_caller]
pub fn assert_settled(disk: &SimDisk, directory: &str) {
    let (now, then) = (tree(disk, directory), tree(&after(disk, Loss::LoseAll), directory));
    let changed: BTreeSet<&String> =
        now.keys().chain(then.keys()).filter(|path| now.get(*path) != then.get(*path)).collect();
    assert!(changed.is_empty(), "a power cut changes {changed:?}");
}

/// Fills the disk, and runs `work`. Checks that no power cut brings back the space of a file while it keeps
/// a later use of that space. A real filesystem would have to undo that use too.
#[track_caller]
pub fn assert_freed_space_stays_free(disk: &SimDisk, work: impl FnOnce()) {
    let capacity = disk.used_bytes();
    disk.set_capacity(Some(capacity));
    for cut in power_cuts(disk, work) {
        let used = cut.disk.used_bytes();
        assert!(used <= capacity, "{}: the files need {used} bytes of {capacity}", cut.story);
    }
}
