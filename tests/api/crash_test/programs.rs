//! The default search finds the bug of each small program, and blames no twin.

use stonelog::disk::sim::CrashTest;
use testkit::size;

use super::failures::replay_text;
use super::samples::{Sample, Version, each_sample, files, logs};

fn check(sample: Sample, clue: &str) {
    let failure = sample(&CrashTest::new(), Version::Buggy).expect_err("the bug is missed").to_string();
    println!("{failure}");
    assert!(failure.starts_with("The restart failed") && failure.contains(clue), "{failure}");
    assert!(failure.lines().skip(1).all(|line| line.chars().count() <= 100), "{failure}");

    let replay = CrashTest::new().replay(replay_text(&failure));
    let again = sample(&replay, Version::Buggy).expect_err("the replay passes").to_string();
    let story = |text: &str| text.split_once("\n\n").unwrap().1.to_string();
    assert_eq!(story(&again), story(&failure));

    let report = sample(&CrashTest::new(), Version::Correct).unwrap();
    println!("{report}");
    assert!(report.states > 3, "{report}");

    // No lucky seed has found the bug, or spared the twin.
    for seed in 1..size(4, 100) {
        assert!(sample(&CrashTest::new().seed(seed), Version::Buggy).is_err(), "seed {seed} misses the bug");
    }
    for seed in 1..size(1, 6) {
        sample(&CrashTest::new().seed(seed), Version::Correct).unwrap();
    }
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
