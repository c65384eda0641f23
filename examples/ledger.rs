//! An event-sourced ledger. Every transfer is a record. The balances are computed from the records.
//!
//! ```text
//! cargo run --release --example ledger -- DIRECTORY bank alice 100
//! cargo run --release --example ledger -- DIRECTORY alice bob 30
//! cargo run --release --example ledger -- DIRECTORY
//! ```
//! `append_at` appends a transfer only if no other one was appended after the balances were computed.
//! So no account is overdrawn. A snapshot of the balances replaces the older records.
//! `ledger_crashes.rs` tests it with random transfers, and a crash at each step.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{BufRead, Write};

use stonelog::{Log, Records};

/// The balances after all records below `next`. The account `bank` creates money.
#[derive(Default)]
pub struct Ledger {
    pub next: u64,
    pub balances: BTreeMap<String, i64>,
}

impl Ledger {
    pub fn open(log: &Log) -> Result<Ledger, Box<dyn Error>> {
        let (mut ledger, (snapshot, records)) = (Ledger::default(), log.load_snapshot()?);
        if let Some(snapshot) = snapshot {
            ledger.next = snapshot.offset();
            for line in snapshot.lines() {
                let line = line?;
                let (name, balance) = line.split_once(' ').ok_or("no balance")?;
                ledger.balances.insert(name.to_string(), balance.parse()?);
            }
        }
        ledger.replay(records).map(|()| ledger)
    }

    fn replay(&mut self, records: Records) -> Result<(), Box<dyn Error>> {
        for record in records {
            let text = String::from_utf8(record?.to_vec())?;
            let [from, to, amount] = text.split(' ').collect::<Vec<_>>()[..] else { return Err(text.into()) };
            *self.balances.entry(from.to_string()).or_default() -= amount.parse::<i64>()?;
            *self.balances.entry(to.to_string()).or_default() += amount.parse::<i64>()?;
            self.next += 1;
        }
        Ok(())
    }

    pub fn transfer(&mut self, log: &Log, from: &str, to: &str, amount: u32) -> Result<(), Box<dyn Error>> {
        let balance = self.balances.get(from).copied().unwrap_or(0);
        if from != "bank" && balance < i64::from(amount) {
            return Err(format!("{from} has only {balance}").into());
        }
        if [from, to].concat().contains([' ', '\n']) {
            return Err("the name of an account must be one word".into());
        }
        log.append_at(self.next, [format!("{from} {to} {amount}")])?;
        self.replay(log.records(self.next..))
    }

    pub fn save(&self, log: &Log) -> Result<(), Box<dyn Error>> {
        let mut snapshot = log.save_snapshot(self.next)?;
        self.balances.iter().try_for_each(|(name, balance)| writeln!(snapshot, "{name} {balance}"))?;
        Ok(snapshot.commit_and_truncate()?)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (directory, transfer) = arguments.split_first().ok_or("usage: ledger DIRECTORY [FROM TO AMOUNT]")?;
    let log = Log::open(directory)?;
    let mut ledger = Ledger::open(&log)?;
    if let [from, to, amount] = transfer {
        ledger.transfer(&log, from, to, amount.parse()?)?;
    }
    if log.offsets().end - log.offsets().start >= 1000 {
        ledger.save(&log)?;
    }
    ledger.balances.iter().for_each(|(name, balance)| println!("{name} {balance}"));
    Ok(log.close()?)
}
