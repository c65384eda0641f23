//! Warns of records that Apache Kafka deletes soon after they arrive, because their timestamps are old.
//!
//! Invariant: it only warns. A topic whose configs it cannot read still gets its records.

use std::time::Duration;

use jiff::SignedDuration;
use tokio::time::Instant;

use crate::commands::kafka::cluster::{Cluster, PATIENCE};
use crate::commands::kafka::output::note;
use crate::commands::kafka::topic::configs::{Config, describe};
use crate::support::system::now_millis;

const CONFIGS: [&str; 3] = ["retention.ms", "cleanup.policy", "message.timestamp.type"];
const KAFKA_DEFAULT_MILLIS: i64 = 7 * 24 * 3600 * 1000;
/// Younger records are not worth a request.
const FRESH_MILLIS: i64 = 1000;
/// It reads the configs, and warns, at most this often.
const INTERVAL: Duration = Duration::from_secs(600);

pub struct Retention<'a> {
    topic: &'a str,
    advice: &'static str,
    asked: Option<Instant>,
    /// `None` if the timestamps do not matter, or after a warning.
    limit: Option<Limit>,
}

struct Limit {
    millis: i64,
    source: &'static str,
}

impl<'a> Retention<'a> {
    pub fn new(topic: &'a str, advice: &'static str) -> Retention<'a> {
        Retention { topic, advice, asked: None, limit: None }
    }

    pub async fn check(&mut self, cluster: &mut Cluster<'_>, oldest_millis: Option<i64>) {
        let age = oldest_millis.map_or(0, |oldest| now_millis().saturating_sub(oldest));
        if age < FRESH_MILLIS {
            return;
        }
        if self.asked.is_none_or(|asked| asked.elapsed() >= INTERVAL) {
            self.asked = Some(Instant::now());
            // The forwarder has little patience, but the next chance to warn would come too late.
            let patience = std::mem::replace(&mut cluster.patience, PATIENCE);
            let configs = describe(cluster, self.topic, Some(&CONFIGS)).await;
            cluster.patience = patience;
            self.limit = match configs {
                Ok(Some(configs)) => limit_of(&configs),
                Ok(None) | Err(_) => Some(Limit {
                    millis: KAFKA_DEFAULT_MILLIS,
                    source: "the topic's retention.ms cannot be read. Kafka's default",
                }),
            };
        }
        // A record that arrives just before its end is as good as deleted.
        if let Some(Limit { millis, source }) = self.limit.take_if(|limit| age > limit.millis / 10 * 9) {
            note(&format!(
                "a record for {:?} is {:#} old, and {source} is {:#}. Apache Kafka deletes such records soon \
                 after they arrive, while stonelogd counts from their arrival. {}",
                self.topic,
                SignedDuration::from_secs(age / 1000),
                SignedDuration::from_millis(millis),
                self.advice
            ));
        }
    }
}

fn limit_of(configs: &[Config]) -> Option<Limit> {
    let value = |name| configs.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());
    let [retention, policy, timestamps] = CONFIGS.map(value);
    let millis = retention?.parse().ok().filter(|millis| *millis >= 0)?;
    let applies = policy != Some("compact") && timestamps != Some("LogAppendTime");
    applies.then_some(Limit { millis, source: "the topic's retention.ms" })
}
