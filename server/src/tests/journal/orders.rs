//! Takes starts, checks and backups in each order on a damaged sole node, and then repairs it.
//!
//! Invariants: each order gives back all records that any order does. While a record is missing, no step
//! calls the node whole, and the repair names that record.
//!
//! With `STONELOG_FULL`, it damages each file and block of the journal in turn.

use std::path::Path;

use stonelog::disk::sim::SimDisk;
use tokio::time::sleep;

use super::{create, kill_while_busy};
use crate::tests::disks::{self, Crash, Damage, JOURNAL, JournalDamage, files, journal_blocks};
use crate::tests::judge::losses::Recovery;
use crate::tests::judge::{Verdict, violation};
use crate::tests::recovery::{Printed, proposed_repair};
use crate::tests::story::Setup;
use crate::tests::world::{World, seconds};
use crate::tests::{Variant, found, is_full, simulate};

#[derive(Debug, Clone, Copy)]
enum Step {
    StartAndStop,
    StartAndPowerCut,
    Check,
    BackUp,
}

/// The first one is the repair alone.
const ORDERS: [&[Step]; 4] = {
    use Step::*;
    [
        &[],
        &[BackUp, StartAndStop, Check],
        &[StartAndStop, Check, StartAndStop, BackUp],
        &[StartAndPowerCut, BackUp, StartAndPowerCut, Check],
    ]
};

/// The partition, the offset and the number of each record.
type Records = std::collections::BTreeSet<(String, i64, usize)>;

/// What one order has led to.
struct Outcome {
    order: &'static [Step],
    /// The steps that have found nothing wrong.
    content: Vec<Step>,
    repair: Recovery,
    records: Records,
}

/// Returns whether the step calls the node whole.
async fn take(world: &mut World, step: Step) -> bool {
    let command = match step {
        Step::Check => "stonelogd repair --data /data",
        Step::BackUp => "stonelogd backup --data /data /backup",
        Step::StartAndStop | Step::StartAndPowerCut => {
            world.start(1);
            sleep(seconds(3)).await;
            let status = world.status(1).await;
            match step {
                Step::StartAndStop => drop(world.stop(&[1]).await),
                _ => world.crash(1, true),
            }
            return status.code == 0;
        }
    };
    world.run(1, command, seconds(60)).await.code == 0
}

/// Repairs as the command proposes.
async fn repair(world: &World) -> Recovery {
    let mut line = "stonelogd repair --data /data".to_string();
    for _ in 0..4 {
        let ended = world.run_quietly(1, &format!("{line} --json"), seconds(60)).await;
        let printed = Printed::parse(&ended.output);
        world.history.quote(&printed.text);
        if printed.is_changed {
            return Recovery::of(&printed.report);
        }
        let Some(next) = proposed_repair(&printed.text) else { break };
        line = next;
    }
    Recovery::default()
}

/// A reader of files sees the newest records only after a start has recovered them.
async fn records_after_start(world: &mut World) -> (Records, bool) {
    let is_whole = take(world, Step::StartAndStop).await;
    let disk = world.disk(1);
    let mut records = Records::new();
    for log in disks::logs(&disk).into_iter().filter(|log| disks::is_partition(log)) {
        let copies = disks::intact_in(&disk, "/data", &log);
        records.extend(copies.into_iter().map(|(number, offset)| (log.clone(), offset, number)));
    }
    (records, is_whole)
}

async fn follow(world: &mut World, damaged: &SimDisk, order: &'static [Step]) -> Result<Outcome, String> {
    world.history.note(format!("the order {order:?}"));
    world.set_disk(1, damaged.fork());
    let mut content = Vec::new();
    for step in order {
        if take(world, *step).await {
            content.push(*step);
        }
    }
    let repair = repair(world).await;
    match records_after_start(world).await {
        (records, true) => Ok(Outcome { order, content, repair, records }),
        (_, false) => Err(format!("{order:?}: the repaired node is not healthy")),
    }
}

fn is_named(repair: &Recovery, log: &str, offset: i64) -> bool {
    repair.partitions.get(log).is_some_and(|named| {
        named.offsets.iter().any(|lost| lost.contains(&offset))
            || named.from.is_some_and(|from| from <= offset)
    })
}

