//! Makes a random story. It first draws the actions, and then gives each one its targets when it is due.
//! Steps meet only if they hit the same partition, and if what they begin lasts.
//!
//! Invariants: this only looks at the world, and has its own random numbers. So the story replays without it.
//! An aim only changes the odds, and every target stays possible.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use stonelog_cluster::sim::Stream;

use crate::tests::archive::bucket::Condition;
use crate::tests::archive::harm::Harm;
use crate::tests::clients::admin::Cleanup;
use crate::tests::clients::member::Kind;
use crate::tests::clients::transactor::NAMES;
use crate::tests::dice::{self, below, between, chance, pick, shuffled};
use crate::tests::disks::{self, Crash, Damage, JournalDamage};
use crate::tests::steps::floods::Excess;
use crate::tests::steps::overlaps::{AIMED, Action, going_on};
use crate::tests::story::{Archived, Fault, MemberStep, Request, Setup, Step};
use crate::tests::world::{MACHINES, State, World};

/// Each theme, and how many of 12 stories take it. A story takes only a few, so that rare steps meet often.
const THEMES: [(usize, &[Action]); 13] = {
    use Action::*;
    [
        (3, &[Create, Create, Grow, Delete, Trim, Rule]),
        (2, &[Declare, Declare, Delete, Blackout]),
        (5, &[Configure]),
        (5, &[Move, Move, Move, Move, Cancel, SetFactor]),
        (2, &[Add, Add, Remove]),
        (3, &[Stop, Stop, Stop, Kill, Start, Rest]),
        (4, &[BackUpOne, BackUpOne, BackUpOne, BackUp, Trial, Restore, Rule]),
        (2, &[PowerCut, TornWrite, Blackout, FailedSync, FullDisk, Start]),
        (2, &[Pause, Split, Split, OneWay, Lossy, SlowDisk, EndFaults]),
        (2, &[LostMachine, LostMachine, Heal]),
        (3, &[Damage, Damage, Heal]),
        (1, &[Upgrade]),
        (2, &[Flood]),
    ]
};

fn draw_actions(nodes: usize) -> Vec<Action> {
    use Action::*;
    let needs_peers = [Move, Stop, Pause, LostMachine];
    let mut themes = Vec::new();
    while themes.len() < 2 {
        themes = THEMES.to_vec();
        themes.retain(|(share, theme)| below(12) < *share && (nodes > 1 || !needs_peers.contains(&theme[0])));
    }
    let mut actions = Vec::new();
    if nodes == 1 || chance(2) {
        actions.push(Write);
    }
    // An early outage meets all other steps.
    if nodes > 1 && chance(2) {
        actions.push(Stop);
    }
    actions.extend((0..1 + below(8)).filter_map(|_| pick(pick(&themes)?.1)));
    // Healing would hide what `status` and the backups make of the last state.
    if actions.contains(&Stop) {
        actions.push(Rest);
    }
    if chance(3) || actions.contains(&BackUpOne) || actions.contains(&BackUp) {
        actions.insert(actions.len() - below(2), BackUp);
        actions.extend(pick(&[Trial, Restore]));
    }
    actions
}

/// A story with an archive takes one of these.
const ARCHIVE_THEMES: [&[Action]; 6] = {
    use Action::*;
    [
        &[FailBucket],
        &[FailBucket],
        &[Harm, Harm, FailBucket],
        &[Clock],
        &[StopAll, KeepLess, Verify],
        &[FailBucket, Verify, Harm, StopAll],
    ]
};

fn add_archive(actions: &mut Vec<Action>) -> Archived {
    use Action::*;
    let theme = pick(&ARCHIVE_THEMES).unwrap();
    for _ in 0..1 + below(5) {
        let choice: &[Action] =
            if chance(2) { theme } else { &[Write, Write, Trim, Delete, Create, EndFaults] };
        actions.insert(below(actions.len() + 1), pick(choice).unwrap());
    }
    actions.extend([Rewind, Heal, Rewind]);
    // After harm, the judge waits for many intervals.
    let intervals: &[u64] = if actions.contains(&Harm) { &[300] } else { &[300, 1000, 1000, 3000] };
    Archived {
        interval_millis: pick(intervals).unwrap(),
        keep_millis: pick(&[20_000, 20_000, 3_600_000]).unwrap(),
    }
}

