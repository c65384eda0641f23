//! The tools on a compacted log.

use std::time::Duration;

use super::*;
use crate::Compaction;
use crate::files::recovered;
use crate::format::parts::kept::Piece;
use crate::support::rules::{Rule, break_rule};

/// The second half of the records replaces the first one. A plain record from before stays.
const SURVIVORS: Range<u64> = 21..41;

/// Returns the disk after a kill and after a shutdown, and the start and the end offset of each piece.
async fn compacted() -> ([SimDisk; 2], Vec<(Vec<u8>, u64)>) {
    let sim = SimDisk::new(1);
    let node = Node::start(config(&sim)).await.unwrap();
    let log = orders(&node).await;
    log.append(record(0)).await.unwrap();
    for first in (1..SURVIVORS.end).step_by(BATCH as usize) {
        let mut messages = Messages::default();
        (first..first + BATCH)
            .for_each(|at| messages.push(None, Some(&[(at % 20) as u8]), Some(&record(at)), &[]));
        log.send(messages).await.unwrap();
    }
    log.set_compaction(Some(Compaction::new().max_lag(Duration::ZERO))).await.unwrap();
    let group = log.group().await.unwrap();
    until(async || group.store.offsets().is_empty()).await;
    let pieces = group.applied.state().kept.pieces.clone();
    let start = |index: Option<u64>| group.store.peek(index.unwrap()).unwrap().encode()[30..100].to_vec();
    let pieces: Vec<_> = pieces.iter().map(|piece| (start(piece.index), piece.end)).collect();
    assert!(pieces.len() >= 3);
    // The last entry has its own story. See `losses`.
    log.consumer("billing").commit(None, 0).await.unwrap();
    (killed_and_stopped(sim, node, b"billing").await, pieces)
}

fn dumped(sim: &SimDisk, directory: &str) -> Vec<u64> {
    let records = offline::dump(disk(sim), directory, "orders").unwrap().map(|it| it.unwrap().record);
    records.inspect(|it| assert_eq!(it.bytes, record(it.offset))).map(|it| it.offset).collect()
}

/// Checks what the node and `dump` show, also after one more pass.
async fn check(sim: &SimDisk, directory: &str, lost: Range<u64>) {
    let expected: Vec<u64> = [0].into_iter().chain(SURVIVORS).filter(|at| !lost.contains(at)).collect();
    assert_eq!(dumped(sim, directory), expected);
    let node = Node::start(Config { directory: directory.into(), ..config(sim) }).await.unwrap();
    let (log, mut next, mut read) = (orders(&node).await, 0, Vec::new());
    while next < SURVIVORS.end {
        match log.read_many(next, 1 << 20).await {
            Ok(records) => read.extend(records.iter().map(|record| record.offset)),
            Err(Error::Lost { offsets }) if offsets.end <= lost.end => next = offsets.end,
            Err(error) => panic!("at offset {next}: {error}"),
        }
        next = next.max(read.last().map_or(0, |last| last + 1));
    }
    assert_eq!(read, expected);
    log.set_compaction(Some(Compaction::new().max_lag(Duration::ZERO))).await.unwrap();
    let mut messages = Messages::default();
    messages.push(None, Some(b"new"), Some(&record(next)), &[]);
    log.send(messages).await.unwrap();
    let group = log.group().await.unwrap();
    until(async || group.store.offsets().start > next).await;
    node.shutdown().await.unwrap();
    assert_eq!(dumped(sim, directory), [expected, vec![next]].concat());
}

#[tokio::test]
async fn a_compacted_log_is_dumped_and_restored() {
    for sim in compacted().await.0 {
        assert!(!repair(&sim, &plan()).is_damaged);
        offline::backup(&disk(&sim), "/node", "/backup").unwrap();
        offline::restore(&disk(&sim), "/backup", "/restored", None).unwrap();
        assert!(
            offline::start_alone(&disk(&sim), "/restored").unwrap().iter().all(|it| it.given_up.is_empty())
        );
        check(&sim, "/restored", 0..0).await;
        // A backup goes on from an earlier pass.
        check(&sim, "/node", 0..0).await;
        offline::backup(&disk(&sim), "/node", "/backup").unwrap();
        offline::restore(&disk(&sim), "/backup", "/newer", None).unwrap();
        assert_eq!(dumped(&sim, "/newer"), dumped(&sim, "/node"));
    }
}

#[tokio::test]
async fn a_lost_piece_costs_only_its_survivors() {
    let (disks, pieces) = compacted().await;
    for (sim, place) in disks.iter().flat_map(|sim| [0, 1, pieces.len() - 1].map(|place| (sim.fork(), place)))
    {
        let lost = place.checked_sub(1).map_or(0, |before| pieces[before].1)..pieces[place].1;
        offline::backup(&disk(&sim), "/node", "/backup").unwrap();
        spoil(&sim, &pieces[place].0);
        let (searched, search) = (sim.fork(), vec!["/backup".into()]);
        assert!(repair(&searched, &RepairOptions { apply: true, search, ..plan() }).is_changed);
        assert_eq!(dumped(&searched, "/node").len(), 21);

        let report = repair(&sim, &accept()).to_string();
        assert!(
            report.contains(&format!("at the offsets {lost:?}.")) && report.contains("compacted"),
            "{report}"
        );
        assert!(!repair(&sim, &plan()).is_damaged);
        check(&sim, "/node", lost).await;
    }
}

#[tokio::test]
async fn lost_state_files_cost_no_survivor() {
    let [_, stopped] = compacted().await.0;
    for kinds in [&["snapshot"][..], &["snapshot", "checkpoint"]] {
        let sim = stopped.fork();
        kinds.iter().for_each(|kind| sim.remove_file(format!("/node/state/orders.{kind}")).unwrap());
        assert!(repair(&sim, &accept()).is_changed);
        check(&sim, "/node", 0..0).await;
    }
}

