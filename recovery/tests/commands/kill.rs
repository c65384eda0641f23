//! Kills `repair --apply` and `undo --apply` before every system call that changes something.
//!
//! After the kill, there are three possible results. The log is unchanged, the log is repaired, or
//! the same command can finish the work. An undo restores every byte. The page cache survives a
//! kill, so these tests do not cover power cuts. tests/repair/crash.rs covers power cuts.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::support::practice::{Practice, contents, payload};
use crate::support::trace::{Blow, End, Followed, Unable, follow, tell};
use nix::sys::signal::Signal;
use stonelog::DamagePolicy;
use stonelog::disk::OsDisk;
use stonelog::internals::repair::{Pending, pending};

/// The repairs of these practice logs contain every kind of repair step.
const KINDS: &[&str] = &["head-gone", "zeroed-block", "killed", "power-cut", "manifest-missing"];

type Contents = BTreeMap<PathBuf, Option<Vec<u8>>>;

/// A log and its expected state after the repair.
struct Case {
    practice: Practice,
    /// The arguments of the repair command.
    arguments: Vec<String>,
    before: Contents,
    records: BTreeMap<u64, Vec<u8>>,
    lost: Vec<u64>,
}

impl Case {
    fn of(kind: &str) -> Case {
        let practice = Practice::new(kind);
        let arguments = practice.repair_arguments();
        let before = contents(&practice.directory);
        let done = practice.copy();
        let ran = done.run("repair", &words(&arguments));
        assert_eq!(ran.code, 1, "{kind}: {ran:?}");
        let (records, lost) = done.served(DamagePolicy::Refuse).unwrap();
        assert!(records.len() > 50 && records.iter().all(|(offset, bytes)| bytes == payload(*offset)));
        Case { practice, arguments, before, records, lost }
    }

    /// Whether the copy has the same files as before the repair. The paths are relative to the
    /// log's directory.
    fn is_as_before(&self, copy: &Practice) -> bool {
        let named = |directory: &Path, contents: Contents| -> Contents {
            let name = |path: PathBuf| path.strip_prefix(directory).unwrap().to_path_buf();
            contents.into_iter().map(|(path, bytes)| (name(path), bytes)).collect()
        };
        named(&copy.directory, contents(&copy.directory))
            == named(&self.practice.directory, self.before.clone())
    }

    fn check_repaired(&self, copy: &Practice, told: &str) {
        let check = copy.run("check", &[]);
        assert_eq!(check.code, 0, "{told}: {check:?}");
        let (records, lost) = copy.served(DamagePolicy::Refuse).unwrap();
        assert!(records == self.records && lost == self.lost, "{told}: other records");
    }

    fn undo(&self, copy: &Practice, told: &str) {
        let undo = copy.run("undo", &["--apply"]);
        assert_eq!(undo.code, 1, "{told}: {undo:?}");
        assert!(self.is_as_before(copy), "{told}: the undo gives back something else");
        assert!(!copy.directory.join("repair").exists(), "{told}: something of it is left");
    }

    /// A repair was killed. Finishes this repair, or starts it again. Then undoes the repair.
    fn mend_and_undo(&self, copy: &Practice, told: &str) -> &'static str {
        let outcome = match pending(&OsDisk, &copy.directory).unwrap() {
            Some(Pending::Undo { .. }) => panic!("{told}: nothing was being taken back"),
            Some(Pending::Repair { .. }) => {
                let plan = copy.run("plan", &[]);
                assert_eq!(plan.code, 4, "{told}: {plan:?}");
                assert!(copy.served(DamagePolicy::Serve).is_err(), "{told}: a half repaired log opens");
                // To continue the repair, the user does not have to accept the losses again.
                let ran = copy.run("repair", &["--apply"]);
                assert_eq!(ran.code, 1, "{told}: {ran:?}");
                "went on"
            }
            None if self.is_as_before(copy) => {
                let ran = copy.run("repair", &words(&self.arguments));
                assert_eq!(ran.code, 1, "{told}: {ran:?}");
                "anew"
            }
            None => "done",
        };
        self.check_repaired(copy, told);
        self.undo(copy, told);
        outcome
    }
}

fn words(arguments: &[String]) -> Vec<&str> {
    arguments.iter().map(String::as_str).collect()
}

fn start(copy: &Practice, verb: &str, arguments: &[String], blow: Blow) -> Result<Followed, Unable> {
    let head = [verb.to_string(), copy.shown().to_string()];
    follow(Path::new(env!("CARGO_BIN_EXE_log-repair")), &[&head[..], arguments].concat(), blow)
}

/// Runs the command many times, and kills each run one step later. Returns how many kills led to
/// each state.
fn kill_everywhere(
    verb: &str,
    arguments: &[String],
    make: impl Fn() -> Practice,
    look: impl Fn(&Practice, &str) -> &'static str,
) -> Result<BTreeMap<&'static str, u32>, Unable> {
    let mut counts = BTreeMap::new();
    for step in 1.. {
        let copy = make();
        let followed = start(&copy, verb, arguments, Blow::KillAt(step))?;
        let End::Killed(call) = &followed.end else {
            assert_eq!(followed.end, End::Exited(1), "{verb} {}", copy.kind);
            assert!(step > 25, "{verb} of {} takes {step} steps only: {:?}", copy.kind, followed.changes);
            break;
        };
        let told = format!("{}: {verb} killed before step {step}, {call}", copy.kind);
        *counts.entry(look(&copy, &told)).or_default() += 1;
    }
    Ok(counts)
}

