//! Tests the output of `log-repair stat` and `log-repair dump`. Also checks that these commands
//! change nothing.

use std::fs;
use std::io::Read;
use std::process::Stdio;

use crate::support::{Bench, command, flip, options, payload, picture};
use stonelog::Options;

fn text_lines(range: std::ops::Range<u64>) -> String {
    range.map(|offset| format!("{offset}\t{}\n", String::from_utf8(payload(offset)).unwrap())).collect()
}

#[test]
fn nothing_on_disk_changes() {
    let healthy = Bench::closed(300);
    let killed = Bench::killed(300);
    let broken = Bench::closed(300);
    broken.damage_record(42);
    fs::remove_file(broken.find(200).0).unwrap();
    fs::remove_file(broken.find(250).0.with_extension("index")).unwrap();
    let lockless = Bench::closed(300);
    fs::remove_file(lockless.path("LOCK")).unwrap();
    let headless = Bench::closed(300);
    flip(&headless.path("MANIFEST"), 20);
    for bench in [&healthy, &killed, &broken, &lockless, &headless] {
        let before = picture(&bench.directory);
        for arguments in [
            &["check"][..],
            &["check", "--json"],
            &["stat"],
            &["stat", "--json"],
            &["dump"],
            &["dump", "--format", "raw"],
            &["dump", "--frames"],
        ] {
            bench.run(arguments[0], &arguments[1..]);
            assert!(
                picture(&bench.directory) == before,
                "{arguments:?} changed {}",
                bench.directory.display()
            );
        }
    }
}

#[test]
fn dump_finds_records_by_time() {
    let bench = Bench::closed(3);
    let now = jiff::Timestamp::now().to_string();
    let log = bench.open();
    (3..5).for_each(|offset| assert_eq!(log.append(payload(offset)).unwrap(), offset));
    log.close().unwrap();
    let dump = |arguments: &[&str]| bench.run("dump", arguments).stdout;
    assert_eq!(dump(&["--since", &now]), text_lines(3..5));
    assert_eq!(dump(&["--until", &now]), text_lines(0..3));
    assert_eq!(dump(&["--since", "1 hour ago", "--from", "1", "--until", &now]), text_lines(1..3));
    assert_eq!(bench.run("dump", &["--since", "noon"]).code, 16);
}

#[test]
fn stat_shows_a_summary_of_the_log() {
    let bench = Bench::closed(300);
    let log = bench.open();
    log.put_meta("vote", b"seven").unwrap();
    log.consumer("billing").unwrap().commit(None, log.position(290)).unwrap();
    log.consumer("billing").unwrap().hold(true).unwrap();
    log.truncate_front(5).unwrap();
    log.close().unwrap();
    let ran = bench.run("stat", &["--json"]);
    let stat: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!(ran.code, 0);
    assert_eq!(stat["schema_version"], 1);
    assert_eq!(stat["offsets"], serde_json::json!({ "start": 5, "end": 300 }));
    assert_eq!(stat["end"], "clean");
    assert_eq!(stat["meta"][2], serde_json::json!({ "key": "vote", "bytes": 5 }));
    let billing =
        serde_json::json!({ "name": "billing", "offset": 290, "lag": 10, "holds": true, "outside": false });
    let mut shown = stat["consumers"][0].clone();
    let held = shown.as_object_mut().unwrap().remove("held_bytes").unwrap().as_u64().unwrap();
    assert_eq!(shown, billing);
    let bytes = &stat["segments"].as_array().unwrap().last().unwrap()["frame_bytes"];
    assert_eq!(Some(held), bytes.as_u64(), "the last segment: {stat:#}");
    let payload_bytes: u64 = (0..300).map(|offset| payload(offset).len() as u64).sum();
    let at_most = stat["bytes"]["payload_at_most"].as_u64().unwrap();
    assert!(at_most >= payload_bytes && at_most < payload_bytes + 16 * 300 + 16 * 10, "{stat:#}");
    let segments = stat["segments"].as_array().unwrap();
    assert!(segments.len() > 3);
    let ends: Vec<_> = segments.iter().filter_map(|segment| segment["offsets"]["end"].as_u64()).collect();
    assert_eq!(ends.last(), Some(&300), "{stat:#}");
    let text = bench.run("stat", &[]);
    assert!(text.stdout.contains("closed cleanly") && text.stdout.contains("vote (5 bytes)"), "{text:?}");
    assert!(text.stdout.contains("billing at offset 290, 10 records to read"), "{text:?}");

    let log = bench.open();
    let open = bench.run("stat", &[]);
    assert!(!cfg!(target_os = "linux") || open.stdout.contains("open for writing"), "{open:?}");
    log.close().unwrap();
    flip(&bench.path("MANIFEST"), 20);
    assert_eq!(bench.run("stat", &[]).code, 4);
}

