//! No command cuts a batch in silence. The logs are ledgers: each batch is a debit and its credit.

use std::ops::Range;

use serde_json::{Value, json};
use stonelog::{Error, Log};

use crate::support::{Bench, Ran, import, payload, run, says};

/// A closed log whose batches have these numbers of records.
fn batched(sizes: &[u64]) -> Bench {
    let bench = Bench::empty();
    let log = bench.open();
    for size in sizes {
        let next = log.offsets().end;
        log.append_batch((next..next + size).map(payload)).unwrap();
    }
    log.close().unwrap();
    bench
}

/// What a reader of batches finds: the offsets of each whole batch, and of each incomplete one.
fn batches(bench: &Bench) -> Vec<Result<Range<u64>, Range<u64>>> {
    let log = Log::open_read_only(&bench.directory).unwrap();
    let found = log.records(..).batches().map(|batch| match batch {
        Ok(records) => Ok(records[0].offset()..records[0].offset() + records.len() as u64),
        Err(Error::IncompleteBatch { offsets, .. }) => Err(offsets),
        Err(error) => panic!("{error}"),
    });
    found.collect()
}

fn json_lines(bench: &Bench, more: &[&str]) -> Vec<String> {
    bench.run("dump", &[&["--format", "json"], more].concat()).stdout.lines().map(String::from).collect()
}

fn path(bench: &Bench) -> &str {
    bench.directory.to_str().unwrap()
}

fn batch_fact(bench: &Bench, offset: u64) -> String {
    let told: Value =
        serde_json::from_str(&bench.run("explain", &[&offset.to_string(), "--json"]).stdout).unwrap();
    crate::explain::fact(&told, "batch").to_string()
}

fn repair(bench: &Bench) -> Ran {
    let plan = bench.directory.with_file_name("plan.json");
    std::fs::write(&plan, bench.run("plan", &["--json"]).stdout).unwrap();
    bench.run("repair", &["--apply", "--accept-loss-from", plan.to_str().unwrap()])
}

#[test]
fn dump_shows_where_a_batch_ends() {
    let bench = batched(&[2, 1]);
    for more in [&[][..], &["--follow", "--limit", "3"]] {
        let dump = |format| bench.run("dump", &[&["--format", format], more].concat()).stdout;
        assert_eq!(dump("text"), "0\trecord 0 \t(batch continues)\n1\trecord 1 x\n2\trecord 2 xx\n");
        assert_eq!(dump("lines"), "record 0 \nrecord 1 x\nrecord 2 xx\n");
        let hex = dump("hex");
        let titles: Vec<&str> = hex.lines().filter(|line| line.starts_with('#')).collect();
        assert_eq!(
            titles,
            ["# record 0, 9 bytes (batch continues)", "# record 1, 10 bytes", "# record 2, 11 bytes"]
        );
        let ends = |line: &str| serde_json::from_str::<Value>(line).unwrap()["ends_batch"].clone();
        assert_eq!(dump("json").lines().map(ends).collect::<Vec<_>>(), [false, true, true]);
    }
}

