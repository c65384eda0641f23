//! Tests that the example `monitor` deletes old records, finds records by time, scrubs the log, and
//! prints metrics.

use std::fs::{self, File};
use std::process::{Command, Stdio};

#[test]
fn old_records_are_deleted_and_the_metrics_count_them() {
    let directory = tempfile::tempdir().unwrap();
    let input = directory.path().join("input");
    fs::write(&input, "an event\n".repeat(30_000)).unwrap();
    let run = |input: Stdio| {
        let output = Command::new(crate::support::example("stonelog-example-queue", "monitor"))
            .arg(directory.path().join("log"))
            .stdin(input)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(!text.contains("# damage"), "{text}");
        text
    };
    let value = |text: &str, start: &str| -> u64 {
        let line = text.lines().find(|line| line.starts_with(start)).expect(start);
        line.rsplit(' ').next().unwrap().parse().unwrap()
    };
    let text = run(File::open(input).unwrap().into());
    assert_eq!(value(&text, "stonelog_appended_records_total"), 30_000);
    assert_eq!(value(&text, "stonelog_expired_records_total"), 20_000);
    assert_eq!(value(&text, "# the last hour"), 20_000);
    // A scrub reads only sealed segments, and only closing the log waits for the seals.
    assert!(value(&run(Stdio::null()), "stonelog_scrubbed_bytes_total") > 0);
}
