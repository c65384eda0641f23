//! Adopts and ends the daemons that the commands leave behind.
//!
//! A daemon leaves its process group, but the kernel makes it our child when its parent ends. Invariant: only
//! such children are killed or waited for here, never one that we have started, or that we had at our start.

use std::collections::BTreeSet;
use std::process::{Child, Command};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use rustix::io::retry_on_intr;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, getpgrp, getpid, kill_process, set_child_subreaper,
    waitid, waitpid,
};

/// The children that are no orphans.
fn others() -> MutexGuard<'static, BTreeSet<i32>> {
    static OTHERS: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());
    OTHERS.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Process {
    id: Pid,
    group: i32,
    is_dead: bool,
}

/// Call this before the first process starts.
pub(in crate::crash_test) fn adopt() -> Result<(), String> {
    // A shell can have started a child before it ran this command, as for `> >(tee log)`.
    let mut others = others();
    let inherited = orphans(&others);
    others.extend(inherited.iter().map(|child| child.id.as_raw_pid()));
    set_child_subreaper(Some(getpid()))
        .map_err(|error| format!("cannot watch for daemons: {error}. Allow prctl in this sandbox"))
}

pub(super) fn spawn(command: &mut Command) -> io::Result<Child> {
    let mut others = others();
    let child = command.spawn()?;
    others.insert(Pid::from_child(&child).as_raw_pid());
    Ok(child)
}

/// Call this after waiting for a child of [`spawn`].
pub(super) fn forget(child: Pid) {
    others().remove(&child.as_raw_pid());
}

/// Removes the dead orphans, as `init` would. A script can be waiting until the id of its daemon is gone.
pub(super) fn reap() {
    if let Ok(Some(())) = look_for_dead_child() {
        let others = others();
        orphans(&others).iter().filter(|orphan| orphan.is_dead).for_each(|orphan| wait_for(orphan.id));
    }
}

/// Call this only while no command runs. Returns the process groups of the orphans that were alive.
pub(super) fn kill_all() -> BTreeSet<i32> {
    let mut others = others();
    let mut groups = BTreeSet::new();
    // The children of each orphan become orphans in turn.
    while let found = orphans(&others)
        && !found.is_empty()
    {
        for Process { id, group, is_dead } in found {
            groups.extend((!is_dead).then_some(group));
            if kill_process(id, Signal::KILL).is_ok() {
                wait_for(id);
            } else {
                // It belongs to another user.
                others.insert(id.as_raw_pid());
            }
        }
    }
    groups
}

fn wait_for(id: Pid) {
    // It fails only if the child is gone.
    let _ = retry_on_intr(|| waitpid(Some(id), WaitOptions::empty()));
}

/// Fails if there is no child at all.
fn look_for_dead_child() -> rustix::io::Result<Option<()>> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Ok(waitid(WaitId::All, options)?.map(drop))
}

fn orphans(others: &BTreeSet<i32>) -> Vec<Process> {
    // This is the usual case, and much cheaper than reading /proc.
    if look_for_dead_child().is_err() {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let children = ids.filter(|id| !others.contains(id)).filter_map(child);
    // Each command gets a group of its own, so our group has none of their descendants.
    children.filter(|child| child.group != getpgrp().as_raw_pid()).collect()
}

fn child(id: i32) -> Option<Process> {
    let status = fs::read(format!("/proc/{id}/stat")).ok()?;
    // The name before the last parenthesis can have any bytes.
    let after_name = str::from_utf8(status.rsplit(|byte| *byte == b')').next()?).ok()?;
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let [state, parent, group, ..] = fields.as_slice() else { return None };
    // A process whose first thread has ended looks dead too.
    let is_dead = *state == "Z" && fields.get(17) == Some(&"1");
    let process = Process { id: Pid::from_raw(id)?, group: group.parse().ok()?, is_dead };
    (parent.parse() == Ok(getpid().as_raw_pid())).then_some(process)
}
