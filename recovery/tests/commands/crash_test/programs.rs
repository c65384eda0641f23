//! Real programs, unchanged, get the result that their documentation implies.

use std::fs;
use std::process::Command;

use testkit::search;

use super::{Desk, SAVED, assert_says};

/// The code blocks of the manual's page that have this language.
fn blocks_of_the_manual(language: &str) -> Vec<&'static str> {
    let page = include_str!("../../../../docs/library/CRASH-TESTS.md");
    page.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

#[test]
fn the_python_script_of_the_manual_fails_without_fsync_and_passes_with_it() {
    let Some(desk) = Desk::new() else { return };
    let [buggy, check, fixed] = blocks_of_the_manual("python")[..] else { panic!("three scripts") };
    desk.write("check.py", check);
    desk.write("orders.py", buggy);
    let ran = desk.run(&["--budget", super::AMPLE_BUDGET], "python3 check.py", &["python3", "orders.py"]);
    assert_eq!(ran.code, 4, "{ran:?}");
    for words in
        ["order 1 is lost", "A power cut stopped the program", "rename last.new to last", "promised: 1"]
    {
        assert_says(&ran.stdout, words);
    }

    // The advice repeats the failure.
    let advice = ran.stdout.split_once("on them again:\n").unwrap().1.split_once("Copied: ").unwrap().0;
    let repeated = Command::new("sh").args(["-ec", advice]).output().unwrap();
    assert_says(&String::from_utf8_lossy(&repeated.stderr), "order 1 is lost");
    assert_eq!(desk.leftovers(), 1);

    desk.write("orders.py", fixed);
    let report = desk.passes(&[], "python3 check.py", &["python3", "orders.py"]);
    assert_eq!(report["warnings"], serde_json::json!([]));
    assert_eq!(report["copied"], serde_json::json!(["check.py", "orders.py"]));
    assert_eq!(report["changed_outside"], serde_json::json!([]));
    assert_eq!(desk.leftovers(), 1, "a pass leaves nothing");
    assert_eq!(fs::read_dir(desk.path("")).unwrap().count(), 2);
}

const SQLITE: &str = r#"
import sqlite3, sys
db = sqlite3.connect("orders.db", isolation_level=None)
if len(sys.argv) == 1:
    assert db.execute("PRAGMA integrity_check").fetchone() == ("ok",), "damaged"
    tables = db.execute("SELECT name FROM sqlite_master").fetchall()
    stored = {order for order, in db.execute("SELECT * FROM orders")} if tables else set()
    promised = sys.stdin.read().split()
    lost = [order for order in promised if order not in stored]
    sys.exit(f"lost {len(lost)} of {len(promised)}" if lost else 0)
db.execute(f"PRAGMA journal_mode={sys.argv[1]}")
db.execute(f"PRAGMA synchronous={sys.argv[2]}")
db.execute("CREATE TABLE orders (name)")
for order in "abc":
    db.execute("INSERT INTO orders VALUES (?)", [order])
    print(order, flush=True)
db.close()
"#;

/// The second setting of `synchronous` must pass.
fn sqlite(journal: &str, [unsafe_setting, safe_setting]: [&str; 2], losses: &[&str]) {
    let Some(desk) = Desk::new() else { return };
    desk.write("orders.py", SQLITE);
    let check = "python3 -S orders.py";
    search::seeds([0], |seed| {
        let seed = seed.to_string();
        let options = ["--exclude", "*-shm", "--seed", &seed];
        let failure = desk.fails(&options, check, &["python3", "orders.py", journal, unsafe_setting]);
        assert!(losses.iter().any(|loss| failure.starts_with(loss)), "{failure}");
        let budget = if search::has_fixed_seeds() { "2" } else { "20" };
        let options = [&options[..], &["--budget", budget]].concat();
        let report = desk.report(&options, check, &["python3", "orders.py", journal, safe_setting]);
        assert_eq!(report["passed"], true, "{report:#}");
    });
}

#[test]
fn sqlite_with_a_rollback_journal_can_lose_the_last_commit_unless_it_is_extra() {
    sqlite("DELETE", ["FULL", "EXTRA"], &["lost 1 of"]);
}

#[test]
fn sqlite_with_a_wal_can_lose_commits_unless_it_is_full() {
    sqlite("WAL", ["NORMAL", "FULL"], &["lost 1 of", "lost 2 of", "lost 3 of"]);
}

