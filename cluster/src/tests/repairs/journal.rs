//! The tools on a node whose last records are only in its journal, after a power cut.

use stonelog::disk::sim::{Loss, Operation};
use stonelog::internals::SimInternals;

use super::*;

const ORDERS: &str = "/node/logs/orders";

/// Also returns the number of acknowledged records.
async fn after_power_cut() -> (SimDisk, u64) {
    let sim = SimDisk::new(1);
    let node = Node::start(config(&sim).id(1).journal(true)).await.unwrap();
    let log = orders(&node).await;
    let mut end = 0;
    let crashed = loop {
        log.send(batch(end)).await.unwrap();
        end += BATCH;
        let crashed = sim.fork();
        crashed.power_loss(Loss::LoseAll);
        if end >= RECORDS && !has(&crashed, ORDERS, &record(end - BATCH - 1)) {
            break crashed;
        }
        // The node allows its journal within a second.
        tokio::time::sleep(std::time::Duration::from_millis(if end < RECORDS { 0 } else { 50 })).await;
        assert!(end < 100 * RECORDS, "no commit is shared");
    };
    node.shutdown().await.unwrap();
    (crashed, end)
}

fn remove_journal(sim: &SimDisk) {
    for name in sim.file_names("/node/journal") {
        sim.remove_file(format!("/node/journal/{name}")).unwrap();
    }
}

async fn check_start(sim: &SimDisk, end: u64, lost: &[(u64, u64)]) {
    let node = Node::start(config(sim)).await.unwrap();
    let log = orders(&node).await;
    assert_eq!(log.latest().await.unwrap(), 0..end);
    assert_eq!(gaps(&log, 0..end).await, lost);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_tools_see_the_records_in_the_journal() {
    let (sim, end) = after_power_cut().await;
    let before = files(&sim);
    let dumped = offline::dump(disk(&sim), "/node", "orders").unwrap();
    assert!(dumped.map(Result::unwrap).count() as u64 >= end - BATCH);
    assert!(!repair(&sim, &accept()).is_damaged);
    assert!(files(&sim) == before);

    let alone = sim.fork();
    offline::start_alone(&disk(&alone), "/node").unwrap();
    check_start(&alone, end, &[]).await;
    // Without the option, the log still finds the journal.
    check_start(&sim, end, &[]).await;
}

#[tokio::test]
async fn a_repair_of_other_damage_keeps_the_records_in_the_journal() {
    let (sim, end) = after_power_cut().await;
    for (path, bytes) in files(&sim) {
        let old = record(5);
        if let Some(position) = bytes.windows(old.len()).position(|window| window == old) {
            assert!(path.starts_with(ORDERS), "the journal still has the first record");
            sim.overwrite(path, position as u64, b"######").unwrap();
        }
    }
    let undone = sim.fork();
    assert!(repair(&undone, &accept()).is_changed);
    offline::repair(&disk(&undone), &RepairOptions { undo: true, ..accept() }).unwrap();
    assert!(files(&undone).into_iter().filter(|(path, _)| !path.starts_with("/node/repair")).eq(files(&sim)));

    assert!(repair(&sim, &accept()).is_changed);
    remove_journal(&sim);
    check_start(&sim, end, &[(0, BATCH)]).await;
}

#[tokio::test]
async fn a_repair_without_the_journal_skips_all_offsets_that_it_may_have_had() {
    let (sim, end) = after_power_cut().await;
    remove_journal(&sim);
    let report = repair(&sim, &RepairOptions { apply: true, ..plan() });
    assert!(report.is_damaged && !report.is_changed, "{report}");
    assert!(report.to_string().contains("The node's journal is missing or damaged"), "{report}");
    let text = report.to_string();
    let advice =
        ["put it back", "/node/journal", "--accept-loss"].map(|words| text.find(words).expect(&text));
    assert!(advice.is_sorted(), "{text}");
    assert!(repair(&sim, &accept()).is_changed);

    let node = Node::start(config(&sim).journal(true)).await.unwrap();
    let log = orders(&node).await;
    let next = log.append("next").await.unwrap();
    assert!(next >= end, "the offset {next} was given out before");
    assert_eq!(gaps(&log, 0..end).await.len(), 1);
    node.shutdown().await.unwrap();
}

/// How often a check and a backup list the journal of a node with this many logs.
async fn listings_of_the_journal(logs: usize) -> [usize; 2] {
    let running = SimDisk::new(1);
    let node = Node::start(config(&running).journal(true).segment_bytes(1 << 20)).await.unwrap();
    allow_journal(&node);
    for name in (0..logs).map(|number| format!("log{number}")) {
        while running.read_file(format!("/node/logs/{name}/JOURNAL")).is_none() {
            node.log(&name).await.unwrap().append("record").await.unwrap();
        }
    }
    let commands: [fn(&SimDisk); 2] = [
        |sim| assert!(!repair(sim, &plan()).is_damaged),
        |sim| offline::backup(&disk(sim), "/node", "/backup").unwrap(),
    ];
    commands.map(|command| {
        let sim = running.fork();
        sim.process_crash();
        sim.record_trace(true);
        command(&sim);
        let listings = sim.trace().into_iter().filter(|call| call.operation == Operation::List);
        listings.filter(|call| call.path.contains("journal")).count()
    })
}

#[tokio::test]
async fn a_command_reads_the_journal_once_for_all_logs() {
    let for_one = listings_of_the_journal(1).await;
    assert!(!for_one.contains(&0));
    assert_eq!(listings_of_the_journal(6).await, for_one);
}
