//! Which job a take gets after failures and crashes: one story for each promise.

use std::time::Duration;

use stonelog::disk::{Background, Disk};
use stonelog::{Job, Queue, QueueOptions};
use testkit::waits::spawn_blocked;

use super::processes::{Process, Processes};
use super::{HOUR, delayed, disk, drain, failed_ids, take};

const SECOND: Duration = Duration::from_secs(1);

fn with_backoff() -> QueueOptions {
    QueueOptions::new().backoff(SECOND, SECOND)
}

/// What this many threads get.
fn take_up_to(queue: &Queue, threads: usize) -> Vec<Job> {
    (0..threads).filter_map(|_| queue.take(Duration::ZERO).unwrap()).collect()
}

/// The process has crashed with this many jobs, which are now due.
fn with_suspects(processes: &mut Processes, options: &QueueOptions, jobs: usize) -> Process {
    let mut process = processes.start(options);
    process.queue.push_batch(vec![""; jobs]).unwrap();
    let _running = take_up_to(&process.queue, jobs);
    processes.restart(&mut process, options);
    processes.pass(2 * SECOND);
    process
}

#[test]
fn a_healthy_job_runs_third_behind_two_that_fail_slowly() {
    for processes in Processes::of_each_kind() {
        let queue = processes.start(&with_backoff()).queue;
        queue.push_batch([""; 3]).unwrap();
        for _ in 0..2 {
            let job = take(&queue);
            processes.pass(SECOND * 6 / 5);
            job.fail("a timeout").unwrap();
        }
        assert_eq!(drain(&queue), [2, 0]);
    }
}

#[test]
fn a_retry_keeps_its_place_across_a_restart_and_only_a_backoff_moves_it() {
    for (options, borrows, expected) in [
        (with_backoff(), false, [1, 2, 0, 3, 4]),
        (with_backoff(), true, [0, 1, 2, 3, 4]),
        (QueueOptions::new(), false, [0, 1, 2, 3, 4]),
    ] {
        for mut processes in Processes::of_each_kind() {
            let mut process = processes.start(&options);
            process.queue.push("").unwrap();
            take(&process.queue).retry_after(HOUR * 3 / 2).unwrap();
            for _ in 0..2 {
                processes.pass(HOUR);
                process.queue.push_with("", &delayed(SECOND)).unwrap();
                process.queue.push("").unwrap();
            }
            processes.pass(SECOND);
            assert_eq!(process.queue.stats().unwrap().delayed, 0);
            process.queue.close().unwrap();
            processes.restart(&mut process, &options);
            let take = if borrows { Queue::borrow_batch } else { Queue::take_batch };
            let jobs = take(&process.queue, 9, 9, Duration::ZERO).unwrap();
            assert_eq!(Vec::from_iter(jobs.iter().map(Job::id)), expected);
        }
    }
}

#[test]
fn a_clock_that_goes_back_starves_neither_jobs_nor_retries() {
    let disk = disk(1);
    disk.set_now_millis(1_700_000_000_000);
    let processes = Processes::One(disk.clone());
    let queue = processes.start(&with_backoff()).queue;
    queue.push_batch([""; 3]).unwrap();
    drop(take(&queue));
    processes.pass(2 * SECOND);
    let second = take(&queue);
    disk.set_now_millis(disk.now_millis() - 1_000_000_000);
    second.fail("a timeout").unwrap();
    queue.push("").unwrap();
    processes.pass(2 * SECOND);
    assert_eq!(drain(&queue), [2, 0, 3, 1]);
}

#[test]
fn of_sixteen_jobs_only_the_two_that_kill_their_process_are_set_aside() {
    let options = with_backoff().max_attempts(2);
    for mut processes in Processes::of_each_kind() {
        let mut process = processes.start(&options);
        process.queue.push_batch([""; 16]).unwrap();
        for _ in 0..40 {
            let jobs = take_up_to(&process.queue, 8);
            if jobs.iter().any(|job| [3, 9].contains(&job.id())) {
                processes.restart(&mut process, &options);
                processes.pass(SECOND);
            } else {
                process.queue.ack_batch(jobs).unwrap();
            }
        }
        assert_eq!((failed_ids(&process.queue), process.queue.stats().unwrap().waiting), (vec![3, 9], 0));
    }
}

#[test]
fn a_kill_does_not_count_against_a_job_whose_time_limit_had_ended() {
    // After a whole second, the sync of the attempt would write its end too.
    let limit = SECOND / 2;
    let options = with_backoff().time_limit(limit);
    for seed in 0..10 {
        let mut processes = Processes::new(seed, seed % 2 == 1);
        let mut process = processes.start(&options);
        process.queue.push("").unwrap();
        let _hung = take(&process.queue);
        processes.pass(limit);
        assert_eq!(process.queue.stats().unwrap().delayed, 1);
        processes.restart(&mut process, &options);
        let job = process.queue.jobs(None).next().unwrap().unwrap();
        assert_eq!(job.reason.unwrap(), "it exceeded its time limit");
    }
}

#[test]
fn a_suspect_that_hangs_holds_up_the_others_for_a_bounded_time() {
    for mut processes in Processes::of_each_kind() {
        let queue = with_suspects(&mut processes, &with_backoff(), 2).queue;
        queue.push("").unwrap();
        let hung = take(&queue);
        for (seconds, expected) in [(9, None), (1, Some(2)), (589, None), (1, Some(1 - hung.id()))] {
            processes.pass(seconds * SECOND);
            assert_eq!(drain(&queue), expected.as_slice());
        }
    }
}

#[test]
fn a_job_that_takes_an_hour_is_not_set_aside_for_one_that_kills_after_half_of_it() {
    let options = with_backoff().max_attempts(2);
    for mut processes in Processes::of_each_kind() {
        let mut process = with_suspects(&mut processes, &options, 2);
        let mut running = Vec::new();
        for minute in 0..600 {
            let with_end = |job: Job| (minute + [60, 30][job.id() as usize], job);
            running.extend(take_up_to(&process.queue, 2).into_iter().map(with_end));
            let ended = running.extract_if(.., |(end, _)| *end <= minute).next();
            match ended {
                Some((_, job)) if job.id() == 0 => job.ack().unwrap(),
                Some(_killer) => {
                    processes.restart(&mut process, &options);
                    running.clear();
                }
                None => processes.pass(60 * SECOND),
            }
        }
        assert_eq!((failed_ids(&process.queue), process.queue.jobs(None).count()), (vec![1], 1));
    }
}

#[test]
fn a_thread_that_is_held_back_goes_on_when_the_suspect_ends_or_its_time_is_up() {
    let disk = disk(1);
    let mut processes = Processes::One(disk);
    with_suspects(&mut processes, &with_backoff(), 1).queue.push("").unwrap();
    let Processes::One(disk) = processes else { unreachable!() };
    for ends in [true, false] {
        let processes = Processes::One(disk.fork().with_background(Background::Threads));
        let queue = processes.start(&with_backoff()).queue;
        let suspect = take(&queue);
        if !ends {
            processes.pass(10 * SECOND - SECOND / 2);
        }
        let waiting = spawn_blocked(move || queue.take(Duration::MAX));
        if ends {
            suspect.ack().unwrap()
        } else {
            processes.pass(SECOND)
        }
        assert_eq!(waiting.join().unwrap().unwrap().unwrap().id(), 1);
    }
}
