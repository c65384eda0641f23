//! Tests `plan`, `repair` and `undo` on the real disk, as an operator uses them. Each practice log
//! is repaired, and then the repair is undone. The tests in tests/repair check the repairs
//! themselves, on a simulated disk.
#![cfg(unix)]

use std::fs::{self, FileTimes};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::practice::{
    Practice, contents, difference, everything, for_each_kind, kinds, payload, settled,
};
use serde_json::Value;
use stonelog::{DamagePolicy, Error, Options};

/// The kind of practice log, the offsets after the repair, and the lost ranges.
type Cost = (&'static str, Range<u64>, &'static [(u64, u64)]);

/// The expected losses for each kind of practice log, if the operator accepts all guesses.
const COSTS: &[Cost] = &[
    ("clean", 0..72, &[]),
    ("truncated", 35..72, &[]),
    ("killed", 0..72, &[]),
    ("torn-tail", 0..71, &[]),
    ("power-cut", 0..66, &[]),
    ("flipped-byte", 0..72, &[]),
    ("damaged-tail", 0..72, &[]),
    ("declared", 0..82, &[]),
    ("zeroed-block", 0..72, &[(37, 43)]),
    ("overwritten", 0..72, &[(32, 37)]),
    ("short-store", 0..72, &[(17, 28)]),
    ("missing-store", 0..72, &[(28, 56)]),
    ("missing-active-store", 0..72, &[(56, 72)]),
    ("swapped-stores", 0..72, &[]),
    ("head-gone", 0..72, &[]),
    ("base-gone", 0..72, &[]),
    ("index-wrong", 0..72, &[]),
    ("index-missing", 0..72, &[]),
    ("manifest-missing", 0..72, &[]),
    ("manifest-damaged", 0..72, &[]),
    ("manifest-outdated", 0..144, &[]),
    ("stray-file", 0..72, &[]),
    ("moved-store", 0..72, &[]),
    ("moved-away", 0..72, &[]),
    ("exchanged-blocks", 0..72, &[]),
    ("flipped-bits", 0..72, &[]),
    ("foreign-store", 0..72, &[(28, 56)]),
    ("foreign-manifest", 0..72, &[]),
    ("older-store", 0..72, &[(36, 56)]),
    ("two-accidents", 0..72, &[]),
    ("split-store", 0..72, &[]),
    ("text-copy", 0..72, &[]),
    ("many", 0..140, &[(37, 43), (56, 84), (88, 93)]),
    ("large", 0..12_000, &[]),
];

fn costs(kind: &str) -> (Range<u64>, Vec<u64>) {
    let (_, offsets, lost) = COSTS.iter().find(|(name, ..)| *name == kind).expect("a kind without its cost");
    (offsets.clone(), lost.iter().flat_map(|(start, end)| *start..*end).collect())
}

#[test]
fn the_cost_table_lists_every_damage_kind() {
    assert_eq!(kinds(), COSTS.iter().map(|(kind, ..)| kind.to_string()).collect::<Vec<_>>());
}

fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

/// Returns all offsets in the ranges of a repair plan.
fn offsets(ranges: &Value) -> Vec<u64> {
    let ranges = ranges.as_array().unwrap().iter();
    ranges.flat_map(|range| range["start"].as_u64().unwrap()..range["end"].as_u64().unwrap()).collect()
}

/// Checks that the plan lists the damage and the losses, as text and as JSON. Returns the plan.
fn plan_of(practice: &Practice) -> Value {
    let kind = &practice.kind;
    let (_, lost) = costs(kind);
    let (checked, check) = practice.json("check", &[]);
    let errors = practice.codes.iter().any(|code| code.starts_with("E-"));
    assert_eq!(checked, if errors { 4 } else { 0 }, "{kind}: {check:#}");
    let consent = practice.consent(&[]);
    let (planned, plan) = practice.json("plan", &words(&consent));
    assert_eq!(planned, checked, "{kind}: what check calls damage, plan mends: {plan:#}");
    let text = practice.run("plan", &words(&consent));
    assert_eq!((text.code, text.stderr.as_str()), (planned, ""), "{kind}");
    match plan["lost_from"].as_u64() {
        None => assert_eq!(offsets(&plan["to_accept"]), lost, "{kind}: {plan:#}"),
        Some(from) => {
            assert_eq!(lost.first(), Some(&from), "{kind}: {plan:#}");
            assert!(text.stdout.contains(&format!("--accept-loss {from}..B")), "{kind}: {text:?}");
        }
    }
    for range in plan["lost"].as_array().unwrap() {
        let (start, end) = (range["start"].as_u64().unwrap(), range["end"].as_u64().unwrap());
        assert!(text.stdout.contains(&format!("--accept-loss {start}..{end}")), "{kind}: {text:?}");
        let named =
            if end == start + 1 { format!("record {start}") } else { format!("records {start}..{end}") };
        assert!(text.stdout.contains(&named), "{kind}: {text:?}");
    }
    plan
}

