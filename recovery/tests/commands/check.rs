//! Tests the output of `log-repair check`: the reported problems, their positions, and the exit
//! code.

use std::fs;

use crate::support::{Bench, codes, finding, flip, options, payload, run};
use stonelog::{DamagePolicy, Options};

fn span(start: u64, end: u64) -> serde_json::Value {
    serde_json::json!({ "start": start, "end": end })
}

#[test]
fn a_healthy_log_is_clean() {
    let bench = Bench::closed(300);
    assert!(bench.stores().len() > 3, "the log should span segments");
    let ran = bench.check();
    assert_eq!((ran.code, ran.first_line()), (0, "No damage"), "{ran:?}");
    assert!(ran.stdout.contains("300 intact records"), "{ran:?}");
    let (_, check) = bench.check_json();
    assert_eq!(codes(&check), Vec::<String>::new(), "{check:#}");
    assert_eq!(check["summary"]["records_intact"], 300);
    assert_eq!(check["next_opening"], "opens");
    assert_eq!(bench.run("check", &["--quiet"]).stdout, "");
}

#[test]
fn a_log_after_truncations_is_clean() {
    let bench = Bench::closed(300);
    let log = bench.open();
    log.truncate_front(77).unwrap();
    log.truncate_back(211).unwrap();
    for offset in 211..260 {
        log.append(payload(offset)).unwrap();
    }
    log.close().unwrap();
    let (code, check) = bench.check_json();
    assert_eq!(code, 0);
    assert_eq!(codes(&check), Vec::<String>::new(), "{check:#}");
    assert_eq!(check["summary"]["records_intact"], 260 - 77);
}

#[test]
fn an_empty_or_partly_created_log_is_not_damaged() {
    let bench = Bench::empty();
    bench.open().close().unwrap();
    let ran = bench.check();
    assert_eq!((ran.code, ran.first_line()), (0, "No damage"), "{ran:?}");
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    for store in bench.stores() {
        fs::remove_file(store).unwrap();
    }
    assert_eq!(codes(&bench.check_json().1), ["E-MANIFEST-MISSING"]);
    fs::remove_file(bench.path("WATERMARK")).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!((code, &check["verdict"]), (0, &"empty".into()), "{check:#}");
}

#[test]
fn a_flipped_byte_in_a_sealed_segment_is_reported() {
    let bench = Bench::closed(300);
    let (store, position) = bench.damage_record(42);
    let ran = bench.check();
    assert_eq!((ran.code, ran.first_line()), (4, "Damaged: 1 record cannot be read (offset 42)"), "{ran:?}");
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    assert_eq!(codes(&check), ["E-FRAME-CRC"], "{check:#}");
    let found = finding(&check, "E-FRAME-CRC");
    assert_eq!(found["offsets"], span(42, 43));
    assert_eq!(found["file"], store.to_str().unwrap());
    assert_eq!(found["position"], position);
    // A frame consists of a header of 16 bytes, the record, and the time of the record.
    let length = 16 + payload(42).len() as u64 + 8;
    assert_eq!(found["position_end"], position + length.next_multiple_of(8));
    assert!(found["proof"].as_str().unwrap().contains("MANIFEST says"), "{found:#}");
    assert!(found["next"].as_str().unwrap().contains("log-repair plan"), "{found:#}");
    // The library also reports that this record is damaged.
    let log = Options::new().on_damage(DamagePolicy::Serve).open_read_only(&bench.directory).unwrap();
    assert!(log.read(42).is_err());
    assert_eq!(*log.read(43).unwrap(), payload(43)[..]);
}

/// `check` shows a confidence level for each reported problem. Damage in a sealed segment is
/// certain. Damage that could be a torn write is less certain. If the manifest is missing, all
/// reported problems are less certain.
#[test]
fn every_finding_has_a_confidence_level() {
    let bench = Bench::closed(300);
    let (store, _) = bench.damage_record(42);
    let ran = bench.check();
    assert!(ran.stdout.contains("certain, because a crash cannot damage"), "{ran:?}");
    let sure = |check: &serde_json::Value, code: &str| {
        let found = finding(check, code);
        assert!(!found["because"].as_str().unwrap().is_empty(), "{found:#}");
        found["sure"].as_str().unwrap().to_string()
    };
    assert_eq!(sure(&bench.check_json().1, "E-FRAME-CRC"), "certain");
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    let (_, check) = bench.check_json();
    assert_eq!(sure(&check, "E-MANIFEST-MISSING"), "certain");
    let found = finding(&check, "E-FRAME-CRC");
    assert_eq!((&found["file"], &found["sure"]), (&store.to_str().unwrap().into(), &"likely".into()));

    let killed = Bench::killed(300);
    let last = killed.stores().into_iter().rfind(|store| fs::metadata(store).unwrap().len() > 1024).unwrap();
    let mut bytes = fs::read(&last).unwrap();
    bytes.extend([0x5a; 24]);
    fs::write(&last, bytes).unwrap();
    assert_eq!(sure(&killed.check_json().1, "W-TAIL-TORN"), "likely");
}

