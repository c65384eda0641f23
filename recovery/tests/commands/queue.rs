//! The commands on the directory of a queue.

use std::io::{Seek, SeekFrom, Write};
use std::time::Duration;

use serde_json::Value;
use stonelog::{PushOptions, Queue, QueueOptions, WhenFull};

use crate::jobs::{queue, take};
use crate::schema::assert_follows;
use crate::support::{Bench, finding, run};

#[test]
fn stat_shows_the_jobs_of_a_queue_that_is_in_use() {
    let bench = Bench::empty();
    let queue = QueueOptions::new().max_attempts(1).open(&bench.directory).unwrap();
    queue.push_batch(["fails", "runs", "waits"]).unwrap();
    drop(queue.take(Duration::ZERO));
    let _running = queue.take(Duration::ZERO).unwrap();
    queue.push("waits too").unwrap();

    let stat = bench.run("stat", &[]);
    assert!(stat.code == 0 && stat.stdout.contains("2 waiting, 1 running, 1 failed"), "{stat:?}");
    assert!(stat.stdout.contains("oldest job"), "{stat:?}");
    let json: serde_json::Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
    assert_follows("stat", &json);
    assert_eq!(["waiting", "running", "failed", "lost"].map(|name| &json["queue"][name]), [2, 1, 1, 0]);
    assert!(json["queue"]["oldest_millis"].is_u64(), "{json:#}");
}

#[test]
fn a_queue_works_after_a_restore_and_after_a_repair() {
    let bench = Bench::empty();
    let beside = |name: &str| bench.directory.with_file_name(name).to_str().unwrap().to_string();
    let queue = Queue::open(&bench.directory).unwrap();
    queue.push_batch(["done", "damaged", "waits"]).unwrap();
    queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
    assert_eq!(bench.run("backup", &[&beside("backups")]).code, 0);
    drop(queue);
    assert_eq!(bench.run("check", &[]).code, 0);

    let store = bench.path("0000000000000001.store");
    let mut bytes = std::fs::read(&store).unwrap();
    let place = bytes.windows(7).position(|bytes| bytes == b"damaged").unwrap();
    bytes[place..place + 7].fill(0);
    std::fs::write(&store, bytes).unwrap();
    let repaired = bench.run("repair", &["--apply", "--accept-loss", "2..3"]);
    assert_eq!(run(&["restore", &beside("backups"), &beside("restored")]).code, 0);

    for (directory, ids) in [(bench.directory.clone(), vec![2]), (beside("restored").into(), vec![1, 2])] {
        let queue = Queue::open(directory).unwrap();
        let jobs: Vec<_> = std::iter::from_fn(|| queue.take(Duration::ZERO).unwrap()).collect();
        assert_eq!(jobs.iter().map(|job| job.id()).collect::<Vec<_>>(), ids, "{repaired:?}");
        assert_eq!(queue.stats().unwrap().lost, 2 - ids.len() as u64);
    }
    assert!(bench.run("stat", &[]).stdout.contains("1 lost"));
}

#[test]
fn check_reports_a_foreign_record() {
    let bench = Bench::empty();
    Queue::open(&bench.directory).unwrap().push("job").unwrap();
    assert!(!bench.run("check", &[]).stdout.contains("W-"));
    // Without this value, a log appends as earlier releases did.
    stonelog::Log::open(&bench.directory).unwrap().remove_meta("queue/version-5").unwrap();
    let offset = stonelog::Log::open(&bench.directory).unwrap().append("by mistake").unwrap();
    // In the second round, the record is before the last checkpoint.
    for _ in 0..2 {
        let check = bench.run("check", &["--json"]);
        let json: serde_json::Value = serde_json::from_str(&check.stdout).unwrap();
        assert_follows("check", &json);
        let finding = &json["findings"][0];
        assert!(check.code == 0 && finding["code"] == "W-QUEUE-FOREIGN", "{json:#}");
        assert!(finding["what"].as_str().unwrap().contains(&format!("offset {offset} ")), "{json:#}");
        assert!(bench.run("stat", &[]).stdout.contains("1 waiting"));
        Queue::open(&bench.directory).unwrap();
    }
}