/// Checks that each record of a repaired log is either intact or reported as lost.
fn check_repaired(practice: &Practice) {
    let kind = &practice.kind;
    let (range, wanted) = costs(kind);
    let check = practice.run("check", &[]);
    assert_eq!(check.code, 0, "{kind}: {check:?}");
    let (records, lost) = practice.served(DamagePolicy::Refuse).unwrap();
    assert_eq!(lost, wanted, "{kind}");
    for (offset, bytes) in &records {
        assert!(bytes == payload(*offset), "{kind}: record {offset} is not what was written");
    }
    let there = range.filter(|offset| !wanted.contains(offset));
    assert!(records.keys().copied().eq(there), "{kind}: {:?}", records.keys());
}

/// Checks that a repaired log can be opened and accepts appends. After the log was opened for
/// writing, the repair cannot be undone.
fn check_that_it_goes_on(practice: Practice) {
    let kind = &practice.kind;
    let log = Options::new().open(&practice.directory).unwrap();
    let (range, lost) = costs(kind);
    assert_eq!(log.offsets(), range, "{kind}");
    assert_eq!(log.append(b"and on").unwrap(), range.end, "{kind}");
    for offset in lost {
        assert!(
            matches!(log.read(offset), Err(Error::Lost { offset: o }) if o == offset),
            "{kind}: {offset}"
        );
    }
    log.close().unwrap();
    let now = everything(&practice.directory);
    for arguments in [&[][..], &["--apply"]] {
        let undo = practice.run("undo", arguments);
        assert_eq!(undo.code, 8, "{kind}: {undo:?}");
        assert!(undo.stderr.contains("opened for writing after"), "{kind}: {undo:?}");
    }
    let after = everything(&practice.directory);
    let bytes = |path: &PathBuf| after.get(path).map(|known| &known.bytes);
    let lock = practice.directory.join("LOCK");
    assert!(now.iter().all(|(path, known)| *path == lock || bytes(path) == Some(&known.bytes)), "{kind}");
}

#[test]
fn every_kind_of_damage_can_be_repaired_and_the_repair_undone() {
    for_each_kind("cargo test -p log-repair repair::every_kind", |kind| {
        let practice = Practice::new(kind);
        let plan = plan_of(&practice);
        let before = contents(&practice.directory);
        let known = everything(&practice.directory);
        let readable = practice.served(DamagePolicy::Serve).map(|(records, _)| records).unwrap_or_default();
        let arguments = practice.repair_arguments();
        let accepted = arguments.len() > 1;
        if plan["actions"].as_array().unwrap().is_empty() {
            let ran = crate::support::run(&[&["repair", practice.shown()], &words(&arguments)[..]].concat());
            assert_eq!((ran.code, ran.first_line()), (0, "No repair is needed"), "{kind}: {ran:?}");
            assert_eq!(contents(&practice.directory), before, "{kind}");
            assert!(!practice.directory.join("repair").exists(), "{kind}");
            return check_repaired(&practice);
        }
        if accepted {
            let unnamed = practice.run("repair", &["--apply"]);
            assert_eq!(unnamed.code, 4, "{kind}: {unnamed:?}");
            assert!(unnamed.stderr.contains("--accept-loss"), "{kind}: {unnamed:?}");
            assert_eq!(contents(&practice.directory), before, "{kind}: repaired without a word");
        }
        let ran = crate::support::run(&[&["repair", practice.shown()], &words(&arguments)[..]].concat());
        assert_eq!(ran.code, 1, "{kind}: {ran:?}");
        check_repaired(&practice);
        let (records, _) = practice.served(DamagePolicy::Refuse).unwrap();
        for (offset, bytes) in &readable {
            assert_eq!(records.get(offset), Some(bytes), "{kind}: record {offset} could be read before");
        }
        let again = practice.run("repair", &["--apply"]);
        assert_eq!((again.code, again.first_line()), (0, "No repair is needed"), "{kind}: {again:?}");
        check_that_it_goes_on(practice.copy());

        let dry = practice.run("undo", &[]);
        assert_eq!(dry.code, 0, "{kind}: {dry:?}");
        let undo = crate::support::run(&["undo", practice.shown(), "--apply"]);
        assert_eq!(undo.code, 1, "{kind}: {undo:?}");
        assert!(contents(&practice.directory) == before, "{kind}: the undo gives back something else");
        assert!(!practice.directory.join("repair").exists(), "{kind}");
        // The inodes have not changed, so the repair moved the files and did not copy them.
        let now = everything(&practice.directory);
        for (path, before) in known.iter().filter(|(path, _)| path.is_file() && !path.ends_with("LOCK")) {
            assert_eq!(now[path].inode, before.inode, "{kind}: {}", path.display());
            assert_eq!(now[path].modified, before.modified, "{kind}: {}", path.display());
        }
        assert_eq!(practice.run("undo", &["--apply"]).code, 8, "{kind}: there is none any more");
        plan_of(&practice);
    });
}