#[test]
fn a_flipped_byte_in_the_active_segment_is_reported_after_a_clean_close() {
    let bench = Bench::closed(300);
    let stores = bench.stores();
    let (store, position) = bench.damage_record(295);
    assert!(stores.iter().rev().take(2).any(|last| *last == store), "295 should be in the active store");
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    assert_eq!(codes(&check), ["E-FRAME-CRC"], "{check:#}");
    let found = finding(&check, "E-FRAME-CRC");
    assert_eq!((&found["offsets"], &found["position"]), (&span(295, 296), &position.into()));
    assert!(found["proof"].as_str().unwrap().contains("closed cleanly at offset 300"), "{found:#}");
    assert_eq!(check["summary"]["records_intact"], 299);
}

#[test]
fn a_flipped_byte_in_the_active_segment_is_reported_after_a_kill() {
    let bench = Bench::killed(300);
    let (_, position) = bench.damage_record(290);
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    let found = finding(&check, "E-FRAME-CRC");
    assert_eq!((&found["offsets"], &found["position"]), (&span(290, 291), &position.into()));
    assert_eq!(check["next_opening"], "serve-only");
}

#[test]
fn check_continues_after_the_first_finding() {
    let bench = Bench::closed(300);
    let mut positions = Vec::new();
    for offset in [10, 12, 130, 299] {
        positions.push(bench.damage_record(offset).1);
    }
    // Also change the length in the header of record 200 to a huge number.
    let (store, at) = bench.find(200);
    flip(&store, at - 16 + 6);
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    let spans: Vec<_> = [10u64, 12, 130, 200, 299].iter().map(|offset| span(*offset, offset + 1)).collect();
    assert_eq!(check["unreadable"], serde_json::Value::from(spans), "{check:#}");
    assert_eq!(check["summary"]["errors"], 5, "{check:#}");
    assert_eq!(
        bench.check().first_line(),
        "Damaged: 5 records cannot be read (offsets 10, 12, 130, 200, 299)"
    );
    let crc = codes(&check).iter().filter(|code| *code == "E-FRAME-CRC").count();
    assert!(crc >= 4, "gaps behind the first of a store have a code of their own: {check:#}");
}

#[test]
fn a_missing_store_is_reported_with_its_offsets() {
    let bench = Bench::closed(300);
    let (store, _) = bench.find(42);
    fs::remove_file(&store).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    let found = finding(&check, "E-SEG-MISSING");
    assert_eq!(found["file"], store.to_str().unwrap());
    let (start, end) =
        (found["offsets"]["start"].as_u64().unwrap(), found["offsets"]["end"].as_u64().unwrap());
    assert!((start..end).contains(&42), "{found:#}");
    assert_eq!(check["summary"]["records_intact"], 300 - (end - start));
}

#[test]
fn a_missing_active_store_is_reported_with_its_offsets() {
    let bench = Bench::closed(300);
    let (store, _) = bench.find(299);
    fs::remove_file(&store).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    assert_eq!(codes(&check), ["E-SEG-MISSING"], "{check:#}");
    let found = finding(&check, "E-SEG-MISSING");
    assert_eq!(found["file"], store.to_str().unwrap());
    assert_eq!(found["offsets"]["end"], 300, "{check:#}");
}

#[test]
fn a_destroyed_store_is_never_reported_as_readable() {
    let bench = Bench::killed(300);
    let (store, _) = bench.find(299);
    let other = fs::read(&bench.stores()[0]).unwrap();
    fs::write(&store, other).unwrap();
    let ran = bench.check();
    assert_eq!(ran.code, 4, "{ran:?}");
    assert!(!ran.first_line().contains("every record can be read"), "{ran:?}");
    fs::remove_file(&store).unwrap();
    let ran = bench.check();
    assert_eq!(ran.code, 4, "{ran:?}");
    assert!(!ran.first_line().contains("every record can be read"), "{ran:?}");
}

