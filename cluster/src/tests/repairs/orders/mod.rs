//! After a power cut and damage to the journal, tries the orders of starts, checks, backups and repairs.
//!
//! Each record that the best order gives back can still be had after any other. No step calls a log whole
//! before a repair has named its loss, and no offset is used twice.
//!
//! The search damages each file and block of the journal. It damages the journal's last writes only
//! if the witnesses know them, because nothing else tells such damage from a power cut.

mod copies;
mod damage;
mod steps;

use std::collections::BTreeSet;

use stonelog::disk::sim::Loss;

use super::*;
use crate::tests::sized;
use damage::{Damage, PowerCut};
use steps::{Run, STEPS, Step};

const NODE: &str = "/node";
const LOGS: [&str; 4] = ["a", "b", "c", "d"];
/// Each log has acknowledged the records below this offset.
const END: u64 = 12;
const VALUE_BYTES: usize = 500;

/// Each with its log and its offset.
type Records = BTreeSet<(&'static str, u64)>;
/// The error says which rule is broken.
type Judged<T = ()> = Result<T, String>;

fn records() -> impl Iterator<Item = (&'static str, u64)> {
    LOGS.into_iter().flat_map(|name| (0..END).map(move |offset| (name, offset)))
}

fn value(log: &str, offset: u64) -> Vec<u8> {
    format!("{:.<VALUE_BYTES$}", format!("<{log} {offset}>")).into_bytes()
}

/// The limits of the journal follow from the size of a segment, so these few records reach them.
async fn start(sim: &SimDisk, directory: &str) -> Node {
    let config = Config { directory: directory.into(), ..config(sim) };
    Node::start(config.journal(true).segment_bytes(16 << 10)).await.unwrap()
}

fn expect_none<'a>(what: &str, records: impl Iterator<Item = &'a (&'static str, u64)>) -> Judged {
    match Vec::from_iter(records)[..] {
        [] => Ok(()),
        [first, ref others @ ..] => Err(format!("{what}: {first:?} and {} more", others.len())),
    }
}

/// Each order of up to three steps, with the short ones first.
fn all_orders() -> Vec<Vec<Step>> {
    let longer = |orders: &Vec<Vec<Step>>| {
        Some(orders.iter().flat_map(|order| STEPS.map(|step| [order, &[step][..]].concat())).collect())
    };
    std::iter::successors(Some(vec![Vec::new()]), longer).take(4).flatten().collect()
}

/// Returns the broken rules.
async fn try_orders(cut: &PowerCut, damage: &Damage, orders: &[Vec<Step>]) -> Vec<String> {
    let mut outcomes = Vec::new();
    for order in orders {
        let sim = cut.sim.fork();
        damage.apply(&sim);
        outcomes.push(Run::new(sim, NODE).follow(order).await);
    }
    let lost_by_best = outcomes.iter().flatten().min_by_key(|lost| lost.len()).cloned().unwrap_or_default();
    let at_stake = cut.at_stake(damage);
    let judge = |lost: Records| {
        expect_none("another order keeps", lost.difference(&lost_by_best))?;
        expect_none("intact, but lost", at_stake.iter().flat_map(|at_stake| lost.difference(at_stake)))
    };
    let broken = outcomes.into_iter().map(|lost| lost.and_then(judge).err());
    broken.zip(orders).filter_map(|(why, order)| Some(format!("{damage:?}, {order:?}: {}", why?))).collect()
}

/// Each damage gets the orders that people choose most often, and in a full search the others take turns.
async fn search(cut: &PowerCut, damages: impl Iterator<Item = Damage>) {
    let mut others = all_orders().into_iter().cycle().step_by(37);
    let mut broken = 0;
    for damage in damages {
        let mut orders = vec![vec![Step::Backup], vec![Step::Start, Step::Check]];
        orders.extend(others.by_ref().take(sized(0, 2)));
        println!("{damage:?}, {orders:?}");
        let found = try_orders(cut, &damage, &orders).await;
        found.iter().for_each(|why| println!("broken: {why}"));
        broken += found.len();
    }
    assert_eq!(broken, 0, "see the lines above");
}

#[tokio::test(start_paused = true)]
async fn no_order_loses_more_after_a_power_cut_under_load() {
    let cut = PowerCut::new(false).await;
    let [known, others] = cut.damages();
    search(&cut, known.into_iter().chain(sized(Vec::new(), others))).await;
}

#[tokio::test(start_paused = true)]
async fn no_order_loses_more_after_a_power_cut_at_rest() {
    let cut = PowerCut::new(true).await;
    search(&cut, cut.damages().concat().into_iter().step_by(sized(37, 1))).await;
}
