//! Runs whole servers in one thread, with clients, faults and an operator. `docs/internals/TESTING.md` has the
//! invariants.
//!
//! | module | what it does |
//! |---|---|
//! | `search` | makes random stories, shrinks those that fail, and replays the saved ones |
//! | `cases`, `declared`, `groups`, `years` | scripts for what no story can say |
//! | `story`, `steps` | a run as text, and what each of its steps does |
//! | `archive` | a faulty bucket, and restores of any moment |
//! | `journal` | damage after a power cut, and each order of starts, checks, backups and repairs |
//! | `operator`, `recovery` | follow the printed advice |
//! | `judge` | what must be there, and whether it is |
//! | `traffic`, `clients` | producers, consumers and the admin client |
//! | `world`, `disks`, `dice` | machines, their files, and chance |
//!
//! Invariant: one story gives the same history each time.

mod archive;
mod cases;
mod clients;
mod declared;
mod dice;
mod disks;
mod groups;
mod journal;
mod judge;
mod operator;
mod recovery;
mod search;
mod steps;
mod story;
mod traffic;
mod world;
mod years;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use stonelog_cluster::sim::{break_rule, try_seeded};
use tokio::task::LocalSet;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::support::system::Rule;
use judge::{Verdict, violation};
use steps::overlaps::Overlap;
use story::{Setup, Step, Story};
use world::{Record, State, World};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The format level of an earlier release.
const OLD_LEVEL: u32 = 7;

/// Whether each history is printed, with the warnings of the nodes.
fn is_verbose() -> bool {
    std::env::var_os("STONELOG_SERVER_VERBOSE").is_some()
}

fn is_full() -> bool {
    std::env::var("STONELOG_FULL").is_ok_and(|value| value == "1")
}

/// How the servers differ from the real ones.
#[derive(Debug, Clone, Default)]
struct Variant {
    broken: Vec<Rule>,
    /// Whether each node sends one more message at each start. This stands for an unrelated change of the code.
    has_extra_message: bool,
}

impl Variant {
    fn breaking(rule: Rule) -> Variant {
        Variant { broken: vec![rule], ..Variant::default() }
    }
}

#[derive(Debug, PartialEq)]
struct Report {
    verdict: Verdict,
    /// Up to the step that has failed.
    story: Story,
    history: String,
    overlaps: BTreeSet<Overlap>,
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

/// Founds the cluster of `setup`, and takes the steps that `next` gives.
async fn tell(world: &mut World, setup: &Setup, mut next: impl FnMut(&World) -> Option<Step>) -> Verdict {
    if let Some(archived) = setup.archive {
        archive::turn_on(world, archived.interval_millis, archived.keep_millis);
    }
    found(world, setup.nodes, setup.is_old.then_some(OLD_LEVEL)).await?;
    while let Some(step) = next(world) {
        Box::pin(steps::take(world, step)).await?;
    }
    Ok(())
}

fn replay(story: &Story, variant: &Variant) -> Report {
    let setup = story.setup.clone();
    let mut steps = story.steps.clone().into_iter();
    simulate(story.seed, &story.setup, variant, move |world| {
        Box::pin(async move { tell(world, &setup, |_| steps.next()).await })
    })
}

/// Runs the script, and then lets the operator heal. Each run has a thread of its own, so it inherits nothing.
fn simulate<S>(seed: u64, setup: &Setup, variant: &Variant, script: S) -> Report
where
    S: for<'a> FnOnce(&'a mut World) -> LocalBoxFuture<'a, Verdict> + Send,
{
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(64 << 20);
        let simulated = thread.spawn_scoped(scope, || simulate_here(seed, setup, variant, script));
        simulated.unwrap().join().unwrap()
    })
}

fn simulate_here<S>(seed: u64, setup: &Setup, variant: &Variant, script: S) -> Report
where
    S: for<'a> FnOnce(&'a mut World) -> LocalBoxFuture<'a, Verdict>,
{
    break_rule(variant.broken.clone());
    send_warnings_to_terminals();
    // This outlives the world, so that even a panic leaves its story.
    let record = Rc::<RefCell<Record>>::default();
    let whole = Box::pin(async {
        let mut world = World::new(seed, setup, variant.has_extra_message, record.clone());
        let mut verdict = dice::scope(world.stream("script"), script(&mut world)).await;
        if verdict.is_ok() && !world.is_judged {
            verdict = Box::pin(steps::take(&mut world, Step::Heal)).await;
        }
        for machine in 1..=world::SPARE {
            world.crash(machine, false);
        }
        let model = world.model.borrow();
        world.history.note(format!("the end: {} records, digest {:08x}", model.count(), model.digest()));
        verdict
    });
    let whole = AssertUnwindSafe(async { LocalSet::new().run_until(whole).await });
    let verdict = match try_seeded(seed, whole.catch_unwind()) {
        Ok(Ok(verdict)) => verdict,
        Ok(Err(_)) => violation(0, "the simulation itself has panicked".to_string()),
        Err(panic) => violation(0, panic),
    };
    let Record { lines, steps, overlaps } = record.take();
    Report {
        verdict,
        story: Story { seed, setup: setup.clone(), steps },
        history: lines.join("\n"),
        overlaps,
    }
}

fn send_warnings_to_terminals() {
    let warnings =
        tracing_subscriber::fmt::layer().without_time().with_target(false).with_writer(|| Terminal);
    let level = std::env::var("STONELOG_SERVER_LOG").ok().map(|level| level.parse().unwrap());
    let ours = Targets::new().with_target("stonelog", level.unwrap_or(tracing::Level::WARN));
    // Only the first run of a process sets this.
    let _ = tracing_subscriber::registry().with(warnings).with(ours).try_init();
}
