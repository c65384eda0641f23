//! Times `CrashTest` with its defaults, in the profile that the manual advises:
//!
//! ```text
//! cargo bench --profile test -p stonelog-tests --bench crash_tests
//! ```

#[path = "../../tests/api/crash_test/samples/mod.rs"]
mod samples;

use std::time::Instant;

use samples::logs::{drain, queue};
use samples::{Outcome, Sample, Version, each_sample, faults, files, line, logs, model, numbers};
use stonelog::disk::sim::CrashTest;

fn timed(search: impl FnOnce() -> Outcome) -> (f64, Outcome) {
    let start = Instant::now();
    let outcome = search();
    (start.elapsed().as_secs_f64(), outcome)
}

fn measure(name: &str, sample: Sample) {
    let (bug_seconds, bug) = timed(|| sample(&CrashTest::new(), Version::Buggy));
    assert!(bug.is_err(), "{name}: the bug is missed");
    let (twin_seconds, twin) = timed(|| sample(&CrashTest::new(), Version::Correct));
    let report = twin.unwrap();
    let extent = if report.is_complete { "complete" } else { "sampled" };
    println!("{name:40} {bug_seconds:8.3} {twin_seconds:8.3} {:7} {extent}", report.states);
}

/// Each of 200 orders is appended to a log, and pushed to a queue. The restart reads and takes them all.
fn many_orders() -> Outcome {
    CrashTest::new().try_run(
        |disk, promises| {
            let log = disk.options().open("/orders")?;
            let queue = queue(disk, "/jobs")?;
            for order in 0..200 {
                log.append(line(order))?;
                queue.push(line(order))?;
                promises.push(order);
            }
            Ok(())
        },
        |disk, promised| {
            let mut records = Vec::new();
            for record in disk.options().open("/orders")?.records(..) {
                records.extend_from_slice(&record?);
            }
            assert!(numbers(&records).starts_with(promised));
            let _recovered = queue(disk, "/jobs")?;
            assert!(numbers(&drain(&queue(&disk.fork(), "/jobs")?)?.concat()).starts_with(promised));
            Ok(())
        },
    )
}

macro_rules! measure_each {
    ($($module:ident::$name:ident $clue:literal,)*) => {
        $(measure(stringify!($name), $module::$name);)*
    };
}

fn main() {
    println!("{:40} {:>8} {:>8} {:>7}", "seconds for", "the bug", "its twin", "states");
    each_sample!(measure_each);
    let (seconds, outcome) = timed(many_orders);
    println!("\n200 appends with a queue: {seconds:.1} s\n{}", outcome.unwrap());
}