#[test]
fn a_short_store_is_reported_once_with_its_lost_offsets() {
    let bench = Bench::closed(300);
    let (store, at) = bench.find(60);
    let bytes = fs::read(&store).unwrap();
    fs::write(&store, &bytes[..at as usize - 16]).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    assert_eq!(codes(&check), ["E-SEG-SHORT"], "{check:#}");
    assert_eq!(finding(&check, "E-SEG-SHORT")["offsets"]["start"], 60);
}

#[test]
fn lost_sectors_of_a_store_are_damage() {
    let bench = Bench::closed(300);
    let (store, _) = bench.find(42);
    flip(&store, 9);
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (4, vec!["E-HEAD".to_string()]), "{check:#}");
    flip(&store, 9);
    flip(&store, 515);
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (4, vec!["E-BASE".to_string()]), "{check:#}");
    let ran = bench.check();
    assert_eq!(ran.first_line(), "Damaged: some bytes are wrong, but every record can be read");
}

#[test]
fn a_zeroed_frame_has_its_own_code() {
    let bench = Bench::closed(300);
    let (store, at) = bench.find(42);
    let mut bytes = fs::read(&store).unwrap();
    let frame = at as usize - 16;
    let end = frame + (16 + payload(42).len()).next_multiple_of(8);
    bytes[frame..end].fill(0);
    fs::write(&store, &bytes).unwrap();
    let (_, check) = bench.check_json();
    assert_eq!(codes(&check), ["E-FRAME-ZEROS"], "{check:#}");
    assert_eq!(finding(&check, "E-FRAME-ZEROS")["offsets"], span(42, 43));
}

#[test]
fn a_torn_tail_needs_no_repair() {
    let bench = Bench::killed(300);
    let before = bench.check();
    assert_eq!(before.code, 0, "{before:?}");
    // Write half a frame after the last record.
    let (store, _) = bench.find(299);
    let mut bytes = fs::read(&store).unwrap();
    let frames = bench.run("dump", &["--frames", "--from", "299", "--format", "json"]).stdout;
    let last: serde_json::Value = serde_json::from_str(frames.lines().last().unwrap()).unwrap();
    let end = last["position_end"].as_u64().unwrap() as usize;
    assert!(bytes[end..].iter().all(|byte| *byte == 0));
    let torn = b"\x99\x12\x34\x56\x40\x00\x00\x10\x21\x00\x00";
    bytes.resize(bytes.len().max(end + 64), 0);
    bytes[end..end + torn.len()].copy_from_slice(torn);
    fs::write(&store, bytes).unwrap();
    let ran = bench.check();
    assert_eq!(
        (ran.code, ran.first_line()),
        (0, "No damage: a crash interrupted the last write, but no acknowledged record is missing"),
        "{ran:?}"
    );
    let (_, check) = bench.check_json();
    assert_eq!(codes(&check), ["W-TAIL-TORN", "N-UNCLEAN"], "{check:#}");
    let found = finding(&check, "W-TAIL-TORN");
    assert_eq!((&found["position"], &found["file"]), (&end.into(), &store.to_str().unwrap().into()));
    assert_eq!(found["severity"], "warning");
    // When the log is opened, the result is the one that `check` predicted.
    let log = bench.open();
    assert_eq!(log.offsets(), 0..300);
    log.close().unwrap();
    assert_eq!(bench.check().code, 0);
}

#[test]
fn a_log_after_a_recovery_is_clean() {
    let bench = Bench::killed(300);
    let log = bench.open();
    log.append(b"more").unwrap();
    log.close().unwrap();
    let ran = bench.check();
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.first_line().starts_with("No damage"), "{ran:?}");
}

#[test]
fn a_wrong_or_missing_index_is_a_warning() {
    let bench = Bench::closed(300);
    let (store, _) = bench.find(42);
    let index = store.with_extension("index");
    flip(&index, 70);
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (0, vec!["W-INDEX".to_string()]), "{check:#}");
    assert_eq!(bench.check().first_line(), "No damage, 1 warning");
    fs::remove_file(&index).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (0, vec!["W-INDEX-MISSING".to_string()]), "{check:#}");
}