fn any_cleanup() -> Cleanup {
    Cleanup { compacts: !chance(3), by_age: chance(5), by_size: chance(8) }
}

fn any_harm() -> Option<Harm> {
    let folders =
        ["bundles", "bundles", "journal", "journal", "kept", "checkpoints", "inventories", "clusters"];
    let folder = pick(&folders)?.to_string();
    let percent = pick(&[0, 100, below(100), below(100)])?;
    Some(match below(7) {
        0 => Harm::EmptyBucket,
        1 | 2 => Harm::Rot { folder, percent },
        _ => Harm::Lose { folder, percent },
    })
}

fn any_member_step() -> Option<Step> {
    let kind =
        Kind { is_classic: chance(3), is_static: chance(3), has_pattern: chance(3), is_slow: chance(3) };
    let others = [MemberStep::Leave, MemberStep::Kill, MemberStep::Freeze(between(1000, 12_000))];
    let step = if chance(2) { MemberStep::Start(kind) } else { pick(&others)? };
    Some(Step::Member(pick(&['m', 'n', 'o'])?, step))
}

pub struct Planner {
    numbers: Arc<Stream>,
    /// Only in the stories that have the members of a consumer group.
    member_numbers: Option<Arc<Stream>>,
    actions: VecDeque<Action>,
    /// The steps of the action that is under way.
    ready: VecDeque<Step>,
    last: Option<Action>,
    is_pause_due: bool,
    /// How many more actions may be added for the sake of an overlap.
    extras: usize,
    /// A consumer works in one of this many pauses.
    laziness: usize,
    /// What was last asked of each topic.
    cleanups: BTreeMap<String, Cleanup>,
}

impl Planner {
    /// The odd seeds have an archive, and each third seed has the members of a consumer group. Each tenth
    /// has a wrong clock without an archive, and each fifth an old copy of a node.
    pub fn new(seed: u64) -> (Setup, Planner) {
        let numbers = Arc::new(Stream::new(seed, "plan"));
        dice::with(numbers.clone(), || {
            let nodes = pick(&[1, 1, 1, 3, 3, 4, 5, 5, 5]).unwrap();
            let mut actions = draw_actions(nodes);
            let archive = (seed % 2 == 1).then(|| add_archive(&mut actions));
            if seed % 10 == 4 {
                actions.insert(below(actions.len() + 1), Action::Clock);
            }
            if seed % 5 == 2 && nodes > 1 {
                // Only a restore judges a backup, so this comes before them.
                let first_backup = actions.iter().take_while(|action| **action != Action::BackUp).count();
                actions.insert(below(first_backup + 1), Action::OldCopy);
            }
            let setup = Setup {
                nodes,
                is_old: actions.contains(&Action::Upgrade),
                has_slow_moves: chance(2),
                is_impatient: false,
                transactors: NAMES.into_iter().filter(|_| chance(2)).collect(),
                archive,
            };
            let planner = Planner {
                numbers,
                member_numbers: seed.is_multiple_of(3).then(|| Arc::new(Stream::new(seed, "members"))),
                actions: [Action::Create, Action::Rule].into_iter().chain(actions).collect(),
                ready: VecDeque::new(),
                last: None,
                is_pause_due: false,
                extras: below(6),
                laziness: if chance(2) { 2 } else { 6 },
                cleanups: BTreeMap::new(),
            };
            (setup, planner)
        })
    }

    pub fn next(&mut self, world: &World) -> Option<Step> {
        dice::with(self.numbers.clone(), || {
            while self.ready.is_empty() {
                self.ready = self.next_steps(world)?.into();
            }
            self.ready.pop_front()
        })
    }

    /// Actions and pauses take turns. Returns `None` at the end.
    fn next_steps(&mut self, world: &World) -> Option<Vec<Step>> {
        if std::mem::take(&mut self.is_pause_due) {
            let is_judged_end = self.actions.is_empty() && world.is_judged;
            return Some(if is_judged_end { Vec::new() } else { self.pause(world) });
        }
        // Only a restore judges a backup, so nothing comes between them.
        if self.extras > 0 && self.last.is_some_and(|last| last != Action::BackUp) && !chance(3) {
            for action in overlapping(world).into_iter().rev() {
                self.actions.push_front(action);
            }
            self.extras -= usize::from(!going_on(world).is_empty());
        }
        let action = self.actions.pop_front()?;
        self.last = Some(action);
        let steps = self.steps_of(action, world).unwrap_or_default();
        self.is_pause_due = !steps.is_empty();
        Some(steps)
    }

