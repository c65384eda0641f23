//! Creates a filesystem for a test. If the machine does not allow this, the test is skipped, and a
//! message gives the reason.
//!
//! The test runs in two processes. The outer process checks what the machine allows. Then the outer
//! process creates a mount namespace, and mounts the filesystem in this namespace. Finally, the
//! outer process starts the inner process in the namespace. The inner process runs the actual test.

use std::path::PathBuf;
use std::process::{Output, Stdio};

use testkit::mounted::{Filesystem, in_namespace, prepare};

const DIRECTORY: &str = "STONELOG_KILL_PLACE";
const KIND: &str = "STONELOG_KILL_PLACE_KIND";
const MOUNT: &str = "STONELOG_KILL_MOUNT";
const KEEP: &str = "STONELOG_KILL_KEEP";

/// The directories that the inner process uses.
pub struct Place {
    pub directory: PathBuf,
    /// A directory on another filesystem. If the test fails, its files are kept in this directory.
    pub keep: PathBuf,
    pub kind: String,
    /// The shell command that has mounted it.
    #[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux mounts"))]
    pub mount: String,
}

/// Returns the directories that the outer process has prepared. Returns `None` in the outer
/// process.
pub fn place() -> Option<Place> {
    let path = |name| std::env::var_os(name).map(PathBuf::from);
    let text = |name| std::env::var(name).ok();
    Some(Place { directory: path(DIRECTORY)?, keep: path(KEEP)?, kind: text(KIND)?, mount: text(MOUNT)? })
}

/// Creates a filesystem of `megabytes` MB. Runs the ignored test `inner` on this filesystem. If the
/// machine does not allow a mount, prints a message and skips the test.
///
/// # Panics
/// Panics if the inner test fails. In this case, the files of the test are kept.
pub fn run_in(filesystem: Filesystem, megabytes: u64, inner: &str, hint: &str) {
    let kept = tempfile::Builder::new().prefix("stonelog-kill-").tempdir().unwrap();
    let directory = kept.path().join("mounted");
    std::fs::create_dir(&directory).unwrap();
    let mount = match prepare(filesystem, megabytes, kept.path(), &directory) {
        Ok(mount) => mount,
        Err(why) => return testkit::skip("mounts", format!("{filesystem:?}: {why}; {hint}")),
    };
    let exe = std::env::current_exe().unwrap();
    let mut command = in_namespace(&mount);
    command.arg(exe).args([
        &format!("kill::{inner}"),
        "--exact",
        "--ignored",
        "--nocapture",
        "--test-threads=1",
    ]);
    command.env(DIRECTORY, &directory).env(KEEP, kept.path()).env(KIND, format!("{filesystem:?}"));
    command.env(MOUNT, &mount);
    // The inner test prints its messages on standard error. The harness also succeeds if no test
    // has that name, so read its summary.
    let Output { status, stdout, .. } = command.stderr(Stdio::inherit()).output().unwrap();
    if !String::from_utf8_lossy(&stdout).contains("ok. 1 passed") {
        panic!("{inner} on {filesystem:?} failed ({status}), see above; kept: {}", kept.keep().display());
    }
}
