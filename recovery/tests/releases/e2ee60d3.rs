//! Guards what the commits after 5e246bc1 added, up to e2ee60d3. Never edit this file.

use std::process::Command;

#[test]
fn a_script_of_e2ee60d3_runs() {
    let home = tempfile::tempdir().unwrap();
    let log = stonelog::Log::open(home.path().join("log")).unwrap();
    log.append_batch(["a", "b", "c"]).unwrap();
    log.close().unwrap();
    for (line, code, part) in [("--version", 0, "file format "), ("dump log --format lines", 0, "a\nb\nc\n")]
    {
        let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
        let output = command.args(line.split(' ')).current_dir(&home).output().unwrap();
        let has_part = String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(output.status.code() == Some(code) && has_part, "{line}: {output:?}");
    }
}

/// A script that installs the tool without naming features gets the three clouds.
#[test]
fn the_clouds_are_default_features() {
    let manifest = include_str!("../../Cargo.toml");
    let default = manifest.lines().find(|line| line.starts_with("default = ")).unwrap();
    assert!(["\"s3\"", "\"gcs\"", "\"azure\""].iter().all(|cloud| default.contains(cloud)), "{default}");
}