/// Returns what is wrong with an outcome. `best` has the records of all orders.
fn judge(damage: Damage, outcome: &Outcome, all: &Records, best: &Records) -> Vec<String> {
    let Outcome { order, content, repair, records } = outcome;
    let lost = all - records;
    let unnamed = lost.iter().filter(|(log, offset, _)| !is_named(repair, log, *offset)).count();
    let mut wrong = Vec::new();
    if !records.is_subset(all) {
        wrong.push("a record has another offset".to_string());
    }
    if records != best {
        wrong.push(format!("{} records are lost, and {} at best", lost.len(), (all - best).len()));
    }
    if unnamed > 0 {
        wrong.push(format!("the loss of {unnamed} records is not named"));
    }
    // A start reads no old entries. The scrub finds their damage later.
    let may_be_unread = matches!(damage, Damage::AnyEntry | Damage::MiddleEntry);
    let must_notice = |step: &&Step| !may_be_unread || matches!(step, Step::Check | Step::BackUp);
    if !lost.is_empty() {
        wrong.extend(content.iter().filter(must_notice).map(|step| format!("{step:?} calls the node whole")));
    }
    if matches!(damage, Damage::Journal(_)) && repair.names_topics {
        wrong.push("the topics and their configs are in doubt".to_string());
    }
    wrong.into_iter().map(|what| format!("{order:?}: {what}")).collect()
}

/// Returns what is wrong in any order. A small run compares the first order with one other.
async fn try_orders(world: &mut World, damaged: &SimDisk, damage: Damage, all: &Records) -> Vec<String> {
    let orders = ORDERS.into_iter().take(if is_full() { ORDERS.len() } else { 2 });
    let mut outcomes = Vec::new();
    for order in orders {
        match follow(world, damaged, order).await {
            Ok(outcome) => outcomes.push(outcome),
            Err(wrong) => return vec![wrong],
        }
    }
    let best = outcomes.iter().flat_map(|outcome| outcome.records.clone()).collect();
    outcomes.iter().flat_map(|outcome| judge(damage, outcome, all, &best)).collect()
}

type Damages = fn(&SimDisk) -> Vec<Damage>;

async fn sweep(world: &mut World, damages: Damages, after: Crash) -> Verdict {
    found(world, 1, None).await?;
    let partitions = create(world).await;
    kill_while_busy(world, &partitions).await;
    let killed = world.disk(1).fork();
    let (all, _) = records_after_start(world).await;
    assert_eq!(all.len(), world.model.borrow().count());

    let mut wrong = Vec::new();
    for damage in damages(&killed) {
        world.history.note(format!("{damage:?} after a {after:?}"));
        let damaged = killed.fork();
        if disks::damage(&damaged, "a-0", damage, after).is_some() {
            let found = try_orders(world, &damaged, damage, &all).await;
            wrong.extend(found.iter().map(|what| format!("{damage:?}, {what}")));
        }
    }
    world.is_judged = true;
    if wrong.is_empty() { Ok(()) } else { violation(2, wrong.join("\n")) }
}

fn check(after: Crash, damages: Damages) {
    let report =
        simulate(0, &Setup::default(), &Variant::default(), |world| Box::pin(sweep(world, damages, after)));
    if let Err(violation) = report.verdict {
        panic!("{}\n\n{}", report.history, violation.why);
    }
    assert!(report.history.contains("the order"), "nothing was damaged");
}

/// A small run takes only the block in the middle.
fn each_block(disk: &SimDisk, damage: fn(usize) -> JournalDamage) -> Vec<Damage> {
    let count = journal_blocks(disk).len();
    let numbers = (0..count).filter(|number| is_full() || *number == count / 2);
    numbers.map(damage).map(Damage::Journal).collect()
}

#[test]
fn any_order_after_the_journal_has_lost_files() {
    check(Crash::PowerCut, |disk| {
        let count = if is_full() { files(disk, Path::new(JOURNAL)).len() } else { 0 };
        let single = (0..count).map(JournalDamage::File);
        single.chain([JournalDamage::AllFiles, JournalDamage::End]).map(Damage::Journal).collect()
    });
}

#[test]
fn any_order_after_a_zeroed_block_of_the_journal() {
    check(Crash::PowerCut, |disk| each_block(disk, JournalDamage::ZeroedBlock));
}

#[test]
fn any_order_after_a_flipped_bit_in_the_journal() {
    check(Crash::PowerCut, |disk| each_block(disk, JournalDamage::FlippedBit));
}

#[test]
fn any_order_after_a_cut_file_of_the_journal() {
    check(Crash::PowerCut, |disk| each_block(disk, JournalDamage::Cut));
}

#[test]
fn any_order_after_damage_to_a_log_that_needs_the_journal() {
    use Damage::*;
    for after in [Crash::PowerCut, Crash::Kill] {
        check(after, |_| match is_full() {
            true => vec![Manifest, AnyEntry, MiddleEntry, RecentEntry, LastEntry, Checkpoint, Directory],
            false => vec![Manifest],
        });
    }
}