/// Creates a practice log, and writes its repair plan to a file. Returns the log, and the arguments
/// that apply the plan.
fn planned(kind: &str) -> (Practice, Vec<String>) {
    let practice = Practice::new(kind);
    let accepted = practice.acceptance(&[]);
    let (_, plan) = practice.json("plan", &words(&accepted));
    let file = practice.beside("plan.json");
    fs::write(&file, plan.to_string()).unwrap();
    let arguments = [vec!["--apply".to_string(), file.to_str().unwrap().to_string()], accepted].concat();
    (practice, arguments)
}

/// Changes the bytes of a file, and then restores the file's timestamps. So only the bytes differ.
fn rewrite(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let metadata = fs::metadata(path).unwrap();
    let times = FileTimes::new()
        .set_modified(metadata.modified().unwrap())
        .set_accessed(metadata.accessed().unwrap());
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
    fs::File::options().write(true).open(path).unwrap().set_times(times).unwrap();
    assert_eq!(fs::metadata(path).unwrap().modified().unwrap(), metadata.modified().unwrap());
}

#[test]
fn a_plan_is_valid_while_the_log_content_is_unchanged() {
    if testkit::skips_slow_test() {
        return;
    }
    for kind in ["many", "missing-active-store", "killed", "manifest-missing"] {
        let (practice, arguments) = planned(kind);
        let mut files: Vec<PathBuf> = contents(&practice.directory).into_keys().collect();
        // A plan does not depend on reserved space, or on files that do not belong to the log.
        files.retain(|path| {
            path.is_file() && !path.ends_with("shopping-list.txt") && !path.ends_with("MANIFEST.next")
        });
        for path in &files {
            let length = fs::metadata(path).unwrap().len() as usize;
            for at in [0, length / 2, length - 1] {
                let changed = Practice::copy(&practice);
                rewrite(&changed.directory.join(path.file_name().unwrap()), |bytes| bytes[at] ^= 1);
                refused_as_stale(&changed, &arguments, &format!("{} at {at}", path.display()));
            }
            let changed = practice.copy();
            rewrite(&changed.directory.join(path.file_name().unwrap()), |bytes| bytes.push(0));
            refused_as_stale(&changed, &arguments, &format!("{} longer", path.display()));
            let changed = practice.copy();
            fs::remove_file(changed.directory.join(path.file_name().unwrap())).unwrap();
            refused_as_stale(&changed, &arguments, &format!("{} removed", path.display()));
        }
        let more = practice.copy();
        fs::write(more.directory.join("00000000000000ff.store"), b"").unwrap();
        refused_as_stale(&more, &arguments, "one more store");
        // A plan can be applied to every exact copy of the log. The copy may be in another
        // directory, and its files may have other dates.
        let moved = practice.copy();
        let ran = moved.run("repair", &words(&arguments));
        assert_eq!(ran.code, 1, "{kind}: {ran:?}");
        check_repaired(&moved);
        // The repair has changed the log, so the same plan cannot be applied again.
        let again = moved.run("repair", &words(&arguments));
        assert_eq!(again.code, 4, "{kind}: {again:?}");
    }
}

