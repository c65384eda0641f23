//! Stonelog itself. Only the durability differs from the default options, and at the level of a kill
//! the use of maps, which is its fastest setting there.
//!
//! The variant `stonelog+4g` raises the bound on unsynced data from 64 MiB to 4 GiB, with segments
//! of 1 GiB. Like most peers, it then syncs nothing during a burst of appends. `stonelog+map` reads
//! through memory maps.

use std::collections::VecDeque;
use std::path::Path;

use anyhow::Result;
use stonelog::{Durability, Journal, Log, Options, ReadMode, Ticket};

use crate::level::{Level, Offer};
use crate::payload::Payloads;
use crate::subject::{Kind, Logs, Subject, Variant};

/// Stonelog as one of the measured libraries.
pub struct Stonelog {
    pub variant: Option<Variant>,
}

struct Open {
    log: Log,
}

impl Kind for Stonelog {
    fn name(&self) -> &'static str {
        match self.variant {
            None => "stonelog",
            Some(Variant::RaisedBound) => "stonelog+4g",
            Some(Variant::Mapped) => "stonelog+map",
        }
    }

    fn variant(&self) -> Option<Variant> {
        self.variant
    }

    fn offers(&self) -> &'static [Offer] {
        &[
            (Level::PowerCut, "Always"),
            (Level::Kill, "Manual, with write_through and maps"),
            (Level::CleanEnd, "Manual"),
        ]
    }

    fn verifies_reads(&self) -> bool {
        true
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        let unsynced = Options::new().durability(Durability::Manual).readers_see_appended(true);
        let options = match level {
            // Readers see only durable records. At this level, every appended record is durable.
            Level::PowerCut => Options::new().durability(Durability::Always),
            Level::Kill => unsynced.write_through(true).read_mode(ReadMode::Mapped),
            Level::CleanEnd => unsynced,
        };
        let options = match self.variant {
            None => options,
            Some(Variant::RaisedBound) => options.max_unsynced_bytes(4 << 30).segment_bytes(1 << 30),
            Some(Variant::Mapped) => options.read_mode(ReadMode::Mapped),
        };
        Ok(Box::new(Open { log: options.open(directory)? }))
    }

    fn open_many(&self, directory: &Path, count: usize) -> Result<Box<dyn Logs>> {
        let options = Options::new().journal(&Journal::open(directory.join("journal"))?);
        let open = |log: usize| Ok(Open { log: options.clone().open(directory.join(log.to_string()))? });
        Ok(Box::new(Many { logs: (0..count).map(open).collect::<Result<_>>()? }))
    }
}

/// Logs with a shared journal.
struct Many {
    logs: Vec<Open>,
}

impl Logs for Many {
    fn append(&self, log: usize, _nth: u64, payload: &[u8]) -> Result<()> {
        self.logs[log].append(payload)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        self.logs.iter().map(|log| log.scan(visit)).sum()
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.logs.into_iter().try_for_each(|open| Ok(open.log.close()?))
    }
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.log.append(payload)?;
        Ok(())
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        self.log.append_batch(payloads)?;
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        Ok(self.log.sync()?)
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let mut reader = self.log.reader(self.log.offsets().start);
        let mut count = 0;
        while let Some(record) = reader.next()? {
            visit(record.bytes());
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        visit(&self.log.read(number)?);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        Ok(self.log.truncate_front(number)?)
    }

    fn append_with_tickets(&self, payloads: &mut Payloads, count: u64, window: u64) -> Result<()> {
        let mut waiting: VecDeque<Ticket> = VecDeque::with_capacity(window as usize);
        for number in 0..count {
            if waiting.len() as u64 == window
                && let Some(oldest) = waiting.pop_front()
            {
                oldest.wait()?;
            }
            waiting.push_back(self.log.submit(payloads.one(number)).wait()?);
        }
        for ticket in waiting {
            ticket.wait()?;
        }
        Ok(())
    }

    fn facts(&self) -> Vec<(&'static str, f64)> {
        let recovery = self.log.recovery();
        vec![
            ("scanned_bytes", recovery.scanned_bytes as f64),
            ("copied_records", (recovery.copied.end - recovery.copied.start) as f64),
        ]
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(self.log.close()?)
    }
}
