use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};

use crate::{LIBRARY, find, git};

#[path = "../../tests/support/skip.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod skip;

/// For the tests of a macro, Cargo would build `tempfile` and its dependencies a second time.
struct TempDir(PathBuf);

impl TempDir {
    fn new() -> TempDir {
        let path = std::env::temp_dir().join(format!("commit-{:x}", RandomState::new().hash_one(0)));
        fs::create_dir(&path).unwrap();
        TempDir(path)
    }

    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn run(root: &Path, line: &str) -> String {
    let line = format!("-c user.name=test -c user.email=test@localhost -c commit.gpgsign=false {line}");
    git(root, &line.split(' ').collect::<Vec<_>>()).unwrap_or_else(|| panic!("git {line} has failed"))
}

/// A repository with these files in one commit.
fn repository(files: &[&str]) -> Option<TempDir> {
    let home = TempDir::new();
    if git(home.path(), &["--version"]).is_none() {
        skip::skip("git", "it is not installed");
        return None;
    }
    for file in files.iter().map(|file| home.path().join(file)) {
        fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(&file, LIBRARY)).unwrap();
    }
    for line in ["init", "add .", "commit -m first"] {
        run(home.path(), line);
    }
    Some(home)
}

#[test]
fn each_commit_changes_the_name_and_a_watched_file() {
    let Some(home) = repository(&["Cargo.toml"]) else { return };
    let steps =
        [("status", "."), ("pack-refs --all", "."), ("checkout --detach", "."), ("worktree add b", "b")];
    for (line, directory) in steps {
        run(home.path(), line);
        let root = home.path().join(directory);
        let watched = find(&root).unwrap().watched;
        let contents = || watched.iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
        let before = contents();
        run(&root, "commit --allow-empty -m next");
        assert_ne!(contents(), before, "{line}");
        assert_eq!(find(&root).unwrap().name, run(&root, "rev-parse HEAD")[..8], "{line}");
    }
    fs::write(home.path().join("Cargo.toml"), "changed").unwrap();
    assert!(find(home.path()).unwrap().name.ends_with("-modified"));
}

#[test]
fn a_copy_has_no_commit() {
    let Some(outer) = repository(&["Cargo.toml", "copy/Cargo.toml"]) else { return };
    assert!(find(&outer.path().join("copy")).is_none());
    assert!(find(repository(&["log-repair/Cargo.toml"]).unwrap().path()).is_none());
    assert!(find(TempDir::new().path()).is_none());
}

#[test]
fn the_real_workspace_is_recognised() {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = own.ancestors().find(|folder| folder.join("Cargo.lock").exists()).unwrap();
    let Some(home) = repository(&["Cargo.toml"]) else { return };
    let commit_manifest = |text: &str| {
        fs::write(home.path().join("Cargo.toml"), text).unwrap();
        run(home.path(), "commit -am next");
        find(home.path())
    };
    assert!(commit_manifest(&fs::read_to_string(root.join("Cargo.toml")).unwrap()).is_some());
    assert!(commit_manifest(r#"name = "other""#).is_none());
}