    /// Lets the clients work for a moment.
    fn pause(&self, world: &World) -> Vec<Step> {
        let mut steps = vec![Step::Produce, Step::Consume(self.laziness)];
        if let Some(numbers) = &self.member_numbers {
            steps.extend(
                dice::with(numbers.clone(), || [any_member_step(), any_member_step()]).into_iter().flatten(),
            );
        }
        if world.is_request_open {
            return steps;
        }
        if chance(4) {
            steps.push(Step::AwaitPass);
        } else {
            let first = if chance(3) { between(0, 50) } else { between(200, 2500) };
            steps.extend([Step::Wait(first), Step::Produce, Step::Wait(between(0, 60))]);
        }
        steps
    }

    /// `None` if the action has no target now.
    fn steps_of(&mut self, action: Action, world: &World) -> Option<Vec<Step>> {
        let running = world.running();
        let step = match action {
            Action::Write => Step::Write,
            Action::Declare => {
                let topic = pick(&["a", "b"])?.to_string();
                let declare = Step::Declare { topic, partitions: pick(&[1, 2])?, cleanup: any_cleanup() };
                let machine = pick(&running)?;
                return Some(vec![declare, Step::Stop(machine), Step::Start(machine)]);
            }
            Action::Flood => Step::Flood(pick(&Excess::ALL)?),
            Action::SetFactor => Step::SetFactor(pick(&[3, 4])?),
            Action::Add => Step::Add(pick(&world.those(&[State::Unused]))?),
            Action::Remove => match pick(&world.survivors())? {
                machine if world.machines[machine].is_leaving && chance(2) => Step::CancelRemoval(machine),
                machine => Step::Remove(machine),
            },
            Action::Stop => Step::Stop(outage(world, running)?),
            Action::Start => Step::Start(pick(&world.those(&[State::Stopped]))?),
            Action::Upgrade => return Some(self.upgrades(world)),
            Action::BackUpOne => return backups(world, 1),
            Action::BackUp => return backups(world, MACHINES),
            Action::Trial => Step::Trial,
            Action::Restore => Step::Restore,
            Action::Rewind => Step::Rewind,
            Action::Verify => Step::Verify,
            Action::StopAll => Step::StopAll(shuffled(running)),
            Action::KeepLess => Step::KeepLess(pick(&running)?),
            Action::Harm => Step::Harm(any_harm()?),
            Action::Clock => return wrong_clocks(running),
            Action::FailBucket => Step::Bucket(pick(&[
                Condition::Down,
                Condition::Down,
                Condition::Slow,
                Condition::Unreliable,
                Condition::Narrow(2000),
            ])?),
            Action::OldCopy => Step::OldCopy(machine(world, running)?),
            Action::EndFaults => Step::EndFaults,
            Action::Rest => Step::Rest,
            Action::Heal => Step::Heal,
            _ => return self.request_or_fault(action, world),
        };
        Some(vec![step])
    }

    fn upgrades(&self, world: &World) -> Vec<Step> {
        let mut machines = shuffled(world.running());
        machines.truncate(1 + below(MACHINES));
        machines.retain(|machine| world.machines[*machine].level.is_some());
        let mut steps = Vec::new();
        for machine in machines {
            steps.push(Step::Upgrade(machine));
            steps.extend(self.pause(world));
        }
        steps
    }

    fn request_or_fault(&mut self, action: Action, world: &World) -> Option<Vec<Step>> {
        let logs = partitions(world);
        let request = match action {
            Action::Rule => Request::Rule,
            Action::Create => self.creation(world, &logs)?,
            Action::Grow
            | Action::Delete
            | Action::Trim
            | Action::Configure
            | Action::Move
            | Action::Cancel => {
                let log = if chance(3) { pick(&logs) } else { logs.first().cloned() };
                self.change(action, world, log?)?
            }
            _ => return Some(vec![Step::Fault(fault(action, world)?)]),
        };
        if !logs.is_empty() && chance(8) {
            return Some(vec![Step::Impatience(between(1, 40)), Step::Ask(request)]);
        }
        Some(vec![Step::Ask(request)])
    }

