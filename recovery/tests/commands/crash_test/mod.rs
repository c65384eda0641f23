//! Tests `log-repair crash-test`. c/tests/test_crashes.py runs it on our log and our queue.

mod automation;
mod false_blame;
mod false_passes;
mod own_commands;
mod programs;
mod refusals;
mod system_calls;
mod traces;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;
use tempfile::TempDir;

use crate::schema::assert_follows;
use crate::support::{Ran, command, ran};

/// A search that must find a bug ends at that bug, so it needs no limit that a slow machine could reach.
const AMPLE_BUDGET: &str = "600";
/// The check for a program that promises to have put "new" into `data`.
const SAVED: &str = r#"! read promise || [ "$(cat data)" = new ]"#;

/// The user's directory, and a TMPDIR beside it.
struct Desk {
    home: TempDir,
}

impl Desk {
    /// Returns `None` if the test must be skipped.
    fn new() -> Option<Desk> {
        static CAN_TRACE: OnceLock<bool> = OnceLock::new();
        let probe = || Command::new("strace").args(["-o", "/dev/null", "true"]).output();
        if !CAN_TRACE.get_or_init(|| probe().is_ok_and(|it| it.status.success()) && python().is_some()) {
            testkit::skip("strace", "strace cannot trace here, or python3 is missing");
            return None;
        }
        let desk = Desk { home: tempfile::tempdir().unwrap() };
        fs::create_dir(desk.path("")).unwrap();
        fs::create_dir(desk.temporary()).unwrap();
        Some(desk)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join("user").join(name)
    }

    fn temporary(&self) -> PathBuf {
        self.home.path().join("tmp")
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// An empty `check` means none.
    fn command(&self, options: &[&str], check: &str, program: &[&str]) -> Command {
        let check: &[&str] = if check.is_empty() { &[] } else { &["--check", check] };
        let mut command = command(&[&["crash-test"], check, options, &["--"], program].concat());
        let tool = Path::new(env!("CARGO_BIN_EXE_log-repair"));
        let folders =
            [tool, python().unwrap()].map(|program| program.parent().unwrap().display().to_string());
        command.env("PATH", format!("{}:{}", folders.join(":"), std::env::var("PATH").unwrap()));
        command.env("PYTHONDONTWRITEBYTECODE", "1").env_remove("PYTHONUNBUFFERED");
        command.current_dir(self.path("")).env("TMPDIR", self.temporary());
        command
    }

    fn run(&self, options: &[&str], check: &str, program: &[&str]) -> Ran {
        ran(self.command(options, check, program))
    }

    fn report(&self, options: &[&str], check: &str, program: &[&str]) -> Value {
        let ran = self.run(&[options, &["--json"]].concat(), check, program);
        let report: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran:?}"));
        assert_follows("crash-test", &report);
        let failed = if report["error"].is_null() { 4 } else { 8 };
        assert_eq!(ran.code, if report["passed"] == true { 0 } else { failed });
        report
    }

    /// Returns the report of a search that has tried each crash point.
    fn passes(&self, options: &[&str], check: &str, program: &[&str]) -> Value {
        let report = self.report(&[options, &["--budget", AMPLE_BUDGET]].concat(), check, program);
        assert_eq!(report["passed"], true, "{program:?}: {report:#}");
        assert_eq!(report["coverage"]["complete"], true, "{program:?}: {report:#}");
        report
    }

    /// Returns the output of the check, and the story of the crash.
    fn fails(&self, options: &[&str], check: &str, program: &[&str]) -> String {
        let report = self.report(&[options, &["--budget", AMPLE_BUDGET]].concat(), check, program);
        assert!(report["failure"].is_object(), "{program:?}: {report:#}");
        let story = report["failure"]["crash"].as_array().unwrap().iter().map(|line| line.as_str().unwrap());
        [report["failure"]["output"].as_str().unwrap()]
            .into_iter()
            .chain(story)
            .collect::<Vec<_>>()
            .join("\n")
    }

    fn leftovers(&self) -> usize {
        fs::read_dir(self.temporary()).unwrap().count()
    }
}

/// The interpreter itself, because a version manager's `python3` is a slow script.
fn python() -> Option<&'static Path> {
    static PYTHON: OnceLock<Option<PathBuf>> = OnceLock::new();
    let find = || {
        let output =
            Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
        Some(String::from_utf8(output.stdout).ok()?.trim().into())
    };
    PYTHON.get_or_init(find).as_deref()
}

#[track_caller]
fn assert_says(text: &str, words: &str) {
    let joined = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(joined.contains(words), "{words:?} is not in:\n{text}");
}