fn refused_as_stale(practice: &Practice, arguments: &[String], what: &str) {
    let before = contents(&practice.directory);
    let ran = practice.run("repair", &words(arguments));
    let kind = &practice.kind;
    assert!([4, 8].contains(&ran.code), "{kind}, {what}: {ran:?}");
    assert!(ran.stderr.contains("outdated") || ran.code == 8, "{kind}, {what}: {ran:?}");
    assert!(contents(&practice.directory) == before, "{kind}, {what}: changed by a stale plan");
}

/// To apply a plan, the user must give the same options as when the plan was made. This rule covers
/// `--from-stores` and the accepted losses.
#[test]
fn applying_a_plan_requires_the_same_options_and_losses() {
    let (practice, arguments) = planned("zeroed-block");
    let before = contents(&practice.directory);
    let arguments = words(&arguments);
    let refusals: [(&str, Vec<&str>, i32); 6] = [
        ("repair", [&arguments[..], &["--from-stores"]].concat(), 4),
        ("repair", arguments[..2].to_vec(), 4),
        ("repair", [&arguments[..2], &["--accept-loss", "37..44"]].concat(), 4),
        ("repair", [&arguments[..2], &["--accept-loss", "36..43"]].concat(), 4),
        ("repair", vec!["--apply", "/there/is/none.json"], 8),
        ("repair", vec!["--apply", practice.shown()], 8),
    ];
    for (verb, arguments, code) in refusals {
        let ran = practice.run(verb, &arguments);
        assert_eq!(ran.code, code, "{verb} {arguments:?}: {ran:?}");
        assert!(contents(&practice.directory) == before, "{verb} {arguments:?}");
    }
    for text in ["", "{}", "[]", "null", "{\"schema_version\": 1}", "\u{0}"] {
        fs::write(practice.beside("odd.json"), text).unwrap();
        let ran = practice.run("repair", &["--apply", practice.beside("odd.json").to_str().unwrap()]);
        assert_eq!(ran.code, 8, "{text:?}: {ran:?}");
        assert!(contents(&practice.directory) == before, "{text:?}");
    }
}

#[test]
fn usage_errors_exit_with_code_16() {
    let practice = Practice::new("flipped-byte");
    let before = contents(&practice.directory);
    for verb in ["plan", "repair", "undo"] {
        assert_eq!(crate::support::run(&[verb]).code, 16, "{verb}");
        assert_eq!(practice.run(verb, &["--no-such-thing"]).code, 16, "{verb}");
        assert_eq!(practice.run(verb, &["another"]).code, 16, "{verb}");
    }
    for range in ["17", "18..17", "a..b", "-1..4", "17..", ""] {
        for verb in ["plan", "repair"] {
            let ran = practice.run(verb, &["--accept-loss", range]);
            assert_eq!(ran.code, 16, "{verb} {range:?}: {ran:?}");
        }
    }
    assert_eq!(practice.run("plan", &["--apply"]).code, 16);
    assert!(contents(&practice.directory) == before);
    for verb in ["plan", "repair", "undo"] {
        let help = crate::support::run(&[verb, "--help"]);
        assert_eq!(help.code, 0, "{verb}");
        assert!(help.stdout.contains("exit code"), "{verb} says how it ends: {}", help.stdout);
    }
}

