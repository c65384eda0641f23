//! Tests that metrics and events have the names listed in `docs/library/CLUSTER.md` and in the crate's
//! documentation. Programs depend on these names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use metrics::{Counter, Gauge, GaugeFn, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tracing::span;

use crate::tests::cluster::{Cluster, all_vote, until};

/// Keeps the last value of each gauge. The key contains the name and the labels of the gauge.
#[derive(Default, Clone)]
struct Gauges(Arc<Mutex<BTreeMap<String, f64>>>);

struct One(Gauges, String);

impl GaugeFn for One {
    fn increment(&self, _value: f64) {}
    fn decrement(&self, _value: f64) {}
    fn set(&self, value: f64) {
        self.0.0.lock().unwrap().insert(self.1.clone(), value);
    }
}

impl Recorder for Gauges {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let labels = key.labels().map(|label| format!(" {}={}", label.key(), label.value()));
        let name = format!("{}{}", key.name(), labels.collect::<String>());
        Gauge::from_arc(Arc::new(One(self.clone(), name)))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Collects the names of all events.
#[derive(Default, Clone)]
struct Events(Arc<Mutex<BTreeSet<&'static str>>>);

impl tracing::Subscriber for Events {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("stonelog")
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn event(&self, event: &tracing::Event<'_>) {
        self.0.lock().unwrap().insert(event.metadata().name());
    }
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

/// All nodes must run in the test's thread, because the metrics recorder and the tracing subscriber
/// are thread-local.
#[tokio::test]
async fn metrics_and_events_have_stable_names() {
    let (gauges, events) = (Gauges::default(), Events::default());
    let _recorder = metrics::set_default_local_recorder(&gauges);
    // With only one subscriber, `tracing` disables an event for good if another thread meets it
    // first.
    let _second = tracing::Dispatch::new(Events::default());
    let _subscriber = tracing::subscriber::set_default(events.clone());

    let cluster = Cluster::new(2);
    let first = crate::Node::start(cluster.config(1).peers([] as [&str; 0])).await.unwrap();
    first.log("orders").await.unwrap().append(b"paid 42").await.unwrap();
    let second = cluster.start(2).await;
    let expected = [
        "stonelog_cluster_disk_full",
        "stonelog_cluster_entries_to_heal log=orders",
        "stonelog_cluster_health log=_catalogue health=intact",
        "stonelog_cluster_spare_voters log=orders",
        "stonelog_cluster_leader log=orders",
        "stonelog_cluster_role log=orders role=leader",
        "stonelog_cluster_term log=orders",
    ];
    all_vote([&first, &second]).await;
    let gauge = |name: &str| gauges.0.lock().unwrap().get(name).copied();
    let lag = |member| gauge(&format!("stonelog_cluster_lag_entries log=orders member={member}"));
    until(async || lag(1) == Some(0.0) || lag(2) == Some(0.0)).await;
    until(async || gauge("stonelog_cluster_next_offset log=orders") == Some(1.0)).await;
    expected.iter().for_each(|name| assert!(gauge(name).is_some(), "{name} is missing"));
    second.shutdown().await.unwrap();
    std::fs::remove_dir_all(cluster.directory(2).join("logs/orders")).unwrap();
    let second = cluster.start(2).await;
    until(async || second.status().logs.iter().any(|log| log.healed > 0)).await;
    let events = events.0.lock().unwrap();
    for name in [
        "stonelog.cluster.founded",
        "stonelog.cluster.joined",
        "stonelog.cluster.leader",
        "stonelog.cluster.members",
        "stonelog.cluster.fenced",
        "stonelog.cluster.healed",
    ] {
        assert!(events.contains(name), "{name} is not among {events:?}");
    }
}
