//! The throttles that tools set on brokers around a move. The registry stores them, so that the tools find
//! and remove them. Only `--move-rate` limits moves.
//!
//! Invariant: the edits of one broker are stored together, or not at all.

use std::collections::BTreeMap;

use stonelog_cluster::Change;

use crate::broker::Broker;
use crate::protocol::codes::{Answer, INVALID_CONFIG, INVALID_REQUEST, Refusal};
use crate::topics::configs::Edit;

pub const NAMES: [&str; 3] = [
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
/// From this format level on, every member reports the throttles.
const LEVEL: u32 = 8;

/// Without a `node`, the throttle is the default for all.
fn key(node: Option<u64>, name: &str) -> String {
    format!("throttle/{}/{name}", node.map_or("default".to_string(), |id| id.to_string()))
}

/// `None` also while this node's copy of the registry heals.
pub fn get(broker: &Broker, node: Option<u64>, name: &str) -> Option<String> {
    String::from_utf8(broker.registry.log.value(&key(node, name)).ok()??).ok()
}

/// The new rate of each throttle that the edits concern. `None` removes it.
fn rates(edits: &[(String, Edit)], is_incremental: bool) -> Answer<BTreeMap<&str, Option<i64>>> {
    let mut rates: BTreeMap<_, _> =
        NAMES.into_iter().filter(|_| !is_incremental).map(|name| (name, None)).collect();
    for (name, edit) in edits {
        let rate = match (NAMES.contains(&name.as_str()), edit) {
            // No client has set another config, so each is as good as deleted.
            (false, Edit::Delete) => continue,
            (false, _) => {
                let why = format!(
                    "clients cannot change the broker's config {name:?}. Set the config of each topic, or \
                     restart stonelogd with other flags"
                );
                return Err(Refusal::new(INVALID_REQUEST, why));
            }
            (true, Edit::Delete) => None,
            (true, Edit::Set(text)) => {
                let why = format!("{name} must be a whole number of at least 0, not {text:?}");
                let rate = text.trim().parse().ok().filter(|rate: &i64| *rate >= 0);
                Some(rate.ok_or(Refusal::new(INVALID_REQUEST, why))?)
            }
            (true, _) => {
                let why = format!("{name} is no list, so it can only be set or deleted");
                return Err(Refusal::new(INVALID_CONFIG, why));
            }
        };
        rates.insert(name.as_str(), rate);
    }
    Ok(rates)
}

pub async fn change(
    broker: &Broker,
    node: Option<u64>,
    edits: &[(String, Edit)],
    is_incremental: bool,
    is_trial: bool,
) -> Answer<()> {
    let rates = rates(edits, is_incremental)?;
    if rates.values().any(Option::is_some) {
        broker.topics.learn_level().await;
        let defaults = broker.topics.defaults();
        if defaults.level < LEVEL {
            return Err(Refusal::new(INVALID_REQUEST, defaults.why_too_low("has no throttles")));
        }
    }
    if !is_trial && !rates.is_empty() {
        let values = rates
            .into_iter()
            .map(|(name, rate)| (key(node, name), rate.map(|rate| rate.to_string().into_bytes())));
        broker
            .registry
            .log
            .change(values.fold(Change::default(), |change, (key, value)| change.set(key, value)))
            .await?;
    }
    Ok(())
}
