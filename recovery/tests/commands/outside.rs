//! `dump --consumer` keeps its position in the log, and `forget` removes it.

use stonelog::Retention;

use crate::support::{Bench, codes, options, payload, run, says};

fn ship(bench: &Bench, limit: &str) -> Vec<u64> {
    let ran = bench.run("dump", &["--follow", "--consumer", "ship", "--limit", limit]);
    assert_eq!(ran.code, 0, "{ran:?}");
    ran.stdout.lines().map(|line| line.split('\t').next().unwrap().parse().unwrap()).collect()
}

#[test]
fn a_consumer_goes_on_where_it_stopped_and_holds_the_rest() {
    let bench = Bench::closed(5);
    let log = options().retention(Retention::new().max_records(10)).open(&bench.directory).unwrap();
    assert_eq!(ship(&bench, "3"), [0, 1, 2]);
    for offset in 5..200 {
        log.append(payload(offset)).unwrap();
    }
    log.retain().unwrap();
    assert_eq!((log.offsets(), ship(&bench, "2")), (3..200, vec![3, 4]));

    let stat = bench.run("stat", &[]).stdout;
    assert!(stat.contains("ship (outside)") && stat.contains("at offset 5"), "{stat}");

    log.consumer("inside").unwrap().commit(None, log.position(200)).unwrap();
    for (name, why) in [("nobody", "has no consumer"), ("inside", "has the log open")] {
        says(&bench.run("forget", &[name]), 8, why);
    }
    assert_eq!(bench.run("forget", &["ship"]).stdout, "Removed the consumer ship. It was at offset 5.\n");
    log.retain().unwrap();
    assert_eq!((ship(&bench, "1"), log.offsets()), (vec![190], 190..200));
    log.close().unwrap();
    assert_eq!(codes(&bench.check_json().1), [""; 0]);
}

/// Reads exactly `length` bytes of a consumer's output, and then closes the pipe.
#[cfg(target_os = "linux")]
fn read_and_close(bench: &Bench, more: &[&str], length: usize) -> std::process::Output {
    use std::io::Read;
    use std::process::Stdio;

    let arguments = ["dump", bench.directory.to_str().unwrap(), "--follow", "--consumer", "ship"];
    let mut dump = crate::support::command(&[&arguments, more].concat());
    let mut child = dump.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdout.take().unwrap().read_exact(&mut vec![0; length]).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
#[cfg(target_os = "linux")]
fn a_consumer_commits_only_whole_records_that_have_left_the_pipe() {
    // The longer log does not fit into the pipe.
    for (records, limit) in [(1000, "1000"), (1000, "2000"), (20_000, "20000")] {
        let bench = Bench::empty();
        stonelog::Log::open(&bench.directory).unwrap().append_batch(vec!["123456789"; records]).unwrap();
        for (format, length, next) in [("lines", 0, 0), ("lines", 9, 1), ("lines", 30, 5), ("raw", 38, 8)] {
            let ended = read_and_close(&bench, &["--format", format, "--limit", limit], length);
            assert_eq!(ended.status.code(), Some(8), "{ended:?}");
            assert!(String::from_utf8_lossy(&ended.stderr).contains("closed the pipe"), "{ended:?}");
            assert_eq!(ship(&bench, "1"), [next], "{records} records, {length} bytes");
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_consumer_succeeds_if_its_reader_closes_after_the_last_record() {
    let bench = Bench::closed(5);
    let ended = read_and_close(&bench, &["--format", "lines", "--limit", "1"], payload(0).len() + 1);
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");

    let file = bench.directory.with_file_name("output");
    let arguments =
        ["dump", bench.directory.to_str().unwrap(), "--follow", "--consumer", "ship", "--to", "3"];
    let status = crate::support::command(&arguments).stdout(std::fs::File::create(&file).unwrap()).status();
    assert!(status.unwrap().success());
    assert_eq!((std::fs::read_to_string(file).unwrap().lines().count(), ship(&bench, "1")), (2, vec![3]));
}

#[test]
fn a_consumer_that_does_not_follow_prints_what_is_new() {
    let bench = Bench::closed(3);
    let new = |code| {
        let ran = bench.run("dump", &["--consumer", "cron"]);
        assert_eq!(ran.code, code, "{ran:?}");
        ran.stdout.lines().map(|line| line.split('\t').next().unwrap().parse().unwrap()).collect::<Vec<u64>>()
    };
    assert_eq!(new(0), [0, 1, 2]);
    assert_eq!(new(0), [0; 0]);
    let log = bench.open();
    log.append_batch((3..5).map(payload)).unwrap();
    assert_eq!(new(0), [3, 4]);
    log.append_batch((5..7).map(payload)).unwrap();
    log.close().unwrap();
    bench.damage_record(6);
    assert_eq!(new(4), [5]);
    assert_eq!(new(0), [0; 0]);
}

#[test]
fn forget_removes_the_consumer_of_a_stopped_program() {
    for bench in [Bench::closed(100), Bench::killed(100)] {
        let log = bench.open();
        for name in ["billing", "mail"] {
            log.consumer(name).unwrap().commit(None, log.position(7)).unwrap();
            log.consumer(name).unwrap().hold(true).unwrap();
        }
        log.close().unwrap();
        let backup = bench.directory.with_file_name("backup");
        says(&bench.run("backup", &[backup.to_str().unwrap()]), 0, "0..100");
        says(&run(&["forget", backup.to_str().unwrap(), "billing"]), 8, "a backup must not change");

        says(&bench.run("forget", &["billing"]), 0, "Removed the consumer billing. It was at offset 7.");
        assert_eq!(codes(&bench.check_json().1), [""; 0]);
        let log = bench.open();
        assert_eq!(log.meta_keys("").unwrap().iter().filter(|key| key.contains("billing")).count(), 0);
        assert_eq!(log.consumers().unwrap().iter().map(|it| &it.name).collect::<Vec<_>>(), ["mail"]);
        assert_eq!(log.offsets(), 0..100);
    }
}
