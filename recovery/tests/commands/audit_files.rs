//! `import` of files that other programs have written: their times, their line ends, and their compression.

use std::time::UNIX_EPOCH;

use stonelog::Log;

use crate::support::{Bench, Ran, import, says};

const NOON: u128 = 1_769_860_800_000_000_000;

fn import_timed(input: &str, field: &str) -> (Bench, Ran) {
    import(input.as_bytes(), &["lines", "--time-field", field])
}

/// Each record's text, and its time in nanoseconds after [`NOON`].
fn records(bench: &Bench) -> Vec<(String, u128)> {
    let log = Log::open_read_only(&bench.directory).unwrap();
    let timed = log.records(..).map(Result::unwrap).map(|record| {
        let nanos = record.time().unwrap().duration_since(UNIX_EPOCH).unwrap().as_nanos();
        (String::from_utf8(record.to_vec()).unwrap(), nanos - NOON)
    });
    timed.collect()
}

#[test]
fn the_usual_spellings_of_a_time_are_understood() {
    let spellings = [
        (r#""2026-01-31T12:00:00Z""#, 0),
        (r#""2026-01-31t13:00:00+01:00""#, 0),
        (r#""2026-01-31T07:00:00-0500""#, 0),
        (r#""2026-01-31 12:00:00+00""#, 0),
        (r#""2026-01-31 12:00""#, 0),
        (r#""2026/01/31 12:00:00""#, 0),
        (r#""2026-01-31 12:00:00 UTC""#, 0),
        (r#""2026-01-31 12:00:00 GMT""#, 0),
        (r#""2026-01-31 13:00:00 +0100 CET""#, 0),
        (r#""20260131T120000Z""#, 0),
        (r#""Sat, 31 Jan 2026 12:00:00 GMT""#, 0),
        (r#""31/Jan/2026:13:00:00 +0100""#, 0),
        ("1769860800", 0),
        ("1.7698608e9", 0),
        (r#"" 1769860800 ""#, 0),
        ("1769860800000000001", 1),
        (r#""1769860800.000000002""#, 2),
        ("1769860800000003", 3_000),
        ("1769860800.000004", 4_000),
        ("1769860800005", 5_000_000),
        ("1769860800005.5", 5_500_000),
        (r#""2026-01-31 12:00:00,123""#, 123_000_000),
        (r#""2026-01-31T12:00:00.123456789""#, 123_456_789),
    ];
    let expected = spellings.map(|(time, nanos)| (format!(r#"{{"who": {{"at": 1}}, "at": {time}}}"#), nanos));
    let input: String = expected.iter().map(|(line, _)| format!("{line}\n")).collect();
    let (bench, ran) = import_timed(&input, "at");
    says(&ran, 0, "Imported 23 records");
    assert_eq!(records(&bench), expected);
}

#[test]
fn an_audit_file_can_be_searched_by_date() {
    let line = |day| format!(r#"{{"event":{{"day":"2026-02-0{day}"}}}}"#);
    let input = format!("\u{feff}{}\r\n\r\n{}\r\n{}\r\n{}", line(1), line(2), line(2), line(3));
    let (bench, ran) = import_timed(&input, "event.day");
    says(&ran, 0, "Imported 4 records");
    let day = bench.run("dump", &["--since", "2026-02-02", "--until", "2026-02-03", "--format", "lines"]);
    assert_eq!(day.stdout, format!("{0}\n{0}\n", line(2)));
    let (dotted, _) = import_timed(r#"{"event.day": 1769860801}"#, "event.day");
    assert_eq!(records(&dotted)[0].1, 1_000_000_000);
}

#[test]
fn a_line_without_a_usable_time_is_named() {
    for (third, expected) in [
        (r#"{"at": 1769860799}"#, "its time, 2026-01-31T11:59:59Z, lies before that of line 1"),
        (r#"{"other": {"at": 1769860800}}"#, "the object has no field \"at\""),
        (r#"{"at": "2h ago"}"#, "the field \"at\" is \"2h ago\""),
        (r#"{"at": "now"}"#, "the field \"at\" is \"now\""),
        (r#"{"at": "today"}"#, "the field \"at\" is \"today\""),
        (r#"{"at": null}"#, "the field \"at\" is \"null\""),
        (r#"{"at": "01/02/2027"}"#, "the field \"at\" is \"01/02/2027\""),
        (r#"{"at": "2027-01-31 12:00 CET"}"#, "the field \"at\" is \"2027"),
        (r#"{"at": 202701311200}"#, "the field \"at\" is \"202701311200\""),
        (r#"{"at": "1969-01-01T00:00:00Z"}"#, "the time 1969-01-01T00:00:00Z does not lie between"),
        (r#"{"at": 1769860800} {}"#, "the JSON is invalid"),
        ("[1]", "this is a JSON array"),
        ("paid 42", "this is not a JSON object"),
    ] {
        let (bench, ran) = import_timed(&format!("{{\"at\": 1769860800}}\n\n{third}\n"), "at");
        says(&ran, 8, &format!("line 3: {expected}"));
        assert!(!bench.directory.exists(), "{third}");
    }
    says(&import(b"", &["json", "--time-field", "at"]).1, 16, "only with --format lines");
}

#[test]
fn a_compressed_file_is_refused() {
    let starts: [(&str, &[u8]); 6] = [
        ("gzip", b"\x1f\x8b\x08\0\0\0\0\0\0\x03"),
        ("zstd", b"\x28\xb5\x2f\xfd\x04\x58"),
        ("xz", b"\xfd7zXZ\0\0\x04"),
        ("bzip2", b"BZh91AY&SY\x94"),
        ("zip", b"PK\x03\x04\x0a\0"),
        ("lz4", b"\x04\x22\x4d\x18\x64\x40"),
    ];
    for (name, start) in starts {
        for options in [&["lines"][..], &["json"], &["raw"], &["lines", "--time-field", "at"]] {
            let (bench, ran) = import(start, options);
            says(&ran, 8, &format!("is compressed with {name}."));
            assert!(!bench.directory.exists());
        }
    }
    says(&import(b"BZh9 is a name\nPK\n", &["lines"]).1, 0, "Imported 2 records");
    let as_long_as_gzip_begins = [&b"\x1f\x8b\x08\0"[..], &vec![7; 0x08_8b1f]].concat();
    says(&import(&as_long_as_gzip_begins, &["raw"]).1, 0, "Imported 1 record");
}

#[test]
fn a_lone_carriage_return_is_refused() {
    for (input, line) in [("a\rb\r", 1), ("a\r", 1), ("a\nb\rc\n", 2), ("a\r\nb\r\rc", 2)] {
        let (bench, ran) = import(input.as_bytes(), &["lines"]);
        says(&ran, 8, &format!("line {line}: a carriage return has no line feed"));
        assert!(!bench.directory.exists());
    }
    says(&import(b"\xff\xfea\0\r\0\n\0", &["lines"]).1, 8, "the text is UTF-16");
}
