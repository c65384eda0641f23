//! Runs a test in its own process, on a new filesystem.

use std::path::Path;

use crate::alone;
pub use crate::mounted::{Filesystem, in_namespace, succeeds};

/// Creates an empty filesystem of `megabytes` MB. Then runs `body` in a new process, with the mount
/// point as its argument. If the machine does not allow this, the test is skipped.
///
/// The test function runs in the old process and in the new process. So a test must call this
/// function once, and do nothing else.
pub fn on<F: FnOnce(&Path)>(filesystem: Filesystem, megabytes: u64, body: F) {
    if let Some(place) = alone::place::<F>() {
        return body(&place);
    }
    let outside = tempfile::tempdir().unwrap();
    let place = outside.path().join("mounted");
    std::fs::create_dir(&place).unwrap();
    match crate::mounted::prepare(filesystem, megabytes, outside.path(), &place) {
        Ok(mount) => {
            let mut command = in_namespace(&mount);
            command.arg(std::env::current_exe().unwrap());
            alone::run::<F>(command, &place);
        }
        Err(why) => {
            skipped(alone::test_name::<F>(), &format!("no {} can be mounted here: {why}", filesystem.name()));
        }
    }
}

/// Reports that a test was skipped. The message is visible even if the test harness captures the
/// output.
pub fn skipped(test: &str, why: &str) {
    use std::io::Write;
    let _ = writeln!(std::io::stderr(), "SKIPPED {test}: {why}");
}
