//! Chooses which thread runs next. Can repeat a failed run.
//!
//! The scheduler has three modes. The scheduler can try all schedules within certain limits, choose
//! threads at random from a seed, or repeat a list of choices. Invariant: if the scheduler repeats
//! its choices, the run is the same. While a thread is inside of [`held`], other threads run only
//! if this thread has to wait.
//!
//! shuttle has its own search, but that search would never end in these tests. In shuttle, a parked
//! thread may wake up for no reason, any number of times. The search in this module limits the
//! number of preemptions and of such wake-ups. The search does not limit the number of steps. So
//! the search always runs a test to the end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::rc::Rc;
use std::sync::Once;

use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};

use crate::dice::Dice;
use crate::search::{announce, chosen_seed, mix};

/// The message of a panic that a test causes on purpose.
pub const ON_PURPOSE: &str = "a panic on purpose";

const COMMAND: &str = "RUSTFLAGS=\"--cfg shuttle\" cargo test -p stonelog-tests --no-default-features \
                       --target-dir target/shuttle --test concurrency";

/// With a random seed, each call of [`search`] or [`sample`] tries at most this many schedules.
const SCHEDULES_FOR_A_SEED: usize = 200;

thread_local! {
    static NOW: RefCell<Now> = RefCell::default();
}

/// The state of the test run on this OS thread.
#[derive(Default)]
struct Now {
    held: u32,
    seed: u64,
    step: usize,
    /// The steps at which the scheduler did not make the usual choice. Each entry has the number of
    /// the step, and the choice.
    choices: Vec<(usize, usize)>,
    /// A hash of all steps. The tests compare two runs by this hash.
    trace: u64,
}

/// Runs `body` without interruption. Other threads run only if `body` has to wait.
pub fn held<T>(body: impl FnOnce() -> T) -> T {
    struct Release;
    impl Drop for Release {
        fn drop(&mut self) {
            NOW.with_borrow_mut(|now| now.held = now.held.saturating_sub(1));
        }
    }
    NOW.with_borrow_mut(|now| now.held += 1);
    let _release = Release;
    body()
}

/// Returns the seed of this run.
pub fn seed() -> u64 {
    NOW.with_borrow(|now| now.seed)
}

/// Returns a hash of all scheduling decisions so far.
pub fn trace() -> u64 {
    NOW.with_borrow(|now| now.trace)
}

/// The limits of a search.
#[derive(Debug, Clone, Copy)]
pub struct Bound {
    pub preemptions: u32,
    /// The maximum number of spurious wake-ups in a schedule. A time-out counts as a spurious
    /// wake-up.
    pub wakes: u32,
    pub schedules: usize,
}

/// One step at which the search made a choice.
struct Level {
    /// The choices that the bound allows. Each bit stands for one choice.
    allowed: u32,
    chosen: u32,
}

enum Strategy {
    Search { bound: Bound, levels: Vec<Level>, found: Rc<RefCell<Found>>, preemptions: u32, wakes: u32 },
    Seeds { next: u64, left: u64, dice: Dice, manner: Manner },
    Replay { choices: BTreeMap<usize, usize>, done: bool },
}

/// The result of a search.
#[derive(Default)]
struct Found {
    schedules: usize,
    complete: bool,
    longest: usize,
}

/// A strategy for choosing the next thread at random.
enum Manner {
    /// At every step, choose any thread.
    Uniform,
    /// Usually continue with the running thread.
    Steady,
    /// Choose the thread with the highest priority. At some steps, the running thread gets a lower
    /// priority. This method is called probabilistic concurrency testing.
    Priorities { of: BTreeMap<usize, u64>, changes: Vec<usize> },
}

struct Explorer(Strategy);

impl Scheduler for Explorer {
    fn new_execution(&mut self) -> Option<Schedule> {
        let seed = match &mut self.0 {
            Strategy::Search { bound, levels, found, preemptions, wakes } => {
                let mut found = found.borrow_mut();
                if found.schedules > 0 {
                    found.longest = found.longest.max(levels.len());
                    // The search goes back from the last step, so a short one must begin anywhere.
                    if let Some(seed) = chosen_seed().filter(|_| found.schedules == 1) {
                        levels.truncate(1 + (mix(seed) % found.longest.max(1) as u64) as usize);
                    }
                    while levels.last().is_some_and(|level| level.allowed >> level.chosen <= 1) {
                        levels.pop();
                    }
                    let Some(level) = levels.last_mut() else {
                        found.complete = true;
                        return None;
                    };
                    let rest = level.allowed >> (level.chosen + 1);
                    level.chosen += 1 + rest.trailing_zeros();
                }
                if found.schedules >= bound.schedules {
                    return None;
                }
                found.schedules += 1;
                (*preemptions, *wakes) = (0, 0);
                0
            }
            Strategy::Seeds { next, left, dice, manner } => {
                *left = left.checked_sub(1)?;
                let seed = *next;
                *next += 1;
                *dice = Dice::new(seed);
                *manner = match dice.roll(3) {
                    0 => Manner::Uniform,
                    1 => Manner::Steady,
                    _ => {
                        let changes = (0..1 + dice.roll(4)).map(|_| dice.roll(1500) as usize).collect();
                        Manner::Priorities { of: BTreeMap::new(), changes }
                    }
                };
                seed
            }
            Strategy::Replay { done, .. } => {
                if std::mem::replace(done, true) {
                    return None;
                }
                0
            }
        };
        NOW.set(Now { seed, ..Now::default() });
        Some(Schedule::new(seed))
    }

