//! Checks that the tests catch every mutant. A mutant is a deliberate bug in the library.
//!
//! `mutants.txt` names one test for each mutant, and `syncs.txt` one for each sync that is left out.
//! A mutant is caught only if that test fails one of its own checks. A hang, a crash, a panic of the
//! library alone, or a missing test proves nothing.

use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use stonelog::mutant::Mutant;

use crate::syncs;

const TABLE: &str = include_str!("mutants.txt");
const PATIENCE: Duration = Duration::from_secs(600);

/// A test binary that must catch certain mutants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    /// tests/invariants, which catches all mutants except those of the suites below.
    Invariants,
    /// tests/repair, which catches the mutants whose names begin with `repair-`.
    Repair,
    /// tests/objects, which catches the mutants whose names begin with `object-`.
    Objects,
    /// tests/api, which catches the mutants whose names begin with `panic-` or `crashtest-`.
    Api,
    /// tests/files, which catches the mutants whose names begin with `wake-`.
    Files,
}

impl Suite {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn of(mutant: &str) -> Suite {
        match mutant.split('-').next() {
            Some("repair") => Suite::Repair,
            Some("object") => Suite::Objects,
            Some("panic" | "crashtest") => Suite::Api,
            Some("wake") => Suite::Files,
            _ => Suite::Invariants,
        }
    }
}

/// Runs each mutant of this binary against its test, two at a time.
///
/// # Panics
/// Panics if any mutant is not caught.
pub fn every_mutant_is_caught(suite: Suite) {
    let rows: Vec<(&str, &str)> = TABLE.lines().filter_map(|line| line.split_once(' ')).collect();
    let listed: Vec<&str> = rows.iter().map(|(mutant, _)| *mutant).collect();
    let all: Vec<&str> = Mutant::ALL.iter().map(|mutant| mutant.name()).collect();
    assert_eq!(listed, all, "tests/support/mutants.txt lists other mutants than the library has");
    let proofs = syncs::proofs();
    let of_syncs =
        proofs.iter().filter(|it| it.suite == suite.name()).map(|it| (it.mutant.as_str(), it.test));
    let by_hand = rows.into_iter().filter(|(mutant, _)| Suite::of(mutant) == suite);
    let left = Mutex::new(by_hand.chain(of_syncs));
    let work = || {
        std::iter::from_fn(|| left.lock().unwrap().next())
            .filter_map(|(mutant, test)| {
                let why = catch(mutant, test.trim()).err()?;
                Some(format!("STONELOG_MUTANT={mutant}, {}: {why}", test.trim()))
            })
            .collect::<Vec<_>>()
    };
    let survivors = std::thread::scope(|scope| {
        let other = scope.spawn(work);
        [work(), other.join().unwrap()].concat()
    });
    assert!(survivors.is_empty(), "not caught:\n{}", survivors.join("\n"));
}

fn catch(mutant: &str, test: &str) -> Result<(), String> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", test]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    // A small search must be enough, and proptest must not save the seed of this failure.
    command.env_remove("STONELOG_FULL").env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
    let mut child = command.env("STONELOG_MUTANT", mutant).env("RUST_BACKTRACE", "0").spawn().unwrap();
    let mut output = child.stdout.take().unwrap();
    let reader = std::thread::spawn(move || {
        let mut bytes = Vec::new();
        output.read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).replace('\\', "/")
    });
    let has_ended = wait(&mut child);
    let said = reader.join().unwrap();
    if !has_ended {
        Err("the test does not end".into())
    } else if said.contains("ok. 1 passed") {
        Err("the test passes".into())
    } else if said.contains("FAILED. 0 passed; 1 failed") && said.contains("panicked at tests/") {
        Ok(())
    } else {
        Err(format!("no check of the test failed: {said}"))
    }
}

/// Waits for the process. Returns `false` if it had to be killed.
fn wait(child: &mut Child) -> bool {
    let started = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if started.elapsed() > PATIENCE {
            child.kill().unwrap();
            child.wait().unwrap();
            return false;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    true
}
