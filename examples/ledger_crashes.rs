//! Tests the example `ledger`: proptest invents the transfers, and `CrashTest` crashes each step.
//!
//! ```text
//! cargo test --test ledger_crashes
//! ```
//! To see a failure shrink to one transfer, open the log below with `Durability::Manual`.

#[path = "ledger.rs"]
#[allow(dead_code, reason = "the test does not call `main`")]
mod ledger;

use std::collections::BTreeMap;
use std::error::Error;

use ledger::Ledger;
use proptest::prelude::*;
use proptest::sample::select;
use stonelog::disk::sim::{CrashTest, Promises, SimDisk};

type Balances = BTreeMap<String, i64>;

#[derive(Debug, Clone)]
enum Action {
    Transfer { from: &'static str, to: &'static str, amount: u32 },
    Snapshot,
}

fn action() -> impl Strategy<Value = Action> {
    let account = || select(&["bank", "alice", "bob"]);
    let transfer = (account(), account(), 1..100_u32);
    prop_oneof![
        3 => transfer.prop_map(|(from, to, amount)| Action::Transfer { from, to, amount }),
        1 => Just(Action::Snapshot),
    ]
}

/// The balances after each transfer that is covered, computed without the ledger.
fn model(actions: &[Action]) -> Vec<Balances> {
    let mut balances = Balances::new();
    let mut history = vec![balances.clone()];
    for action in actions {
        let Action::Transfer { from, to, amount } = *action else { continue };
        let amount = i64::from(amount);
        if from == "bank" || balances.get(from).is_some_and(|balance| *balance >= amount) {
            *balances.entry(from.to_string()).or_default() -= amount;
            *balances.entry(to.to_string()).or_default() += amount;
            history.push(balances.clone());
        }
    }
    history
}

/// Promises each transfer that has succeeded.
fn program(actions: &[Action], disk: &SimDisk, promises: &Promises<Action>) -> Result<(), Box<dyn Error>> {
    let log = disk.options().open("/ledger")?;
    let mut ledger = Ledger::open(&log)?;
    for action in actions {
        match *action {
            Action::Snapshot => ledger.save(&log)?,
            Action::Transfer { from, to, amount } => match ledger.transfer(&log, from, to, amount) {
                Ok(()) => promises.push(action.clone()),
                Err(error) if error.is::<stonelog::Error>() => return Err(error),
                Err(_overdrawn) => {}
            },
        }
    }
    Ok(log.close()?)
}

/// All promised transfers must be there. The one that the crash interrupted may be there too.
fn restart(history: &[Balances], disk: &SimDisk, promised: &[Action]) -> Result<(), Box<dyn Error>> {
    let ledger = Ledger::open(&disk.options().open("/ledger")?)?;
    let allowed: Vec<_> = history.iter().skip(promised.len()).take(2).collect();
    assert!(allowed.contains(&&ledger.balances), "{:?} is none of {allowed:?}", ledger.balances);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn no_crash_loses_or_invents_money(actions in prop::collection::vec(action(), 1..12)) {
        let history = model(&actions);
        CrashTest::new().max_runs(1000).run(
            |disk, promises| program(&actions, disk, promises),
            |disk, promised| restart(&history, disk, promised),
        );
    }
}
