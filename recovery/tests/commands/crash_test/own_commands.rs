//! `repair`, `backup` and `restore` keep their promises with their real system calls.

use std::fs;

use testkit::dice::Dice;
use testkit::search;

use super::Desk;
use crate::support::practice::{Practice, kinds};
use crate::support::{command, copy, options, payload, ran};

/// Fails at the first command that fails, and defines `has RECORDS LOG`. `done` is empty without a promise.
const PRELUDE: &str = r#"set -e
read -r done || true
has() { log-repair dump --format raw "$2" > dumped && cmp "$1" dumped; }
"#;

fn assert_survives(desk: &Desk, seed: u64, program: &str, check: &str) {
    desk.write("check.sh", &format!("{PRELUDE}{check}"));
    let budget = if search::has_fixed_seeds() { "2" } else { "10" };
    // Some damage, such as that of an index, changes no record. The check then also passes on the starting state.
    let options =
        ["--copy", ".", "--budget", budget, "--seed", &seed.to_string(), "--allow-untested-promises"];
    let report = desk.report(&options, "sh -x check.sh", &["sh", "-c", &format!("{program} && echo done")]);
    assert_eq!(report["passed"], true, "{program}: {report:#}");
}

/// Saves what `has` compares.
fn dump(desk: &Desk, log: &std::path::Path, name: &str) {
    let dumped = command(&["dump", "--format", "raw", log.to_str().unwrap()]).output().unwrap();
    assert!(dumped.status.success() && !dumped.stdout.is_empty(), "{dumped:?}");
    fs::write(desk.path(name), dumped.stdout).unwrap();
}

fn append(desk: &Desk, count: u64) {
    let log = options().open(desk.path("log")).unwrap();
    for _ in 0..count {
        log.append(payload(log.offsets().end)).unwrap();
    }
    log.close().unwrap();
}

/// Makes `log`, and a `backup` that lacks its newest records. Their records are in `new` and `old`.
fn log_and_older_backup(desk: &Desk, seed: u64) {
    let mut dice = Dice::new(seed);
    append(desk, 1 + dice.roll(20));
    let mut backup = command(&["backup", "log", "backup"]);
    backup.current_dir(desk.path(""));
    assert_eq!(ran(backup).code, 0);
    dump(desk, &desk.path("log"), "old");
    append(desk, 1 + dice.roll(20));
    dump(desk, &desk.path("log"), "new");
}

#[test]
fn the_same_command_completes_a_crashed_repair() {
    let kinds = kinds();
    let zeroed_block = kinds.iter().position(|kind| kind == "zeroed-block").unwrap();
    search::seeds([zeroed_block as u64], |seed| {
        let Some(desk) = Desk::new() else { return };
        let mut repairable = kinds.iter().cycle().skip(seed as usize % kinds.len()).filter_map(|kind| {
            let damaged = Practice::new(kind);
            let arguments = damaged.repair_arguments();
            let repaired = damaged.copy();
            let code = repaired.run("repair", &arguments.iter().map(String::as_str).collect::<Vec<_>>()).code;
            (code == 1).then_some((damaged, arguments, repaired))
        });
        let (damaged, arguments, repaired) = repairable.next().unwrap();
        copy(&damaged.directory, &desk.path("log"));
        dump(&desk, &repaired.directory, "repaired");
        let repair = format!("{{ log-repair repair -q log {} || [ $? = 1 ]; }}", arguments.join(" "));
        // A repair that is complete refuses `--accept-loss`. `plan` then finds nothing to do.
        let check = format!(
            "[ \"$done\" ] || {repair} || log-repair plan -q log\nlog-repair check -q log\nhas repaired log"
        );
        assert_survives(&desk, seed, &repair, &check);
    });
}

#[test]
fn a_crashed_backup_harms_no_earlier_one_and_can_be_repeated() {
    search::seeds([0], |seed| {
        let Some(desk) = Desk::new() else { return };
        log_and_older_backup(&desk, seed);
        let check = r#"
            log-repair restore -q backup restored
            has new restored || { [ -z "$done" ] && has old restored; } || exit 1
            log-repair backup -q log backup
            log-repair verify -q backup
            has new backup"#;
        assert_survives(&desk, seed, "log-repair backup -q log backup", check);
    });
}

#[test]
fn a_crashed_restore_leaves_the_whole_log_or_none() {
    search::seeds([0], |seed| {
        let Some(desk) = Desk::new() else { return };
        log_and_older_backup(&desk, seed);
        let check = r#"
            [ "$done" ] || log-repair dump restored > /dev/null || log-repair restore -q backup restored
            has old restored"#;
        assert_survives(&desk, seed, "log-repair restore -q backup restored", check);
    });
}
