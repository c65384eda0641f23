//! A run that never ends fails the test, and names its state.

use std::io::Write;
use std::process::Command;
use std::time::Duration;

use stonelog::disk::sim::{CrashTest, Promises, SimDisk};
use stonelog::disk::{Disk, File};

use super::failures::replay_text;
use super::samples::{Checked, Outcome, create, read};

const IS_CHILD: &str = "STONELOG_ENDLESS_RESTART";

fn search_with(test: CrashTest, on_zeros: fn() -> Checked) -> Outcome {
    test.try_run::<()>(
        |disk, _| Ok(create(disk, "orders")?.write_all(b"paid")?),
        |disk, _| {
            if read(disk, "orders")?.is_some_and(|bytes| bytes.contains(&0)) { on_zeros() } else { Ok(()) }
        },
    )
}

#[test]
fn a_loop_without_any_call_ends_the_process() {
    if std::env::var_os(IS_CHILD).is_some() {
        let test = CrashTest::new().seed(12).timeout(Duration::from_secs(1));
        let hang = || loop {
            std::thread::park();
        };
        drop(search_with(test, hang));
        return;
    }
    let name = "crash_test::endless::a_loop_without_any_call_ends_the_process";
    let mut command = Command::new(std::env::current_exe().unwrap());
    let output = command.args(["--exact", name]).env(IS_CHILD, "1").output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(101), "{text}");
    assert!(text.contains("seems to loop for ever"), "{text}");
    let replayed = search_with(CrashTest::new().replay(replay_text(&text)), || Err("zeros".into()));
    assert!(replayed.unwrap_err().to_string().starts_with("The restart failed: zeros"));
}

#[test]
fn a_program_that_loops_after_a_fault_fails() {
    let program = |disk: &SimDisk, _: &Promises<()>| {
        drop(File::create(disk, "file"));
        while !disk.exists("file".as_ref()).unwrap_or(false) {}
        Ok(())
    };
    let outcome = |test: CrashTest| {
        test.try_run(program, |disk, _| Ok(read(disk, "file").map(drop)?)).unwrap_err().to_string()
    };
    let failure = outcome(CrashTest::new());
    assert!(failure.starts_with("The program failed: it does not stop calling the disk"), "{failure}");
    assert_eq!(outcome(CrashTest::new().replay(replay_text(&failure))), failure);
}

#[test]
fn many_calls_are_no_loop_if_the_program_makes_them_too() {
    let many_calls = |disk: &SimDisk| -> Checked {
        let file = disk.open("file".as_ref(), stonelog::disk::OpenMode::Read)?;
        Ok((0..260_000).try_for_each(|_| file.length().map(drop))?)
    };
    CrashTest::new().replay("failed-sync:2 0:kill").run::<()>(
        |disk, _| {
            drop(create(disk, "file"));
            many_calls(disk)
        },
        |disk, _| many_calls(disk),
    );
}
