//! Runs the audit, the scrub and the pruning, and acts on the losses that they find.
//!
//! Invariant: a pruning runs only right after an audit has found the newest moment whole. So it never takes
//! the last moment that can be restored.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::journals::Position;
use super::{Coordinator, IDLE_INTERVALS, Work};
use crate::archive::upkeep::audit::{Audit, Extent};
use crate::archive::upkeep::expiry::Expiry;
use crate::archive::upkeep::losses::{Handled, Loss};
use crate::archive::upkeep::pruning::Pruning;
use crate::archive::upkeep::scrub::{Budget, Scrub};
use crate::archive::writing::notes::{NodeSettings, StoredAlarm};
use crate::support::lock;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// A longer interval does not delay the audit.
const USUAL_INTERVAL: Duration = Duration::from_secs(10);
/// A healed loss keeps its alarm open for this many intervals, so that a probe sees it.
const ALARM_INTERVALS: u32 = 30;
const DAY_MILLIS: u64 = 86_400_000;
/// An alarm names this many logs.
const EXAMPLES: usize = 8;
/// The scrub reports a trouble after this many failures in a row.
const SCRUB_ATTEMPTS: u32 = 3;

/// The pauses of the upkeep. With the usual interval, they are those that the manual names.
struct Schedule {
    recent_audit: Duration,
    full_audit: Duration,
    scrub: Budget,
}

impl Schedule {
    fn of(interval: Duration) -> Schedule {
        let unit = interval.min(USUAL_INTERVAL);
        Schedule {
            recent_audit: unit * small_in_tests(8, 18),
            full_audit: unit * small_in_tests(24, 540),
            scrub: Budget { per_request: small_in_tests(unit / 20, unit * 3), per_mebibyte: unit * 6 },
        }
    }
}

