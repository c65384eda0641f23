//! Finds the commit that a program is built from.
//!
//! This is a macro, because a build script would rebuild its package's library after each commit.
//! Invariant: only a `main.rs` calls it, and it gives no commit rather than a wrong one.

use std::path::{Path, PathBuf};
use std::process::Command;

use proc_macro::TokenStream;

/// Expands to an `Option<&'static str>`: `1234abcd`, or `1234abcd-modified` if tracked files differ.
#[doc(hidden)]
#[proc_macro]
pub fn commit(_: TokenStream) -> TokenStream {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let code = match package.as_deref().and_then(Path::parent).and_then(find) {
        None => "None::<&str>".to_string(),
        Some(Commit { name, watched }) => {
            // Cargo compiles a crate again when a file that it includes has changed.
            let include = |file| format!("const _: &[u8] = include_bytes!({file:?});");
            format!("{{ {} Some({name:?}) }}", watched.iter().map(include).collect::<String>())
        }
    };
    code.parse().expect("the code has only escaped strings")
}

/// This line of its top `Cargo.toml` shows that a repository is Stonelog's.
const LIBRARY: &str = r#"name = "stonelog""#;

struct Commit {
    name: String,
    /// One of these files changes whenever HEAD moves.
    watched: Vec<String>,
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    // In a hook, these name the repository of the hook.
    for variable in ["GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
        command.env_remove(variable);
    }
    let output = command.arg("--no-optional-locks").args(arguments).current_dir(root).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim_end().to_string())
}

/// `root` is the directory of the workspace.
fn find(root: &Path) -> Option<Commit> {
    // A copy of the workspace, or of one package, can lie in another project's repository.
    git(root, &["rev-parse", "--show-prefix"]).filter(String::is_empty)?;
    let manifest = git(root, &["cat-file", "-p", "HEAD:Cargo.toml"])?;
    if !manifest.lines().any(|line| line == LIBRARY) {
        return None;
    }

    let file = |name: &str| {
        let path = root.join(git(root, &["rev-parse", "--git-path", name])?);
        path.to_str().filter(|_| path.is_file()).map(String::from)
    };
    // A packed branch has no file of its own.
    let branch = git(root, &["rev-parse", "--symbolic-full-name", "HEAD"])?;
    let tip = ["reftable/tables.list", &branch, "logs/HEAD"].into_iter().find_map(file)?;

    let changes = git(root, &["status", "--porcelain", "--untracked-files=no"])?;
    let suffix = if changes.is_empty() { "" } else { "-modified" };
    let name = git(root, &["rev-parse", "--short=8", "HEAD"])? + suffix;
    Some(Commit { name, watched: vec![file("HEAD")?, tip] })
}

#[cfg(test)]
mod tests;
