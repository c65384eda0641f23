//! Finds out which timestamps are too old for a topic. Apache Kafka counts `retention.ms` from a record's
//! timestamp, so it would confirm such a record, and delete it soon afterwards.
//!
//! Invariant: a limit that cannot be read counts as a short one.

use std::fmt;
use std::time::Duration;

use jiff::SignedDuration;
use tokio::time::Instant;

use crate::commands::kafka::cluster::Cluster;
use crate::commands::kafka::topic::configs::{Config, describe};
use crate::support::system::now_millis;

const CONFIGS: [&str; 3] = ["retention.ms", "cleanup.policy", "message.timestamp.type"];
/// Stands for a limit that cannot be read. By default, Kafka looks for old records only every five minutes.
const SHORT_MILLIS: i64 = 2 * 60 * 1000;
/// Younger records are not worth a request.
const FRESH_MILLIS: i64 = 1000;
/// It reads the configs at most this often.
const INTERVAL: Duration = Duration::from_secs(60);

pub struct Retention<'a> {
    topic: &'a str,
    answered: Option<Instant>,
    limit: Limit,
}

#[derive(Clone, Copy)]
enum Limit {
    /// The timestamps do not matter.
    None,
    Millis(i64),
    Unknown,
}

impl<'a> Retention<'a> {
    pub fn new(topic: &'a str) -> Retention<'a> {
        Retention { topic, answered: None, limit: Limit::Unknown }
    }

    /// The timestamp before which a record would get less than half of the topic's retention. `None` if
    /// `oldest_millis` is not that old.
    pub async fn cutoff(&mut self, cluster: &mut Cluster<'_>, oldest_millis: Option<i64>) -> Option<i64> {
        let oldest_millis =
            oldest_millis.filter(|oldest| now_millis().saturating_sub(*oldest) >= FRESH_MILLIS)?;
        // During an outage, the last answer holds.
        if self.answered.is_none_or(|answered| answered.elapsed() >= INTERVAL)
            && let Ok(configs) = describe(cluster, self.topic, Some(&CONFIGS)).await
        {
            self.answered = Some(Instant::now());
            self.limit = configs.as_deref().map_or(Limit::Unknown, limit_of);
        }
        let millis = match self.limit {
            Limit::None => return None,
            Limit::Millis(millis) => millis,
            Limit::Unknown => SHORT_MILLIS,
        };
        Some(now_millis().saturating_sub(millis / 2)).filter(|cutoff| oldest_millis < *cutoff)
    }
}

/// Says how old the records before the cutoff are.
impl fmt::Display for Retention<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit {
            Limit::Millis(millis) => {
                let limit = SignedDuration::from_millis(millis);
                write!(out, "older than half of the topic's retention.ms, which is {limit:#}")
            }
            Limit::None | Limit::Unknown => out.write_str(
                "older than a minute, while the topic's retention.ms cannot be read, as without the right \
                 DescribeConfigs",
            ),
        }
    }
}

fn limit_of(configs: &[Config]) -> Limit {
    let value = |name| configs.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());
    let [retention, policy, timestamps] = CONFIGS.map(value);
    if policy == Some("compact") || timestamps == Some("LogAppendTime") {
        return Limit::None;
    }
    match retention.and_then(|millis| millis.parse().ok()) {
        Some(..0) => Limit::None,
        Some(millis) => Limit::Millis(millis),
        None => Limit::Unknown,
    }
}