impl Coordinator<'_> {
    /// Never returns.
    pub(super) async fn keep_up(&self, audit: &Audit) {
        // What the last writer has left may have no cause any more.
        [Work::Audit, Work::Scrub, Work::Pruning].into_iter().for_each(|work| self.set_trouble(work, None));
        let schedule = Schedule::of(self.around.settings.interval);
        tokio::join!(
            self.keep_auditing_recent(audit, &schedule),
            self.keep_auditing_and_pruning(audit, &schedule),
            self.keep_scrubbing(&schedule)
        );
    }

    /// Returns whether any of them is news.
    fn report(&self, mut losses: Vec<Loss>) -> bool {
        let mut known = lock(&self.known);
        losses.retain(|loss| !known.written.handled.is_healed(loss, &known.written.head));
        losses.retain(|loss| known.losses.iter().all(|other| other.name != loss.name));
        known.losses.append(&mut losses);
        if !known.losses.is_empty() {
            self.around.hurry.round.notify_one();
        }
        !known.losses.is_empty()
    }

    /// Tries until the bucket answers. Returns whether nothing is lost.
    async fn audit(&self, audit: &Audit, extent: Extent) -> bool {
        loop {
            match self.try_audit(audit, extent).await {
                Ok(Some(losses)) => {
                    self.set_trouble(Work::Audit, None);
                    return !self.report(losses);
                }
                Ok(None) => {}
                Err(error) => {
                    self.set_trouble(Work::Audit, Some(format!("its objects are unchecked: {error}")))
                }
            }
            sleep(self.around.settings.interval * 3).await;
        }
    }

    async fn try_audit(&self, audit: &Audit, extent: Extent) -> io::Result<Option<Vec<Loss>>> {
        if extent == Extent::All {
            // Without this object, no command finds the cluster.
            self.around.objects.announce().await?;
        }
        let written = lock(&self.known).written.clone();
        audit.check(extent, written.next, &written.handled).await
    }

    async fn keep_auditing_recent(&self, audit: &Audit, schedule: &Schedule) {
        loop {
            sleep(schedule.recent_audit).await;
            self.audit(audit, Extent::Recent).await;
        }
    }

    async fn keep_auditing_and_pruning(&self, audit: &Audit, schedule: &Schedule) {
        let NodeSettings { interval, keep } = self.own_settings();
        let pause = (keep / 8).clamp(interval, Duration::from_secs(6 * 60 * 60));
        let mut next_pruning = Instant::now();
        sleep(interval.min(USUAL_INTERVAL) * IDLE_INTERVALS).await;
        loop {
            let is_whole = self.audit(audit, Extent::All).await;
            if is_whole && Instant::now() >= next_pruning && self.prune(pause).await {
                next_pruning = Instant::now() + pause;
            }
            // After a failed pruning, the next attempt comes sooner.
            let is_overdue = Instant::now() >= next_pruning;
            let wait = if is_overdue { pause / 12 } else { next_pruning - Instant::now() };
            sleep(wait.max(interval * IDLE_INTERVALS).min(schedule.full_audit)).await;
        }
    }

    fn own_settings(&self) -> NodeSettings {
        NodeSettings { interval: self.around.settings.interval, keep: self.around.settings.keep }
    }

    /// The longest of each setting. `None` while a member has not said what it wants.
    fn expiry(&self) -> Option<Expiry> {
        let mut all: Vec<NodeSettings> = self.around.all_settings().into_values().collect::<Option<_>>()?;
        if broken(Rule::LongestKeepHolds) {
            all.clear();
        }
        all.push(self.own_settings());
        let interval = all.iter().map(|settings| settings.interval).max()?;
        let keep = all.iter().map(|settings| settings.keep).max()?;
        Some(Expiry { keep, longest_step: interval * IDLE_INTERVALS * 2 })
    }

    /// Returns whether it has come to its end.
    async fn prune(&self, pause: Duration) -> bool {
        let Some(expiry) = self.expiry() else { return false };
        // While the archive is behind, an expired moment may be the only one that can be restored.
        if self.lag().is_none_or(|lag| lag >= expiry.keep / 2) {
            return false;
        }
        let is_healed = |loss: &Loss| {
            let written = lock(&self.known).written.clone();
            written.handled.is_healed(loss, &written.head)
        };
        match (Pruning { objects: &self.around.objects, expiry, pause, is_healed: &is_healed }).run().await {
            Ok(losses) => {
                self.set_trouble(Work::Pruning, None);
                !self.report(losses)
            }
            Err(error) => {
                self.set_trouble(Work::Pruning, Some(format!("old objects stay: {error}")));
                false
            }
        }
    }

    async fn keep_scrubbing(&self, schedule: &Schedule) {
        loop {
            let begun = Instant::now();
            let end = lock(&self.known).written.next;
            // The audit reports a bucket that cannot be listed.
            if let Ok(scrub) = Scrub::begin(&self.around.objects, end, schedule.scrub).await {
                self.scrub(scrub).await;
            }
            // A small archive is not read over and over.
            sleep(schedule.full_audit.saturating_sub(begun.elapsed())).await;
        }
    }

    async fn scrub(&self, mut scrub: Scrub) {
        let mut failures = 0;
        while !scrub.is_done() {
            sleep(scrub.pause()).await;
            match scrub.step().await {
                Ok(loss) => {
                    failures = 0;
                    self.set_trouble(Work::Scrub, None);
                    self.report(Vec::from_iter(loss));
                }
                Err(error) => {
                    failures += 1;
                    if failures >= SCRUB_ATTEMPTS {
                        self.set_trouble(Work::Scrub, Some(format!("an object cannot be read: {error}")));
                    }
                    sleep(self.around.settings.interval).await;
                }
            }
        }
    }

    /// Ends the streams that need a lost object. The next round then uploads their logs again.
    pub(super) async fn handle_losses(&self, position: &mut Position) -> io::Result<()> {
        // They stay in the list until they are handled, so that no pruning begins meanwhile.
        let mut losses = lock(&self.known).losses.clone();
        let count = losses.len();
        losses.retain(|loss| !position.notes.handled.is_healed(loss, &position.head));
        if let Some(first) = losses.first() {
            let (victims, handled) = decide(position, &losses);
            lock(&self.known).restorable = None;
            position.head.tails.retain(|key, _| !victims.contains(key));
            position.head.whole_millis = None;
            position.dropped.extend(victims.iter().cloned());
            // An emptied bucket lacks this object too.
            self.around.objects.announce().await?;
            // The journal comes first. If the notes were first, a crash could leave a stream that nobody
            // checks.
            self.write_head(position).await?;

            debug_assert!(
                losses.iter().all(|loss| position.notes.handled.victims(loss, &position.head).is_empty()),
                "a stream still needs a lost object"
            );
            position.notes.handled = handled;
            position.notes.alarm = Some(StoredAlarm {
                millis: self.now_millis(),
                object: self.around.objects.path(first.name),
                why: first.why.to_string(),
                logs: victims.into_iter().take(EXAMPLES).collect(),
                others: losses.len() as u64 - 1,
                is_open: true,
            });
            position.alarmed = Instant::now();
            self.save_notes(position).await?;
            self.publish(position);
        }
        lock(&self.known).losses.drain(..count);
        Ok(())
    }

    /// Closes the alarm once new moments are whole, and forgets it after a day.
    pub(super) async fn update_alarm(&self, position: &mut Position) -> io::Result<()> {
        let Some(alarm) = &mut position.notes.alarm else { return Ok(()) };
        let was_seen = position.alarmed.elapsed() >= self.around.settings.interval * ALARM_INTERVALS;
        if alarm.is_open && was_seen && position.head.is_whole() {
            alarm.is_open = false;
        } else if !alarm.is_open && self.now_millis().abs_diff(alarm.millis) > DAY_MILLIS {
            position.notes.alarm = None;
        } else {
            return Ok(());
        }
        self.save_notes(position).await.map(drop)
    }
}

/// Returns the keys of the logs that need a new stream, and what is handled once they have lost the old one.
fn decide(position: &Position, losses: &[Loss]) -> (BTreeSet<String>, Handled) {
    let Position { next, head, notes, .. } = position;
    if !notes.handled.has_room_for(losses) && !broken(Rule::LostJournalsRestartLogs) {
        return (head.tails.keys().cloned().collect(), Handled { floor: *next, objects: Vec::new() });
    }
    let victims = losses.iter().flat_map(|loss| notes.handled.victims(loss, head)).collect();
    let mut handled = notes.handled.clone();
    losses.iter().for_each(|loss| handled.add(loss));
    (victims, handled)
}
