//! Runs the console examples in the README, in two pages under `docs/`, and in `transcripts.md`.
//! Compares their output with the text on the page.
//!
//! Each `###` section is one shell session in a new directory. Lines that begin with `$ ` are
//! commands. The lines after a command must be the exact output of this command. `[DIGEST]` stands
//! for a digest, and `[exit 4]` for an exit code other than 0.
//!
//! Some sections mount a filesystem. If mounting is not allowed, these sections are skipped.
//!
//! After an intended change, run `STONELOG_BLESS=1 cargo test -p log-repair walkthroughs` to
//! update the examples. Then read the differences between the old and the new text.
#![cfg(target_os = "linux")]

use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const OPERATIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/library/OPERATIONS.md");
const WALKTHROUGHS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/library/WALKTHROUGHS.md");
const TRANSCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/commands/transcripts.md");
const README: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md");

const BLESS: &str = "STONELOG_BLESS=1 cargo test -p log-repair walkthroughs";

/// After each command, the shell prints this text and the exit code.
const MARK: &str = "--- end of the output, exit code ";

/// A command, and the output that the page shows for this command.
#[derive(Debug)]
struct Step {
    /// The line of the page that contains the command. Line numbers begin at 0.
    line: usize,
    command: String,
    shown: Vec<String>,
}

/// A section of a page that contains console blocks.
#[derive(Debug)]
struct Session {
    title: String,
    steps: Vec<Step>,
}

fn sessions(page: &str) -> Vec<Session> {
    let mut sessions = vec![Session { title: String::new(), steps: Vec::new() }];
    let mut fence: Option<bool> = None;
    for (number, line) in page.lines().enumerate() {
        let session = sessions.last_mut().unwrap();
        match fence {
            None if line.starts_with("```") => fence = Some(line == "```console"),
            None if line.starts_with("## ") || line.starts_with("### ") => {
                let title = line.trim_start_matches('#').trim().to_string();
                sessions.push(Session { title, steps: Vec::new() });
            }
            Some(_) if line == "```" => fence = None,
            Some(true) => match line.strip_prefix("$ ") {
                Some(command) => {
                    let (command, shown) = (command.to_string(), Vec::new());
                    session.steps.push(Step { line: number, command, shown });
                }
                None => {
                    let step = session.steps.last_mut().expect("a block begins with a command");
                    assert_eq!(step.line + step.shown.len() + 1, number, "a block begins with a command");
                    step.shown.push(line.to_string());
                }
            },
            _ => {}
        }
    }
    assert_eq!(fence, None, "a block is not closed");
    sessions.retain(|session| !session.steps.is_empty());
    sessions
}

/// Returns a value for PATH. With this value, a shell runs `log-repair` from this build.
fn path() -> OsString {
    let tool = Path::new(env!("CARGO_BIN_EXE_log-repair")).parent().unwrap().to_path_buf();
    let rest = std::env::var_os("PATH").unwrap_or_default();
    let all: Vec<PathBuf> = [tool].into_iter().chain(std::env::split_paths(&rest)).collect();
    std::env::join_paths(all).unwrap()
}

/// Creates the command that starts a shell. If the session mounts a filesystem, the shell gets its
/// own mount namespace.
fn shell(mounts: bool) -> Command {
    if !mounts {
        return Command::new("sh");
    }
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]);
    // A user namespace is enough to mount a tmpfs.
    if fs::OpenOptions::new().write(true).open("/proc/1/oom_score_adj").is_err() {
        command.args(["--user", "--map-root-user"]);
    }
    command.arg("sh");
    command
}

/// The reason why this machine does not allow mounting. `None` if mounting works.
fn no_mounting(home: &Path) -> Option<String> {
    let tried = shell(true).args(["-ec", "mount -t tmpfs -o size=64k none ."]).current_dir(home).output();
    match tried {
        Ok(tried) if tried.status.success() => None,
        Ok(tried) => Some(String::from_utf8_lossy(&tried.stderr).trim().to_string()),
        Err(error) => Some(format!("no unshare: {error}")),
    }
}

