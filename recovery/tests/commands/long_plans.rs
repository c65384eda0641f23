//! Tests repair plans with many lost ranges. The printed plan stays short. The user can list the
//! accepted losses in a file.

use std::fs;
use std::path::PathBuf;

use crate::support::{Bench, picture, run};
use serde_json::Value;

/// A log of 300 records. In the first 200 records, every second record is damaged.
fn riddled() -> Bench {
    let bench = Bench::closed(300);
    for offset in (0..200).step_by(2) {
        bench.damage_record(offset);
    }
    bench
}

fn to_accept(bench: &Bench) -> Vec<String> {
    let plan: Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
    let ranges = plan["to_accept"].as_array().unwrap();
    ranges.iter().map(|range| format!("{}..{}", range["start"], range["end"])).collect()
}

/// Writes a file next to the log.
fn beside(bench: &Bench, name: &str, text: &str) -> PathBuf {
    let path = bench.directory.with_file_name(name);
    fs::write(&path, text).unwrap();
    path
}

#[test]
fn a_long_plan_is_shortened_by_default() {
    let bench = riddled();
    let short = bench.run("plan", &[]);
    assert!(short.stdout.lines().count() < 130, "{}", short.stdout);
    let longest = short.stdout.lines().map(|line| line.chars().count()).max().unwrap();
    assert!(longest <= 100, "{}", short.stdout);
    assert!(short.stdout.contains("... and 50 more (use --all or --json)"), "{}", short.stdout);
    assert!(!short.stdout.contains("record 198"), "{}", short.stdout);
    let all = bench.run("plan", &["--all"]).stdout;
    for offset in (0..200).step_by(2) {
        assert_eq!(all.matches(&format!("give up record {offset} ")).count(), 1, "{all}");
        assert_eq!(all.matches(&format!("record {offset}: the search found")).count(), 1, "{all}");
    }
    assert!(!all.contains("..."), "{all}");
    // The error message lists some of the lost ranges. The message also says how to accept the loss
    // of all ranges.
    let refused = bench.run("repair", &["--apply"]);
    assert_eq!(refused.code, 4);
    let words = refused.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("and 80 more") && words.contains("--accept-loss-from"), "{refused:?}");
    assert!(refused.stderr.len() < 1000 && refused.stdout.lines().count() < 130, "{refused:?}");
    // For a short plan, the suggested command lists every lost range.
    let little = Bench::closed(300);
    little.damage_record(42);
    let shown = little.run("plan", &[]).stdout;
    assert!(shown.contains("--apply --accept-loss 42..43\n") && !shown.contains("more"), "{shown}");
}

/// The text of a long plan contains commands for the user. These commands must work.
#[test]
fn commands_suggested_by_a_long_plan_work() {
    for options in [&[][..], &["--from-stores"]] {
        let bench = riddled();
        let before = picture(&bench.directory).into_iter().map(|(path, (bytes, _))| (path, bytes));
        let before: Vec<_> = before.filter(|(path, _)| path.is_file() && !path.ends_with("LOCK")).collect();
        let shown = bench.run("repair", options).stdout;
        let (_, suggested) = shown.split_once("To repair the log").unwrap();
        // If a line ends with a backslash, a shell joins this line with the next line.
        let suggested = suggested.replace("\\\n", "");
        let mut commands = suggested.lines().filter_map(|line| line.trim().strip_prefix("log-repair "));
        let plan = bench.directory.with_file_name("plan.json");
        let shown = plan.to_str().unwrap();
        let (first, into) = commands.next().unwrap().split_once(" > ").unwrap();
        assert_eq!(into, "plan.json");
        let ran = run(&first.split_whitespace().collect::<Vec<_>>());
        assert_eq!(ran.code, 4, "{ran:?}");
        fs::write(&plan, ran.stdout).unwrap();
        let second = commands.next().unwrap().replace("plan.json", shown);
        let ran = run(&second.split_whitespace().collect::<Vec<_>>());
        assert_eq!(ran.code, 1, "log-repair {second}: {ran:?}");
        assert_eq!(bench.run("check", &[]).code, 0);
        assert_eq!(bench.run("undo", &["--apply"]).code, 1);
        for (path, bytes) in before {
            assert!(fs::read(&path).ok() == bytes, "{}", path.display());
        }
    }
}

