//! The settings for property tests, which take their seeds from the driver in `search.rs`.
//!
//! One seed stands for all the cases of one run of the test, since proptest derives them from it.

use proptest::test_runner::{Config, FileFailurePersistence, RngSeed};

use super::search;

/// The seed under `cargo test`.
const FIXED_SEED: u64 = 57;

/// The settings for a property test with `cases` inputs for each seed. The file `regressions`
/// keeps the seeds of failures. `.ci/search` neither reads nor writes that file.
pub fn config(cases: u32, regressions: Option<&'static str>) -> Config {
    search::assert_is_listed();
    let usual = Config::default();
    let rng_seed = match (search::chosen_seed(), usual.rng_seed) {
        (Some(seed), _) => {
            search::announce(seed, cases);
            RngSeed::Fixed(seed)
        }
        (None, RngSeed::Random) => RngSeed::Fixed(FIXED_SEED),
        (None, from_proptests_variable) => from_proptests_variable,
    };
    let regressions = regressions.filter(|_| search::time_limit().is_none());
    Config {
        cases,
        rng_seed,
        failure_persistence: regressions.map(|file| Box::new(FileFailurePersistence::Direct(file)) as _),
        ..usual
    }
}
