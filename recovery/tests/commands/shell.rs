//! Records go out of a log with `dump`, and into a new one with `import`. No command answers another
//! question than the one that was asked.

use std::fs;
use std::io::Write;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stonelog::{Error, Log};

use crate::support::{Bench, Ran, command, import, payload, picture, run};

fn dumped(bench: &Bench, format: &str) -> Vec<u8> {
    let output = command(&["dump", bench.directory.to_str().unwrap(), "--format", format]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

fn records(bench: &Bench) -> Vec<(u64, Vec<u8>)> {
    let log = Log::open_read_only(&bench.directory).unwrap();
    let read = |offset| match log.read(offset) {
        Err(Error::Lost { .. }) => None,
        record => Some((offset, record.unwrap().to_vec())),
    };
    log.offsets().filter_map(read).collect()
}

fn log_of(payloads: &[&[u8]]) -> Bench {
    let bench = Bench::empty();
    let log = bench.open();
    log.append_batch(payloads).unwrap();
    log.close().unwrap();
    bench
}

/// A log with the offsets 40..72.
fn trimmed() -> Bench {
    let bench = Bench::closed(72);
    bench.open().truncate_front(40).unwrap();
    bench
}

fn offsets(ran: &Ran) -> Vec<u64> {
    ran.stdout.lines().map(|line| line.split_once('\t').unwrap().0.parse().unwrap()).collect()
}

/// The message without its line breaks.
fn said(ran: &Ran) -> String {
    ran.stderr.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn import_is_the_inverse_of_dump() {
    let source = log_of(&[b"", "é \\ \"🪨\"".as_bytes(), b"\xff\x00\x1b[31m", b"return\r", b""]);
    assert_eq!(
        dumped(&source, "lines"),
        ["\né \\ \"🪨\"\n".as_bytes(), b"\xff\x00\x1b[31m\nreturn\r\n\n"].concat()
    );
    for format in ["lines", "json", "raw"] {
        let (copy, ran) = import(&dumped(&source, format), &[format]);
        assert_eq!(ran.code, 0, "{ran:?}");
        assert_eq!(records(&copy), records(&source), "{format}");
        assert_eq!(copy.check().code, 0);
        assert_eq!(copy.open().append("more").unwrap(), 5);
    }
}

#[test]
fn json_keeps_offsets_and_times() {
    let source = trimmed();
    let log = source.open();
    for count in [1, 2, 3, 700, 1, 37] {
        log.append_batch((0..count).map(payload)).unwrap();
    }
    log.close().unwrap();
    let (copy, ran) = import(&dumped(&source, "json"), &["json"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""));
    assert_eq!(records(&copy), records(&source));
    let times = |bench: &Bench| -> Vec<SystemTime> {
        let log = Log::open_read_only(&bench.directory).unwrap();
        log.offsets().map(|offset| log.written_at(offset).unwrap().unwrap()).collect()
    };
    assert_eq!(times(&copy), times(&source));
}

#[test]
fn skipped_and_unreadable_offsets_are_lost_unless_renumbered() {
    let source = Bench::closed(12);
    source.damage_record(0);
    source.damage_record(11);
    let json = source.run("dump", &["--format", "json"]).stdout;
    let filtered: Vec<&str> = json.lines().filter(|line| !line.contains("record 5 ")).collect();
    let kept = [1, 2, 3, 4, 6, 7, 8, 9, 10];
    let (copy, ran) = import(filtered.join("\n").as_bytes(), &["json"]);
    assert!(said(&ran).contains("no record for 3 offsets"), "{ran:?}");
    assert_eq!(records(&copy), kept.map(|offset| (offset, payload(offset))));
    assert_eq!(copy.open().offsets(), 0..12);
    let (copy, _) = import(filtered.join("\n").as_bytes(), &["json", "--renumber"]);
    assert_eq!(records(&copy), (0..).zip(kept.map(payload)).collect::<Vec<_>>());
}

#[test]
fn no_command_counts_a_lost_offset_as_a_record() {
    let input = "{\"offset\":0,\"text\":\"a\"}\n{\"offset\":10,\"text\":\"b\"}\n";
    let (bench, imported) = import(input.as_bytes(), &["json"]);
    let log = bench.open();
    log.consumer("billing").unwrap().commit(None, log.position(0)).unwrap();
    log.close().unwrap();
    let places = ["backup", "restored", "salvaged"].map(|name| bench.directory.with_file_name(name));
    let [backup, restored, salvaged] = places.each_ref().map(|path| path.to_str().unwrap());
    for (ran, expected) in [
        (imported, "Imported 2 records"),
        (bench.run("stat", &[]), "0..11 (2 records)"),
        (bench.run("stat", &[]), "2 records to read"),
        (bench.run("stat", &["--json"]), "\"records\": 2,"),
        (bench.check(), " 2 intact records"),
        (bench.run("backup", &[backup]), "contains 2 records"),
        (run(&["restore", backup, restored]), "contains 2 records"),
        (bench.run("salvage", &["--out", salvaged]), " 2 records"),
    ] {
        let words = ran.stdout.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains(expected) && !words.contains("11 records"), "{expected}: {ran:?}");
    }
}

#[test]
fn import_reads_standard_input() {
    let bench = Bench::empty();
    let mut import = command(&["import", "-", bench.directory.to_str().unwrap(), "--format", "lines"]);
    let mut child = import.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"one\ntwo").unwrap();
    assert!(child.wait().unwrap().success());
    assert_eq!(records(&bench), [(0, b"one".to_vec()), (1, b"two".to_vec())]);
}

#[test]
fn bad_input_names_its_line_and_leaves_nothing() {
    let json = |third: &str| format!("{{\"offset\": 7,\n\"text\": \"a\"}}\n\n{third}\n").into_bytes();
    let units = "\u{feff}{\"text\": \"a\"}\n{\"text\": \"?\"}".encode_utf16();
    let units = units.map(|unit| if unit == u16::from(b'?') { 0xd800 } else { unit });
    let with_lone_surrogate = units.flat_map(u16::to_le_bytes).collect();
    for (format, input, expected) in [
        ("json", json(r#"{"offset": 7, "text": "b"}"#), "line 4: offset 7 comes after offset 7"),
        (
            "json",
            json(r#"{"offset": 18446744073709551615, "text": "b"}"#),
            "line 4: 18446744073709551615 is above",
        ),
        ("json", json(r#"{"text": "b"#), "line 4: control character"),
        ("json", json(r#"{"hex": "abc"}"#), "line 4: `hex`"),
        ("json", json(r#"{"text": "b", "hex": "00"}"#), "line 4: a record needs"),
        ("json", json(r#"{"text": "b", "length": 2}"#), "line 4: `length` is 2"),
        ("json", json(r#"{"text": "b", "time": "noon"}"#), "line 4: `time`"),
        ("json", json(r#"{"v": 2, "text": "b"}"#), "line 4: `v` is 2"),
        ("json", json(r#"{"order": 17}"#), "use --format lines"),
        ("json", b"{\"text\": \"a\"}\n{\"text\": \"caf\xe9\"}".to_vec(), "line 2: the text is neither valid"),
        ("json", with_lone_surrogate, "line 2: the text is neither valid"),
        ("json", b"[{}]".to_vec(), "line 1: this is a JSON array"),
        ("raw", b"\x01\0\0\0a\x05\0\0\0ab".to_vec(), "record 2: the input ends after 2 of its 5 bytes"),
        ("raw", b"\x01\0\0\0a\x05".to_vec(), "record 2: the input ends inside"),
        ("raw", b"paid 42\n".to_vec(), "record 1: its length is"),
    ] {
        let (bench, ran) = import(&input, &[format]);
        assert!(ran.code == 8 && said(&ran).contains(expected), "{expected}: {ran:?}");
        assert!(!bench.directory.exists(), "{expected}");
    }
}

#[test]
fn import_never_touches_an_existing_log() {
    let bench = Bench::closed(3);
    let file = bench.directory.with_file_name("input");
    fs::write(&file, "new\n").unwrap();
    let before = picture(&bench.directory);
    let (log, input) = (bench.directory.to_str().unwrap(), file.to_str().unwrap());
    for (from, to, expected) in [(input, log, "is not empty"), (log, input, "The file comes first")] {
        let ran = run(&["import", from, to, "--format", "lines"]);
        assert!(ran.code == 8 && said(&ran).contains(expected), "{ran:?}");
        assert!(picture(&bench.directory) == before);
        assert_eq!(fs::read(&file).unwrap(), b"new\n");
    }
}

/// The text, as editors and Windows save it.
fn saved(text: &str) -> Vec<Vec<u8>> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n\r\n").trim_end());
    let little = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big = windows.encode_utf16().flat_map(u16::to_be_bytes).collect();
    vec![windows.into_bytes(), little, big]
}

#[test]
fn json_and_plans_work_as_windows_saves_them() {
    let source = log_of(&["é\r\n🪨".as_bytes(), b"\xff"]);
    for input in saved(&String::from_utf8(dumped(&source, "json")).unwrap()) {
        assert_eq!(records(&import(&input, &["json"]).0), records(&source));
    }
    for form in 0..3 {
        let bench = Bench::closed(30);
        bench.damage_record(17);
        let file = bench.directory.with_file_name("plan.json");
        fs::write(&file, &saved(&bench.run("plan", &["--json"]).stdout)[form]).unwrap();
        let plan = file.to_str().unwrap();
        let ran = bench.run("repair", &["--apply", plan, "--accept-loss-from", plan]);
        assert_eq!(ran.code, 1, "{ran:?}");
    }
    let (bench, ran) = import(b"\xef\xbb\xbfa\r\nb\r\n", &["lines"]);
    assert_eq!(records(&bench), [(0, b"\xef\xbb\xbfa\r".to_vec()), (1, b"b\r".to_vec())]);
    assert!(said(&ran).contains("byte order mark") && said(&ran).contains("ends 2 records"), "{ran:?}");
}

#[test]
fn a_record_with_a_newline_is_no_line() {
    let ran = log_of(&[b"one", b"two\nthree", b"four"]).run("dump", &["--format", "lines"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (8, "one\n"));
    assert!(said(&ran).contains("record 1 contains a newline") && said(&ran).contains("--format json"));
}

#[test]
fn a_named_value_is_printed_unchanged() {
    let bench = Bench::closed(1);
    bench.open().put_meta("state", b"\x1b[31m\n\0").unwrap();
    assert_eq!(bench.run("value", &["state"]).stdout, "\x1b[31m\n\0");
    assert_eq!(bench.run("value", &[]).stdout, "state\n");
    let missing = bench.run("value", &["other"]);
    assert!(missing.code == 8 && missing.stderr.contains("no named value \"other\""), "{missing:?}");
}

#[test]
#[cfg(target_os = "linux")]
fn control_bytes_never_reach_a_terminal() {
    let bench = log_of(&[b"plain \\ \"text\"", b"\x1b]0;title\x07\xff"]);
    bench.open().put_meta("\x1b]key", b"\x1b]0;title\x07").unwrap();
    for (arguments, expected) in [
        ("dump \"$LOG\" --format lines", "plain \\ \"text\"\r\n\\u{1b}]0;title\\u{7}\\xff\r\n"),
        ("value \"$LOG\" \"$KEY\"", "\\u{1b}]0;title\\u{7}\r\n"),
        ("value \"$LOG\"", "\\u{1b}]key\r\n"),
    ] {
        let line = format!("\"$TOOL\" {arguments}");
        let mut script = std::process::Command::new("script");
        script.args(["-qec", &line, "/dev/null"]).env("SHELL", "/bin/sh").env("KEY", "\x1b]key");
        script.env("TOOL", env!("CARGO_BIN_EXE_log-repair")).env("LOG", &bench.directory);
        match script.output() {
            Ok(output) => assert_eq!(String::from_utf8_lossy(&output.stdout), expected),
            Err(error) => return testkit::skip("script", error),
        }
    }
}

#[test]
fn dump_says_when_the_log_lacks_what_was_asked() {
    let bench = trimmed();
    for (arguments, first, remark) in [
        ("--from 35 --limit 1", Some(40), "lacks offsets 35..40"),
        ("--from 35 --limit 1 --follow", Some(40), "lacks offsets 35..40"),
        ("--from 0", Some(40), "lacks offsets 0..40"),
        ("--to 20", None, "begins at offset 40"),
        ("--since 0", Some(40), "begins at offset 40"),
        ("--from 80", None, "ends at offset 72"),
        ("--from 70 --to 80", Some(70), "ends at offset 72"),
        ("--from 40 --to 72", Some(40), ""),
        ("--limit 1", Some(40), ""),
    ] {
        let ran = bench.run("dump", &arguments.split(' ').collect::<Vec<_>>());
        assert_eq!((ran.code, offsets(&ran).first().copied()), (0, first), "{arguments}: {ran:?}");
        assert!(
            said(&ran).contains(remark) && remark.is_empty() == ran.stderr.is_empty(),
            "{arguments}: {ran:?}"
        );
    }
    for arguments in [["--from", "45", "--to", "42"], ["--since", "today", "--until", "yesterday"]] {
        let ran = bench.run("dump", &arguments);
        assert!(ran.code == 16 && ran.stderr.contains("Swap them"), "{ran:?}");
    }
}

#[test]
fn a_follower_keeps_to_times_that_lie_ahead() {
    let bench = Bench::closed(2);
    let log = bench.open();
    let in_seconds = |seconds| {
        let time = SystemTime::now() + Duration::from_secs(seconds);
        time.duration_since(UNIX_EPOCH).unwrap().as_millis().to_string()
    };
    let path = bench.directory.to_str().unwrap();
    let mut dump = command(&["dump", path, "--follow", "--until", &in_seconds(3600), "--limit", "3"]);
    let mut child = dump.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = std::io::BufRead::lines(std::io::BufReader::new(child.stdout.take().unwrap()));
    assert!(lines.nth(1).unwrap().unwrap().starts_with("1\t"));
    log.append("new").unwrap();
    assert_eq!(lines.next().unwrap().unwrap(), "2\tnew");
    assert!(child.wait().unwrap().success());
    // With no new record, the command ends by itself.
    assert_eq!(offsets(&bench.run("dump", &["--follow", "--until", &in_seconds(1)])), [0, 1, 2]);
    let mut dump = command(&["dump", path, "--follow", "--since", &in_seconds(3600), "--to", "50"]);
    let mut child = dump.stdout(Stdio::piped()).spawn().unwrap();
    for _ in 0..50 {
        log.append("too early").unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(child.wait().unwrap().success());
    assert_eq!(child.wait_with_output().unwrap().stdout, b"");
}

#[test]
#[cfg(unix)]
fn a_time_without_a_zone_gets_a_remark_outside_utc() {
    let bench = Bench::closed(1);
    for (zone, time, remark) in [
        (
            "CET-1",
            "2020-01-31 12:00",
            "means 2020-01-31T12:00:00Z (UTC). For local time, end it with ' +0100'",
        ),
        ("EST5", "yesterday", "' -0500'"),
        ("CET-1", "2020-01-31 12:00 UTC", ""),
        ("CET-1", "2020-01-31T12:00+01:00", ""),
        ("CET-1", "2h ago", ""),
        ("UTC0", "2020-01-31 12:00", ""),
    ] {
        let mut dump = command(&["dump", bench.directory.to_str().unwrap(), "--since", time]);
        dump.env("TZ", zone);
        let ran = crate::support::ran(dump);
        assert_eq!(offsets(&ran), [0]);
        assert!(said(&ran).contains(remark) && remark.is_empty() == ran.stderr.is_empty(), "{time}: {ran:?}");
    }
}

#[test]
fn apply_can_stand_before_the_directory() {
    let bench = Bench::closed(30);
    bench.damage_record(17);
    let ran = run(&["repair", "--apply", bench.directory.to_str().unwrap(), "--accept-loss", "17..18"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert_eq!(run(&["repair", "--apply"]).code, 16);
}

#[test]
fn explain_does_not_call_a_truncated_record_intact() {
    let bench = trimmed();
    let (_, position) = bench.find(39);
    let store = bench.find(39).0.file_name().unwrap().to_str().unwrap().to_string();
    for place in ["39".to_string(), format!("{store}:{position}")] {
        let ran = bench.run("explain", &[&place]);
        assert!(ran.first_line().to_lowercase().contains("record 39 was truncated"), "{ran:?}");
        assert!(!ran.stdout.contains("log-repair dump"), "{ran:?}");
    }
    assert!(bench.run("explain", &["40"]).first_line().contains("intact"));
}

#[test]
fn dump_prints_the_last_records() {
    let bench = trimmed();
    for (arguments, expected) in [
        ("--last 3", 69..72),
        ("--last 0", 0..0),
        ("--last 18446744073709551615", 40..72),
        ("--last 2 --to 50", 48..50),
        ("--last 5 --from 70", 70..72),
        ("--last 3 --limit 1", 69..70),
        ("--last 2 --follow --limit 2", 70..72),
    ] {
        let ran = bench.run("dump", &arguments.split(' ').collect::<Vec<_>>());
        assert_eq!((ran.code, offsets(&ran)), (0, expected.collect()), "{arguments}: {ran:?}");
    }
    let line = |offset: u64| format!("{{\"offset\":{offset},\"text\":\"a\"}}");
    let (gappy, _) = import([1, 2, 3, 9, 5_000_000_000].map(line).concat().as_bytes(), &["json"]);
    assert_eq!(offsets(&gappy.run("dump", &["--last", "3"])), [3, 9, 5_000_000_000]);
}