#[test]
fn a_missing_log_exits_with_code_8_and_suggests_the_next_step() {
    let home = tempfile::tempdir().unwrap();
    let missing = home.path().join("nowhere");
    let empty = home.path().join("empty");
    fs::create_dir(&empty).unwrap();
    let file = home.path().join("file");
    fs::write(&file, b"no directory").unwrap();
    for place in [&missing, &empty, &file] {
        let before = everything(home.path());
        let shown = place.to_str().unwrap();
        for arguments in [
            &["plan", shown][..],
            &["repair", shown],
            &["repair", shown, "--from-stores"],
            &["undo", shown],
            &["repair", shown, "--apply"],
            &["repair", shown, "--from-stores", "--apply"],
            &["undo", shown, "--apply"],
        ] {
            let ran = crate::support::run(arguments);
            assert_eq!(ran.code, 8, "{arguments:?}: {ran:?}");
            assert!(ran.stdout.is_empty() && !ran.stderr.is_empty(), "{arguments:?}: {ran:?}");
            let now = everything(home.path());
            let lock = empty.join("LOCK");
            let new: Vec<&PathBuf> =
                now.keys().filter(|path| !before.contains_key(*path) && **path != lock).collect();
            assert!(new.is_empty(), "{arguments:?} made {new:?}");
        }
    }
    assert!(!empty.join("LOCK").exists(), "a directory that holds no log is left as it was");
}

/// While a program has the log open, `repair` refuses to work and changes nothing.
#[test]
fn a_log_that_is_open_is_not_repaired() {
    let practice = Practice::new("declared");
    let plain = practice.repair_arguments();
    let options = Options::new().on_damage(DamagePolicy::Serve);
    let log = options.open(&practice.directory).unwrap();
    let before = settled(&practice.directory);
    for options in [&[][..], &["--from-stores"]] {
        let ran = crate::support::run(&[&["repair", practice.shown()], options, &words(&plain)[..]].concat());
        assert_eq!(ran.code, 8, "{ran:?}");
        assert!(ran.stderr.contains(&std::process::id().to_string()), "{ran:?}");
    }
    assert_eq!(difference(&before, &everything(&practice.directory)), Vec::<String>::new());
    drop(log);
}

/// A repair can build a new MANIFEST from the stores. The user can also undo this repair.
#[test]
fn a_manifest_rebuild_can_be_undone() {
    for kind in ["clean", "killed", "flipped-byte", "manifest-damaged"] {
        let practice = Practice::new(kind);
        let before = contents(&practice.directory);
        let accepted = practice.acceptance(&["--from-stores"]);
        let arguments = [vec!["--from-stores".to_string(), "--apply".to_string()], accepted].concat();
        let ran = practice.run("repair", &words(&arguments));
        assert_eq!(ran.code, 1, "{kind}: {ran:?}");
        check_repaired(&practice);
        let undo = practice.run("undo", &["--apply"]);
        assert_eq!(undo.code, 1, "{kind}: {undo:?}");
        assert!(contents(&practice.directory) == before, "{kind}");
    }
}

