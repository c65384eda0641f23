//! The command never passes on what it cannot test, says why, and leaves nothing behind.

use std::fs;
use std::io::Read;
use std::process::Command;

use super::{Desk, assert_says};
use crate::support::{Ran, ran};

/// It writes nothing, so the real file cannot give it away.
const MPROTECT: &str = "import ctypes as c; f = open('odd', 'w+b'); f.truncate(9); libc = c.CDLL(None); \
    libc.mmap.restype = c.c_void_p; start = libc.mmap(None, 9, 1, 1, f.fileno(), c.c_long(0)); \
    assert libc.mprotect(c.c_void_p(start), 9, 3) == 0";

#[track_caller]
fn assert_refused(desk: &Desk, ran: &Ran, words: &str) {
    assert_eq!((ran.code, ran.stdout.as_str()), (8, ""), "{ran:?}");
    assert_says(&ran.stderr, words);
    assert_eq!(desk.leftovers(), 0);
}

#[test]
fn a_test_that_would_prove_nothing_is_refused() {
    let Some(desk) = Desk::new() else { return };
    let outside = format!("echo x > {}", desk.path("absolute").display());
    for (check, program, words) in [
        ("true", "echo only words; sync .", "has changed no file in its directory"),
        ("true", &outside, "absolute instead"),
        ("true", "touch file; echo broken >&2; exit 3", "broken log-repair: the program exited with 3"),
        ("true", "touch file; truncate -s 9 /dev/stdout", "lacks a part of the program's output"),
        ("true", "touch file; kill -9 $$", "was killed by signal 9"),
        ("echo typo; false", "touch file", "typo log-repair: the check exited with 1 without any crash"),
        ("yes", "touch file", "the check printed too much"),
    ] {
        assert_refused(&desk, &desk.run(&[], check, &["sh", "-c", program]), words);
    }
    assert_refused(&desk, &desk.run(&[], "true", &["no-such-program"]), "no-such-program");
    desk.write("not-executable", "touch file");
    for program in ["touch file", "./not-executable"] {
        assert_refused(&desk, &desk.run(&[], "true", &[program]), "cannot start the program");
    }
    assert_refused(&desk, &desk.run(&["--copy", "absent"], "true", &["touch", "a"]), "cannot copy absent");
    assert_refused(&desk, &desk.run(&["--timeout", "0.3"], "true", &["sleep", "600"]), "within --timeout");
    assert_ne!(desk.report(&["--budget", "1e-9"], "true", &["touch", "a"])["states"], 0);
    assert_eq!(desk.run(&["--budget", "0"], "true", &["touch", "a"]).code, 16);
}

#[test]
fn a_recording_that_misses_a_change_is_refused_unless_the_file_is_excluded() {
    let Some(desk) = Desk::new() else { return };
    let outside = desk.temporary().with_file_name("outside").display().to_string();
    let through_link =
        format!("os.symlink(os.getcwd(), '{outside}'); os.mkdir('{outside}/odd'); os.remove('{outside}')");
    let second_name = format!(
        "open('odd', 'w').write('old'); os.link('odd', '{outside}'); open('{outside}', 'r+').write('new'); \
         os.remove('{outside}')"
    );
    for (statements, words) in [
        ("f = open('odd', 'w+b'); f.truncate(9); mmap.mmap(f.fileno(), 9)[0] = 1", "the shared map of odd"),
        (MPROTECT, "mprotect cannot be tested: strace cannot see writes to the shared map of odd"),
        (&format!("open('{outside}', 'w').close(); os.rename('{outside}', 'odd')"), "odd comes from outside"),
        (&through_link, "does not explain odd"),
        (&second_name, "does not explain odd"),
        ("open('odd', 'w').truncate(1 << 40)", "odd longer than 1 GiB"),
    ] {
        let script = format!("import mmap, os; open('data', 'w').close(); {statements}");
        let program = ["python3", "-c", &script];
        assert_refused(&desk, &desk.run(&[], "true", &program), words);
        desk.passes(&["--exclude", "o?d"], "[ ! -e odd ]", &program);
    }
}

#[test]
fn a_program_that_never_stops_writing_is_refused() {
    let Some(desk) = Desk::new() else { return };
    let program = ["sh", "-c", "while dd if=/dev/zero of=file bs=1M count=8 status=none; do :; done"];
    assert_refused(&desk, &desk.run(&["--timeout", "600"], "true", &program), "larger than 256 MiB");
}

#[test]
fn it_says_if_strace_is_missing_or_may_not_trace() {
    let Some(desk) = Desk::new() else { return };
    let mut without_strace = desk.command(&[], "true", &["/bin/touch", "a"]);
    without_strace.env("PATH", desk.path(""));
    assert_refused(&desk, &ran(without_strace), "strace is not installed");

    // A process can have only one tracer.
    let mut traced = Command::new("strace");
    traced.args(["-f", "-o", "/dev/null", env!("CARGO_BIN_EXE_log-repair")]).env("TMPDIR", desk.temporary());
    traced.args(["crash-test", "--check", "true", "--", "touch", "a"]);
    assert_refused(&desk, &ran(traced), "ptrace is forbidden here");
}

#[test]
fn no_link_leads_the_command_to_the_files_of_the_user() {
    let Some(desk) = Desk::new() else { return };
    desk.write("precious", "mine");
    std::os::unix::fs::symlink("precious", desk.path("link")).unwrap();
    let check =
        format!("ln -s {} escape && mkdir -p locked/inner && chmod 0 locked", desk.path("").display());
    let outside = desk.temporary().with_file_name("outside");
    fs::write(&outside, "mine").unwrap();
    std::os::unix::fs::symlink("../outside", desk.path("up")).unwrap();
    std::os::unix::fs::symlink(&outside, desk.path("far")).unwrap();
    let report =
        desk.passes(&[], &check, &["sh", "-c", "echo theirs | tee link up far >&2 && [ up -ef far ]"]);
    assert_eq!(report["changed_outside"], serde_json::json!([]));
    assert_eq!(fs::read_to_string(outside).unwrap(), "mine");
    assert_eq!(fs::read_to_string(desk.path("precious")).unwrap(), "mine");
    assert_eq!(desk.leftovers(), 0);
}

#[test]
fn a_signal_ends_the_program_or_the_check_and_removes_their_directories() {
    let Some(desk) = Desk::new() else { return };
    let fifo = desk.path("fifo");
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let waits = format!("sleep 600 > {}", fifo.display());
    for (check, program) in [("true", waits.as_str()), (&waits, "touch file")] {
        let mut tool = desk.command(&["--timeout", "600"], check, &["sh", "-c", program]).spawn().unwrap();
        let mut of_sleep = fs::File::open(&fifo).unwrap();
        assert!(Command::new("kill").arg(tool.id().to_string()).status().unwrap().success());
        assert_eq!(tool.wait().unwrap().code(), Some(32));
        // The FIFO ends only when `sleep` has ended.
        assert_eq!(of_sleep.read(&mut [0]).unwrap(), 0);
        assert_eq!(desk.leftovers(), 0);
    }
}
