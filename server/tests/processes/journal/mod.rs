//! Damages the journal of a server after a power cut, and does what the commands advise.
//!
//! With `STONELOG_FULL=1`, the journal holds 10 MB.

mod power_cut;
pub mod reading;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use nodekit::Signal;
use serde_json::Value;

use crate::operator::{advice, data, files, repair, restart, run};
use crate::raw::Raw;
use crate::server::{Server, stonelogd, until};
use power_cut::{POWER_CUT, busy, produce, value};

const PARTITIONS: usize = 24;
const BLOCK: usize = 4096;

/// Each with its partition and its offset.
type Records = BTreeSet<(usize, i64)>;

fn ask(server: &Server, line: &str) -> String {
    let output = server.command(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Waits until exactly the partitions that have lost nothing have a leader.
fn wait_for_leaders(server: &Server, lost: &Records) {
    let expected = || (0..PARTITIONS).map(|partition| lost.iter().all(|record| record.0 != partition));
    until("the whole partitions have a leader", || {
        let status: Value = serde_json::from_slice(&server.command(&["status", "--json"]).stdout).ok()?;
        let topic = status["topics"].as_array()?.iter().find(|topic| topic["name"] == "orders")?;
        topic["partitions"].as_array()?.iter().map(|it| it["leader"] == 1).eq(expected()).then_some(())
    });
}

/// Starts the server, which must be healthy and have its configs. Returns what it lacks below `end`.
fn start_and_read(server: &mut Server, end: i64) -> Records {
    restart(server);
    server.answers("/health?strict", 200);
    wait_for_leaders(server, &Records::new());
    let mut lost: Records = (0..PARTITIONS).flat_map(|it| (0..end).map(move |offset| (it, offset))).collect();
    for line in ask(server, "consume orders --json").lines() {
        let record: Value = serde_json::from_str(line).unwrap();
        let [partition, offset] = ["partition", "offset"].map(|name| record[name].as_i64().unwrap());
        assert_eq!(record["value"], value(partition as usize, offset));
        assert!(lost.remove(&(partition as usize, offset)));
    }
    assert!(ask(server, "topic describe orders").contains("987654321"));
    assert!(ask(server, "topic describe table").contains("compact"));
    assert_eq!(until("the offset is known", || Raw::to(server).committed("orders")), end);
    lost
}

fn assert_loses_only(server: &mut Server, end: i64, lost: &Records) {
    assert_eq!(start_and_read(server, end), *lost);
    assert_eq!(produce(server, end), [end; PARTITIONS]);
}

/// The offsets below the end that a repair would give up.
fn planned_loss(server: &Server, code: i32) -> Records {
    let output = stonelogd().args(["repair", "--json"]).current_dir(&server.home).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    let plan: Value = serde_json::from_slice(&output.stdout).unwrap();
    let report: stonelog_cluster::offline::tool::RecoveryReport =
        serde_json::from_value(plan["report"].clone()).unwrap();
    let mut lost = Records::new();
    for (name, log) in report.logs.into_iter().filter(|(name, _)| name != "table-0") {
        let partition = name.strip_prefix("orders-").expect(&name).parse().unwrap();
        let is_lost = |offset: &i64| log.given_up().iter().any(|range| range.contains(&(*offset as u64)));
        lost.extend((0..POWER_CUT.end).filter(is_lost).map(|offset| (partition, offset)));
    }
    lost
}

fn change(server: &Server, file: &Path, change: impl FnOnce(&mut [u8])) {
    let path = data(server).join(file);
    let mut bytes = fs::read(&path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Zeroes the frames in the block of the journal that has `bytes`. Starts, stops, and repairs as advised.
fn lose_block_with(bytes: &[u8]) -> Records {
    let mut server = POWER_CUT.server();
    let (store, position) = POWER_CUT.place_of(bytes);
    let start = (position - position % BLOCK).max(1024);
    // A sealed store can end inside its last block.
    let block = start..POWER_CUT.length_of(store).min(start + BLOCK);
    change(&server, store, |bytes| bytes[block.clone()].fill(0));
    let hit = POWER_CUT.records_in(store, block);
    let lost = planned_loss(&server, if hit.is_empty() { 0 } else { 4 });
    assert!(lost.is_subset(&hit), "{lost:?} is more than {hit:?}");

    server.start();
    wait_for_leaders(&server, &lost);
    let command = (!lost.is_empty()).then(|| advice(&server));
    server.terminate();
    if let Some(command) = command {
        assert_eq!(planned_loss(&server, 4), lost);
        repair(&server, command);
    }
    assert_loses_only(&mut server, POWER_CUT.end, &lost);
    lost
}

#[test]
fn the_block_with_the_joins_costs_only_its_records() {
    lose_block_with(b"STONLINK");
}

#[test]
fn a_block_in_the_middle_stops_only_the_partitions_that_have_lost_a_record() {
    let lost = lose_block_with(value(7, POWER_CUT.end - 6).as_bytes());
    assert!(lost.contains(&(7, POWER_CUT.end - 6)));
}

#[test]
fn a_flipped_bit_costs_only_its_record() {
    let mut server = POWER_CUT.server();
    let (store, position) = POWER_CUT.place_of(value(7, POWER_CUT.end - 6).as_bytes());
    change(&server, store, |bytes| bytes[position] ^= 4);
    let lost = planned_loss(&server, 4);
    assert!(lost.contains(&(7, POWER_CUT.end - 6)) && lost.iter().all(|record| record.0 == 7), "{lost:?}");
    run(&server, "stonelogd repair --apply --accept-loss", 1);
    assert_loses_only(&mut server, POWER_CUT.end, &lost);
}

#[test]
fn a_backup_without_the_journal_keeps_what_is_intact_and_is_not_whole() {
    let mut server = POWER_CUT.server();
    fs::remove_dir_all(data(&server).join("journal")).unwrap();
    let text = run(&server, "stonelogd backup saved", 1);
    assert!(text.contains("orders-23") && text.contains("put it back"), "{text}");
    assert!(run(&server, "stonelogd verify saved", 1).contains("orders-23"));

    fs::remove_dir_all(data(&server)).unwrap();
    assert!(run(&server, "stonelogd restore saved --data data", 1).contains("--lost"));
    let lost: Vec<String> = (0..PARTITIONS).map(|partition| format!("--lost orders-{partition}")).collect();
    let text =
        run(&server, &format!("stonelogd restore saved --data data --lost table-0 {}", lost.join(" ")), 1);
    repair(&server, text.split('`').nth(1).expect(&text));
    assert!(start_and_read(&mut server, POWER_CUT.end).iter().eq(POWER_CUT.unsynced.keys()));
    assert!(produce(&server, 0).iter().all(|next| *next >= POWER_CUT.end));
}

#[test]
fn a_backup_with_the_journal_has_the_last_record_of_each_partition() {
    let mut server = POWER_CUT.server();
    run(&server, "stonelogd backup saved", 0);
    fs::remove_dir_all(data(&server)).unwrap();
    run(&server, "stonelogd restore saved --data data", 0);
    assert_loses_only(&mut server, POWER_CUT.end, &Records::new());
}

#[test]
fn a_journal_without_its_end_leaves_the_partitions_damaged_across_starts() {
    let mut server = POWER_CUT.server();
    let (newest, _) = POWER_CUT.place_of(value(0, POWER_CUT.end - 1).as_bytes());
    for file in [newest, Path::new("journal/MANIFEST")] {
        fs::remove_file(data(&server).join(file)).unwrap();
    }
    let lost = planned_loss(&server, 4);
    assert!(lost.contains(&(0, POWER_CUT.end - 1)) && lost.len() < POWER_CUT.unsynced.len());
    for _ in 0..2 {
        server.start();
        advice(&server);
        assert!(!server.command(&["status", "--strict"]).status.success());
        server.terminate();
        // The log itself must know it, because a power cut can set the witness back.
        let opened = stonelog::Options::new().open_read_only(data(&server).join("logs/orders-0"));
        assert!(matches!(opened, Err(stonelog::Error::Damaged(_))), "{opened:?}");
    }
    repair(&server, "stonelogd repair");
    assert_eq!(start_and_read(&mut server, POWER_CUT.end), lost);
    assert!(produce(&server, 0).iter().all(|next| *next >= POWER_CUT.end));
}

#[test]
fn a_journal_that_was_moved_away_can_be_put_back_as_advised() {
    let mut server = POWER_CUT.server();
    fs::rename(data(&server).join("journal"), server.path("away")).unwrap();
    server.start();
    until("the status names the journal", || {
        server.http("GET /status", "").filter(|it| it.contains("journal") && it.contains("it back"))
    });
    server.terminate();
    let plan = run(&server, "stonelogd repair", 4);
    let advice = ["put it back", "data/journal", "--accept-loss"].map(|words| plan.find(words).expect(&plan));
    assert!(advice.is_sorted(), "{plan}");

    fs::rename(server.path("away"), data(&server).join("journal")).unwrap();
    assert_loses_only(&mut server, POWER_CUT.end, &Records::new());
}

fn until_status_says(server: &Server, words: &str) {
    until(words, || {
        let status = server.http("GET /status", "")?;
        Vec::from_iter(status.split_whitespace()).join(" ").contains(words).then_some(())
    });
}

#[test]
fn half_a_copy_of_the_journal_costs_nothing() {
    let mut server = POWER_CUT.server();
    let (newest, position) = POWER_CUT.place_of(value(PARTITIONS - 1, POWER_CUT.end - 1).as_bytes());
    let whole = fs::read(data(&server).join(newest)).unwrap();
    fs::write(data(&server).join(newest), &whole[..position]).unwrap();
    fs::rename(data(&server).join("journal"), server.path("half")).unwrap();
    server.start();
    until_status_says(&server, "First put the journal back");

    fs::rename(server.path("half"), data(&server).join("journal")).unwrap();
    until_status_says(&server, "its copy may be unfinished");
    until_status_says(&server, "After the copy, restart node 1");
    assert!(!server.command(&["status", "--strict"]).status.success());
    server.terminate();
    server.start();
    until_status_says(&server, "was missing or cut short");

    fs::write(data(&server).join(newest), whole).unwrap();
    server.terminate();
    assert_loses_only(&mut server, POWER_CUT.end, &Records::new());
}

#[test]
fn a_bad_block_in_a_prepared_store_stops_no_partition() {
    let mut server = POWER_CUT.server();
    let mut spares = files(&data(&server).join("journal"));
    spares.retain(|_, bytes| bytes.starts_with(b"STONELOG") && bytes[512..].iter().all(|byte| *byte == 0));
    change(&server, spares.keys().next_back().unwrap(), |bytes| bytes[..BLOCK].fill(0));
    assert_loses_only(&mut server, POWER_CUT.end, &Records::new());
}

#[test]
fn a_lost_store_is_named_and_costs_no_record_that_the_journal_has() {
    let mut server = POWER_CUT.server();
    let writes = reading::unsynced(&data(&server));
    let name = format!("{:016x}.store", writes.iter().rfind(|write| write.log == "orders-7").unwrap().store);
    fs::remove_file(data(&server).join("logs/orders-7").join(&name)).unwrap();
    server.start();
    until_status_says(&server, &name);
    server.terminate();

    let plan = repair(&server, "stonelogd repair");
    assert!(plan.contains(&name) && !plan.contains("journal is"), "{plan}");
    let lost = start_and_read(&mut server, POWER_CUT.end);
    assert!(lost.iter().all(|record| record.0 == 7 && !POWER_CUT.unsynced.contains_key(record)), "{lost:?}");
    assert!(produce(&server, 0).iter().all(|next| *next >= POWER_CUT.end));
}

#[test]
fn a_running_node_stops_depending_on_a_deleted_journal() {
    let (mut server, end) = busy();
    let opens = |partition| {
        let directory = data(&server).join(format!("logs/orders-{partition}"));
        stonelog::Options::new().open_read_only(directory).is_ok()
    };
    fs::remove_dir_all(data(&server).join("journal")).unwrap();
    assert!(!(0..PARTITIONS).any(opens));
    server.signal(Signal::CONT);
    until("no partition needs the old journal", || (0..PARTITIONS).all(opens).then_some(()));
    server.kill();
    assert_loses_only(&mut server, end, &Records::new());
}
