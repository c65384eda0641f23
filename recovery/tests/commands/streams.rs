//! The commands work on a log of streams as on any other, and show its events.

use std::fs;

use serde_json::Value;
use stonelog::{Error, Expected, Log, Streams};

use crate::support::{Bench, import, options, payload, run, says};

/// Each of 60 events is its own append. The streams `s0`, `s1` and `s2` get them in turn.
fn filled() -> Bench {
    let bench = Bench::empty();
    let streams = options().open_streams(&bench.directory).unwrap();
    for offset in 0..60 {
        streams.append(&format!("s{}", offset % 3), offset / 3, [payload(offset)]).unwrap();
    }
    streams.close().unwrap();
    bench
}

fn all_events(bench: &Bench) -> Vec<stonelog::Event> {
    let refused = Log::open(&bench.directory).unwrap_err();
    assert!(refused.to_string().contains("has streams"), "{refused}");
    let streams = Streams::open(&bench.directory).unwrap();
    streams.names("").flat_map(|name| streams.read(&name.unwrap(), ..)).map(Result::unwrap).collect()
}

fn text(bench: &Bench) -> &str {
    bench.directory.to_str().unwrap()
}

#[test]
fn dump_shows_streams_and_versions() {
    let bench = Bench::empty();
    let streams = Streams::open(&bench.directory).unwrap();
    streams.append_all([("a", 0, ["one"]), ("b\t\u{1b}", 0, ["two"])]).unwrap();
    streams.append("a", Expected::Any, ["three"]).unwrap();
    for more in [&[][..], &["--follow", "--limit", "3"]] {
        let dump = |format| bench.run("dump", &[&["--format", format], more].concat()).stdout;
        assert_eq!(dump("text"), "0\ta\t1\tone\t(batch continues)\n1\tb\\t\\u{1b}\t1\ttwo\n2\ta\t2\tthree\n");
        assert_eq!(dump("lines"), "one\ntwo\nthree\n");
        assert!(dump("hex").contains("# record 2, stream a, version 2, 5 bytes\n"));
        let last: Value = serde_json::from_str(dump("json").lines().last().unwrap()).unwrap();
        crate::schema::assert_follows("dump", &last);
        assert_eq!(
            (&last["stream"], &last["version"], &last["text"]),
            (&"a".into(), &2.into(), &"three".into())
        );
    }
}

#[test]
fn dump_selects_one_stream() {
    let bench = filled();
    let offsets = |more: &[&str]| {
        let dumped = bench.run("dump", &[&["--stream", "s1"], more].concat()).stdout;
        Vec::from_iter(dumped.lines().map(|line| line.split('\t').next().unwrap().parse::<u64>().unwrap()))
    };
    assert_eq!(offsets(&[]), Vec::from_iter((1..60).step_by(3)));
    assert_eq!(offsets(&["--limit", "2"]), [1, 4]);
    assert_eq!(offsets(&["--follow", "--from", "2", "--limit", "2"]), [4, 7]);
    assert_eq!(offsets(&["--last", "2"]), [55, 58]);
    assert_eq!(offsets(&["--last", "99"]).len(), 20);
    assert_eq!([(); 2].map(|()| offsets(&["--consumer", "cron"]).len()), [20, 0]);

    bench.damage_record(7);
    assert_eq!(offsets(&["--last", "2", "--to", "11"]), [4, 10]);
    says(&bench.run("dump", &["--stream", "s0"]), 4, "record 7: damaged");
    says(&Bench::closed(1).run("dump", &["--stream", "s0"]), 16, "has no streams");
}

#[test]
fn each_kind_of_copy_has_the_same_streams() {
    let bench = filled();
    says(&bench.check(), 0, "");
    assert!(!bench.check().stdout.contains("streams"));
    let events = all_events(&bench);

    let (imported, ran) = import(bench.run("dump", &["--format", "json"]).stdout.as_bytes(), &["json"]);
    says(&ran, 0, "");
    let [backup, restored, salvaged] = [(); 3].map(|()| Bench::empty());
    says(&bench.run("backup", &[text(&backup)]), 0, "");
    says(&run(&["restore", text(&backup), text(&restored)]), 0, "");
    says(&bench.run("salvage", &["--out", text(&salvaged)]), 0, "");
    assert!(bench.path("streams").exists() && !backup.path("streams").exists());
    for copy in [imported, restored, salvaged] {
        assert_eq!(all_events(&copy), events);
    }
}

#[test]
fn an_incomplete_event_is_not_imported() {
    let (_, ran) = import(br#"{"stream":"a","version":1,"text":"x"}"#, &["json"]);
    says(&ran, 8, "an event needs");
    let line =
        br#"{"stream":"a","version":0,"event_time":"2026-01-31T12:00:00Z","append_id":"1","text":"x"}"#;
    let (_, ran) = import(line, &["json"]);
    says(&ran, 8, "`version` must");
}

#[test]
fn a_version_falls_only_by_an_accepted_loss() {
    let bench = filled();
    let streams = options().open_streams(&bench.directory).unwrap();
    streams.append("later", 0, [[b'x'; 4000]; 2]).unwrap();
    streams.close().unwrap();
    bench.damage_record(30);
    bench.damage_record(58);
    let streams = Streams::open(&bench.directory).unwrap();
    // It knows the version only if a run was written for that event.
    assert!(matches!(streams.version("s1"), Ok(20) | Err(Error::Damaged(_))));
    assert!(matches!(streams.read("s1", ..).last(), Some(Err(Error::Damaged(_)))));
    streams.close().unwrap();

    says(&bench.run("plan", &[]), 4, "the lost records are events");
    let plan = bench.directory.with_file_name("plan.json");
    fs::write(&plan, bench.run("plan", &["--json"]).stdout).unwrap();
    bench.run("repair", &["--apply", "--accept-loss-from", plan.to_str().unwrap()]);
    let streams = Streams::open(&bench.directory).unwrap();
    assert_eq!(["s0", "s1"].map(|stream| streams.version(stream).unwrap()), [20, 19]);
    let hole = streams.read("s0", 11..).next();
    assert!(
        matches!(&hole, Some(Err(Error::LostEvents { versions, .. })) if *versions == (11..12)),
        "{hole:?}"
    );
}
