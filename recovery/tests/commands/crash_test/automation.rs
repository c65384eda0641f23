//! The options for CI: models, findings, the setup, repeatable runs, and the run without a check.

use std::fs;

use serde_json::{Value, json};

use super::{Desk, SAVED, assert_says};

#[test]
fn each_model_blames_only_what_it_allows() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    let old_or_new = "grep -qx -e old -e new data";
    // The models that are left out pass.
    for (program, check, failing) in [
        ("printf new > data", old_or_new, &["strict", "ext4", "kill"][..]),
        ("printf new 1<> data && echo saved", SAVED, &["strict", "ext4"]),
        ("printf new > next && mv next data", old_or_new, &["strict"]),
        ("fallocate -l 3 next && printf new 1<> next && mv next data", old_or_new, &["strict", "ext4"]),
        ("printf new > next && mv next fresh", "[ ! -e fresh ] || [ -s fresh ]", &["strict", "ext4"]),
        ("rm data && printf new > data && sync data && echo saved", SAVED, &["strict"]),
        (
            "printf new > next && sync next && mv next data && sync -d data && echo saved",
            SAVED,
            &["strict", "ext4"],
        ),
        ("touch a b", "[ -e a ] || [ ! -e b ]", &["strict"]),
    ] {
        for model in ["strict", "ext4", "kill"] {
            let report = desk.report(&["--model", model, "--states", "1000"], check, &["sh", "-c", program]);
            assert_eq!(report["failure"].is_object(), failing.contains(&model), "{program}: {report:#}");
            assert_eq!(report["passed"], !failing.contains(&model), "{program}: {report:#}");
            if model == "strict" {
                assert_eq!(report["failure"]["on_ext4"], failing.contains(&"ext4"), "{program}: {report:#}");
            }
        }
    }
}

#[test]
fn the_search_can_go_on_and_groups_its_findings() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    let program = ["sh", "-c", "touch 1.log 2.log && printf new 1<> data && echo saved"];
    let check = format!(r#"! read promise || {{ [ -e 1.log ] && [ -e 2.log ] && echo | ({SAVED}); }}"#);
    assert_eq!(desk.report(&[], &check, &program)["findings"].as_array().unwrap().len(), 1);
    let report = desk.report(&["--keep-going", "--states", "1000"], &check, &program);
    let findings = report["findings"].as_array().unwrap();
    let causes: Vec<Value> = findings.iter().map(|it| json!([it["file"], it["kind"]])).collect();
    assert_eq!(causes, [json!(["data", "write"]), json!(["*.log", "creation"])]);
    assert_eq!(report["coverage"]["complete"], true);
    assert_says(&desk.run(&["--keep-going"], &check, &program).stdout, "*.log: an unsynced creation, in ");
}

#[test]
fn the_setup_is_not_tested_and_must_succeed() {
    let Some(desk) = Desk::new() else { return };
    desk.write("setup.sh", "printf old > data && ln -s data link && echo no promise");
    let report = desk.passes(&["--setup", "sh setup.sh"], "[ -s data ] && [ -L link ]", &["touch", "a"]);
    assert_eq!((&report["promises"], &report["states"]), (&0.into(), &2.into()));
    let report = desk.report(&["--setup", "echo broken; exit 3"], "true", &["touch", "a"]);
    assert_says(report["error"]["what"].as_str().unwrap(), "--setup exited with 3");
    assert_eq!(report["error"]["output"], "broken\n");
}

#[test]
fn a_saved_recording_gives_the_same_states_again_and_takes_an_edited_check() {
    let Some(desk) = Desk::new() else { return };
    let log = desk.path("seen");
    desk.write("data", "old\n");
    desk.write("check.sh", &format!("cat home data | cksum >> {}", log.display()));
    let program = ["sh", "-c", "for line in $(seq 50); do echo $line $$ >> data; done"];
    let states = |options: &[&str], program| {
        let report = desk.report(&[options, &["--states", "20"]].concat(), "sh check.sh", program);
        assert_eq!((&report["passed"], &report["states"]), (&true.into(), &20.into()), "{report:#}");
        let seen = fs::read_to_string(&log).unwrap();
        fs::remove_file(&log).unwrap();
        seen
    };
    let first = states(&["--save", "saved", "--setup", "pwd > home"], &program);
    desk.write("data", "the recording has its own");
    assert_eq!(states(&["--load", "saved"], &[]), first);
    assert_ne!(states(&["--load", "saved", "--seed", "1"], &[]), first);
    assert_eq!(desk.leftovers(), 0);

    desk.write("check.sh", "grep -qx old data && [ $(wc -l < data) != 7 ]");
    desk.fails(&["--load", "saved", "--copy", "data"], "sh check.sh", &[]);
    let again = desk.report(&["--save", "saved"], "true", &program);
    assert_says(again["error"]["what"].as_str().unwrap(), "exists already");
}

#[test]
fn a_damaged_recording_is_refused() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    desk.passes(&["--save", "saved"], "true", &["sh", "-c", "echo more >> data"]);
    for name in ["recording.json", "trace", "start/data", "end/data"] {
        let path = desk.path("saved").join(name);
        let intact = fs::read(&path).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;
        for damaged in [&flipped[..], &intact[..intact.len() / 2], b""] {
            fs::write(&path, damaged).unwrap();
            let report = desk.report(&["--load", "saved"], "true", &[]);
            assert_says(report["error"]["what"].as_str().unwrap(), "cannot load the recording in saved");
        }
        fs::write(&path, intact).unwrap();
    }
    desk.passes(&["--load", "saved"], "true", &[]);
}

#[test]
fn without_a_check_it_lists_what_is_unsynced_at_each_promise() {
    let Some(desk) = Desk::new() else { return };
    let program =
        ["sh", "-c", "echo x > a && echo one && sync a && echo two && sync . && echo three && rm a"];
    let created = json!({ "file": "a", "kind": "creation", "count": 1 });
    let written = json!({ "file": "a", "kind": "write", "count": 1 });
    let one = json!({ "promise": 1, "text": "one", "changes": [created, written] });
    let two = json!({ "promise": 2, "text": "two", "changes": [created] });
    assert_eq!(desk.report(&[], "", &program)["unsynced"], json!([one, two]));
    assert_eq!(desk.report(&["--model", "ext4"], "", &program)["unsynced"], json!([one]));
    assert_says(&desk.run(&[], "", &program).stdout, "at promise 2, two a: an unsynced creation");
    assert_says(&desk.run(&[], "", &["touch", "a"]).stdout, "at the program's end a: an unsynced creation");
    assert_eq!(desk.report(&[], "", &["sh", "-c", "touch a && sync . && echo saved"])["passed"], true);
}

#[test]
fn the_story_shows_an_old_lost_step_and_what_the_file_has_instead() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "");
    let program = ["sh", "-c", "printf new >> data && touch a b c d e f g h && sync . && echo saved"];
    let story = desk.fails(&[], SAVED, &program);
    assert_says(&story, "1 write data, bytes 0..3 (lost) ... 5 create d");
    assert_says(&story, "data is short: it has 0 of 3 bytes");
    assert_says(
        &desk.fails(&[], &format!("[ ! -s data ] || {SAVED}"), &program),
        "data has zeros from byte 0",
    );
}
