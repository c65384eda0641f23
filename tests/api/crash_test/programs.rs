//! The default search finds the bug of each small program, and blames no twin.

use stonelog::disk::sim::CrashTest;
use testkit::search;

use super::failures::replay_text;
use super::samples::{Sample, Version, each_sample, faults, files, logs, model};

fn check(sample: Sample, clue: &str) {
    search::seeds([0, 12], |seed| {
        let test = CrashTest::new().seed(seed);
        let failure = sample(&test, Version::Buggy).expect_err("the bug is missed").to_string();
        assert!(failure.starts_with("The restart failed"), "{failure}");
        // Another seed can meet the same bug on another way.
        assert!(failure.contains(clue) || !search::has_fixed_seeds(), "{failure}");
        assert!(failure.lines().skip(1).all(|line| line.chars().count() <= 100), "{failure}");

        let replay = CrashTest::new().replay(replay_text(&failure));
        let again = sample(&replay, Version::Buggy).expect_err("the replay passes").to_string();
        let story = |text: &str| text.split_once("\n\n").unwrap().1.to_string();
        assert_eq!(story(&again), story(&failure));

        let report = sample(&test.max_runs(search::depth(seed, 1500, 10_000)), Version::Correct).unwrap();
        assert!(report.states > 3, "{report}");
    });
}

macro_rules! tests {
    ($($module:ident::$name:ident $clue:literal,)*) => {
        $(#[test]
        fn $name() {
            check($module::$name, $clue);
        })*
    };
}

each_sample!(tests);
