//! Remembers the last minutes, for the rates of topics and the plots of lag.
//!
//! Invariant: the lag is kept for each group and topic, never as a sum. A sum would show a viewer the
//! traffic of a forbidden topic.

use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use tokio::time::Instant;

use crate::status::snapshot::{Snapshot, Topic};

const KEPT: Duration = Duration::from_secs(300);
const STEP: Duration = Duration::from_secs(4);
/// A rate is the mean over at most this time.
const RATE_TIME: Duration = Duration::from_secs(25);
/// The pairs of a group and a topic that have a history.
const MOST_SERIES: usize = 3000;

struct Sample {
    taken: Instant,
    /// By the id of the topic. This is emptied after [`RATE_TIME`].
    ends: HashMap<i64, u64>,
    lags: HashMap<u64, u64>,
}

pub struct History(VecDeque<Sample>);

fn series(group: &str, topic: &Topic) -> u64 {
    let mut hasher = DefaultHasher::new();
    (group, topic.id).hash(&mut hasher);
    hasher.finish()
}

impl History {
    pub const fn new() -> History {
        History(VecDeque::new())
    }

    pub fn is_due(&self) -> bool {
        self.0.back().is_none_or(|last| last.taken.elapsed() >= STEP)
    }

    pub fn note(&mut self, now: &Snapshot) {
        if !self.is_due() {
            return;
        }
        self.0.retain(|sample| now.taken - sample.taken <= KEPT);
        for old in self.0.iter_mut().filter(|sample| now.taken - sample.taken > RATE_TIME) {
            old.ends = HashMap::new();
        }
        let mut groups = Vec::from_iter(&now.groups);
        groups.sort_by_key(|(_, group)| group.rank);
        let pairs = groups.into_iter().flat_map(|(name, it)| it.positions.iter().map(move |it| (name, it)));
        let lags = pairs.filter_map(|(group, (place, positions))| {
            let topic = now.topics.get(*place)?;
            let lag = positions.iter().try_fold(0, |sum: u64, it| Some(sum.saturating_add(topic.lag(it)?)));
            Some((series(group, topic), lag?))
        });
        let ends = now.topics.iter().filter_map(|topic| Some((topic.id, topic.end()?))).collect();
        self.0.push_back(Sample { taken: now.taken, ends, lags: lags.take(MOST_SERIES).collect() });
    }

    /// The records per second up to `now`.
    pub fn rate(&self, topic: &Topic, now: Instant) -> Option<f64> {
        let (taken, end) = self.0.iter().find_map(|it| Some((it.taken, *it.ends.get(&topic.id)?)))?;
        let seconds = (now - taken).as_secs_f64();
        (seconds >= 1.0).then_some(topic.end()?.saturating_sub(end) as f64 / seconds)
    }

    /// The age in seconds and the lag of the group in these topics, for each sample that has them all.
    pub fn lags(&self, group: &str, topics: &[&Topic], now: Instant) -> Vec<(u64, u64)> {
        let all: Vec<u64> = topics.iter().map(|topic| series(group, topic)).collect();
        let point = |sample: &Sample| {
            let lag = all.iter().try_fold(0, |sum: u64, it| Some(sum.saturating_add(*sample.lags.get(it)?)));
            Some(((now - sample.taken).as_secs(), lag?))
        };
        self.0.iter().filter(|_| !all.is_empty()).filter_map(point).collect()
    }
}