const DAY: Duration = Duration::from_secs(24 * 3600);

fn small(bench: &Bench) -> Queue {
    let options = QueueOptions::new().auto_repair(stonelog::AutoRepair::AcceptLoss);
    options.max_bytes(1 << 20, WhenFull::Refuse).open(&bench.directory).unwrap()
}

/// A closed queue with 60 reminders in several stores, and the path of its backup.
fn reminders() -> (Bench, String) {
    let bench = Bench::empty();
    let program = small(&bench);
    for id in 0..60 {
        program.push_with(format!("reminder {id};{:2000}", ""), &PushOptions::new().delay(20 * DAY)).unwrap();
    }
    program.close().unwrap();
    let backups = bench.directory.with_file_name("backups").to_str().unwrap().to_string();
    assert_eq!(bench.run("backup", &[&backups]).code, 0);
    (bench, backups)
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Checks that each command names the same loss, which includes the job `id`. Returns the number of jobs.
#[track_caller]
fn loss_in_all_commands(bench: &Bench, id: u64) -> u64 {
    let stat: Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
    assert_follows("stat", &stat);
    let lost = stat["queue"]["lost"].as_u64().unwrap();
    assert_eq!(stat["queue"]["delayed"], 60 - lost);
    let loss = format!("the queue lacks {lost} job");

    let (code, check) = bench.check_json();
    assert_follows("check", &check);
    assert!(
        code == 4 && finding(&check, "E-QUEUE-JOBS")["what"].as_str().unwrap().contains(&loss),
        "{check:#}"
    );
    let health: Value = serde_json::from_str(&queue(bench, "health --json", 2)).unwrap();
    assert_follows("queue-health", &health);
    assert!(health["problems"][0]["code"] == "damaged" && health["lost"] == lost, "{health}");
    let list = queue(bench, "list", 4);
    assert_eq!(list.matches("reminder").count() as u64, 60 - lost);
    let show = queue(bench, &format!("show {id}"), 4);
    assert!(show.contains(&format!("job {id} cannot be read")), "{show}");
    for text in [words(&bench.run("stat", &[]).stdout), queue(bench, "health", 2), list, show] {
        assert!(text.contains(&loss), "{text}");
    }
    lost
}

#[test]
fn each_command_names_a_missing_store_and_a_repair_brings_back_its_jobs() {
    let (bench, backups) = reminders();
    std::fs::remove_file(&bench.stores()[1]).unwrap();
    let lost = loss_in_all_commands(&bench, 20);

    let program = small(&bench);
    assert_eq!(program.jobs(None).count() as u64, 60 - lost);
    assert_eq!(program.stats().unwrap().lost, lost);
    assert_eq!(loss_in_all_commands(&bench, 20), lost);
    program.close().unwrap();

    let repair = bench.run("repair", &["--search", &backups, "--apply"]);
    assert!(repair.code == 1 && !repair.stdout.contains("stay lost"), "{repair:?}");
    assert_eq!(bench.check().code, 0);
    assert_eq!(queue(&bench, "health", 0), "Healthy: 0 jobs due, 0 running.");
    let program = small(&bench);
    assert_eq!(program.run_now(0..60).unwrap(), 60);
    for id in 0..60 {
        let job = take(&program);
        assert!(job.starts_with(format!("reminder {id};").as_bytes()), "{job:?}");
        job.ack().unwrap();
    }
}

fn flip_a_bit_of(bench: &Bench, job: &[u8]) {
    let store = &bench.stores()[0];
    let mut bytes = std::fs::read(store).unwrap();
    let place = bytes.windows(job.len()).position(|bytes| bytes == job).unwrap();
    bytes[place] ^= 1;
    std::fs::write(store, bytes).unwrap();
}

#[test]
fn a_job_runs_after_a_repair_although_a_take_has_found_its_damage() {
    let bench = Bench::empty();
    let backups = bench.directory.with_file_name("backups").to_str().unwrap().to_string();
    Queue::open(&bench.directory).unwrap().push_batch((0..10).map(|id| format!("job {id}"))).unwrap();
    assert_eq!(bench.run("backup", &[&backups]).code, 0);
    flip_a_bit_of(&bench, b"job 3");
    let program = Queue::open(&bench.directory).unwrap();
    (0..9).for_each(|_| take(&program).ack().unwrap());
    program.close().unwrap();

    let repair = bench.run("repair", &["--search", &backups, "--apply"]);
    assert!(repair.code == 1 && !repair.stdout.contains("stays lost"), "{repair:?}");
    let program = Queue::open(&bench.directory).unwrap();
    assert_eq!((&*take(&program), program.stats().unwrap().lost), (&b"job 3"[..], 0));
}

#[test]
fn recover_pushes_the_job_of_a_freed_segment_again_beside_a_running_queue() {
    let bench = Bench::empty();
    let [early, backups] =
        ["early", "backups"].map(|name| bench.directory.with_file_name(name).display().to_string());
    let open =
        || QueueOptions::new().shared(true).max_bytes(1 << 20, WhenFull::Refuse).open(&bench.directory);
    open().unwrap().close().unwrap();
    assert_eq!(bench.run("backup", &[&early]).code, 0);
    open().unwrap().push_batch((0..10).map(|id| format!("job {id}"))).unwrap();
    assert_eq!(bench.run("backup", &[&backups]).code, 0);
    flip_a_bit_of(&bench, b"job 3");
    let program = open().unwrap();
    (0..9).for_each(|_| take(&program).ack().unwrap());
    assert!(queue(&bench, &format!("recover {backups}"), 8).contains("log-repair repair"));
    for _ in 0..60 {
        program.push([0; 30_000]).unwrap();
        take(&program).ack().unwrap();
    }
    assert!(queue(&bench, "health", 2).contains("queue recover"));
    assert!(queue(&bench, &format!("recover {early}"), 8).contains("cannot bring back 1 job"));
    assert!(queue(&bench, &format!("recover {early}-mistyped"), 8).contains("there is no backup"));
    let (_other_queue, other_backups) = reminders();
    assert!(queue(&bench, &format!("recover {other_backups}"), 8).contains("another log"));

    assert_eq!(queue(&bench, &format!("recover {backups}"), 0), "Recovered 1 job.");
    let job = take(&program);
    assert_eq!((job.id(), &*job), (3, &b"job 3"[..]));
    job.ack().unwrap();
    let again: Value = serde_json::from_str(&queue(&bench, &format!("recover {backups} --json"), 0)).unwrap();
    assert_follows("queue-change", &again);
    assert_eq!(again["jobs"], 0);
    assert_eq!(queue(&bench, "health", 0), "Healthy: 0 jobs due, 0 running.");
}

#[test]
fn recover_finds_a_job_that_was_moved_after_the_backup() {
    let bench = Bench::empty();
    let backups = bench.directory.with_file_name("backups").display().to_string();
    let program = small(&bench);
    program.push_with("the reminder", &PushOptions::new().delay(DAY)).unwrap();
    assert_eq!(bench.run("backup", &[&backups]).code, 0);
    let work_off_much = || {
        for _ in 0..60 {
            program.push([0; 30_000]).unwrap();
            take(&program).ack().unwrap();
        }
    };
    work_off_much();
    for store in bench.stores() {
        let bytes = std::fs::read(&store).unwrap();
        if let Some(place) = bytes.windows(12).rposition(|bytes| bytes == b"the reminder") {
            let mut file = std::fs::File::options().write(true).open(store).unwrap();
            file.seek(SeekFrom::Start(place as u64)).unwrap();
            file.write_all(b"T").unwrap();
        }
    }
    work_off_much();
    program.close().unwrap();
    assert_eq!(queue(&bench, &format!("recover {backups}"), 0), "Recovered 1 job.");
    assert!(queue(&bench, "list --state delayed", 0).contains("the reminder"));
}

#[test]
fn health_fails_after_each_loss_until_it_is_dismissed() {
    let bench = Bench::empty();
    let open = || {
        let options = QueueOptions::new().shared(true).auto_repair(stonelog::AutoRepair::AcceptLoss);
        options.open(&bench.directory).unwrap()
    };
    for code in ["lost", "damaged", "lost", "damaged"] {
        open().push_batch(["job"; 100]).unwrap();
        bench.stores().iter().for_each(|store| std::fs::remove_file(store).unwrap());
        if code == "lost" {
            let manifest = std::fs::read(bench.path("MANIFEST")).unwrap();
            std::fs::write(bench.path("MANIFEST"), &manifest[..20]).unwrap();
        }
        let _program = open();
        let health: Value = serde_json::from_str(&queue(&bench, "health --json", 2)).unwrap();
        assert_follows("queue-health", &health);
        assert_eq!(health["problems"][0]["code"], code, "{health}");
        assert!(queue(&bench, "dismiss", 0).contains("add --apply"));
        assert!(queue(&bench, "health", 2).contains("queue dismiss"));
        assert_follows(
            "queue-change",
            &serde_json::from_str(&queue(&bench, "dismiss --apply --json", 0)).unwrap(),
        );
        assert!(queue(&bench, "health", 0).starts_with("Healthy"));
    }
}

#[test]
fn dismiss_gives_up_the_jobs_that_wait_for_a_repair() {
    let (bench, _) = reminders();
    std::fs::remove_file(&bench.stores()[1]).unwrap();
    let lost = small(&bench).stats().unwrap().lost;
    assert!(queue(&bench, "dismiss", 0).contains(&format!("{lost} jobs counted")));
    assert_eq!(loss_in_all_commands(&bench, 20), lost);
    queue(&bench, "dismiss --apply", 0);
    small(&bench).close().unwrap();
    assert!(queue(&bench, "health", 0).contains(&format!("{lost} lost for good")));
}

#[test]
fn no_command_changes_a_queue_that_lacks_a_store() {
    let (bench, _) = reminders();
    let store = bench.stores().remove(1);
    let elsewhere = bench.directory.with_file_name("elsewhere");
    std::fs::rename(&store, &elsewhere).unwrap();
    for words in ["push x", "clear --apply", "dismiss --apply"] {
        assert!(queue(&bench, words, 4).contains("put it back"));
    }
    std::fs::rename(&elsewhere, &store).unwrap();
    assert_eq!(queue(&bench, "health", 0), "Healthy: 0 jobs due, 0 running.");
    assert_eq!(small(&bench).stats().unwrap().delayed, 60);
}

#[test]
fn a_damaged_oldest_job_makes_a_queue_unhealthy_and_hides_no_wait() {
    for priority in [0, 1] {
        let bench = Bench::empty();
        let program = Queue::open(&bench.directory).unwrap();
        let jobs = (0..2001).map(|id| format!("job {id};"));
        program.push_batch_with(jobs, &stonelog::PushOptions::new().priority(priority)).unwrap();
        program.close().unwrap();
        flip_a_bit_of(&bench, b"job 0;");
        let health = queue(&bench, "health --allow-no-worker --max-wait 0s", 2);
        assert!(health.contains("lacks 1 job") && health.contains("has been due for"), "{health}");
        assert!(queue(&bench, "health --allow-no-worker", 2).contains("lacks 1 job"));
    }
}

#[test]
fn the_plan_names_the_jobs_that_stay_lost() {
    let (bench, backups) = reminders();
    std::fs::remove_file(&bench.stores()[1]).unwrap();
    small(&bench).cancel([20, 21]).unwrap();
    let plan = bench.run("plan", &["--search", &backups]);
    assert!(plan.stdout.contains("no record will be lost; 2 jobs stay lost"), "{plan:?}");
    assert!(words(&bench.run("check", &["--search", &backups]).stdout).contains("But 2 jobs stay lost"));
    assert_eq!(bench.run("repair", &["--search", &backups, "--apply"]).code, 1);
    assert!(queue(&bench, "health", 2).contains("has lost 2 jobs"));
    queue(&bench, "dismiss --apply", 0);
    assert_eq!(queue(&bench, "health", 0), "Healthy: 0 jobs due, 0 running, 2 lost for good.");
    assert!(queue(&bench, "show 20", 8).contains("is lost"));
}

#[test]
fn an_accepted_loss_is_counted_and_fails_the_health_check() {
    let (bench, _) = reminders();
    std::fs::remove_file(&bench.stores()[1]).unwrap();
    let lost = loss_in_all_commands(&bench, 20);
    let plan = bench.directory.with_file_name("plan.json");
    std::fs::write(&plan, bench.run("plan", &["--json"]).stdout).unwrap();
    assert_eq!(bench.run("repair", &["--apply", "--accept-loss-from", plan.to_str().unwrap()]).code, 1);
    assert_eq!(bench.check().code, 0);
    assert!(queue(&bench, "health", 2).contains(&format!("has lost {lost} jobs")));
    assert_eq!(bench.run("undo", &["--apply"]).code, 1);
    assert_eq!(loss_in_all_commands(&bench, 20), lost);
}

/// A restore of release 0.1.7 could combine older records with a later start of the log.
#[test]
fn each_command_names_the_jobs_before_the_start_of_the_log() {
    let (bench, _) = reminders();
    let log = stonelog::Log::open(&bench.directory).unwrap();
    log.truncate_front(log.segments()[1].base).unwrap();
    log.close().unwrap();
    let lost = loss_in_all_commands(&bench, 0);
    assert!(bench.check().stdout.starts_with("Damaged: the queue lacks jobs"));
    for ran in [bench.run("plan", &[]), bench.run("repair", &["--apply"])] {
        assert!(ran.code == 4 && ran.stdout.contains(&format!("{lost} jobs stay lost")), "{ran:?}");
    }
    assert_eq!(small(&bench).stats().unwrap().lost, lost);
    assert_eq!(bench.check().code, 0);
}

#[test]
fn check_and_list_find_a_damaged_record_of_a_job() {
    let (bench, _) = reminders();
    let store = &bench.stores()[0];
    let mut bytes = std::fs::read(store).unwrap();
    let place = bytes.windows(11).position(|bytes| bytes == b"reminder 7;").unwrap();
    bytes[place..place + 11].fill(0);
    std::fs::write(store, bytes).unwrap();
    assert!(words(&bench.check().stdout).contains("the queue lacks 1 job"));
    assert!(queue(&bench, "list", 4).contains("the queue lacks 1 job"));
    assert!(queue(&bench, "show 7", 4).contains("job 7 cannot be read"));
    // The other commands read no job. They know what the program has found.
    assert_eq!(small(&bench).job(7).unwrap(), None);
    assert_eq!(loss_in_all_commands(&bench, 7), 1);
}

#[test]
fn only_what_can_harm_a_terminal_is_escaped() {
    let bench = Bench::empty();
    let text = "हिन्दी ที่นี่ می\u{200c}روم 👩\u{200d}💻 e\u{301}";
    let program = Queue::open(&bench.directory).unwrap();
    program.push_batch([text, "\u{202e}\u{9b}\u{2028}\u{61c}\\"]).unwrap();
    for command in ["list", "show 0"] {
        assert!(queue(&bench, command, 0).contains(text));
    }
    assert!(queue(&bench, "show 1", 0).contains(r"\u{202e}\u{9b}\u{2028}\u{61c}\\"));
}
