//! The driver of all searches. A search is a test whose cases are a function of a seed.
//!
//! Under `cargo test`, a search runs a few fixed seeds, so its result depends only on the code.
//! `.ci/search` sets `STONELOG_SEED` to a random number, and `STONELOG_SEARCH_SECONDS` to a time
//! limit. The search then counts up from that seed until the time is over. `STONELOG_SEED` alone
//! repeats one case, so a case must take all its choices from its seed, including its depth.
//!
//! This file uses only the standard library, because other workspaces include it by its path.

#![allow(dead_code, reason = "each test needs only a part of this module")]

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

/// Fixed seeds are below this number, and the seeds of `.ci/search` are above it.
const FIRST_RANDOM_SEED: u64 = 1 << 32;

/// One random seed in this many is deep.
const DEEP_ODDS: u64 = 8;

/// Runs `case` with each seed of this run. A test calls this once, and a case takes a few seconds
/// at most. Random seeds are consecutive, so `seed % jobs` sweeps a finite set of jobs.
pub fn seeds(fixed: impl IntoIterator<Item = u64>, mut case: impl FnMut(u64)) {
    assert_is_listed();
    let mut run = |seed| {
        let _names_the_seed = Running(seed);
        case(seed);
    };
    let Some(first) = chosen_seed() else {
        return fixed.into_iter().for_each(run);
    };
    let deadline = Instant::now() + time_limit().unwrap_or_default();
    for seed in first.. {
        announce(seed, 1);
        run(seed);
        if Instant::now() >= deadline {
            break;
        }
    }
}

/// Whether this run has the fixed seeds. Only then can a test demand that its cases have met some
/// situation often enough, because a few random seeds may miss it.
pub fn has_fixed_seeds() -> bool {
    chosen_seed().is_none()
}

/// Returns `deep` for one random seed in eight, and `usual` for all other seeds.
pub fn depth<T>(seed: u64, usual: T, deep: T) -> T {
    let is_deep = seed >= FIRST_RANDOM_SEED && mix(seed).is_multiple_of(DEEP_ODDS);
    if is_deep { deep } else { usual }
}

/// Returns one of each `stride` items. Together, any `stride` consecutive seeds return all items.
pub fn sample<I: IntoIterator>(seed: u64, stride: usize, items: I) -> impl Iterator<Item = I::Item> {
    let first = usize::try_from(seed % stride as u64).unwrap();
    items.into_iter().skip(first).step_by(stride)
}

/// The output function of splitmix64. Similar numbers give unrelated results.
pub fn mix(number: u64) -> u64 {
    let mut mixed = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// The seed that replaces the fixed seeds, if there is one.
pub fn chosen_seed() -> Option<u64> {
    number("STONELOG_SEED")
}

/// How long this process may begin new cases. Only `.ci/search` sets it.
pub fn time_limit() -> Option<Duration> {
    number("STONELOG_SEARCH_SECONDS").map(Duration::from_secs)
}

/// Tells `.ci/search` that the cases of `seed` begin. It then knows the seed even after a hang or
/// an abort. This uses a file, because some tests run in a process whose output is captured.
pub fn announce(seed: u64, cases: u32) {
    if let Some(path) = std::env::var_os("STONELOG_SEARCH_PROGRESS") {
        let mut file = std::fs::OpenOptions::new().create(true).append(true).open(path).unwrap();
        file.write_all(format!("{seed} {cases}\n").as_bytes()).unwrap();
    }
}

/// A search that no list names would never get a random seed.
pub fn assert_is_listed() {
    let thread = std::thread::current();
    // A harness with one thread may not name it after the test.
    let Some(test) = thread.name().filter(|name| *name != "main") else { return };
    let folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    // A test binary can run without the repository, for example in an emulator.
    let Some(lists) = folders.flat_map(|it| std::fs::read_dir(it.join("tests/searches"))).next() else {
        return;
    };
    let mut texts = lists.map(|list| std::fs::read_to_string(list.unwrap().path()).unwrap());
    let is_listed = texts.any(|text| text.split_whitespace().any(|word| word == test));
    assert!(is_listed, "add the search {test} to a list in tests/searches");
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, but is {text:?}")))
}

/// Names the seed of a case that panics.
struct Running(u64);

impl Drop for Running {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("to repeat only this case, run the test with STONELOG_SEED={}", self.0);
        }
    }
}