/// `stat` shows the overhead, the times of the records, and the last recovery.
#[test]
fn stat_shows_overhead_times_and_the_last_recovery() {
    let stat = |bench: &Bench| -> serde_json::Value {
        serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap()
    };
    let bench = Bench::closed(300);
    let told = stat(&bench);
    let payload_bytes: u64 = (0..300).map(|offset| payload(offset).len() as u64).sum();
    let files = fs::read_dir(&bench.directory).unwrap().map(|entry| entry.unwrap());
    let all: u64 =
        files.filter(|file| file.file_name() != "LOCK").map(|file| file.metadata().unwrap().len()).sum();
    let bytes = |name: &str| told["bytes"][name].as_u64().unwrap();
    let used = all - bytes("reserved");
    assert!(bytes("reserved") < all);
    let truth = 1000 * (used - payload_bytes) / used;
    let shown = bytes("overhead_permille");
    assert!(shown <= truth && shown + 1000 * (16 * 300 + 16 * 20) / used >= truth, "{shown} of {truth}");
    let written = &told["written"];
    let (first, last) =
        (written["first_millis"].as_u64().unwrap(), written["last_sealed_millis"].as_u64().unwrap());
    assert!(told["created_millis"].as_u64().unwrap() <= first && first <= last, "{written:#}");
    assert!(told["last_recovery"].is_null(), "{told:#}");
    assert!(bench.run("stat", &[]).stdout.contains("no sign of a past recovery"));

    let killed = Bench::killed(300);
    let before = stat(&killed);
    assert!(before["last_recovery"].is_null(), "not yet: {before:#}");
    assert!(before["written"]["unsealed_since_millis"].is_u64(), "{before:#}");
    killed.open().close().unwrap();
    let after = stat(&killed);
    assert!(
        after["last_recovery"]["what"].as_str().unwrap().contains("copied records into segment"),
        "{after:#}"
    );
    // `stat` must show the recovery even after the recovered segment is sealed.
    let log = killed.open();
    for offset in 300..600 {
        log.append(payload(offset)).unwrap();
    }
    log.close().unwrap();
    assert_eq!(stat(&killed)["last_recovery"], after["last_recovery"]);
}

#[test]
fn stat_after_a_kill_shows_both_the_proven_and_the_valid_end() {
    let bench = Bench::killed(300);
    let ran = bench.run("stat", &["--json"]);
    let stat: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
    assert_eq!((ran.code, &stat["end"], &stat["valid_end"]), (0, &"unclean".into(), &300.into()), "{stat:#}");
    assert_eq!(stat["offsets"]["end"], 300);
}