#[test]
fn sed_and_cp_can_destroy_a_file() {
    let Some(desk) = Desk::new() else { return };
    desk.write("config", "old\n");
    desk.write("update", "new\n");
    let check = "grep -qx -e old -e new config";
    desk.write("edit.sh", "sed -i s/old/new/ config");
    assert_says(&desk.fails(&[], check, &["sh", "edit.sh"]), "were lost: config: ");
    assert_says(&desk.fails(&[], check, &["sh", "-c", "cp update config"]), "set_length config, 0 bytes");
    desk.passes(&[], check, &["sh", "-c", "cp update next && sync next && mv next config"]);
    assert_eq!(fs::read_to_string(desk.path("config")).unwrap(), "old\n");
}

#[test]
fn each_way_to_sync_keeps_a_promise() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    let write = "printf new | dd of=data conv=notrunc status=none";
    for sync in ["oflag=sync", "oflag=dsync", "conv=fsync", "conv=fdatasync", "&& sync -f ."] {
        desk.passes(&[], SAVED, &["sh", "-c", &format!("{write} {sync} && echo saved")]);
    }
    for no_sync in ["&& echo saved", "&& sync . && echo saved", "&& printf saved && sync data"] {
        desk.fails(&[], SAVED, &["sh", "-c", &format!("{write} {no_sync}")]);
    }
}

#[test]
fn the_check_sees_modes_hard_links_and_copied_directories() {
    let Some(desk) = Desk::new() else { return };
    fs::create_dir_all(desk.path("seed/empty")).unwrap();
    desk.write("seed/run", "#!/bin/sh\nexit 0 # old\n");
    let program = "chmod 750 seed/run && umask 027 && mkdir made && sed -i s/old/new/ seed/run && ln seed/run link \
                   && sync -f . && echo done";
    let check = r#"[ -d seed/empty ] && { ! read done || { ./link && [ link -ef seed/run ] \
                   && [ "$(stat -c %a made link)" = "$(printf '750\n750')" ]; }; }"#;
    let report = desk.passes(&["--copy", "seed"], check, &["sh", "-c", program]);
    assert_eq!(report["warnings"], serde_json::json!([]));
}

/// Each state takes over the large files of the one before, unless the check has touched them.
#[test]
fn no_check_sees_what_an_earlier_one_has_changed() {
    let Some(desk) = Desk::new() else { return };
    for name in ["overwritten", "moved", "untouched", "hidden"] {
        desk.write(name, &name.repeat(100_000));
    }
    let sums = Command::new("sh").args(["-c", "cksum *"]).current_dir(desk.path("")).output().unwrap();
    desk.write(".sums", &String::from_utf8(sums.stdout).unwrap());
    let check = "cksum hidden moved overwritten untouched | cmp - .sums && [ -r hidden -a ! -x hidden ] \
                 && echo x 1<> overwritten && mv moved away && echo x >> away && chmod 100 hidden";
    let report = desk.passes(&[], check, &["touch", "a", "b", "c", "d"]);
    assert_eq!(report["states"], 16);
}

#[test]
fn the_report_has_warnings_and_the_files_outside() {
    let Some(desk) = Desk::new() else { return };
    let [written, replaced] = ["written", "replaced"].map(|name| desk.path(name).display().to_string());
    let script = format!(
        "import os\nfor name in 'ab': open(name, 'w').close(); print(name)\n\
         for path in '{written}', '{replaced}.new', '/dev/null': open(path, 'w').write('x')\n\
         os.rename('{replaced}.new', '{replaced}')"
    );
    let (options, program) = (["--allow-untested-promises"], ["python3", "-c", &script]);
    let report = desk.passes(&options, "true", &program);
    assert_eq!(report["changed_outside"], serde_json::json!([replaced, written]));

    let ran = desk.run(&options, "true", &program);
    for words in ["Passed: ", "tried all 5 crash points", "also passes on the starting state", &written] {
        assert_says(&ran.stdout, words);
    }
    assert!(!ran.stdout.contains("Flush the output"), "{ran:?}");
}

#[test]
fn a_search_that_its_budget_ends_says_so() {
    let Some(desk) = Desk::new() else { return };
    let program = ["sh", "-c", "for line in $(seq 300); do echo $line >> file; done"];
    let ran = desk.run(&["--budget", "0.5"], "sleep 0.1", &program);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_says(&ran.stdout, "The budget has ended the search");
    assert_says(&ran.stdout, "of 602 crash points");
}

#[test]
fn a_check_that_hangs_after_a_crash_fails_and_its_output_is_escaped() {
    let Some(desk) = Desk::new() else { return };
    let check = r"[ ! -e file ] || [ -s file ] || { printf '\033[2J'; sleep 600; }";
    let ran = desk.run(&["--timeout", "5"], check, &["sh", "-c", "echo x > file"]);
    assert_eq!(ran.code, 4, "{ran:?}");
    assert_says(&ran.stdout, r"the check did not end within --timeout. \u{1b}[2J");
}
