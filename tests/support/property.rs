//! The sizes of searches, and the settings for property tests.
//!
//! A search is small by default. `STONELOG_FULL=1` gives each search its full size, as in `.ci/deep`.
//!
//! By default, all runs use the same cases. So the result depends only on the code. To search for
//! new failures, set `STONELOG_CASES=n`. Then each test runs n times its full size, and every run
//! uses other cases. To repeat such a run, set `PROPTEST_RNG_SEED`.

use proptest::test_runner::{Config, FileFailurePersistence, RngSeed};

/// The seed of a default run.
const USUAL_SEED: u64 = 57;

/// Returns the size of a search: `full` if `STONELOG_FULL=1`, and `small` otherwise.
pub fn size<T>(small: T, full: T) -> T {
    if std::env::var_os("STONELOG_FULL").is_some_and(|value| value == "1") { full } else { small }
}

/// The settings for a property test with `cases` inputs at full size. The file `regressions` keeps
/// the seeds of failures.
pub fn config(cases: u32, regressions: Option<&'static str>) -> Config {
    let times = std::env::var("STONELOG_CASES").ok().and_then(|text| text.parse::<u32>().ok());
    let usual = Config::default();
    let rng_seed = match (usual.rng_seed, times) {
        (RngSeed::Random, None) => RngSeed::Fixed(USUAL_SEED),
        (seed, _) => seed,
    };
    Config {
        cases: times.map_or(size(cases.div_ceil(8), cases), |times| cases.saturating_mul(times)),
        rng_seed,
        failure_persistence: regressions.map(|file| Box::new(FileFailurePersistence::Direct(file)) as _),
        ..usual
    }
}
