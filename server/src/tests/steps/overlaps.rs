//! Which steps must meet something that goes on, such as a backup within a move.
//!
//! Invariant: an overlap counts only if its step has done something.

use crate::tests::story::{Fault, Request, Step};
use crate::tests::world::{State, World};

/// A kind of step, without its targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Create,
    Write,
    Grow,
    Delete,
    Trim,
    Configure,
    Rule,
    Declare,
    Flood,
    Move,
    Cancel,
    SetFactor,
    Add,
    Remove,
    Stop,
    Start,
    Upgrade,
    BackUpOne,
    BackUp,
    Trial,
    Restore,
    Rewind,
    Verify,
    StopAll,
    KeepLess,
    FailBucket,
    Harm,
    Clock,
    Kill,
    PowerCut,
    TornWrite,
    Blackout,
    Pause,
    Split,
    OneWay,
    Lossy,
    SlowDisk,
    FailedSync,
    FullDisk,
    LostMachine,
    Damage,
    OldCopy,
    EndFaults,
    Rest,
    Heal,
    /// The operator runs these two commands within other steps.
    RepairCommand,
    RestoreCommand,
}

/// Something that goes on for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Within {
    Move,
    Pass,
    /// The logs may have no checkpoint yet with the last change of a config.
    Change,
    Outage,
    /// An admin client has stopped waiting for its answer.
    Request,
    Upgrade,
    /// Only some of the nodes have a backup.
    Backups,
}

pub type Overlap = (Action, Within);

/// What can go on, and the actions that the plan aims at it. One that stands twice is more likely.
pub const AIMED: [(Within, &[Action]); 7] = {
    use Action::*;
    [
        (Within::Move, &[BackUp, BackUp, BackUp, Stop, Rest, Cancel, Configure, Delete, LostMachine]),
        (Within::Pass, &[Damage, Damage, Damage, BackUp, Configure, Trim]),
        (Within::Change, &[Damage, Damage, Blackout]),
        (Within::Outage, &[Move, Move, Move, Configure]),
        (Within::Request, &[Kill, Blackout, BackUp]),
        (Within::Upgrade, &[Configure, Move, BackUp]),
        (Within::Backups, &[Configure, Configure, Configure, Move, Delete]),
    ]
};

/// All overlaps that a long search must have.
pub fn required() -> Vec<Overlap> {
    let mut all = vec![(Action::RepairCommand, Within::Pass), (Action::RestoreCommand, Within::Move)];
    for (within, actions) in AIMED {
        all.extend(actions.iter().map(|action| (*action, within)));
    }
    all.dedup();
    all
}

impl Action {
    /// `None` for the steps between two actions.
    pub fn of(step: &Step) -> Option<Action> {
        Some(match step {
            Step::Member(..) | Step::Produce | Step::Consume(_) | Step::Wait(_) | Step::Impatience(_) => {
                return None;
            }
            Step::AwaitPass | Step::AwaitEndOfPass | Step::AwaitArchive => return None,
            Step::InterruptBackup(_) => return None,
            Step::Rounds(_) | Step::Write | Step::Send { .. } => Action::Write,
            Step::Ask(request) => Action::of_request(request),
            Step::Declare { .. } => Action::Declare,
            Step::Flood(_) => Action::Flood,
            Step::SetFactor(_) => Action::SetFactor,
            Step::Add(_) => Action::Add,
            Step::Remove(_) | Step::CancelRemoval(_) => Action::Remove,
            Step::Stop(_) => Action::Stop,
            Step::Start(_) => Action::Start,
            Step::Upgrade(_) => Action::Upgrade,
            Step::BackUp(_) => Action::BackUp,
            Step::Trial => Action::Trial,
            Step::Restore => Action::Restore,
            Step::Rewind | Step::RewindToNewest | Step::RewindToEach => Action::Rewind,
            Step::Verify => Action::Verify,
            Step::StopAll(_) => Action::StopAll,
            Step::KeepLess(_) => Action::KeepLess,
            Step::Harm(_) => Action::Harm,
            Step::Clock { .. } => Action::Clock,
            Step::Bucket(_) => Action::FailBucket,
            Step::Fault(fault) => Action::of_fault(fault),
            Step::OldCopy(_) => Action::OldCopy,
            Step::EndFaults => Action::EndFaults,
            Step::Rest => Action::Rest,
            Step::Heal => Action::Heal,
        })
    }

    fn of_request(request: &Request) -> Action {
        match request {
            Request::Create { .. } | Request::CreateOn { .. } => Action::Create,
            Request::Grow { .. } => Action::Grow,
            Request::Delete { .. } => Action::Delete,
            Request::Configure { .. } => Action::Configure,
            Request::Trim { .. } => Action::Trim,
            Request::Move { .. } => Action::Move,
            Request::CancelMove { .. } => Action::Cancel,
            Request::Rule => Action::Rule,
        }
    }

    fn of_fault(fault: &Fault) -> Action {
        match fault {
            Fault::Kill(_) => Action::Kill,
            Fault::PowerCut(_) => Action::PowerCut,
            Fault::TornWrite(_) => Action::TornWrite,
            Fault::Blackout => Action::Blackout,
            Fault::Pause(_) => Action::Pause,
            Fault::Split(_) => Action::Split,
            Fault::OneWay { .. } => Action::OneWay,
            Fault::Lossy(_) => Action::Lossy,
            Fault::SlowDisk(_) => Action::SlowDisk,
            Fault::FailedSync(_) => Action::FailedSync,
            Fault::FullDisk(_) => Action::FullDisk,
            Fault::LostMachine(_) => Action::LostMachine,
            Fault::Damage { .. } => Action::Damage,
        }
    }
}

pub fn is_compacting(world: &World) -> bool {
    let logs = world.nodes().into_iter().flat_map(|node| node.status().logs);
    logs.filter_map(|log| log.compaction).any(|compaction| compaction.percent.is_some())
}

pub fn going_on(world: &World) -> Vec<Within> {
    let nodes = world.nodes();
    let all = [
        (Within::Move, nodes.iter().flat_map(|node| node.placements()).any(|log| log.is_moving)),
        (Within::Pass, is_compacting(world)),
        (Within::Outage, !world.those(&[State::Stopped, State::Lost]).is_empty()),
        (Within::Change, world.is_reconfigured),
        (Within::Request, world.is_request_open),
        (Within::Upgrade, world.running().iter().any(|machine| world.machines[*machine].level.is_some())),
        (Within::Backups, (1..world.running().len()).contains(&world.backups.len())),
    ];
    all.into_iter().filter_map(|(name, is_so)| is_so.then_some(name)).collect()
}