/// Runs a session. Returns the output of each step, formatted as on the page. Returns `None` if the
/// session cannot run here.
fn run(session: &Session) -> Option<Vec<Vec<String>>> {
    let home = tempfile::tempdir().unwrap();
    let mounts = session.steps.iter().any(|step| step.command.contains("mount -t"));
    if mounts && let Some(why) = no_mounting(home.path()) {
        testkit::skip("mounts", format!("{:?}: {why}", session.title));
        return None;
    }
    let mut script = String::from("exec 2>&1\n");
    for step in &session.steps {
        script.push_str(&format!("{}\nprintf '\\n{MARK}%s\\n' $?\n", step.command));
    }
    let mut child = shell(mounts)
        .current_dir(home.path())
        .env("PATH", path())
        .env("LC_ALL", "C")
        .env("COLUMNS", "100")
        .env_remove("CLICOLOR_FORCE")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    // Some errors contain an absolute path, which differs in each run.
    let disk = format!("{}/disk/", home.path().display());
    let text = String::from_utf8(output.stdout).unwrap().replace(&disk, "");
    let mut outputs = Vec::new();
    let mut rest = text.as_str();
    while let Some((before, behind)) = rest.split_once(&format!("\n{MARK}")) {
        let (code, behind) = behind.split_once('\n').unwrap();
        let mut lines: Vec<String> = before.lines().map(placeholders).collect();
        if code != "0" {
            lines.push(format!("[exit {code}]"));
        }
        outputs.push(lines);
        rest = behind;
    }
    assert_eq!((outputs.len(), rest), (session.steps.len(), ""), "{:?}: {text}", session.title);
    Some(outputs)
}

/// Replaces each digest with a placeholder, because digests differ in each run.
fn placeholders(line: &str) -> String {
    let is_digest = |word: &str| word.len() == 64 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let words: Vec<&str> =
        line.split(' ').map(|word| if is_digest(word) { "[DIGEST]" } else { word }).collect();
    words.join(" ")
}

/// Runs the examples of a page. Returns the titles of the page's sections.
fn runs(path: &str) -> Vec<String> {
    let page = fs::read_to_string(path).unwrap();
    let mut lines: Vec<String> = page.lines().map(ToString::to_string).collect();
    let sessions = sessions(&page);
    let mut wrong = String::new();
    // Begin with the last section. If the text of a section changes, the line numbers of the
    // earlier sections stay the same.
    for session in sessions.iter().rev() {
        let Some(outputs) = run(session) else { continue };
        for (step, output) in session.steps.iter().zip(outputs).rev() {
            if step.shown == output {
                continue;
            }
            wrong.push_str(&format!(
                "\n{path}, line {}, {:?}\n$ {}\n--- shown\n{}\n--- real\n{}\n",
                step.line + 1,
                session.title,
                step.command,
                step.shown.join("\n"),
                output.join("\n")
            ));
            let first = step.line + 1;
            lines.splice(first..first + step.shown.len(), output);
        }
    }
    if std::env::var("STONELOG_BLESS").is_ok_and(|what| what == "1") {
        fs::write(path, lines.join("\n") + "\n").unwrap();
    } else {
        assert!(wrong.is_empty(), "{wrong}\nWhere that is meant: {BLESS}");
    }
    sessions.into_iter().map(|session| session.title).collect()
}

#[test]
fn operations() {
    runs(OPERATIONS);
}

#[test]
fn walkthroughs() {
    let titles = runs(WALKTHROUGHS);
    for situation in
        ["power cut", "full disk", "bad sector", "deleted", "overwritten", "moved between machines"]
    {
        let there = titles.iter().any(|title| title.to_lowercase().contains(situation));
        assert!(there, "no walkthrough is about {situation:?}: {titles:#?}");
    }
}

#[test]
fn transcripts() {
    assert!(!runs(TRANSCRIPTS).is_empty(), "no transcript runs");
}

#[test]
fn readme() {
    assert!(!runs(README).is_empty(), "the README shows nothing that runs");
}

#[test]
fn markdown_is_parsed_into_sessions_and_steps() {
    let page = "# P\n```console\n$ a\n1\n\n$ b\n```\n### S\n```text\n$ no\n```\n```console\n$ c\n```\n## T\n";
    let read = sessions(page);
    let titles: Vec<&str> = read.iter().map(|session| session.title.as_str()).collect();
    assert_eq!(titles, ["", "S"]);
    let steps = read.iter().flat_map(|session| &session.steps);
    let steps: Vec<(usize, &str, usize)> =
        steps.map(|step| (step.line, step.command.as_str(), step.shown.len())).collect();
    assert_eq!(steps, [(2, "a", 2), (5, "b", 0), (12, "c", 0)]);
    let digest = "ab".repeat(32);
    assert_eq!(placeholders(&format!("  digest: {digest}")), "  digest: [DIGEST]");
}