#[test]
fn a_bad_or_missing_manifest_is_reported_and_stores_are_still_checked() {
    let bench = Bench::closed(300);
    let manifest = bench.path("MANIFEST");
    flip(&manifest, 20);
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    assert_eq!(codes(&check), ["E-MANIFEST"], "{check:#}");
    assert_eq!(check["summary"]["records_intact"], 300, "{check:#}");
    assert!(bench.check().first_line().starts_with("Damaged: no record can be read"));
    fs::remove_file(&manifest).unwrap();
    bench.damage_record(42);
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    assert_eq!(codes(&check), ["E-MANIFEST-MISSING", "E-FRAME-CRC"], "{check:#}");
    assert_eq!(finding(&check, "E-FRAME-CRC")["offsets"], span(42, 43));
}

#[test]
fn a_directory_with_only_indexes_reports_a_missing_manifest() {
    let bench = Bench::closed(300);
    for store in bench.stores() {
        fs::remove_file(store).unwrap();
    }
    fs::remove_file(bench.path("MANIFEST")).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (4, vec!["E-MANIFEST-MISSING".to_string()]), "{check:#}");
}

#[test]
fn an_edit_that_is_missing_from_the_manifest_is_found() {
    let bench = Bench::closed(300);
    // The test needs a store with frames of this log. The manifest must not list this store.
    let donor = Bench::closed(300);
    let log = donor.open();
    log.close().unwrap();
    let (store, _) = bench.find(42);
    let bytes = fs::read(&store).unwrap();
    // A frame is valid only in its own segment, so the test cannot copy frames to another store.
    // Instead, the test appends more records, which creates new stores. Then the test restores the
    // old MANIFEST, which does not list these stores.
    let old = fs::read(bench.path("MANIFEST")).unwrap();
    let log = bench.open();
    for offset in 300..600 {
        log.append(payload(offset)).unwrap();
    }
    log.close().unwrap();
    fs::write(bench.path("MANIFEST"), old).unwrap();
    assert_eq!(fs::read(&store).unwrap(), bytes, "a sealed store never changes");
    let (code, check) = bench.check_json();
    assert_eq!(code, 4);
    finding(&check, "E-MANIFEST-EDIT");
    assert_eq!(check["next_opening"], "refuses");
}

#[test]
fn stray_bytes_after_a_clean_end_are_a_warning() {
    let bench = Bench::closed(300);
    let (store, at) = bench.find(299);
    let mut bytes = fs::read(&store).unwrap();
    let end = at as usize + payload(299).len() + 64;
    bytes.resize(bytes.len().max(end + 8), 0);
    bytes[end] = 7;
    fs::write(&store, bytes).unwrap();
    let (code, check) = bench.check_json();
    assert_eq!((code, codes(&check)), (0, vec!["W-TAIL-STRAY".to_string()]), "{check:#}");
}

#[test]
fn damage_marked_by_the_serve_policy_is_still_reported() {
    let bench = Bench::killed(300);
    bench.damage_record(290);
    let log = options().on_damage(DamagePolicy::Serve).open(&bench.directory).unwrap();
    assert!(log.read(290).is_err());
    log.close().unwrap();
    let (code, check) = bench.check_json();
    assert_eq!(code, 4, "{check:#}");
    assert_eq!(check["unreadable"], serde_json::json!([span(290, 291)]), "{check:#}");
}

#[test]
fn a_log_in_use_can_be_checked() {
    let bench = Bench::empty();
    let log = bench.open();
    for offset in 0..200 {
        log.append(payload(offset)).unwrap();
    }
    let (code, check) = bench.check_json();
    assert_eq!(code, 0, "{check:#}");
    if cfg!(target_os = "linux") {
        assert_eq!(check["advisory"], true, "{check:#}");
        assert_eq!(check["in_use_by"]["pid"], std::process::id(), "{check:#}");
        // The log may write a mark or a spare store in the background during the check.
        let codes = codes(&check);
        assert!(codes == ["N-IN-USE"] || codes == ["N-IN-USE", "N-CHANGED"], "{check:#}");
    }
    // The program can still append after the check.
    log.append(b"on and on").unwrap();
    log.close().unwrap();
    assert_eq!(bench.check_json().1["advisory"], false);
}

#[test]
fn a_busy_log_is_never_reported_as_damaged() {
    let bench = Bench::empty();
    let log = bench.open();
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut offset = 0;
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                log.append(payload(offset)).unwrap();
                offset += 1;
                if offset % 500 == 0 {
                    log.truncate_front(offset - 100).unwrap();
                }
                if offset % 700 == 0 {
                    offset -= 30;
                    log.truncate_back(offset).unwrap();
                }
            }
        });
        let checks: Vec<_> = (0..25).map(|_| bench.run("check", &["--json"])).collect();
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        for ran in checks {
            assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
        }
    });
    log.close().unwrap();
    assert_eq!(bench.check().code, 0);
}