/// If a repair was interrupted, every command reports that. The next repair finishes the work.
#[test]
fn every_command_reports_an_interrupted_repair() {
    let practice = Practice::new("flipped-byte");
    let before = contents(&practice.directory);
    let arguments = practice.repair_arguments();
    assert_eq!(practice.run("repair", &words(&arguments)).code, 1);
    let place = practice.directory.join("repair/1");
    fs::rename(place.join("undo"), place.join("journal")).unwrap();
    let back = practice.copy();
    let undone = back.run("undo", &["--apply"]);
    assert!(undone.code == 1 && undone.stdout.contains("which was interrupted"), "{undone:?}");
    assert!(contents(&back.directory).values().eq(before.values()), "taken back half done");
    for (verb, more) in [("plan", &[][..]), ("repair", &[]), ("check", &[])] {
        let ran = practice.run(verb, more);
        assert_eq!(ran.code, 4, "{verb} {more:?}: {ran:?}");
        assert!(
            ran.stderr.contains(&format!("log-repair repair {} --apply", practice.shown())),
            "{verb}: {ran:?}"
        );
    }
    let ran = practice.run("repair", &["--apply"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.stdout.contains("The interrupted repair was finished."), "{ran:?}");
    check_repaired(&practice);
    // If an undo was interrupted, every command must report this too.
    fs::rename(place.join("undo"), place.join("undoing")).unwrap();
    for (verb, more) in [("plan", &[][..]), ("repair", &[]), ("repair", &["--apply"])] {
        let ran = practice.run(verb, more);
        assert_eq!(ran.code, 4, "{verb} {more:?}: {ran:?}");
        assert!(
            ran.stderr.contains(&format!("log-repair undo {} --apply", practice.shown())),
            "{verb}: {ran:?}"
        );
    }
    assert_eq!(practice.run("undo", &[]).code, 0);
    assert_eq!(practice.run("undo", &["--apply"]).code, 1);
    assert!(contents(&practice.directory) == before);
}

/// A tool such as `logrotate` has compressed a store. The commands that `plan` prints must be
/// enough to unpack this store.
#[test]
fn a_compressed_store_is_unpacked_before_any_loss_is_offered() {
    let shell = |line: &str| assert!(Command::new("sh").args(["-c", line]).status().unwrap().success());
    let bench = crate::support::Bench::closed(200);
    let (store, directory) = (bench.find(0).0, bench.path(""));
    shell(&format!("gzip {store:?} && cd {directory:?} && tar -cf old.tar *.gz && rm *.gz"));
    for format in ["tar", "gzip"] {
        let plan = bench.run("plan", &[]).stdout;
        assert!(plan.contains(format) && !plan.contains("--accept-loss"), "{plan}");
        let json: Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
        shell(json["not_searched"][0]["command"].as_str().unwrap());
    }
    assert_eq!(bench.run("repair", &["--apply"]).code, 1);
    assert_eq!(bench.open().records(..).map(Result::unwrap).count(), 200);
}

#[test]
fn shifted_records_at_the_end_of_a_crashed_log_are_not_a_torn_write() {
    let bench = crate::support::Bench::killed(10);
    let (store, position) = bench.find(4);
    let mut bytes = fs::read(&store).unwrap();
    bytes.insert(position as usize + 20, 0xee);
    fs::write(store, bytes).unwrap();
    assert_eq!(bench.check().code, 4);
    fs::remove_file(bench.path("WATERMARK")).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!((code, crate::support::codes(&check)[0].as_str()), (4, "E-TAIL-MOVED"));
    assert_eq!(bench.run("repair", &["--apply"]).code, 4);
    assert_eq!(bench.run("repair", &["--apply", "--accept-guess", "4"]).code, 1);
    assert_eq!(bench.open().records(..).map(Result::unwrap).count(), 10);
}

/// A file transfer was interrupted, and left a partial copy. The second attempt appended the whole
/// file to this copy.
#[test]
fn check_reports_damage_if_the_log_cannot_be_opened() {
    let bench = crate::support::Bench::killed(10);
    let (store, position) = bench.find(4);
    let bytes = fs::read(&store).unwrap();
    fs::write(store, [&bytes[..position as usize / 8 * 8 + 16], &bytes].concat()).unwrap();
    assert_eq!(bench.check().code, 4);
    assert_eq!(bench.run("repair", &["--apply"]).code, 1);
    assert_eq!(bench.open().records(..).map(Result::unwrap).count(), 10);
}

#[test]
fn a_store_with_the_name_of_the_lock_file_is_not_overwritten() {
    let bench = crate::support::Bench::closed(200);
    fs::rename(bench.find(0).0, bench.path("LOCK")).unwrap();
    let refused = bench.run("repair", &["--apply"]);
    assert!(refused.stderr.contains("LOCK.found"), "{refused:?}");
    fs::rename(bench.path("LOCK"), bench.path("LOCK.found")).unwrap();
    assert_eq!(bench.run("repair", &["--apply"]).code, 1);
    assert_eq!(bench.open().records(..).map(Result::unwrap).count(), 200);
}

/// The first archive begins with a line of text. A login script can add such a line to the output
/// of `ssh host tar cz`. The second archive is split into several files.
#[test]
fn the_printed_commands_unpack_split_archives_and_archives_after_text() {
    let shell = |line: &str| assert!(Command::new("sh").args(["-c", line]).status().unwrap().success());
    for pack in ["(echo hello; tar cz *.store) > backup", "tar cz *.store | split -b 500 - backup."] {
        let bench = crate::support::Bench::closed(200);
        shell(&format!("cd {:?} && {pack} && rm *.store", bench.path("")));
        for _ in 0..2 {
            let json: Value = serde_json::from_str(&bench.run("plan", &["--json"]).stdout).unwrap();
            let files = json["not_searched"].as_array().unwrap().iter();
            let mut files = files.filter(|file| !file["what"].as_str().unwrap().contains("zlib"));
            shell(files.next().unwrap()["command"].as_str().unwrap());
        }
        assert_eq!(bench.run("repair", &["--apply"]).code, 1);
        assert_eq!(bench.open().records(..).map(Result::unwrap).count(), 200);
    }
}

/// The test restores an old MANIFEST. A writer would trust this MANIFEST, and overwrite the newer
/// records.
#[test]
fn records_after_the_end_of_a_closed_log_and_after_a_gap_are_reported() {
    let bench = crate::support::Bench::closed(5);
    let old = fs::read(bench.path("MANIFEST")).unwrap();
    let log = bench.open();
    for _ in 0..5 {
        log.append(b"later").unwrap();
    }
    log.close().unwrap();
    let store = bench.find(4).0;
    let mut bytes = fs::read(&store).unwrap();
    let first = bytes.windows(5).position(|bytes| bytes == b"later").unwrap();
    bytes[first..first + 5].fill(0);
    fs::write(store, bytes).unwrap();
    fs::write(bench.path("MANIFEST"), old).unwrap();
    assert_eq!(bench.check().code, 4);
}

/// Somebody moved the log aside and restored a backup. The program then appended other records.
#[test]
fn a_copy_with_different_records_is_reported() {
    let bench = crate::support::Bench::closed(5);
    let shell = |line| {
        assert!(Command::new("sh").args(["-c", line]).current_dir(bench.path("")).status().unwrap().success())
    };
    shell("mkdir old && cp 0* MANIFEST old");
    for (log, record) in [(bench.open(), "one"), (stonelog::Log::open(bench.path("old")).unwrap(), "other")] {
        log.append(record).unwrap();
        log.close().unwrap();
    }
    for verb in ["check", "plan"] {
        let ran = bench.run(verb, &[]);
        assert!(ran.stdout.contains("/old --carve") && !ran.stdout.contains("nothing."), "{ran:?}");
    }
}

#[test]
fn a_closed_pipe_neither_cancels_a_repair_nor_hides_damage() {
    let bench = crate::support::Bench::closed(200);
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    for (arguments, code) in [(&["check"][..], 4), (&["repair", "--apply", "--"], 1), (&["check"], 0)] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
        let status = command.args(arguments).arg(bench.path("")).stdout(writer).status().unwrap();
        assert_eq!(status.code(), Some(code), "{arguments:?}");
    }
}

