//! Runs the commands of `log-repair` that an operator would run.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::OnceLock;

use crate::Outcome;

/// The exit code after a panic or a failed build.
const PANICKED: i32 = 101;

/// The exit code of the tool.
pub(crate) struct Ended(Option<i32>);

impl Ended {
    pub(crate) fn succeeded(&self) -> bool {
        self.0 == Some(0)
    }

    /// Whether the tool ended normally and reported damage.
    pub(crate) fn found_damage(&self) -> bool {
        self.0.is_some_and(|code| code != 0 && code != PANICKED)
    }

    /// Whether the tool ended normally and repaired something.
    pub(crate) fn corrected(&self) -> bool {
        self.0 == Some(1)
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(code) => write!(f, "exit code {code}"),
            None => f.write_str("killed by a signal"),
        }
    }
}

/// The command that a user would type.
pub(crate) fn command_line(verb: &str, directory: &Path, more: &[&str]) -> String {
    let more: String = more.iter().map(|word| format!(" {word}")).collect();
    format!("cargo run -p log-repair -- {verb} {}{more}", directory.display())
}

/// Runs `log-repair`. Returns the exit code and the output.
pub(crate) fn run(verb: &str, directory: &Path, more: &[&str]) -> Outcome<(Ended, String)> {
    let mut command = Command::new(tool()?);
    let Output { status, stdout, stderr } = command
        .arg(verb)
        .arg(directory)
        .args(more)
        .output()
        .map_err(|error| format!("cannot run log-repair ({command:?}): {error}"))?;
    let mut said = String::from_utf8_lossy(&stdout).into_owned();
    said.push_str(&String::from_utf8_lossy(&stderr));
    Ok((Ended(status.code()), said))
}

/// Whether the text `said` contains `number` as a separate word.
pub(crate) fn names(said: &str, number: u64) -> bool {
    said.split(|letter: char| !letter.is_ascii_digit()).any(|digits| digits.parse() == Ok(number))
}

static TOOL: OnceLock<Result<PathBuf, String>> = OnceLock::new();

/// Builds the tool in the background, so that it is ready when it is needed.
pub(crate) fn build_in_background() {
    std::thread::spawn(|| tool().is_ok());
}

pub(crate) fn is_built() -> bool {
    TOOL.get().is_some()
}

/// Waits until the tool is built, and returns its path.
fn tool() -> Outcome<&'static Path> {
    match TOOL.get_or_init(|| find().map_err(|error| error.to_string())) {
        Ok(path) => Ok(path),
        Err(error) => Err(error.as_str().into()),
    }
}

/// If cargo started this program, lets cargo build the tool. Otherwise, looks for the tool in the
/// build directory, such as `target/release`.
fn find() -> Outcome<PathBuf> {
    let binary = match std::env::var_os("CARGO") {
        Some(cargo) => Some(build(Path::new(&cargo))?),
        None => beside_this_example().filter(|binary| binary.is_file()),
    };
    let missing = "log-repair is missing: run `cargo build -p log-repair` first";
    Ok(binary.ok_or(missing)?)
}

/// Builds the tool. Returns its path.
fn build(cargo: &Path) -> Outcome<PathBuf> {
    let mut command = Command::new(cargo);
    command.args([
        "build",
        "--quiet",
        "--package",
        "log-repair",
        "--no-default-features",
        "--message-format",
        "json-render-diagnostics",
    ]);
    command.arg("--manifest-path").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml"));
    if !cfg!(debug_assertions) {
        command.arg("--release");
    }
    let built = command.output().map_err(|error| format!("cannot run {}: {error}", cargo.display()))?;
    if !built.status.success() {
        return Err(format!("log-repair cannot be built:\n{}", String::from_utf8_lossy(&built.stderr)).into());
    }
    // Cargo prints one JSON object on each line. The last path in an `executable` field is the path
    // of the tool.
    let said = String::from_utf8(built.stdout)?;
    let mut paths = said.lines().filter_map(|line| line.split_once("\"executable\":\"")?.1.split_once('"'));
    let (path, _) = paths.next_back().ok_or("cargo built log-repair, but does not say where")?;
    Ok(PathBuf::from(path.replace("\\\\", "\\")))
}

/// Derives the path of `log-repair` from the path of this program. For example,
/// `target/release/examples/crash` gives `target/release/log-repair`.
fn beside_this_example() -> Option<PathBuf> {
    let here = std::env::current_exe().ok()?;
    Some(here.parent()?.parent()?.join(format!("log-repair{}", std::env::consts::EXE_SUFFIX)))
}
