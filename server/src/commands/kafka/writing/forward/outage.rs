//! Logs when an outage begins, when its cause changes, and when it ends.
//!
//! Invariant: causes that take turns do not fill the log.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::commands::kafka::output::note;

const PAUSE: Duration = Duration::from_secs(1);
/// A cause that returns is logged again after this time.
const REPETITION: Duration = Duration::from_secs(300);

#[derive(Default)]
pub struct Outage {
    start: Option<Instant>,
    last_logged: String,
    recently_logged: BTreeMap<String, Instant>,
}

impl Outage {
    pub fn duration(&self) -> Option<Duration> {
        self.start.map(|start| start.elapsed())
    }

    /// Waits before the next attempt.
    pub async fn pause(&mut self, why: &str) {
        let cause = cause_of(why);
        self.recently_logged.retain(|_, logged| logged.elapsed() < REPETITION);
        if cause != self.last_logged && !self.recently_logged.contains_key(&cause) {
            note(&match self.start {
                None => format!("cannot forward, and keeps trying. The jobs stay in the queue. Cause: {why}"),
                Some(_) => format!("the outage has a new cause: {why}"),
            });
            self.recently_logged.insert(cause.clone(), Instant::now());
            self.last_logged = cause;
        }
        self.start.get_or_insert_with(Instant::now);
        sleep(PAUSE).await;
    }

    pub fn end(&mut self) {
        if let Some(duration) = std::mem::take(self).duration() {
            note(&format!("forwarding again, after {} s", duration.as_secs()));
        }
    }
}

/// Another partition, size or number of seconds is no new cause. Another error code is.
fn cause_of(why: &str) -> String {
    let (words, code) = why.rsplit_once("error ").unwrap_or((why, ""));
    words.replace(|letter: char| letter.is_ascii_digit(), "") + code
}
