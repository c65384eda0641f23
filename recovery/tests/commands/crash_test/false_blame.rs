//! Ordinary programs and checks are neither blamed nor refused, and leave no process behind.

use std::fs;
use std::path::Path;

use super::{Desk, SAVED, assert_says};

#[test]
fn a_check_that_collides_with_its_twins_runs_alone() {
    let Some(desk) = Desk::new() else { return };
    // Like a fixed port, this lock is outside the check's directory.
    let locked = |check: &str| format!("flock -n {} sh -c 'sleep 0.2; {check}'", desk.path("port").display());
    let report = desk.passes(&[], &locked("true"), &["touch", "a", "b"]);
    let has_twins = std::thread::available_parallelism().unwrap().get() > 1;
    assert_eq!(report["one_at_a_time"] == "collision", has_twins);
    assert_eq!(report["states"], 4);
    let story = desk.fails(&[], &locked("[ -e a ] || [ ! -e b ]"), &["touch", "a", "b"]);
    assert_says(&story, "a is missing");
}

#[test]
fn a_sync_of_the_filesystem_counts_through_any_of_its_paths() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    let program = |path| format!("printf new 1<> data && sync -f {path} && echo saved");
    desk.passes(&[], SAVED, &["sh", "-c", &program("..")]);
    desk.fails(&[], SAVED, &["sh", "-c", &program("/proc")]);
}

#[test]
fn python_copies_files_in_each_way() {
    let Some(desk) = Desk::new() else { return };
    desk.write("source", "new");
    // `Path.copy` is new in Python 3.14.
    for copy in
        ["getattr(Path, 'copy', shutil.copy)(Path('source'), 'data')", "shutil.copy('source', 'data')"]
    {
        let script =
            format!("import os, shutil; from pathlib import Path; {copy}; os.sync(); print('saved')");
        desk.passes(&["--copy", "source"], SAVED, &["python3", "-c", &script]);
    }
}

#[test]
fn processes_can_append_to_one_file() {
    let Some(desk) = Desk::new() else { return };
    for flags in ["os.O_APPEND", "0"] {
        let script = format!(
            "import os\nfile = os.open('data', os.O_CREAT | os.O_WRONLY | {flags})\nos.fork(); os.fork()\n\
             for line in range(300): os.write(file, b'%d %d\\n' % (os.getpid(), line))"
        );
        let report = desk.report(&["--states", "5"], "true", &["python3", "-S", "-c", &script]);
        assert_eq!(report["passed"], true, "{report:#}");
    }
}

#[test]
fn the_lines_of_processes_do_not_mix_unless_one_continues_the_other() {
    let Some(desk) = Desk::new() else { return };
    let options = ["--states", "5", "--allow-untested-promises"];
    let script =
        "import os\nos.mkdir('a'); os.fork(); os.fork()\nfor _ in range(100): print('a', 'b', flush=True)";
    let pieces = "mkdir a; printf a; /bin/echo ' b'; /bin/echo -n a; /bin/echo -n ' b'; echo";
    for (program, lines) in [(["python3", "-c", script], 400), (["sh", "-c", pieces], 2)] {
        let report = desk.report(&options, "! grep -vx 'a b'", &program);
        assert_eq!((&report["passed"], &report["promises"]), (&true.into(), &lines.into()), "{report:#}");
    }
}

#[test]
fn a_symbolic_link_is_a_name_that_needs_a_sync() {
    let Some(desk) = Desk::new() else { return };
    let program =
        "mkdir v2 && ln -s v2 next && printf new > next/file && sync v2/file v2 . && mv next current";
    let check = r#"! read promise || [ "$(cat current/file)" = new ]"#;
    desk.passes(&[], check, &["sh", "-c", &format!("{program} && sync . && echo saved")]);
    assert_says(
        &desk.fails(&[], check, &["sh", "-c", &format!("{program} && echo saved")]),
        "current is missing",
    );
}

#[test]
fn a_second_thread_can_call_exec() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    let script = "import os, threading\nos.dup2(os.open('data', os.O_WRONLY), 9)\n\
                  command = ['sh', '-c', 'printf new >&9 && sync data && echo saved']\n\
                  threading.Thread(target=os.execvp, args=['sh', command]).start()\nos.read(os.pipe()[0], 1)";
    desk.passes(&["--copy", "data"], SAVED, &["python3", "-S", "-c", script]);
}

#[test]
fn only_a_program_that_misses_io_uring_gets_advice_about_it() {
    let Some(desk) = Desk::new() else { return };
    for (message, advice) in
        [("Cannot find module", "add --copy PATH"), ("io_uring_setup failed", "asked for io_uring")]
    {
        let script =
            format!("import ctypes, sys; ctypes.CDLL(None).syscall(425, 0, 0); sys.exit('{message}')");
        let report = desk.report(&[], "true", &["python3", "-c", &script]);
        assert_says(report["error"]["what"].as_str().unwrap(), advice);
        assert_says(report["error"]["output"].as_str().unwrap(), message);
    }
}

#[test]
fn no_daemon_outlives_the_command() {
    let Some(desk) = Desk::new() else { return };
    let ids = desk.path("ids");
    // The pipe ends when the daemon has noted its id.
    let daemon = format!("setsid -f sh -c 'echo $$ >> {}; exec sleep 600 >&-' | cat", ids.display());
    let report = desk.passes(&["--setup", &daemon], &daemon, &["touch", "a"]);
    assert_eq!(report["one_at_a_time"], "daemon");
    let report = desk.report(&["--timeout", "3"], "true", &["sh", "-c", &daemon]);
    assert_says(report["error"]["what"].as_str().unwrap(), "within --timeout");
    let ids = fs::read_to_string(ids).unwrap();
    assert!(ids.lines().count() >= 4, "{ids}");
    assert_eq!(ids.lines().find(|id| Path::new("/proc").join(id).exists()), None);
}

#[test]
fn a_check_can_wait_until_its_daemon_is_gone() {
    let Some(desk) = Desk::new() else { return };
    let check = "id=$(setsid -f sh -c 'echo $$'); while kill -0 $id; do sleep 0.01; done";
    assert!(desk.passes(&[], check, &["touch", "a"])["one_at_a_time"].is_null());
}