#[test]
fn import_keeps_batches_and_the_end_that_a_truncation_has_made() {
    let source = batched(&[2, 1, 4]);
    let log = source.open();
    log.truncate_back(5).unwrap();
    log.append_batch((5..7).map(payload)).unwrap();
    log.close().unwrap();
    let dumped = json_lines(&source, &[]);
    let (copy, ran) = import(dumped.join("\n").as_bytes(), &["json"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (0, ""));
    assert_eq!(batches(&copy), [Ok(0..2), Ok(2..3), Ok(3..5), Ok(5..7)]);
    assert_eq!(json_lines(&copy, &[]), dumped);
    assert_eq!(batch_fact(&source, 4), "number 2 of 2: records 3..5");

    let (singles, _) = import(b"{\"text\":\"a\"}\n{\"text\":\"b\"}\n", &["json"]);
    assert_eq!(batches(&singles), [Ok(0..1), Ok(1..2)]);
}

#[test]
fn import_makes_no_whole_batch_of_a_part() {
    let source = batched(&[2, 2, 2]);
    let without = |offset| {
        let mut lines = json_lines(&source, &[]);
        lines.remove(offset);
        lines.join("\n").into_bytes()
    };
    for (input, options, expected) in [
        (without(5), &["json"][..], "ends inside the batch that begins in line 5"),
        (without(5), &["json", "--renumber"], "ends inside the batch that begins in line 5"),
        (without(3), &["json", "--renumber"], "line 4: the batch that begins in line 3 lacks a record"),
    ] {
        let (copy, ran) = import(&input, options);
        says(&ran, 8, expected);
        assert!(!copy.directory.exists());
    }
    assert_eq!(batches(&import(&without(2), &["json"]).0), [Ok(0..2), Err(2..4), Ok(4..6)]);
    assert_eq!(batches(&import(&without(3), &["json"]).0), [Ok(0..2), Err(2..6)]);
    says(&import(&without(2), &["json", "--renumber"]).1, 0, "--renumber has closed 1 gap");

    source.damage_record(5);
    let damaged = json_lines(&source, &[]).join("\n");
    assert_eq!(batches(&import(damaged.as_bytes(), &["json"]).0), [Ok(0..2), Ok(2..4), Err(4..6)]);
    says(&import(damaged.as_bytes(), &["json", "--renumber"]).1, 8, "line 5 lacks a record");
}

#[test]
fn restore_refuses_an_offset_inside_a_batch() {
    let stopped = batched(&[2, 2, 2]);
    let backup = Bench::empty();
    says(&stopped.run("backup", &[path(&backup)]), 0, "0..6");
    says(&backup.run("history", &[]), 0, "batch boundaries from 0 to 6");
    for source in [&backup, &stopped] {
        for more in [&[][..], &["--force"]] {
            let new = Bench::empty();
            let restore = |offset| source.run("restore", &[&[path(&new), "--offset", offset], more].concat());
            let refused = restore("3");
            says(&refused, 8, "--offset 2, and");
            says(&refused, 8, "--offset 4");
            assert!(!new.directory.exists());
            says(&restore("4"), 0, "offsets 0..4");
            assert_eq!(batches(&new), [Ok(0..2), Ok(2..4)]);
        }
        let cut = Bench::empty();
        says(&source.run("restore", &[path(&cut), "--offset", "3", "--records-only"]), 0, "offsets 0..3");
        assert_eq!(batches(&cut), [Ok(0..2), Ok(2..3)]);
    }
}

#[test]
fn restore_names_the_earliest_time_that_works() {
    let bench = batched(&[2, 2, 2]);
    bench.open().truncate_front(2).unwrap();
    let backup = Bench::empty();
    says(&bench.run("backup", &[path(&backup)]), 0, "2..6");
    let new = Bench::empty();
    let refused = backup.run("restore", &[path(&new), "--time", "2020-01-01T00:00:00Z"]);
    says(&refused, 8, "The earliest time that works is 20");
    let named = refused.stderr.split_whitespace().rfind(|word| word.trim_end_matches('.').ends_with('Z'));
    let time = named.unwrap().trim_end_matches('.');
    says(&run(&["restore", path(&backup), path(&new), "--time", time]), 0, "The log in");
    assert!(batches(&new).iter().all(|batch| batch.as_ref().is_ok_and(|it| it.end - it.start == 2)));
}

#[test]
fn a_lost_debit_leaves_its_credit_in_doubt() {
    let bench = batched(&[2, 2, 2]);
    bench.damage_record(2);
    let warning = "record 3 may belong to the batch of a lost record";
    says(&bench.run("plan", &[]), 4, warning);
    says(&repair(&bench), 1, warning);
    assert_eq!(batches(&bench), [Ok(0..2), Err(2..4), Ok(4..6)]);
    let doubt = "unknown: record 3 may belong to the batch of record 2, which cannot be read";
    assert_eq!(batch_fact(&bench, 3), doubt);
    assert_eq!(batch_fact(&bench, 4), "number 1 of 2: records 4..6");
}

#[test]
fn a_plan_names_the_records_on_both_sides_of_a_loss() {
    let bench = batched(&[1, 5, 2, 2, 1]);
    bench.damage_record(3);
    bench.damage_record(7);
    let plan: Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
    let span = |start, end| json!({ "start": start, "end": end });
    let expected = json!([
        { "lost": span(3, 4), "before": span(1, 3), "after": span(4, 6) },
        { "lost": span(7, 8), "before": span(6, 7), "after": span(8, 10) },
    ]);
    assert_eq!(plan["incomplete_batches"], expected);
    says(&bench.run("plan", &[]), 4, "records 1..3, 4..6, 6, 8..10 may belong");
    let lacks_end = "incomplete: the batch of records 1..3 continues with record 3, which cannot be read";
    assert_eq!(batch_fact(&bench, 2), lacks_end);
}

/// The log has several segments, so each record in turn covers their first and last ones too.
#[test]
fn a_plan_names_the_records_that_a_reader_of_batches_misses() {
    let source = batched(&[3, 1, 2].repeat(20));
    let second = (0..120).find(|offset| source.find(*offset).0 != source.find(0).0).unwrap();
    let around_seal = (second - 3..second + 3).map(|offset| vec![offset]);
    for damaged in around_seal.chain([vec![0], vec![119], vec![6, 7], vec![9, 13], vec![second - 1, second]])
    {
        let bench = Bench::empty();
        crate::support::copy(&source.directory, &bench.directory);
        for offset in &damaged {
            bench.damage_record(*offset);
        }
        let plan: Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
        let spans = plan["incomplete_batches"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|it| [&it["before"], &it["after"]]);
        let offsets = |span: &Value| span["start"].as_u64().unwrap_or(0)..span["end"].as_u64().unwrap_or(0);
        let named: Vec<u64> = spans.flat_map(offsets).collect();
        assert_eq!(repair(&bench).code, 1);
        let missed = batches(&bench).into_iter().filter_map(Result::err).flatten();
        assert_eq!(named, missed.filter(|it| !damaged.contains(it)).collect::<Vec<_>>(), "{damaged:?}");
    }
}