/// The file must list exactly the lost ranges of the plan. If a range is missing, unnecessary or
/// invalid, the command fails and changes nothing.
#[test]
fn a_loss_file_must_list_exactly_the_lost_ranges() {
    let bench = riddled();
    let ranges = to_accept(&bench);
    assert_eq!(ranges.len(), 100);
    let before = picture(&bench.directory);
    let try_with = |text: &str, more: &[&str]| {
        let file = beside(&bench, "named", text);
        let named = ["--apply", "--accept-loss-from", file.to_str().unwrap()];
        bench.run("repair", &[&named, more].concat())
    };
    let less = ranges[..99].join("\n");
    let (more, bad) = (format!("{}\n250..251\n", ranges.join("\n")), format!("{less}\n198\n"));
    for (text, code) in [(less.as_str(), 4), (more.as_str(), 4), (bad.as_str(), 16), ("{}", 16), ("", 4)] {
        let ran = try_with(text, &[]);
        assert_eq!(ran.code, code, "{ran:?}");
        assert!(!ran.stderr.is_empty() && ran.stderr.len() < 2000, "{ran:?}");
    }
    assert!(try_with(&bad, &[]).stderr.contains("line 100"));
    let nowhere = bench.run("plan", &["--accept-loss-from", "/nonexistent-stonelog/named"]);
    assert_eq!(nowhere.code, 8, "{nowhere:?}");
    let after = picture(&bench.directory);
    let kept = before.iter().filter(|(path, _)| path.is_file() && !path.ends_with("LOCK"));
    for (path, (bytes, _)) in kept {
        assert!(after.get(path).map(|(bytes, _)| bytes) == Some(bytes), "{}", path.display());
    }
    // The file may contain comments. The command line may list more ranges.
    let ran = try_with(&format!("# read by Ada\n\n{less}\n"), &["--accept-loss", &ranges[99]]);
    assert_eq!(ran.code, 1, "{ran:?}");
}

/// Sometimes the log's files do not show where the log ended. In this case, the last range in the
/// `--accept-loss-from` file sets the end of the log.
#[test]
fn a_loss_file_can_specify_the_end_of_the_log() {
    let bench = Bench::killed(300);
    let last = bench.find(299).0;
    fs::remove_file(last).unwrap();
    let plan: Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
    let from = plan["lost_from"].as_u64().unwrap();
    let named = beside(&bench, "named", &format!("{from}..300\n"));
    let named = named.to_str().unwrap();
    let plan = bench.run("plan", &["--accept-loss-from", named, "--json"]).stdout;
    let plan: Value = serde_json::from_str(&plan).unwrap();
    assert_eq!(plan["offsets"]["end"], 300, "{plan:#}");
    let ran = bench.run("repair", &["--apply", "--accept-loss-from", named]);
    assert_eq!(ran.code, 1, "{ran:?}");
}

/// Saves the plan, and returns its file and the offset from which it asks for the log's end.
fn plan_with_unknown_end(bench: &Bench) -> (String, u64) {
    let json = bench.run("plan", &["--json"]).stdout;
    let from = serde_json::from_str::<Value>(&json).unwrap()["lost_from"].as_u64().expect(&json);
    (beside(bench, "plan.json", &json).to_str().unwrap().to_string(), from)
}

#[test]
fn a_known_loss_is_not_taken_for_the_end_of_the_log() {
    let bench = Bench::killed(300);
    bench.damage_record(17);
    fs::remove_file(bench.find(299).0).unwrap();
    let (plan, from) = plan_with_unknown_end(&bench);
    for verb in [&["plan"][..], &["repair", "--apply"]] {
        let ran = bench.run(verb[0], &[&verb[1..], &["--accept-loss-from", &plan]].concat());
        assert!(ran.code == 4 && ran.stdout.contains(&format!("--accept-loss {from}..B")), "{ran:?}");
        let said = ran.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(said.contains("The end of the log is unknown"), verb[0] == "repair", "{ran:?}");
    }
    let ran = bench
        .run("repair", &["--apply", "--accept-loss-from", &plan, "--accept-loss", &format!("{from}..300")]);
    assert_eq!((ran.code, bench.open().offsets()), (1, 0..300), "{ran:?}");
}