    fn next_task(&mut self, tasks: &[&Task], current: Option<TaskId>, yields: bool) -> Option<TaskId> {
        let current = current.map(usize::from);
        let goes_on = current.filter(|_| !yields);
        let mut runnable: Vec<usize> =
            tasks.iter().filter(|task| task.runnable()).map(|task| task.id().into()).collect();
        // A thread yields when it waits for another thread. If the scheduler always chose the
        // yielding thread again, this thread would yield for ever.
        if yields && runnable.len() > 1 {
            runnable.retain(|id| Some(*id) != current);
        }
        // The usual choice is to continue the running thread. If the running thread cannot
        // continue, the next thread runs.
        let usual = match (goes_on.filter(|id| runnable.contains(id)), current) {
            (Some(current), _) => Some(current),
            (None, Some(current)) => runnable.iter().copied().find(|id| *id > current),
            (None, None) => None,
        };
        let usual = usual.or(runnable.first().copied())?;
        NOW.with_borrow_mut(|now| {
            let next = if now.held > 0 { usual } else { self.choose(now, tasks, &runnable, usual, goes_on) };
            now.trace = now.trace.wrapping_mul(0x0100_0000_01B3) ^ (next as u64 + 1);
            Some(TaskId::from(next))
        })
    }

    fn next_u64(&mut self) -> u64 {
        unreachable!("nothing here draws from shuttle")
    }
}

impl Explorer {
    fn choose(
        &mut self,
        now: &mut Now,
        tasks: &[&Task],
        runnable: &[usize],
        usual: usize,
        goes_on: Option<usize>,
    ) -> usize {
        let mut order = vec![usual];
        order.extend(runnable.iter().copied().filter(|id| *id != usual));
        let awake = order.len();
        // A parked thread may wake up for no reason. So parked threads are possible choices too.
        order.extend(tasks.iter().filter(|task| !task.runnable()).map(|task| usize::from(task.id())));
        let step = now.step;
        now.step += 1;
        let would_go_on = goes_on == Some(usual);
        let chosen = match &mut self.0 {
            Strategy::Search { bound, levels, preemptions, wakes, .. } => {
                let mut allowed = 1u32;
                for choice in 1..order.len().min(32) {
                    let may_preempt = !would_go_on || *preemptions < bound.preemptions;
                    if may_preempt && (choice < awake || *wakes < bound.wakes) {
                        allowed |= 1 << choice;
                    }
                }
                if levels.len() == step {
                    levels.push(Level { allowed, chosen: 0 });
                }
                let level = &levels[step];
                assert_eq!(level.allowed, allowed, "step {step} is not as it was: not deterministic");
                let chosen = level.chosen as usize;
                *preemptions += u32::from(chosen > 0 && would_go_on);
                *wakes += u32::from(chosen >= awake);
                chosen
            }
            Strategy::Seeds { dice, manner, .. } => {
                let anyone = |dice: &mut Dice| {
                    let sides = if dice.roll(16) == 0 { order.len() } else { awake };
                    dice.roll(sides as u64) as usize
                };
                match manner {
                    Manner::Uniform => anyone(dice),
                    Manner::Steady if dice.roll(12) > 0 => 0,
                    Manner::Steady => anyone(dice),
                    Manner::Priorities { of, changes } => {
                        for id in &order {
                            of.entry(*id).or_insert_with(|| 1000 + dice.roll(1 << 20));
                        }
                        if changes.contains(&step) {
                            of.insert(usual, 900 - step as u64 % 900);
                        }
                        // The running thread has yielded. Give this thread the lowest priority.
                        // Otherwise the scheduler would keep choosing this thread, and no other
                        // thread would run.
                        if goes_on.is_none() {
                            let lowest = of.values().min().copied().unwrap_or(1);
                            of.insert(usual, lowest.saturating_sub(1));
                        }
                        (0..awake).max_by_key(|choice| of[&order[*choice]]).unwrap_or(0)
                    }
                }
            }
            Strategy::Replay { choices, .. } => choices.get(&step).copied().unwrap_or(0),
        };
        if chosen > 0 {
            now.choices.push((step, chosen));
        }
        *order.get(chosen).expect("a choice of a replay that is not there: the code has changed")
    }
}

