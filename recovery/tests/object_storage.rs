//! Tests `backup` and `restore` with object storage. The tests use a directory as the object
//! storage.

#[allow(unused, reason = "shared with the other tests")]
mod support;

use stonelog::Log;
use support::{Bench, payload, run};

#[test]
fn a_log_is_restored_from_object_storage() {
    let bench = Bench::killed(300);
    let home = tempfile::tempdir().unwrap();
    let address = format!("file://{}/bucket/orders", home.path().display());
    let first = bench.run("backup", &[&address]);
    assert!(first.code == 0 && first.stdout.contains("300 records"), "{first:?}");
    let again = bench.run("backup", &[&address, "--json"]);
    let told: serde_json::Value = serde_json::from_str(&again.stdout).unwrap();
    assert_eq!((told["copied_files"].as_u64(), told["offsets"]["end"].as_u64()), (Some(0), Some(300)));
    for (arguments, end) in [(&[][..], 300), (&["--offset", "77"], 77)] {
        let new = home.path().join(format!("restored-{end}"));
        let to = new.to_str().unwrap();
        let ran = run(&[&["restore", &address, to], arguments].concat());
        assert_eq!((ran.code, ran.stderr.as_str()), (0, ""), "{ran:?}");
        assert_eq!(run(&["check", to]).code, 0);
        let log = Log::open_read_only(&new).unwrap();
        assert_eq!(log.offsets(), 0..end);
        log.records(..).map(Result::unwrap).for_each(|read| assert_eq!(*read, payload(read.offset())));
    }
    let empty = format!("file://{}/nothing", home.path().display());
    let ran = run(&["restore", &empty, home.path().join("new").to_str().unwrap()]);
    assert!(ran.code == 8 && ran.stderr.contains("no log"), "{ran:?}");
    let ran = bench.run("backup", &["nonsense://bucket"]);
    assert!(ran.code == 8 && ran.stderr.contains("cannot be used"), "{ran:?}");
}