#[test]
fn dump_writes_records_in_every_format() {
    let bench = Bench::closed(300);
    assert_eq!(bench.run("dump", &[]).stdout, text_lines(0..300));
    let ran = bench.run("dump", &["--from", "120", "--to", "150", "--limit", "20"]);
    assert_eq!((ran.code, ran.stdout), (0, text_lines(120..140)));
    let ran = bench.run("dump", &["--from", "290", "--format", "json"]);
    let lines: Vec<serde_json::Value> =
        ran.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 10);
    assert_eq!(
        lines[3],
        serde_json::json!({ "v": 1, "offset": 293, "time": lines[3]["time"].as_str().unwrap(), "length": payload(293).len(),
            "ends_batch": true, "text": String::from_utf8(payload(293)).unwrap() })
    );
    let ran = bench.run("dump", &["--from", "7", "--limit", "1", "--format", "hex"]);
    assert!(
        ran.stdout.starts_with("# record 7, 16 bytes\n00000000  72 65 63 6f 72 64 20 37  20 78"),
        "{ran:?}"
    );
    let raw =
        command(&["dump", bench.directory.to_str().unwrap(), "--format", "raw"]).output().unwrap().stdout;
    let mut rest = &raw[..];
    for offset in 0..300 {
        let (length, behind) = rest.split_first_chunk::<4>().unwrap();
        let (bytes, behind) = behind.split_at(u32::from_le_bytes(*length) as usize);
        assert_eq!(bytes, payload(offset));
        rest = behind;
    }
    assert!(rest.is_empty());
}

#[test]
fn non_text_bytes_are_escaped() {
    let bench = Bench::empty();
    let log = bench.open();
    log.append(b"\xff\x1b[2Jtab\there").unwrap();
    log.append(b"").unwrap();
    log.close().unwrap();
    assert_eq!(bench.run("dump", &[]).stdout, "0\t\\xff\\u{1b}[2Jtab\\there\n1\t\n");
    let json = bench.run("dump", &["--format", "json", "--limit", "1"]).stdout;
    assert!(json.contains("\"hex\":\"ff1b5b324a7461620968657265\""), "{json}");
}

#[test]
fn dump_reports_skipped_records() {
    let bench = Bench::closed(300);
    bench.damage_record(42);
    bench.damage_record(295);
    let (gone, _) = bench.find(130);
    fs::remove_file(&gone).unwrap();
    let ran = bench.run("dump", &["--from", "40", "--to", "45"]);
    assert_eq!((ran.code, ran.stdout), (4, text_lines(40..42) + &text_lines(43..45)));
    assert!(
        ran.stderr.contains("record 42: damaged") && ran.stderr.contains("log-repair check"),
        "{}",
        ran.stderr
    );
    let ran = bench.run("dump", &["--format", "json"]);
    assert_eq!(ran.code, 4);
    let lines: Vec<serde_json::Value> =
        ran.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let shown = lines.iter().filter(|line| line["length"].is_u64()).count() as u64;
    let troubles: Vec<_> = lines.iter().filter(|line| line["state"] == "damaged").collect();
    assert_eq!(troubles.len(), 3, "neighbours are told at once: {troubles:#?}");
    let missed: u64 =
        troubles.iter().map(|t| t["end"].as_u64().unwrap() - t["offset"].as_u64().unwrap()).sum();
    assert_eq!(shown + missed, 300);
    let ran = bench.run("dump", &["--format", "hex", "--from", "42", "--to", "43"]);
    assert!(ran.stdout.starts_with("# record 42: damaged"), "{ran:?}");
}

#[test]
fn dump_reports_possibly_unacknowledged_records_after_a_kill() {
    let bench = Bench::killed(300);
    let ran = bench.run("dump", &[]);
    let shown = ran.stdout.lines().count();
    assert_eq!(ran.code, 0);
    if shown < 300 {
        assert!(ran.stderr.contains("may never have been acknowledged"), "{ran:?}");
    }
    let frames = bench.run("dump", &["--frames", "--from", "299", "--format", "json"]).stdout;
    assert!(frames.lines().any(|line| line.contains("\"offset\":299")), "{frames}");
}