fn run(strategy: Strategy, body: impl Fn() + Send + Sync + 'static) -> std::thread::Result<usize> {
    static QUIET: Once = Once::new();
    let mut config = Config::new();
    config.stack_size = 1 << 18;
    config.failure_persistence = FailurePersistence::None;
    config.max_steps = MaxSteps::FailAfter(200_000);
    config.silence_warnings = true;
    QUIET.call_once(|| {
        // During its first run, shuttle sets its own panic hook. Replace this hook after the first
        // run, so that deliberate panics print nothing.
        Runner::new(Explorer(Strategy::Replay { choices: BTreeMap::new(), done: false }), config.clone())
            .run(|| ());
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if info.payload().downcast_ref::<&str>() != Some(&ON_PURPOSE) {
                hook(info);
            }
        }));
    });
    catch_unwind(AssertUnwindSafe(|| Runner::new(Explorer(strategy), config).run(body)))
}

fn test_name() -> String {
    std::thread::current().name().unwrap_or_default().to_string()
}

/// Tries every schedule that `bound` allows. With a random seed, it tries a few of them, beginning
/// at a random step.
pub fn search(bound: Bound, body: impl Fn() + Send + Sync + 'static) {
    let name = test_name();
    if let Ok(text) = std::env::var("STONELOG_SCHEDULE") {
        let pairs = text.split(',').filter(|pair| !pair.is_empty()).map(|pair| {
            let (step, choice) = pair.split_once(':').expect("step:choice");
            (step.parse().expect("a step"), choice.parse().expect("a choice"))
        });
        let strategy = Strategy::Replay { choices: pairs.collect(), done: false };
        match run(strategy, body) {
            Ok(_) => println!("{name}: this schedule passes"),
            Err(panic) => resume_unwind(panic),
        }
        return;
    }
    let mut bound = bound;
    if let Some(seed) = chosen_seed() {
        bound.schedules = SCHEDULES_FOR_A_SEED;
        announce(seed, 0);
    }
    let found = Rc::<RefCell<Found>>::default();
    let strategy =
        Strategy::Search { bound, levels: Vec::new(), found: found.clone(), preemptions: 0, wakes: 0 };
    let outcome = run(strategy, body);
    let Found { schedules, complete, longest } = *found.borrow();
    if let Err(panic) = outcome {
        let choices = NOW.with_borrow(|now| now.choices.clone());
        let choices: Vec<String> = choices.iter().map(|(step, choice)| format!("{step}:{choice}")).collect();
        println!("{name} failed with schedule {schedules} of its search. Replay it with");
        println!("STONELOG_SCHEDULE={} {COMMAND} {name} -- --exact --nocapture", choices.join(","));
        resume_unwind(panic);
    }
    if let Some(seed) = chosen_seed() {
        return announce(seed, schedules as u32);
    }
    let extent = if complete { "all there are" } else { "NOT all there are" };
    println!(
        "{name}: {schedules} schedules, {extent} with {} preemptions and {} idle wake-ups at most; {longest} steps",
        bound.preemptions, bound.wakes,
    );
}

/// Runs `body` with `count` different seeds. Returns the number of runs.
pub fn sample(count: u64, body: impl Fn() + Send + Sync + 'static) -> u64 {
    let name = test_name();
    if std::env::var_os("STONELOG_SCHEDULE").is_some() {
        return 0;
    }
    let first = chosen_seed().unwrap_or(1);
    let count = if chosen_seed().is_some() { count.min(SCHEDULES_FOR_A_SEED as u64) } else { count };
    announce(first, count as u32);
    let strategy =
        Strategy::Seeds { next: first, left: count, dice: Dice::new(first), manner: Manner::Uniform };
    match run(strategy, body) {
        Ok(_) => println!("{name}: {count} seeds from {first}"),
        Err(panic) => {
            println!("{name} failed with seed {}. Replay it with", seed());
            println!("STONELOG_SEED={} {COMMAND} {name} -- --exact --nocapture", seed());
            resume_unwind(panic);
        }
    }
    count
}

/// Runs one seed and returns the hash of its schedule.
pub fn trace_of(seed: u64, body: impl Fn() + Send + Sync + 'static) -> u64 {
    let strategy = Strategy::Seeds { next: seed, left: 1, dice: Dice::new(seed), manner: Manner::Uniform };
    run(strategy, body).unwrap_or_else(|panic| resume_unwind(panic));
    trace()
}