/// Returns the sum of the counts of all logs. If no process could be traced, prints the reason.
fn total(
    name: &str,
    counts: Result<Vec<BTreeMap<&'static str, u32>>, Unable>,
) -> Option<BTreeMap<&'static str, u32>> {
    match counts {
        Ok(counts) => {
            let mut all = BTreeMap::new();
            counts.into_iter().flatten().for_each(|(what, count)| *all.entry(what).or_default() += count);
            tell(&format!("{name}: {all:?}"));
            Some(all)
        }
        Err(why) => {
            testkit::skip("ptrace", why.0);
            None
        }
    }
}

#[test]
fn a_repair_killed_at_any_syscall_can_be_restarted_or_resumed() {
    if testkit::skips_slow_test() {
        return;
    }
    let counts = KINDS.iter().map(|kind| {
        let case = Case::of(kind);
        let make = || case.practice.copy();
        kill_everywhere("repair", &case.arguments, make, |copy, told| case.mend_and_undo(copy, told))
    });
    let Some(counts) = total("repairs killed", counts.collect()) else { return };
    assert!(counts["anew"] > 50 && counts["went on"] > 50 && counts["done"] > 3, "{counts:?}");
}

#[test]
fn a_resumed_repair_survives_another_kill() {
    if testkit::skips_slow_test() {
        return;
    }
    let case = Case::of("manifest-missing");
    let mut counts = Vec::new();
    for step in 1.. {
        let half = case.practice.copy();
        let followed = match start(&half, "repair", &case.arguments, Blow::KillAt(step)) {
            Ok(followed) => followed,
            Err(why) => return drop(total("resumptions killed", Err(why))),
        };
        if matches!(followed.end, End::Exited(_)) {
            break;
        }
        // To save time, continue only every third unfinished repair.
        let begun = matches!(pending(&OsDisk, &half.directory).unwrap(), Some(Pending::Repair { .. }));
        if !begun || step % 3 != 0 {
            continue;
        }
        for again in 1.. {
            let copy = half.copy();
            let followed = start(&copy, "repair", &["--apply".to_string()], Blow::KillAt(again)).unwrap();
            if matches!(followed.end, End::Exited(_)) {
                break;
            }
            let told = format!("repair killed at {step}, then at {again}");
            counts.push(BTreeMap::from([(case.mend_and_undo(&copy, &told), 1)]));
        }
    }
    let counts = total("resumptions killed", Ok(counts)).unwrap();
    assert!(counts["went on"] > 30, "{counts:?}");
}

#[test]
fn an_undo_killed_at_any_syscall_can_be_resumed() {
    if testkit::skips_slow_test() {
        return;
    }
    let counts = KINDS.iter().map(|kind| {
        let case = Case::of(kind);
        let repaired = case.practice.copy();
        assert_eq!(repaired.run("repair", &words(&case.arguments)).code, 1);
        let apply = ["--apply".to_string()];
        kill_everywhere(
            "undo",
            &apply,
            || repaired.copy(),
            |copy, told| {
                match pending(&OsDisk, &copy.directory).unwrap() {
                    Some(Pending::Repair { .. }) => panic!("{told}: a repair goes on"),
                    Some(Pending::Undo { .. }) => {
                        assert!(copy.served(DamagePolicy::Serve).is_err(), "{told}: a half undone log opens");
                        assert_eq!(copy.run("repair", &["--apply"]).code, 4, "{told}");
                        case.undo(copy, told);
                        "went on"
                    }
                    // Every file is restored. Running the same command again removes the remaining
                    // files of the repair.
                    None if case.is_as_before(copy) => {
                        let again = copy.run("undo", &["--apply"]);
                        assert_eq!(again.code, 8, "{told}: {again:?}");
                        assert!(case.is_as_before(copy), "{told}");
                        // Files that remain after an interrupted undo do not disturb the next
                        // repair.
                        assert_eq!(copy.run("repair", &words(&case.arguments)).code, 1, "{told}");
                        case.check_repaired(copy, told);
                        case.undo(copy, told);
                        "done"
                    }
                    None => {
                        case.check_repaired(copy, told);
                        case.undo(copy, told);
                        "anew"
                    }
                }
            },
        )
    });
    let Some(counts) = total("undos killed", counts.collect()) else { return };
    assert!(counts["went on"] > 50 && counts["anew"] > 3 && counts["done"] > 3, "{counts:?}");
}

/// A user can press Ctrl-C at any moment. The exit code must say that the command was cancelled,
/// and the user must be able to finish the work later.
#[test]
fn an_interrupted_command_reports_cancellation_and_can_be_resumed() {
    let counts = ["zeroed-block", "manifest-missing"].map(|kind| {
        let case = Case::of(kind);
        let mut counts = BTreeMap::new();
        for step in (1..).step_by(3) {
            let copy = case.practice.copy();
            let followed = start(&copy, "repair", &case.arguments, Blow::SignalAt(step, Signal::SIGINT))?;
            if followed.changes.len() < step {
                break;
            }
            let told = format!("{kind}: interrupted at step {step} of {}", followed.changes.len());
            // The process may have ended before the signal arrived.
            match followed.end {
                End::Exited(log_repair::CANCELLED) => *counts.entry("cancelled").or_default() += 1,
                End::Exited(1) => *counts.entry("too late").or_default() += 1,
                ref end => panic!("{told}: {end:?}"),
            }
            case.mend_and_undo(&copy, &told);
        }
        Ok(counts)
    });
    let Some(counts) = total("repairs interrupted", counts.into_iter().collect()) else { return };
    assert!(counts["cancelled"] > 5, "{counts:?}");
}