    fn creation(&mut self, world: &World, logs: &[String]) -> Option<Request> {
        let topic = ["a", "b"].into_iter().find(|name| !logs.contains(&format!("{name}-0")))?.to_string();
        let partitions = pick(&[1, 1, 2, 2, 3, 6])?;
        let cleanup = any_cleanup();
        self.cleanups.insert(topic.clone(), cleanup);
        // Many partitions on all nodes would only cost time.
        if below(partitions as usize + 3) < 3 {
            return Some(Request::Create { topic, partitions, factor: pick(&[-1, 1, 1, 1])?, cleanup });
        }
        let copies = pick(&[1, 1, 2, 3])?;
        let nodes = |_| shuffled(world.in_use()).into_iter().take(copies).map(|node| node as i32).collect();
        Some(Request::CreateOn { topic, replicas: (0..partitions).map(nodes).collect(), cleanup })
    }

    fn change(&mut self, action: Action, world: &World, log: String) -> Option<Request> {
        let (topic, index) = log.split_once('-')?;
        let topic = topic.to_string();
        Some(match action {
            Action::Grow => Request::Grow { topic, partitions: index.parse::<i32>().ok()? + 2 },
            Action::Delete => Request::Delete { topic },
            Action::Trim => Request::Trim { log, percent: below(101) as i64 },
            Action::Cancel => Request::CancelMove { log },
            Action::Configure => {
                let other = any_cleanup();
                let cleanup = self.cleanups.entry(topic.clone()).or_default();
                match below(6) {
                    0 => *cleanup = other,
                    1 => cleanup.by_size ^= true,
                    2 | 3 => cleanup.by_age ^= true,
                    _ => cleanup.compacts ^= true,
                }
                Request::Configure { topic, cleanup: *cleanup }
            }
            _ => Request::Move { to: new_replicas(world, &log), log },
        })
    }
}

/// The clocks of one machine or of all jump. Mostly they are soon corrected.
fn wrong_clocks(running: Vec<usize>) -> Option<Vec<Step>> {
    let machines = if chance(2) { vec![pick(&running)?] } else { running };
    let set = |hours| machines.iter().map(move |machine| Step::Clock { machine: *machine, hours });
    let mut steps: Vec<Step> = set(pick(&[-2, -1, 1, 2])?).collect();
    if !chance(3) {
        steps.extend([Step::Produce, Step::Wait(between(1000, 8000))]);
        steps.extend(set(0));
    }
    Some(steps)
}

/// Some actions that should meet what goes on now.
fn overlapping(world: &World) -> Vec<Action> {
    let going_on = going_on(world);
    let mut open = Vec::new();
    for (within, actions) in AIMED.iter().filter(|(within, _)| going_on.contains(within)) {
        open.extend(actions.iter().filter(|action| !world.history.has_overlap((**action, *within))));
    }
    match pick(&open) {
        Some(Action::BackUp) => vec![Action::BackUp, Action::Trial],
        // A later config could excuse what the repair loses.
        Some(Action::Damage) if chance(2) => vec![Action::Damage, Action::Heal],
        action => Vec::from_iter(action),
    }
}

/// The names of the partitions that any running node knows.
fn partitions(world: &World) -> Vec<String> {
    let mut names = BTreeSet::new();
    for node in world.nodes() {
        names.extend(node.status().logs.into_iter().map(|log| log.name));
        names.extend(node.placements().into_iter().map(|placement| placement.log));
    }
    names.into_iter().filter(|name| disks::is_partition(name)).collect()
}

/// The machines with a copy of a placed log.
fn holders(world: &World, is_wanted: impl Fn(&str) -> bool) -> Option<Vec<usize>> {
    let placement = world.nodes().iter().flat_map(|node| node.placements()).find(|it| is_wanted(&it.log))?;
    Some(placement.nodes.iter().chain(&placement.removing).map(|node| *node as usize).collect())
}

/// Mostly a machine with a copy of the first partition.
fn machine(world: &World, among: Vec<usize>) -> Option<usize> {
    let preferred = holders(world, |_| true).filter(|_| !chance(4)).unwrap_or_default();
    shuffled(among).into_iter().max_by_key(|machine| preferred.contains(machine))
}

