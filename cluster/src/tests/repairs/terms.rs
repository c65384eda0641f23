//! The terms of records, through truncations, damage, repairs and restores.

use super::*;
use crate::api::reads::stored::Stored;
use crate::api::reads::wanted::Wanted;
use stonelog::internals::SimInternals;

/// Some day in 2027.
const NOW: u64 = 1_800_000_000_000;

/// Starts the node in a new term, and appends the batches from these offsets. Returns the term.
async fn next_term(sim: &SimDisk, firsts: &[u64]) -> u64 {
    offline::start_alone(&disk(sim), "/node").unwrap();
    let node = Node::start(config(sim)).await.unwrap();
    let log = orders(&node).await;
    for first in firsts {
        assert_eq!(log.send(batch(*first)).await.unwrap().start, *first);
    }
    let term = log.leader().unwrap().1;
    node.shutdown().await.unwrap();
    term
}

#[tokio::test]
async fn each_term_ends_after_its_last_record_whatever_happens_to_the_records() {
    let [_, sim] = filled(0).await;
    let two = next_term(&sim, &[200, 210]).await;
    let (idle, four) = (next_term(&sim, &[]).await, next_term(&sim, &[220]).await);
    let node = Node::start(config(&sim)).await.unwrap();
    let log = orders(&node).await;
    let (one, now) = (log.term_at(199).await.unwrap(), log.leader().unwrap().1);
    assert!(one < two && two < idle && idle < four && four <= now);
    for (offset, term) in [(0, one), (200, two), (219, two), (220, four), (230, now)] {
        assert_eq!(log.term_at(offset).await.unwrap(), term);
    }
    let wanted =
        Wanted { offset: 195, end: u64::MAX, bytes: 1 << 20, first_bytes: 0, knows_zstd: true, epoch: None };
    let runs = log.read_stored(wanted).await.unwrap().into_iter().map(|part| match part {
        Stored::Records { term, records } => (term, records.len()),
        batch => panic!("{batch:?}"),
    });
    assert_eq!(runs.collect::<Vec<_>>(), [(one, 5), (two, 20), (four, 10)]);
    let terms = [one, two, idle, four, now];
    for front in [0, 205, 230] {
        log.truncate_front(front).await.unwrap();
        for (term, end) in terms.into_iter().zip([200, 220, 220, 230, 230]) {
            assert_eq!(log.end_of_term(term).await.unwrap(), Some((term, end.max(front))), "from {front}");
        }
    }
    assert_eq!(log.end_of_term(now + 1).await.unwrap(), None);
}

#[tokio::test]
async fn a_reader_of_records_that_a_repair_gave_up_is_not_beyond_the_end_of_their_term() {
    let [killed, _] = filled(0).await;
    spoil(&killed, &record(195));
    repair(&killed, &RepairOptions { next_offset: vec![("orders".to_string(), 200)], ..accept() });
    let node = Node::start(config(&killed)).await.unwrap();
    let log = orders(&node).await;
    log.send(batch(RECORDS)).await.unwrap();
    let term = log.term_at(0).await.unwrap();
    assert_eq!(log.end_of_term(term).await.unwrap(), Some((term, 200)));
}

#[tokio::test]
async fn a_restored_or_repaired_log_has_a_higher_term_than_it_had_after_the_backup() {
    let [_, sim] = filled(0).await;
    sim.set_now_millis(NOW);
    let (restored, repaired) = (sim.fork(), sim.fork());
    next_term(&sim, &[200]).await;
    let seen = next_term(&sim, &[210]).await;

    restored.set_now_millis(NOW + 60_000);
    assert!(next_term(&restored, &[200, 210, 220]).await > seen);
    let node = Node::start(config(&restored)).await.unwrap();
    // The reader of the old record 215 learns that the records from 200 on are others now.
    assert_eq!(orders(&node).await.end_of_term(seen).await.unwrap().unwrap().1, 200);

    repaired.set_now_millis(NOW + 60_000);
    spoil(&repaired, &record(185));
    repair(&repaired, &accept());
    let node = Node::start(config(&repaired)).await.unwrap();
    assert!(orders(&node).await.leader().unwrap().1 > seen);
}

#[tokio::test]
async fn a_log_that_is_created_again_has_a_higher_term_than_ever() {
    let [_, sim] = filled(0).await;
    sim.set_now_millis(NOW);
    let mut seen = next_term(&sim, &[]).await;
    sim.set_now_millis(NOW + 60_000);
    sim.set_tick_millis(0);
    let node = Node::start(config(&sim)).await.unwrap();
    for _ in 0..3 {
        node.delete_log("orders").await.unwrap();
        let log = orders(&node).await;
        assert_eq!(log.append(b"new").await.unwrap(), 0);
        // A reader of the old log learns that all its records are gone.
        assert_eq!(log.end_of_term(seen).await.unwrap(), Some((seen, 0)));
        assert!(std::mem::replace(&mut seen, log.leader().unwrap().1) < seen);
    }
}

also_with_journal! {
    a_reader_of_records_that_a_repair_gave_up_is_not_beyond_the_end_of_their_term,
    a_restored_or_repaired_log_has_a_higher_term_than_it_had_after_the_backup,
}
