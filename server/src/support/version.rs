//! Names the program that runs.
//!
//! Invariant: only the binary knows the commit at compile time. So a commit rebuilds no library.

use std::sync::OnceLock;

static COMMIT: OnceLock<Option<&'static str>> = OnceLock::new();

pub fn set_commit(commit: Option<&'static str>) {
    let _ = COMMIT.set(commit);
}

pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied().flatten()
}

/// For example "0.1.1 (commit 5e246bc1, format level 8)". The level is the highest that it can read.
pub fn version() -> &'static str {
    static TEXT: OnceLock<String> = OnceLock::new();
    TEXT.get_or_init(|| {
        let commit = commit().map(|id| format!("commit {id}, ")).unwrap_or_default();
        format!(
            "{} ({commit}format level {})",
            env!("CARGO_PKG_VERSION"),
            stonelog_cluster::kafka::HIGHEST_LEVEL
        )
    })
}
