//! The one way for a test to pass without running. A skip is always visible, and `.ci/run` can
//! forbid it.

use std::fmt::Display;
use std::io::Write;

/// Reports that the calling test cannot run, because the machine lacks `need`: one word, such as
/// `root` or `mounts`.
///
/// # Panics
/// Panics if `STONELOG_MAY_SKIP` is set, and its comma-separated list lacks `need`.
pub fn skip(need: &str, why: impl Display) {
    let thread = std::thread::current();
    let message = format!("SKIPPED {}: needs {need} ({why})", thread.name().unwrap_or("a test"));
    if let Ok(allowed) = std::env::var("STONELOG_MAY_SKIP") {
        assert!(allowed.split(',').any(|it| it == need), "{message}; STONELOG_MAY_SKIP forbids that");
    }
    // The harness hides what `eprintln!` prints in a test that passes.
    let _ = writeln!(std::io::stderr(), "{message}");
}

/// A test that takes many seconds begins with this. It returns whether the test must end at once.
///
/// `STONELOG_SLOW=1` runs those tests, and so do `STONELOG_FULL=1` and any mutant.
pub fn skips_slow_test() -> bool {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| value != "0");
    if ["STONELOG_SLOW", "STONELOG_FULL", "STONELOG_MUTANT"].iter().any(is_set) {
        return false;
    }
    skip("time", "set STONELOG_SLOW=1");
    true
}

/// The size of a slow test that is not a search: `full` if `STONELOG_FULL=1`, and `small` otherwise.
pub fn size<T>(small: T, full: T) -> T {
    if std::env::var_os("STONELOG_FULL").is_some_and(|value| value == "1") { full } else { small }
}