#[tokio::test]
async fn pieces_that_overlap_give_each_survivor_once() {
    let [_, stopped] = compacted().await.0;
    let node = Node::start(config(&stopped)).await.unwrap();
    let group = orders(&node).await.group().await.unwrap();
    // A repair lists a piece of another pass, which begins before the end of the piece before it.
    let pieces = group.applied.state().kept.pieces.clone();
    let overlapping = [&[Piece { end: 1, ..pieces[0] }], &pieces[..]].concat();
    group.applied.state().kept.pieces = overlapping.into();
    let now = *group.applied.progress().borrow();
    let copies = [Some(Rule::SurvivorsReadOnce), None].map(|rule| {
        break_rule(rule);
        let mut copies = 0;
        let read = group.applied.view(now).read(&group.store, 0, 1 << 20, |run| {
            copies += usize::from(run.offsets.start == 0);
            Ok(true)
        });
        read.map(|_| copies).unwrap()
    });
    assert_eq!(copies, [2, 1]);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_survivors_are_named_even_if_nothing_shows_the_compaction() {
    let ([_, sim], pieces) = compacted().await;
    pieces.iter().for_each(|(start, _)| spoil(&sim, start));
    ["snapshot", "checkpoint"]
        .iter()
        .for_each(|kind| sim.remove_file(format!("/node/state/orders.{kind}")).unwrap());
    let report = repair(&sim, &plan()).to_string();
    assert!(report.contains("if the log was compacted: the records at the offsets 0..41."), "{report}");
}

/// A stopped node whose second pass has dropped the key 0, and has then lost its first piece.
async fn with_the_pieces_of_two_passes() -> SimDisk {
    let sim = SimDisk::new(1);
    // No archive ever gets the entries of the first pass, so they stay.
    let node = Node::start(Config { is_archived: true, ..config(&sim) }).await.unwrap();
    let log = orders(&node).await;
    let group = log.group().await.unwrap();
    for first in (0..40).step_by(BATCH as usize) {
        let mut messages = Messages::default();
        (first..first + BATCH).for_each(|at| messages.push(None, Some(&[at as u8]), Some(&record(at)), &[]));
        log.send(messages).await.unwrap();
    }
    log.set_compaction(Some(Compaction::new().max_lag(Duration::ZERO))).await.unwrap();
    until(async || group.applied.state().kept.end() == 40).await;
    let mut newer = Messages::default();
    newer.push(None, Some(&[0]), Some(&record(40)), &[]);
    log.send(newer).await.unwrap();
    until(async || group.applied.state().kept.end() == 41).await;
    let first_piece = group.applied.state().kept.pieces[0];
    let entry = group.store.peek(first_piece.index.unwrap()).unwrap().encode();
    log.consumer("billing").commit(None, 0).await.unwrap();
    node.shutdown().await.unwrap();
    spoil(&sim, &entry[30..100]);
    sim
}

#[tokio::test]
async fn the_operator_chooses_between_old_values_and_a_gap() {
    let kept = with_the_pieces_of_two_passes().await;
    let dropped = kept.fork();
    let noted =
        |sim| recovered::load(&disk(sim), Path::new("/node")).unwrap().unwrap().logs["orders"].clone();

    let text = repair(&kept, &plan()).to_string();
    assert!(
        text.contains("--accept-old-values\n") && text.ends_with("/node --apply --accept-loss\n"),
        "{text}"
    );
    let text = repair(&kept, &RepairOptions { accept_old_values: true, ..accept() }).to_string();
    assert!(noted(&kept).old_values_below.is_some() && noted(&kept).lost.is_empty(), "{text}");
    assert_eq!(dumped(&kept, "/node"), Vec::from_iter(0..41));

    let text = repair(&dropped, &accept()).to_string();
    assert_eq!(noted(&dropped).old_values_below, None, "{text}");
    let gap = noted(&dropped).lost[0].clone();
    assert_eq!(gap.start, 0, "{text}");
    assert_eq!(dumped(&dropped, "/node"), Vec::from_iter(gap.end..41));
}

#[tokio::test]
async fn a_deleted_key_comes_back_only_if_the_operator_accepts_that() {
    let [_, sim] = compacted().await.0;
    let node = Node::start(config(&sim)).await.unwrap();
    let log = orders(&node).await;
    log.set_compaction(Some(Compaction::new().min_lag(Duration::from_secs(1 << 30)))).await.unwrap();
    let mut deletion = Messages::default();
    deletion.push(None, Some(&[1]), None, &[(b"the tombstone of the key 1", None)]);
    assert_eq!(log.send(deletion).await.unwrap().start, SURVIVORS.end);
    log.consumer("billing").commit(Some(0), 1).await.unwrap();
    node.shutdown().await.unwrap();
    spoil(&sim, b"the tombstone of the key 1");

    let refused = repair(&sim, &accept());
    assert!(refused.is_damaged && !refused.is_changed, "{refused}");
    assert!(refused.to_string().ends_with("--accept-old-values --apply --accept-loss\n"), "{refused}");
    assert!(repair(&sim, &RepairOptions { accept_old_values: true, ..accept() }).is_changed);
    assert!(dumped(&sim, "/node").contains(&SURVIVORS.start));
}

also_with_journal! {
    a_compacted_log_is_dumped_and_restored,
    a_lost_piece_costs_only_its_survivors,
    lost_state_files_cost_no_survivor,
    the_survivors_are_named_even_if_nothing_shows_the_compaction,
    the_operator_chooses_between_old_values_and_a_gap,
}
