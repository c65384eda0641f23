//! The part of `stat` for a log that is a queue.

use std::io;
use std::path::Path;
use std::sync::Arc;

use anstyle::Style;
use serde::Serialize;
use stonelog::Error;
use stonelog::internals::queue_stats;

use crate::output::{BAD, ODD, Output};
use crate::read_only::ReadOnlyDisk;

#[derive(Serialize)]
pub(crate) struct Queue {
    waiting: u64,
    delayed: u64,
    running: u64,
    failed: u64,
    dropped: u64,
    lost: u64,
    uncounted_losses: u64,
    oldest_millis: Option<u64>,
}

impl Queue {
    /// Returns `None` for a plain log.
    pub(crate) fn read(disk: &ReadOnlyDisk, directory: &Path) -> stonelog::Result<Option<Queue>> {
        let stats = match queue_stats(Arc::new(disk.clone()), directory) {
            // The rest of the summary shows the damage. The queue of a later release shows as a log.
            Err(Error::Damaged(_) | Error::NotAQueue { .. }) => None,
            stats => stats?,
        };
        Ok(stats.map(|stats| Queue {
            waiting: stats.waiting,
            delayed: stats.delayed,
            running: stats.running,
            failed: stats.failed,
            dropped: stats.dropped,
            lost: stats.lost,
            uncounted_losses: stats.uncounted_losses,
            oldest_millis: stats.oldest.map(|age| age.as_millis().try_into().unwrap_or(u64::MAX)),
        }))
    }

    pub(crate) fn show(&self, output: &mut Output) -> io::Result<()> {
        let Queue { waiting, delayed, running, failed, dropped, lost, .. } = self;
        let delayed = if *delayed > 0 { format!(" ({delayed} delayed)") } else { String::new() };
        let jobs = format!("{waiting} waiting{delayed}, {running} running, {failed} failed");
        output.field(Style::new(), "queue", &jobs)?;
        if let Some(millis) = self.oldest_millis {
            let age = jiff::SignedDuration::from_secs((millis / 1000).cast_signed());
            output.field(Style::new(), "oldest job", &format!("pushed {age:#} ago"))?;
        }
        if *dropped > 0 || *lost > 0 {
            output.field(ODD, "jobs gone", &format!("{dropped} dropped for space, {lost} lost to damage"))?;
        }
        if self.uncounted_losses > 0 {
            output.field(BAD, "jobs gone", "damage has hidden whether more jobs were lost")?;
        }
        Ok(())
    }
}
