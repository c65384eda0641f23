//! The commands beside a program that shares its files with nobody, with the real calls of Windows.

use std::fs::{self, File};
use std::os::windows::fs::OpenOptionsExt;

use crate::support::Bench;

#[test]
fn no_command_takes_a_held_file_for_damage() {
    let bench = Bench::closed(200);
    let store = bench.stores().remove(1);
    for file in [store.with_extension("index"), store, bench.path("MANIFEST")] {
        let home = tempfile::tempdir().unwrap();
        let [backup, salvaged] = ["backup", "salvaged"].map(|name| home.path().join(name));
        let commands: [(&str, &[&str]); 9] = [
            ("check", &[]),
            ("stat", &[]),
            ("map", &[]),
            ("dump", &[]),
            ("explain", &["100"]),
            ("plan", &[]),
            ("repair", &["--apply"]),
            ("backup", &[backup.to_str().unwrap()]),
            ("salvage", &["--out", salvaged.to_str().unwrap()]),
        ];
        let held = File::options().read(true).share_mode(0).open(&file).unwrap();
        for (verb, arguments) in commands {
            let ran = bench.run(verb, arguments);
            let words: Vec<&str> = ran.stderr.split_whitespace().collect();
            let is_told = ran.code == 8 && words.join(" ").contains("Another program");
            // Only these two can do without a store, and most commands can do without an index.
            let may_skip_file = match file.extension().and_then(|extension| extension.to_str()) {
                Some("index") => verb != "check",
                Some("store") => ["stat", "explain"].contains(&verb),
                _ => false,
            };
            assert!(is_told || (ran.code == 0 && may_skip_file), "{}: {verb}: {ran:?}", file.display());
            assert!(!ran.stdout.contains("--accept-loss"), "{}: {verb}: {ran:?}", file.display());
        }
        drop(held);
        assert_eq!(bench.check().code, 0);
        assert!(!fs::exists(bench.path("repair")).unwrap());
    }
}
