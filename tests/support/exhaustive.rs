//! Creates every short sequence of operations. A search runs each sequence as a job.

use stonelog::Durability;
use stonelog::disk::sim::Capabilities;

use super::explore::{Reach, Search};
use super::op::{FaultKind, Op};
use super::run::{Setup, Writes};
use super::search::depth;

/// The operations that a sequence can contain. The list has at least one operation of each kind.
/// Some appends stay in the active segment, and others start a new segment. One operation is a
/// fault that the disk does not report, so the log must detect it.
pub const ALPHABET: [Op; 20] = [
    Op::Append(30),
    Op::Append(1500),
    Op::Batch(3, 40),
    Op::Submit(8),
    Op::Sync,
    Op::TruncateFront(4),
    Op::Reset(9),
    Op::Retain,
    Op::TruncateBack(4),
    Op::TruncateBack(0),
    Op::BackWithValue(4, 3),
    Op::PutMeta(0, 1),
    Op::PutLazy(0, 2),
    Op::Snapshot(6, true),
    Op::Install,
    Op::Seal,
    Op::Backup,
    Op::Reopen,
    Op::Kill,
    Op::Fault(FaultKind::FalseSync, 1),
];

/// Each sequence starts from one of these five logs: an empty log, a log in use, a closed log, a
/// recovered log, and a log whose end was truncated three times. If the end of the fifth log is
/// truncated again, the log joins its small segments.
pub const PRELUDES: [&[Op]; 5] = [
    &[],
    &[Op::Append(1500), Op::Append(1500), Op::Batch(3, 200), Op::Append(1500), Op::Submit(20)],
    &[Op::Append(1500), Op::Append(1500), Op::Append(900), Op::PutMeta(0, 9), Op::Reopen],
    &[Op::Append(1500), Op::Append(1500), Op::Append(900), Op::Submit(20), Op::Kill],
    &[
        Op::Batch(3, 20),
        Op::TruncateBack(6),
        Op::Batch(3, 20),
        Op::TruncateBack(6),
        Op::Batch(3, 20),
        Op::TruncateBack(7),
        Op::Batch(3, 20),
    ],
];

/// One sequence of operations, and the first of them during which the machine crashes.
pub struct Job {
    setup: Setup,
    ops: Vec<Op>,
    from: usize,
}

/// Returns one job for each combination of a prelude and a sequence. A prelude is a list of
/// operations that prepares the log. The sequence runs after the prelude, and has at most `length`
/// operations. A job crashes only during its last operation, because other jobs cover the earlier
/// operations. The first job of each prelude crashes at every step of the prelude.
///
/// Some jobs use a filesystem without `fallocate`. On such a filesystem, the log reserves space in
/// several steps, and a crash can happen between two steps. The sequences of these jobs are one
/// operation shorter.
pub fn jobs(has_journal: bool, preludes: &[&[Op]], length: usize) -> Vec<Job> {
    let mut slow_reservations = Capabilities::default();
    slow_reservations.fallocate = false;
    let mut devices = vec![(Capabilities::default(), length)];
    devices.extend(length.checked_sub(1).map(|shorter| (slow_reservations, shorter)));
    let mut jobs = Vec::new();
    for (capabilities, length) in devices {
        for durability in [Durability::Always, Durability::Manual] {
            let setup = Setup {
                seed: 1,
                durability,
                writes: Writes::Buffered,
                segment_bytes: 4096,
                capabilities,
                has_journal,
            };
            for prelude in preludes {
                add_sequences(&mut jobs, setup, &ALPHABET, prelude, length);
            }
        }
    }
    jobs
}

fn add_sequences(jobs: &mut Vec<Job>, setup: Setup, alphabet: &[Op], prelude: &[Op], length: usize) {
    let mut layer = vec![prelude.to_vec()];
    jobs.push(Job { setup, ops: prelude.to_vec(), from: 0 });
    for _ in 0..length {
        layer = layer.iter().flat_map(|ops| alphabet.iter().map(|op| [&ops[..], &[*op]].concat())).collect();
        jobs.extend(layer.iter().map(|ops| Job { setup, ops: ops.clone(), from: ops.len() }));
    }
}

/// Like [`jobs`], for a log that writes through or flushes.
pub fn flushing_jobs(setup: Setup, preludes: &[&[Op]], length: usize) -> Vec<Job> {
    let alphabet = [&[Op::Flush], &ALPHABET[..]].concat();
    let mut jobs = Vec::new();
    for prelude in preludes {
        add_sequences(&mut jobs, setup, &alphabet, prelude, length);
    }
    jobs
}

/// Runs the jobs in order, until `reach` ends the search. Returns the finished search.
///
/// # Errors
/// The error names the broken promise, and the command that repeats the failure.
pub fn run_jobs(jobs: &[Job], reach: Reach) -> Result<Search, String> {
    let search = Search::new(reach);
    for job in jobs.iter().take_while(|_| !search.has_ended()) {
        search.run(&job.setup, &job.ops, job.from)?;
    }
    Ok(search)
}

/// Runs the job that `seed` names. The seed also chooses the timing of the background work. If
/// recoveries crash, one job has millions of states, so the seed chooses a sample of its moments.
///
/// # Errors
/// See [`run_jobs`].
pub fn run_job(jobs: &[Job], seed: u64, recoveries: u8) -> Result<(), String> {
    let job = &jobs[(seed % jobs.len() as u64) as usize];
    let reach = Reach {
        recoveries,
        every_loss: depth(seed, false, true),
        most_states: 10_000,
        moment_odds: 1 + 7 * u64::from(recoveries),
    };
    Search::new(reach).run(&Setup { seed, ..job.setup }, &job.ops, job.from)
}
