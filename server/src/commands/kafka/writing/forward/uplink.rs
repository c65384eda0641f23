//! Gets the forwarder's records to the topic, across any outage. It knows nothing of the queue.
//!
//! Invariant: it leaves a batch without an answer only for a stop, or for a new topic. Another sender would
//! repeat its records.

use std::time::Duration;

use tokio::time::Instant;

use super::outage::Outage;
use super::stop::Stop;
use crate::commands::kafka::cluster::{Cluster, PATIENCE};
use crate::commands::kafka::output::{Warning, note};
use crate::commands::kafka::writing::outbox::Outbox;
use crate::commands::kafka::writing::pace::Pace;
use crate::commands::kafka::writing::packing::Compression;
use crate::commands::kafka::writing::retention::Retention;
use crate::commands::kafka::writing::sender::{Sender, TopicChange};
use crate::commands::remote::Target;

/// A failure counts as an outage after this time.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(3);
/// It looks this often for new partitions.
const REFRESH: Duration = Duration::from_secs(60);
/// The queue learns this often which jobs are done.
const STEP: Duration = Duration::from_secs(1);

pub struct Uplink<'a> {
    target: &'a Target,
    topic: &'a str,
    keyless: u16,
    first_pace: Pace,
    compression: Compression,
    stop: Stop,
    sender: Option<Sender<'a>>,
    refreshed: Instant,
    outage: Outage,
    retention: Retention<'a>,
    old_jobs: Warning,
}

impl<'a> Uplink<'a> {
    pub fn new(
        target: &'a Target,
        topic: &'a str,
        keyless: u16,
        batch_bytes: usize,
        compression: Compression,
        stop: Stop,
    ) -> Uplink<'a> {
        Uplink {
            target,
            topic,
            keyless,
            first_pace: Pace::for_changing_link(batch_bytes),
            compression,
            stop,
            sender: None,
            refreshed: Instant::now(),
            outage: Outage::default(),
            retention: Retention::new(topic),
            old_jobs: Warning::default(),
        }
    }

    /// Call this before each outbox. Returns `None` after a stop.
    pub async fn connect(&mut self) -> Option<&Sender<'a>> {
        self.stop.clone().limit(Duration::ZERO, self.renew_sender()).await?;
        self.sender.as_ref()
    }

    async fn renew_sender(&mut self) {
        if self.refreshed.elapsed() >= REFRESH
            && let Some(sender) = &mut self.sender
        {
            self.refreshed = Instant::now();
            if sender.topic_change().await.is_some() {
                self.sender = None;
            }
        }
        while self.sender.is_none() {
            match self.new_sender().await {
                Ok(sender) => {
                    self.sender = Some(sender);
                    self.outage.end();
                }
                Err(why) => self.outage.pause(&why).await,
            }
        }
    }

    async fn new_sender(&mut self) -> Result<Sender<'a>, String> {
        let mut cluster = Cluster::connect(self.target).await?;
        cluster.patience = SHORTEST_OUTAGE;
        cluster.allow_for(self.outage.duration());
        Sender::start(cluster, self.topic, None, self.keyless, self.first_pace, self.compression).await
    }

    /// Sends for a short time, and then until no batch is in doubt. Returns whether to go on with this outbox.
    pub async fn step(&mut self, outbox: &mut Outbox) -> bool {
        let begun = Instant::now();
        loop {
            if self.stop.is_requested() {
                outbox.cut_from(0);
            }
            if outbox.first_waiting().is_none() {
                return false;
            }
            if begun.elapsed() >= STEP && !outbox.has_doubt() {
                return true;
            }
            let Some(sender) = self.sender.take() else { return false };
            match self.stop.clone().limit(PATIENCE, self.round(sender, outbox)).await {
                Some(sender) => self.sender = sender,
                None => note("the batch got no answer. Its jobs stay in the queue, and may arrive twice"),
            }
        }
    }

    /// Returns the sender, unless its topic is gone. If the round is cancelled, its sequence numbers go too.
    async fn round(&mut self, mut sender: Sender<'a>, outbox: &mut Outbox) -> Option<Sender<'a>> {
        sender.cluster.allow_for(self.outage.duration());
        // Each round asks, because the jobs age during an outage.
        outbox.cutoff_millis = self.retention.cutoff(&mut sender.cluster, outbox.oldest_millis).await;
        if let Err(why) = sender.round(outbox).await {
            self.outage.pause(&why).await;
            let change = sender.topic_change().await;
            return (change != Some(TopicChange::Replaced)).then_some(sender);
        }
        if !sender.is_failing() {
            self.outage.end();
            if outbox.cutoff_millis.is_some() {
                self.old_jobs
                    .once(|| format!("records get the time of sending if they are {}", self.retention));
            }
        }
        Some(sender)
    }
}
