//! An event-sourced ledger. Every transfer is a record. The balances are computed from the records.
//!
//! ```text
//! cargo run --release --example ledger -- DIRECTORY bank alice 100
//! cargo run --release --example ledger -- DIRECTORY alice bob 30
//! cargo run --release --example ledger -- DIRECTORY
//! ```
//! `append_at` makes sure that no account is overdrawn. It appends a transfer only if no other
//! transfer was appended after the balances were computed. The log also contains a snapshot of the
//! balances, as a named value. So the program reads only a few records when it starts.

use std::collections::BTreeMap;
use std::error::Error;

use stonelog::Log;

/// The balances computed from all records before offset `next`. The account `bank` creates money,
/// so its balance can be negative.
#[derive(Default)]
struct Ledger {
    next: u64,
    balances: BTreeMap<String, i64>,
}

impl Ledger {
    fn open(log: &Log) -> Result<Ledger, Box<dyn Error>> {
        let mut ledger = Ledger::default();
        if let Some(snapshot) = log.meta("snapshot")? {
            let text = String::from_utf8(snapshot)?;
            let mut lines = text.lines();
            ledger.next = lines.next().ok_or("an empty snapshot")?.parse()?;
            for (name, balance) in lines.filter_map(|line| line.split_once(' ')) {
                ledger.balances.insert(name.to_string(), balance.parse()?);
            }
        }
        ledger.read_on(log)?;
        Ok(ledger)
    }

    fn read_on(&mut self, log: &Log) -> Result<(), Box<dyn Error>> {
        for record in log.records(self.next..) {
            let text = String::from_utf8(record?.to_vec())?;
            let [from, to, amount] = text.split(' ').collect::<Vec<_>>()[..] else { return Err(text.into()) };
            let amount: i64 = amount.parse()?;
            *self.balances.entry(from.to_string()).or_default() -= amount;
            *self.balances.entry(to.to_string()).or_default() += amount;
            self.next += 1;
        }
        Ok(())
    }

    fn transfer(&mut self, log: &Log, from: &str, to: &str, amount: u32) -> Result<(), Box<dyn Error>> {
        loop {
            let balance = self.balances.get(from).copied().unwrap_or(0);
            if from != "bank" && balance < i64::from(amount) {
                return Err(format!("{from} has only {balance}").into());
            }
            match log.append_at(self.next, [format!("{from} {to} {amount}")]) {
                // Another thread has appended a transfer first. Read this transfer, and check the
                // balances again.
                Err(stonelog::Error::UnexpectedOffset { .. }) => self.read_on(log)?,
                appended => return appended.map_err(Into::into).and_then(|_| self.read_on(log)),
            }
        }
    }

    fn save(&self, log: &Log) -> stonelog::Result<()> {
        let lines = self.balances.iter().map(|(name, balance)| format!("{name} {balance}\n"));
        log.put_meta("snapshot", format!("{}\n{}", self.next, lines.collect::<String>()))
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (directory, transfer) = arguments.split_first().ok_or("usage: ledger DIRECTORY [FROM TO AMOUNT]")?;
    let log = Log::open(directory)?;
    let mut ledger = Ledger::open(&log)?;
    if let [from, to, amount] = transfer {
        ledger.transfer(&log, from, to, amount.parse()?)?;
        ledger.save(&log)?;
    }
    ledger.balances.iter().for_each(|(name, balance)| println!("{name} {balance}"));
    Ok(log.close()?)
}