#[test]
fn frames_are_shown_with_and_without_a_manifest() {
    let bench = Bench::closed(300);
    let (_, position) = bench.damage_record(42);
    let ran = bench.run("dump", &["--frames"]);
    assert_eq!(ran.code, 0);
    assert!(ran.stdout.contains(&format!("{position:>12}  broken")), "{}", ran.stdout);
    assert!(ran.stdout.contains("checksum mismatch"), "{}", ran.stdout);
    let records = |text: &str| {
        text.lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
            .filter(|frame| frame["kind"] == "record" || frame["kind"] == "more")
            .count()
    };
    let json = bench.run("dump", &["--frames", "--format", "json"]).stdout;
    assert_eq!(records(&json), 299);
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    let ran = bench.run("dump", &["--frames", "--format", "json"]);
    assert_eq!((ran.code, records(&ran.stdout)), (0, 299));
    assert!(ran.stderr.contains("MANIFEST is damaged or missing"), "{ran:?}");
    let few = bench.run("dump", &["--frames", "--format", "json", "--limit", "3"]).stdout;
    assert_eq!(few.lines().count(), 3);
    // If there are stores but no MANIFEST, the log is damaged. `dump` must not report that there is
    // no log.
    assert_eq!(bench.run("dump", &[]).code, 4);
    assert_eq!(bench.run("dump", &["--frames", "--format", "hex"]).code, 16);
}

#[test]
fn dump_and_check_agree_on_damaged_and_on_lost_records() {
    let bench = Bench::closed(30);
    bench.damage_record(17);
    let assert_exit = |code, report| {
        assert_eq!(bench.check().code, code);
        for more in [&[][..], &["--follow", "--to", "30"]] {
            let ran = bench.run("dump", more);
            assert!(ran.code == code && ran.stderr.contains(report), "{ran:?}");
        }
    };
    assert_exit(4, "record 17: damaged");
    assert_eq!(bench.run("repair", &["--apply", "--accept-loss", "17..18"]).code, 1);
    assert_exit(0, "record 17: lost");
}

#[test]
fn dump_works_while_a_writer_is_active() {
    let bench = Bench::empty();
    let log = bench.open();
    for offset in 0..50 {
        log.append(payload(offset)).unwrap();
    }
    let ran = bench.run("dump", &[]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(text_lines(0..50).starts_with(&ran.stdout), "{ran:?}");
    log.close().unwrap();
}

#[test]
fn dump_exits_quietly_on_a_closed_pipe() {
    let bench = Bench::empty();
    let log = Options::new().durability(stonelog::Durability::Manual).open(&bench.directory).unwrap();
    for offset in 0..20_000 {
        log.append(payload(offset)).unwrap();
    }
    log.close().unwrap();
    for more in [&[][..], &["--format", "raw"], &["--frames"]] {
        let path = bench.directory.to_str().unwrap();
        let mut child = command(&[&["dump", path], more].concat())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut some = [0; 100];
        child.stdout.take().unwrap().read_exact(&mut some).unwrap();
        let ended = child.wait_with_output().unwrap();
        assert_eq!(ended.status.code(), Some(0), "{ended:?}");
        assert!(ended.stderr.is_empty(), "{ended:?}");
    }
    let _ = options();
}

#[test]
fn stat_counts_the_active_segment_in_the_times() {
    for bench in [Bench::closed(3), Bench::closed(100), Bench::killed(100)] {
        let log = stonelog::Log::open_read_only(&bench.directory).unwrap();
        let millis = |offset| {
            let time = log.written_at(offset).unwrap().unwrap();
            u64::try_from(time.duration_since(std::time::UNIX_EPOCH).unwrap().as_millis()).unwrap()
        };
        let told: serde_json::Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
        let last = millis(log.offsets().end - 1);
        assert_eq!(told["written"]["first_millis"], millis(0), "{told:#}");
        assert_eq!(told["written"]["last_millis"], last, "{told:#}");
        let active = told["segments"].as_array().unwrap().iter().rfind(|it| it["state"] == "active");
        assert_eq!(active.unwrap()["last_millis"], last, "{told:#}");
    }
}