/// The log may create a store after `check` has read the MANIFEST. Then the MANIFEST seems to lack
/// an entry. An old version of `check` then reported damage by mistake.
#[test]
fn fast_segment_rollover_is_never_reported_as_damage() {
    let bench = Bench::empty();
    let options =
        Options::new().segment_bytes(stonelog::MIN_SEGMENT_BYTES).durability(stonelog::Durability::Manual);
    let log = options.open(&bench.directory).unwrap();
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                let offset = log.append([7; 2000]).unwrap();
                if offset % 1000 == 999 {
                    log.truncate_front(offset.saturating_sub(2000)).unwrap();
                }
            }
        });
        let checks: Vec<_> = (0..40).map(|_| bench.run("check", &["--json"])).collect();
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        let wrong: Vec<_> = checks.iter().filter(|ran| ran.code != 0).collect();
        for ran in &wrong {
            println!("{} {} {}", ran.code, ran.stdout, ran.stderr);
        }
        assert!(wrong.is_empty(), "{} of {} checks", wrong.len(), checks.len());
    });
    log.close().unwrap();
}

/// While a program changes the log, `check` reads the log several times. Real damage stays at the
/// same place, so `check` finds the damage each time.
#[test]
fn damage_in_a_busy_log_is_found() {
    let bench = Bench::closed(400);
    bench.damage_record(30);
    let log = bench.open();
    let stop = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !stop.load(std::sync::atomic::Ordering::Relaxed) {
                log.append(b"on and on").unwrap();
            }
        });
        let checks: Vec<_> = (0..5).map(|_| bench.run("check", &["--json"])).collect();
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        for ran in checks {
            assert_eq!(ran.code, 4, "{}{}", ran.stdout, ran.stderr);
            let check: serde_json::Value = serde_json::from_str(&ran.stdout).unwrap();
            assert_eq!(check["unreadable"][0], span(30, 31), "{check:#}");
        }
    });
}

#[test]
fn exit_codes_match_fsck() {
    let bench = Bench::closed(10);
    assert_eq!(run(&["check", "/nonexistent-stonelog"]).code, 8);
    assert_eq!(run(&["check", bench.directory.parent().unwrap().to_str().unwrap()]).code, 8);
    assert_eq!(run(&["check", bench.path("MANIFEST").to_str().unwrap()]).code, 8);
    assert_eq!(run(&["check"]).code, 16);
    assert_eq!(run(&["chekc", "x"]).code, 16);
    assert_eq!(run(&[]).code, 16);
    let help = run(&["--help"]);
    assert_eq!(help.code, 0);
    assert!(help.stdout.contains("16  usage error"), "{help:?}");
    let version = run(&["--version"]);
    assert!(version.code == 0 && version.stdout.contains("file format "), "{version:?}");
    let help = run(&["check", "--help"]);
    assert!(help.code == 0 && help.stdout.contains("W-TAIL-TORN"), "{help:?}");
    for verb in ["check", "stat", "dump"] {
        let ran = run(&[verb, "/nonexistent-stonelog"]);
        assert!(ran.code == 8 && ran.stderr.starts_with("log-repair: ") && ran.stdout.is_empty(), "{ran:?}");
    }
}

#[test]
fn a_newer_format_version_is_an_operational_error() {
    let bench = Bench::closed(10);
    let path = bench.path("MANIFEST");
    let mut bytes = fs::read(&path).unwrap();
    bytes[8] = 9;
    let checksum = crc32(&bytes[..48]);
    bytes[48..52].copy_from_slice(&checksum.to_le_bytes());
    fs::write(&path, bytes).unwrap();
    let ran = bench.check();
    assert!(ran.code == 8 && ran.stderr.contains("format version 9"), "{ran:?}");
}

/// Computes a CRC-32 bit by bit, so that a test can forge valid checksums.
fn crc32(bytes: &[u8]) -> u32 {
    let mut crc = !0u32;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ (0xedb8_8320 & (crc & 1).wrapping_neg());
        }
    }
    !crc
}

#[test]
fn piped_output_has_colour_only_on_request() {
    let bench = Bench::closed(10);
    assert!(!bench.check().stdout.contains('\u{1b}'));
    assert!(bench.run("check", &["--color", "always"]).stdout.contains('\u{1b}'));
}
