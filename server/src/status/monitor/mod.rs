//! Watches what runs out slowly: the shared limits, the disk, the certificates, and the truth of the clock.
//!
//! Invariant: the gauges, the log and the [`Vitals`] for `status` come from one measurement, so they agree.

mod usages;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use metrics::gauge;
use stonelog_cluster::kafka::set_note;
use tokio::time::{Instant, sleep};

use super::vitals::shortages;
use super::vitals::{Usage, Vitals};
use crate::broker::Broker;
use crate::budgets::connections::Connections;
use crate::budgets::{Claimant, Limit};
use crate::security::validity::Validity;
use crate::support::system::{disk, now_millis, spawn_blocking};
use usages::Meter;

const PAUSE: Duration = Duration::from_secs(2);
/// The wall clock has jumped if it leaves the monotonic one by this many seconds between two looks.
const JUMP_SECONDS: i64 = 60;
/// `status` shows a jump for this long.
const JUMP_MEMORY: Duration = Duration::from_secs(3600);

/// Notices when the wall clock jumps.
struct Clock {
    looked: Instant,
    wall_millis: i64,
    /// The time and the seconds of the last jump.
    jump: Option<(Instant, i64)>,
}

impl Clock {
    fn recent_jump(&mut self) -> Option<i64> {
        let elapsed = i64::try_from(self.looked.elapsed().as_millis()).unwrap_or(i64::MAX);
        let expected = self.wall_millis.saturating_add(elapsed);
        self.looked = Instant::now();
        self.wall_millis = now_millis();
        let seconds = self.wall_millis.saturating_sub(expected) / 1000;
        if seconds.abs() >= JUMP_SECONDS {
            self.jump = Some((self.looked, seconds));
        }
        self.jump.filter(|(time, _)| time.elapsed() < JUMP_MEMORY).map(|(_, seconds)| seconds)
    }
}

/// The seconds by which this node's clock is ahead of the others, if it disagrees with them.
fn clock_ahead(broker: &Broker) -> Option<i64> {
    let seconds = (now_millis() - broker.registry.now_millis()) / 1000;
    // The two readings of a clock that agrees differ too, by a moment.
    let ahead = (seconds.abs() >= JUMP_SECONDS / 2).then_some(seconds);
    gauge!("stonelogd_clock_ahead_seconds").set(ahead.unwrap_or(0) as f64);
    ahead
}

/// As `df` counts it.
async fn disk_percent(broker: &Broker) -> Option<u64> {
    let directory = broker.settings.data.clone();
    let disk = disk();
    let measure = move || disk.used_space(&directory).ok()?.zip(disk.free_space(&directory).ok()?);
    let (used, free) = spawn_blocking(measure).await.ok()??;
    let ratio = used as f64 / used.saturating_add(free).max(1) as f64;
    gauge!("stonelogd_disk_used_ratio").set(ratio);
    used.saturating_mul(100).checked_div(used.saturating_add(free))
}

/// The size of the files in `damaged/LOG/NUMBER/`, if there are any.
async fn set_aside_bytes(broker: &Broker) -> Option<u64> {
    let top = broker.settings.data.join("damaged");
    let disk = disk();
    let measure = move || {
        // The node deletes these folders when their logs have healed.
        let list = |folder: &Path| disk.list(folder).unwrap_or_default();
        let folders_in = |folder: PathBuf| {
            list(&folder).into_iter().filter(|it| it.is_directory).map(move |it| folder.join(it.name))
        };
        let files = folders_in(top).flat_map(folders_in).flat_map(|copy| list(&copy));
        files.map(|file| file.length).reduce(u64::saturating_add)
    };
    spawn_blocking(measure).await.ok()?
}

/// The first certificate that ends soon, with the seconds that it has left.
fn ending_certificate(broker: &Broker) -> Option<(Validity, i64)> {
    let mut all = broker.settings.tls.as_ref().map(|tls| tls.validities()).unwrap_or_default();
    let now = now_millis() / 1000;
    all.sort_by_key(|validity| validity.end);
    if let Some(first) = all.first() {
        gauge!("stonelogd_certificate_left_seconds").set((first.end - now) as f64);
    }
    let ending = all.into_iter().find(|validity| validity.ends_soon(now));
    gauge!("stonelogd_certificate_ends_soon").set(f64::from(ending.is_some()));
    ending.map(|validity| (validity.clone(), validity.end - now))
}

fn set_gauges(usages: &[Usage]) {
    // A former coordinator must not keep its last figures.
    let unmeasured = Limit::OF_CLUSTER.into_iter().filter(|limit| usages.iter().all(|it| it.limit != *limit));
    for usage in usages.iter().cloned().chain(unmeasured.map(|limit| Usage::new(limit, 0, 1))) {
        let label = usage.limit.wording().label;
        gauge!("stonelogd_limit_used_ratio", "limit" => label)
            .set(usage.used as f64 / usage.most.max(1) as f64);
        gauge!("stonelogd_limit_refusing", "limit" => label).set(match usage.refuses {
            None => 0,
            Some(Claimant::Newcomer | Claimant::Bystander) => 1,
            Some(Claimant::Running) => 2,
        });
    }
}

/// Logs each shortage when it begins, and when it gets worse. `known` has those of the last look.
fn log_new(vitals: &Vitals, node: u64, known: &mut BTreeSet<String>) {
    let mut current = BTreeSet::new();
    for shortage in shortages::of_node(node, vitals) {
        if !known.contains(&shortage.key) {
            tracing::warn!(cause = shortage.cause, advice = shortage.advice, "{}", shortage.title);
        }
        current.insert(shortage.key);
    }
    *known = current;
}

/// Never returns.
pub async fn watch(broker: &Broker, connections: &Connections) {
    let mut meter = Meter::default();
    let mut clock = Clock { looked: Instant::now(), wall_millis: now_millis(), jump: None };
    let mut known = BTreeSet::new();
    loop {
        let node = broker.node.clone();
        // This looks at each log, and a disk that hangs may hold a lock of one.
        if let Ok(status) = spawn_blocking(move || node.status()).await {
            let mut usages = meter.measure(broker, connections, &status).await;
            set_gauges(&usages);
            usages.retain(Usage::is_high);
            let is_too_full = |percent: &u64| *percent >= broker.settings.disk_warning_percent;
            let vitals = Vitals {
                usages,
                disk_percent: disk_percent(broker).await.filter(is_too_full),
                set_aside_bytes: if status.disk_full { set_aside_bytes(broker).await } else { None },
                certificate: ending_certificate(broker),
                clock_ahead: clock_ahead(broker),
                clock_jump: clock.recent_jump().filter(|_| status.peers.is_empty()),
            };
            log_new(&vitals, status.id, &mut known);
            set_note(&broker.node, vitals.to_note());
        }
        sleep(PAUSE).await;
    }
}
