//! Runs whole servers in one thread, with clients, faults and an operator. `docs/internals/TESTING.md` has the
//! invariants.
//!
//! | module | what it does |
//! |---|---|
//! | `search` | the tests: many seeds, and the broken rules |
//! | `cases` | rare faults that the search has found, as fixed stories |
//! | `steps`, `faults`, `aim` | what happens at random |
//! | `archive` | a faulty bucket, and restores of any moment |
//! | `declared` | topics from the settings file, under crashes |
//! | `operator`, `recovery` | follow the printed advice |
//! | `judge` | what must be there, and whether it is |
//! | `traffic`, `clients` | producers, consumers and the admin client |
//! | `world`, `disks`, `dice` | machines, their files, and chance |
//!
//! Invariant: one seed gives the same history each time.

mod aim;
mod archive;
mod cases;
mod clients;
mod declared;
mod dice;
mod disks;
mod faults;
mod judge;
mod operator;
mod recovery;
mod search;
mod steps;
mod traffic;
mod world;

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use futures_util::future::LocalBoxFuture;
use stonelog_cluster::sim::{break_rule, try_seeded};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::support::system::Rule;
use judge::{Verdict, violation};
use steps::Step;
use world::{State, Within, World};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The format level of the last release.
const RELEASED_LEVEL: u32 = 7;

/// Whether each history is printed, with the warnings of the nodes.
fn is_verbose() -> bool {
    std::env::var_os("STONELOG_SERVER_VERBOSE").is_some()
}

#[derive(Debug, PartialEq, Eq)]
struct Report {
    verdict: Verdict,
    history: String,
    overlaps: BTreeSet<(String, Within)>,
}

/// The standard error of the simulated process that runs at the moment.
struct Terminal;

impl std::io::Write for Terminal {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        stonelog_cluster::sim::log(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

async fn found(world: &mut World, nodes: usize, level: Option<u32>) -> Verdict {
    let all: Vec<usize> = (1..=nodes).collect();
    for machine in 1..=nodes {
        world.wipe(machine, State::Stopped);
        world.machines[machine].level = level;
        world.configure(machine, "", machine, if nodes > 1 { &all } else { &[] });
        world.start(machine);
    }
    operator::heal(world).await
}

async fn at_random(world: &mut World, is_archived: bool) -> Verdict {
    let (nodes, mut steps) = steps::plan();
    if is_archived {
        archive::join(world, &mut steps);
    }
    found(world, nodes, steps.contains(&Step::Upgrade).then_some(RELEASED_LEVEL)).await?;
    let mut left = VecDeque::from_iter([Step::Create, Step::Rule].into_iter().chain(steps));
    let mut extras = dice::below(6);
    while let Some(step) = left.pop_front() {
        Box::pin(steps::take(world, step)).await?;
        steps::pause(world).await;
        if extras > 0 && step != Step::BackupAll && !dice::chance(3) {
            let extra = steps::overlapping(world);
            extras -= extra.len().min(1);
            left = extra.into_iter().chain(left).collect();
        }
    }
    Ok(())
}

type Story = for<'a> fn(&'a mut World) -> LocalBoxFuture<'a, Verdict>;

/// Runs the story, and then lets the operator heal. Each run has a thread of its own, so it inherits nothing.
fn simulate(seed: u64, broken: &[Rule], story: Story) -> Report {
    let broken = broken.to_vec();
    let simulated = std::thread::Builder::new().stack_size(64 << 20).spawn(move || {
        break_rule(broken);
        simulate_here(seed, story)
    });
    let verdict = violation(0, "the simulation itself has panicked".to_string());
    simulated.unwrap().join().unwrap_or(Report { verdict, history: String::new(), overlaps: BTreeSet::new() })
}

fn simulate_here(seed: u64, story: Story) -> Report {
    let warnings =
        tracing_subscriber::fmt::layer().without_time().with_target(false).with_writer(|| Terminal);
    let level = std::env::var("STONELOG_SERVER_LOG").ok().map(|level| level.parse().unwrap());
    let ours = Targets::new().with_target("stonelog", level.unwrap_or(tracing::Level::WARN));
    let _ = tracing_subscriber::registry().with(warnings).with(ours).try_init();
    let lines = Rc::<RefCell<Vec<String>>>::default();
    let whole = Box::pin(async {
        let mut world = World::new(lines.clone());
        let verdict = match story(&mut world).await {
            Ok(()) => Box::pin(steps::take(&mut world, Step::Heal)).await,
            wrong => wrong,
        };
        (1..=world::SPARE).for_each(|machine| world.crash(machine, false));
        let model = world.model.borrow();
        world.history.note(format!("the end: {} records, digest {:08x}", model.count(), model.digest()));
        (verdict, world.overlaps)
    });
    let whole = std::panic::AssertUnwindSafe(async { tokio::task::LocalSet::new().run_until(whole).await });
    let ended = try_seeded(seed, futures_util::FutureExt::catch_unwind(whole));
    let (verdict, overlaps) =
        ended.map_or_else(|panic| (violation(0, panic), BTreeSet::new()), |ended| ended.ok().unwrap());
    Report { verdict, history: lines.take().join("\n"), overlaps }
}