/// A machine that fails. Mostly there is none if that would end the majority: later steps would only time out.
fn outage(world: &World, among: Vec<usize>) -> Option<usize> {
    let all = world.in_use().len();
    let ends_majority = all > 2 && world.running().len().saturating_sub(1) * 2 <= all;
    if ends_majority && !chance(3) { None } else { machine(world, among) }
}

/// Often they keep a node that is down, so that the move lasts, and drop the others.
fn new_replicas(world: &World, log: &str) -> Vec<i32> {
    let old = holders(world, |other| other == log).unwrap_or(world.in_use());
    let keeps_down = !chance(3);
    let prefers_new = chance(2);
    let mut nodes = shuffled(world.in_use());
    nodes.sort_by_key(|node| match (old.contains(node), world.machines[*node].state) {
        (true, State::Stopped | State::Lost) if keeps_down => 0,
        (false, State::Running) if prefers_new => 1,
        _ => 2,
    });
    nodes.truncate(pick(&[1, 2, 3, 3, 3, 3]).unwrap());
    shuffled(nodes).into_iter().map(|node| node as i32).collect()
}

/// Backs up at most this many running nodes: any, or those that have no backup yet.
fn backups(world: &World, most: usize) -> Option<Vec<Step>> {
    let mut machines = shuffled(world.running());
    if chance(2) {
        machines.retain(|machine| world.backups.iter().all(|backup| backup.machine != *machine));
    }
    machines.truncate(most);
    let interrupted = Step::InterruptBackup(pick(&machines)?);
    Some(if chance(8) { vec![interrupted, Step::BackUp(machines)] } else { vec![Step::BackUp(machines)] })
}

fn fault(action: Action, world: &World) -> Option<Fault> {
    let running = world.running();
    let one = machine(world, running.clone());
    let other = pick(&running);
    Some(match action {
        Action::Kill => Fault::Kill(outage(world, running)?),
        Action::PowerCut => Fault::PowerCut(outage(world, running)?),
        Action::TornWrite => Fault::TornWrite(outage(world, running)?),
        Action::LostMachine => Fault::LostMachine(outage(world, world.survivors())?),
        Action::Blackout => Fault::Blackout,
        Action::Pause => Fault::Pause(one?),
        Action::Split => Fault::Split(if chance(2) { vec![one?] } else { vec![one?, other?] }),
        Action::OneWay => Fault::OneWay { from: one?, to: other? },
        Action::Lossy => Fault::Lossy(between(5, 35)),
        Action::SlowDisk => Fault::SlowDisk(one?),
        Action::FailedSync => Fault::FailedSync(one?),
        Action::FullDisk => Fault::FullDisk(one?),
        Action::Damage => damage(world, one?)?,
        _ => unreachable!("{action:?} is no fault"),
    })
}

/// Hits one copy of a log, or all.
fn damage(world: &World, machine: usize) -> Option<Fault> {
    use Damage::*;
    let mut logs = disks::logs(&world.disk(machine));
    let is_any_log = chance(3);
    logs.retain(|log| is_any_log || disks::is_partition(log));
    let log = if is_any_log || chance(2) { pick(&logs)? } else { logs.first()?.clone() };
    let what = match below(6) {
        0 => NewestOfKind(below(60)),
        1 => pick(&[LastSurvivors, LastSurvivors, FirstSurvivors])?,
        2 | 3 => Journal(any_journal_damage()?),
        _ => pick(&[AnyEntry, RecentEntry, LastEntry, Manifest, pick(&[Snapshot, Checkpoint])?, Directory])?,
    };
    let nodes = if chance(2) { world.running() } else { vec![machine] };
    let after = match what {
        Journal(_) if !chance(4) => Crash::PowerCut,
        _ => pick(&[Crash::Kill, Crash::PowerCut, Crash::KillUnlinked])?,
    };
    Some(Fault::Damage { nodes, log, what, after })
}

fn any_journal_damage() -> Option<JournalDamage> {
    use JournalDamage::*;
    let place = below(1000);
    pick(&[AllFiles, File(place), End, ZeroedBlock(place), ZeroedBlock(place), FlippedBit(place), Cut(place)])
}
