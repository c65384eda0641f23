//! Shows a queue to the audit as a log. An append is a push, and a scan finishes all jobs.

use std::path::Path;

use anyhow::Result;

use super::peers::{Contender, JobQueue};
use crate::level::{Level, Offer};
use crate::subject::{Kind, Subject, Unsupported};

impl Kind for Contender {
    fn name(&self) -> &'static str {
        self.name
    }

    fn offers(&self) -> &'static [Offer] {
        self.offers
    }

    /// No row compares the reads of queues.
    fn verifies_reads(&self) -> bool {
        false
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        Ok(Box::new(AsLog((self.open)(directory, level)?)))
    }
}

struct AsLog(Box<dyn JobQueue>);

impl Subject for AsLog {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.0.push(payload)
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        payloads.iter().try_for_each(|payload| self.0.push(payload))
    }

    fn sync(&self) -> Result<()> {
        Err(Unsupported.into())
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let mut count = 0;
        while let Some(job) = self.0.try_finish()? {
            visit(&job);
            count += 1;
        }
        Ok(count)
    }

    fn read(&self, _number: u64, _visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        Err(Unsupported.into())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}