#[test]
fn without_a_manifest_the_plan_asks_about_the_records_before_the_oldest_store() {
    let bench = crate::support::Bench::closed(300);
    let oldest = bench.stores().remove(0);
    let start = (0..300).find(|offset| bench.find(*offset).0 != oldest).unwrap();
    for entry in fs::read_dir(&bench.directory).unwrap() {
        let path = entry.unwrap().path();
        if path == oldest || path.ends_with("MANIFEST") || path.extension().is_some_and(|it| it == "index") {
            fs::remove_file(path).unwrap();
        }
    }
    let accept = format!("0..{start}");
    assert!(!bench.check().stdout.contains("No record will be lost"));
    let refused = bench.run("repair", &["--apply"]);
    assert!(refused.code == 4 && refused.stdout.contains(&format!("--accept-loss {accept}")), "{refused:?}");
    assert!(!bench.path("MANIFEST").exists());
    let ran = bench.run("repair", &["--apply", "--accept-loss", &accept]);
    assert_eq!((ran.code, bench.open().offsets()), (1, start..300), "{ran:?}");
}

#[test]
fn a_loss_just_before_an_unknown_end_is_named_apart_from_that_end() {
    let log = Practice::new("killed");
    for id in [2, 3] {
        fs::remove_file(log.directory.join(format!("{id:016x}.store"))).unwrap();
    }
    let (_, plan) = log.json("plan", &[]);
    assert_eq!(plan["to_accept"], serde_json::json!([{"start": 28, "end": 56}]));
    assert_eq!(plan["lost_from"], 56);
    let text = log.run("plan", &[]).stdout;
    assert!(text.contains("--accept-loss 28..56 --accept-loss 56..B"), "{text}");
    let ran = log.run("repair", &["--apply", "--accept-loss", "28..56", "--accept-loss", "56..80"]);
    assert_eq!(ran.code, 1, "{ran:?}");
    assert_eq!(log.served(DamagePolicy::Refuse).unwrap().1, Vec::from_iter(28..80));
}
