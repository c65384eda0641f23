//! What `import` leaves when it is stopped, and what `import` and `dump` warn about.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use crate::support::{Bench, command, run};

#[test]
fn no_command_makes_a_log_of_a_killed_import() {
    let bench = Bench::empty();
    let path = bench.directory.to_str().unwrap();
    let mut import =
        command(&["import", "-", path, "--format", "lines"]).stdin(Stdio::piped()).spawn().unwrap();
    let has_records =
        || bench.directory.exists() && bench.stores().iter().any(|it| it.metadata().unwrap().len() > 9999);
    while !has_records() {
        import.stdin.as_ref().unwrap().write_all(format!("{:9999}\n", "").as_bytes()).unwrap();
    }
    import.kill().and_then(|()| import.wait()).unwrap();

    for (verb, more) in [("check", &[][..]), ("plan", &[]), ("repair", &["--apply", "--from-stores"])] {
        let ran = bench.run(verb, more);
        assert!(ran.code >= 4 && ran.stderr.contains("import"), "{ran:?}");
    }
    let parent = bench.directory.parent().unwrap();
    assert_ne!(run(&["repair", parent.to_str().unwrap(), "--apply"]).code, 1);
    assert!(stonelog::Log::open(&bench.directory).unwrap_err().to_string().contains("import"));
    assert!(!bench.path("MANIFEST").exists() && !parent.join("MANIFEST").exists());
}

#[test]
#[cfg(target_os = "linux")]
fn a_record_that_never_ends_is_refused_when_the_memory_ends() {
    for (format, start) in [("json", "{\"text\": \""), ("lines", "")] {
        let bench = Bench::empty();
        let script = r#"(printf %s "$3"; tr '\0' a < /dev/zero) |
            (ulimit -v 131072; exec "$0" import - "$1" --format "$2")"#;
        let arguments = [env!("CARGO_BIN_EXE_log-repair"), bench.directory.to_str().unwrap(), format, start];
        let ran = std::process::Command::new("sh").args(["-c", script]).args(arguments).output().unwrap();
        let said = String::from_utf8_lossy(&ran.stderr);
        assert_eq!(ran.status.code(), Some(8), "{said}");
        assert!(said.contains("line 1: there is not enough memory"), "{said}");
        assert!(!bench.directory.exists());
    }
}

#[test]
fn an_import_warns_about_times_in_the_future() {
    for (time, warns) in [("2020-01-01T00:00:00Z", false), ("2200-01-01T00:00:00Z", true)] {
        let bench = Bench::empty();
        let file = bench.directory.with_file_name("input");
        fs::write(&file, format!("{{\"offset\":0,\"time\":\"{time}\",\"text\":\"a\"}}\n")).unwrap();
        let ran =
            run(&["import", file.to_str().unwrap(), bench.directory.to_str().unwrap(), "--format", "json"]);
        assert_eq!((ran.code, ran.stderr.contains("in the future, up to 2200-01-01")), (0, warns), "{ran:?}");
        assert_eq!(bench.check_json().1["findings"], serde_json::json!([]));
    }
}

#[test]
fn a_snapshot_without_its_manifest_is_damage() {
    let bench = Bench::closed(10);
    let log = bench.open();
    log.save_snapshot(10).unwrap().commit_and_truncate().unwrap();
    log.close().unwrap();
    bench.open().close().unwrap();
    std::fs::remove_file(bench.path("MANIFEST")).unwrap();
    for store in bench.stores() {
        std::fs::remove_file(store).unwrap();
    }
    let ran = bench.check();
    assert_eq!(ran.code, 4, "{ran:?}");
}

#[test]
fn a_dump_says_that_it_omits_a_snapshot() {
    let bench = Bench::closed(10);
    assert_eq!(bench.run("dump", &[]).stderr, "");
    let log = bench.open();
    log.save_snapshot(6).unwrap().commit_and_truncate().unwrap();
    log.close().unwrap();
    let ran = bench.run("dump", &["--format", "json"]);
    assert_eq!((ran.code, ran.stdout.lines().count()), (0, 4));
    assert!(ran.stderr.contains("omits the snapshot at offset 6"), "{ran:?}");
    assert_eq!(bench.run("dump", &["--from", "8"]).stderr, "");
}
