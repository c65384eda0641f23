//! Runs whole servers in one thread, with clients, faults and an operator. `docs/TESTING.md` has the
//! invariants.
//!
//! | module | what it does |
//! |---|---|
//! | `search` | the tests: many seeds, and the broken rules |
//! | `steps`, `faults` | what happens at random |
//! | `operator`, `recovery` | follow the printed advice |
//! | `judge` | what must be there, and whether it is |
//! | `traffic`, `clients` | producers, consumers and the admin client |
//! | `world`, `disks`, `dice` | machines, their files, and chance |
//!
//! Invariant: one seed gives the same history each time.

mod clients;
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
use std::collections::BTreeSet;
use std::rc::Rc;

use stonelog_cluster::sim::try_seeded;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use judge::{Verdict, violation};
use steps::Step;
use world::{State, World};

/// Whether each history is printed, with the warnings of the nodes.
fn is_verbose() -> bool {
    std::env::var_os("STONELOG_SERVER_VERBOSE").is_some()
}

#[derive(Debug, PartialEq, Eq)]
struct Report {
    verdict: Verdict,
    history: String,
    overlaps: BTreeSet<(String, &'static str)>,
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

async fn run(world: &mut World, nodes: usize, steps: Vec<Step>) -> Verdict {
    let all: Vec<usize> = (1..=nodes).collect();
    for machine in 1..=nodes {
        world.wipe(machine, State::Stopped);
        world.configure(machine, "", machine, if nodes > 1 { &all } else { &[] });
        world.start(machine);
    }
    operator::heal(world).await?;
    for step in [Step::Create, Step::Rule].into_iter().chain(steps) {
        Box::pin(steps::take(world, step)).await?;
        steps::pause(world).await;
    }
    Box::pin(steps::take(world, Step::Heal)).await
}

fn simulate(seed: u64) -> Report {
    let warnings =
        tracing_subscriber::fmt::layer().without_time().with_target(false).with_writer(|| Terminal);
    let ours = Targets::new().with_target("stonelog", tracing::Level::WARN);
    let _ = tracing_subscriber::registry().with(warnings).with(ours).try_init();
    let lines = Rc::<RefCell<Vec<String>>>::default();
    let whole = Box::pin(async {
        let ((nodes, steps), mut world) = (steps::plan(), World::new(lines.clone()));
        let verdict = run(&mut world, nodes, steps).await;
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
