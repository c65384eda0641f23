//! A run as text: its cluster, its steps, and a seed for the timing.
//!
//! Invariant: a step names its targets, and does nothing where they are missing. So any part of a story is a
//! story too, and it still means the same after a change of the code.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::archive::bucket::Condition;
use super::archive::harm::Harm;
use super::clients::admin::Cleanup;
use super::clients::member::Kind;
use super::disks::{Crash, Damage};
use super::steps::floods::Excess;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Story {
    /// Gives the delays, and what the clients and the operator choose.
    pub seed: u64,
    pub setup: Setup,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Setup {
    pub nodes: usize,
    /// Whether the nodes begin with the format level of an earlier release.
    #[serde(skip_serializing_if = "is_default")]
    pub is_old: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub has_slow_moves: bool,
    /// Whether the operator gives up after a minute. That shortens a story that must end so.
    #[serde(skip_serializing_if = "is_default")]
    pub is_impatient: bool,
    /// The names of the transactional producers.
    #[serde(skip_serializing_if = "is_default")]
    pub transactors: String,
    #[serde(skip_serializing_if = "is_default")]
    pub archive: Option<Archived>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Archived {
    pub interval_millis: u64,
    pub keep_millis: u64,
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Nodes go by the numbers of their machines, and partitions by the names of their logs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// Lets the idle producers work in the background.
    Produce,
    /// Lets one in this many idle consumers work in the background.
    Consume(usize),
    /// Lets the producers work this many times, and waits for them.
    Rounds(usize),
    /// Gives the logs some records, and lets a pass end.
    Write,
    /// Writes these keys, five in each batch. Without a length, they get tombstones.
    Send {
        log: String,
        keys: (usize, usize),
        length: Option<usize>,
    },
    /// Waits this many milliseconds.
    Wait(u64),
    /// Waits a moment for a pass of compaction to begin.
    AwaitPass,
    /// Waits a moment for a node to finish a pass.
    AwaitEndOfPass,

    /// The admin client waits only this many milliseconds for its next answer.
    Impatience(u64),
    Ask(Request),
    /// Puts a topic into the settings of the nodes that start from now on.
    Declare {
        topic: String,
        partitions: u32,
        cleanup: Cleanup,
    },

    /// What happens to the member of a consumer group with this name.
    Member(char, MemberStep),
    /// A careless program takes this without end, beside a steady one.
    Flood(Excess),

    SetFactor(u32),
    Add(usize),
    Remove(usize),
    CancelRemoval(usize),
    Stop(usize),
    Start(usize),
    Upgrade(usize),

    BackUp(Vec<usize>),
    /// Cuts the node's power within a backup.
    InterruptBackup(usize),
    /// Restores the backups beside the cluster.
    Trial,
    /// Loses all machines, and restores the backups.
    Restore,
    /// Restores a moment of the archive beside the cluster.
    Rewind,
    RewindToNewest,
    /// Runs only the command, for many moments.
    RewindToEach,
    /// Verifies the archive beside the uploads and the prunings, from a machine with a slow link.
    Verify,
    /// Waits until the archive has caught up, even over a slow link.
    AwaitArchive,
    /// Stops all nodes in this order, while the producers work. Then starts them again.
    StopAll(Vec<usize>),
    /// Starts the node again, with a lower `--archive-days`.
    KeepLess(usize),

    Bucket(Condition),
    Harm(Harm),
    /// Sets the wall clock of a machine this far ahead.
    Clock {
        machine: usize,
        hours: i64,
    },
    Fault(Fault),
    /// Runs this node on an old copy of its directory, between two steps `Heal`.
    OldCopy(usize),
    EndFaults,
    /// Ends the faults, leaves stopped nodes stopped, and judges the cluster.
    Rest,
    /// Ends the faults, follows the advice, and judges everything. Each story ends with this.
    Heal,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum MemberStep {
    Start(Kind),
    Leave,
    Kill,
    /// Stops it for this many milliseconds. Then it commits as if nothing had happened.
    Freeze(u64),
}

/// A request of the admin client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Request {
    Create {
        topic: String,
        partitions: i32,
        factor: i16,
        cleanup: Cleanup,
    },
    /// Has the nodes of each partition.
    CreateOn {
        topic: String,
        replicas: Vec<Vec<i32>>,
        cleanup: Cleanup,
    },
    Grow {
        topic: String,
        partitions: i32,
    },
    Delete {
        topic: String,
    },
    Configure {
        topic: String,
        cleanup: Cleanup,
    },
    Trim {
        log: String,
        percent: i64,
    },
    Move {
        log: String,
        to: Vec<i32>,
    },
    CancelMove {
        log: String,
    },
    /// Grants a new rule, or revokes the last one.
    Rule,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Fault {
    Kill(usize),
    PowerCut(usize),
    TornWrite(usize),
    /// All nodes lose their power, and start again.
    Blackout,
    Pause(usize),
    /// Cuts these nodes off from the others.
    Split(Vec<usize>),
    OneWay {
        from: usize,
        to: usize,
    },
    /// Loses this many of 1,000 messages.
    Lossy(u64),
    SlowDisk(usize),
    FailedSync(usize),
    FullDisk(usize),
    LostMachine(usize),
    /// Crashes these nodes, damages their copies, and starts them again.
    Damage {
        nodes: Vec<usize>,
        log: String,
        what: Damage,
        after: Crash,
    },
}

impl Story {
    pub fn parse(text: &str) -> Result<Story, String> {
        ron::from_str(text).map_err(|error| error.to_string())
    }
}

fn one_line(value: &impl Serialize) -> Result<String, fmt::Error> {
    let on_one_line = ron::ser::PrettyConfig::new().depth_limit(0);
    ron::ser::to_string_pretty(value, on_one_line).map_err(|_| fmt::Error)
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        out.write_str(&one_line(self)?)
    }
}

impl fmt::Display for Story {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        writeln!(out, "(\n    seed: {},\n    setup: {},\n    steps: [", self.seed, one_line(&self.setup)?)?;
        for step in &self.steps {
            writeln!(out, "        {step},")?;
        }
        writeln!(out, "    ],\n)")
    }
}
