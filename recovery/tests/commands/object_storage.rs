//! Tests `backup` and `restore` with object storage. The tests use a directory as the object
//! storage.

use crate::support::{Bench, backups, payload, run};
use stonelog::Log;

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

#[test]
fn addresses_that_would_lose_the_backup_are_refused() {
    let bench = Bench::closed(3);
    for (address, why) in [("memory:///orders", "vanish"), ("file://backup/orders", "host backup")] {
        let ran = bench.run("backup", &[address]);
        assert!(ran.code == 8 && ran.stderr.contains(why), "{ran:?}");
    }
}

fn address(directory: &std::path::Path) -> String {
    url::Url::from_file_path(directory).unwrap().to_string()
}

#[test]
fn backups_of_the_released_format_still_work() {
    backups::released_backups_still_work(|home| address(&home.join("objects")));
}

#[test]
fn the_history_is_listed_verified_restored_and_pruned() {
    let home = tempfile::tempdir().unwrap();
    backups::life_of_a_backup(&address(home.path()), &run);
}

#[test]
fn shipping_survives_kills() {
    let home = tempfile::tempdir().unwrap();
    backups::ship_with_kills(&address(home.path()), &crate::support::command);
}

#[cfg(feature = "s3")]
#[test]
#[ignore = "needs an S3 server on loopback: see docs/internals/TESTING.md"]
fn backups_work_against_an_s3_server() {
    let socket = "127.0.0.1:8333";
    let prefix = format!("s3://bucket/{}", std::process::id());
    let command = |arguments: &[&str]| {
        let mut command = crate::support::command(arguments);
        command.env_clear().env("AWS_ENDPOINT", format!("http://{socket}")).env("AWS_ALLOW_HTTP", "true");
        command.env("AWS_ACCESS_KEY_ID", "key").env("AWS_SECRET_ACCESS_KEY", "secret");
        // These variables belong to other programs.
        command.env("SECRET_ACCESS_KEY", "wrong").env("ENDPOINT", format!("http://{socket}/wrong"));
        command
    };
    backups::life_of_a_backup(&format!("{prefix}/one"), &|arguments| crate::support::ran(command(arguments)));
    backups::ship_with_kills(&format!("{prefix}/two"), &command);
}
