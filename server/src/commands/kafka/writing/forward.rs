//! `stonelogd forward`: writes the jobs of a shared queue to a topic.
//!
//! Invariant: it only borrows jobs, and acknowledges one only after the cluster has. So an outage or a crash
//! leaves each job in its place.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use stonelog::internals::{Forwarded, names, open_for_forwarder, pushed_millis, uuid};
use stonelog::{Error, Job, Queue};
use stonelog_cluster::kafka::OwnedRecord;
use tokio::time::{Instant, sleep};

use super::input::without_byte_order_mark;
use super::outbox::Outbox;
use super::sender::Sender;
use crate::commands::archive::readable;
use crate::commands::kafka::cluster::{Cluster, FIRST_SILENCE, PATIENCE};
use crate::commands::kafka::lines;
use crate::commands::kafka::output::{counted, note, shown};
use crate::commands::remote::Target;
use crate::commands::serve::stop_signal;
use crate::support::system::{disk, spawn};
use crate::topics::topic::check_name;

const HEADER: &str = "stonelog-job";
const BATCH_BYTES: u64 = 2 << 20;
/// The jobs of a batch take at most about this much more space in the queue, each.
const JOB_OVERHEAD: u64 = 256;
/// A failure counts as an outage after this time.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(1);
/// It looks this often for new partitions.
const REFRESH: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct Forward {
    /// The directory of a queue that its program opens with the option `shared`
    directory: PathBuf,
    /// The topic's name. Its first use creates it, unless the node forbids that
    topic: String,
    /// Each job is a record in JSON, as for `produce`. Otherwise it is a record's value
    #[arg(long)]
    json_input: bool,
    /// Ends when no job is ready, instead of waiting for more
    #[arg(long)]
    until_empty: bool,
    #[command(flatten)]
    target: Target,
}

impl Forward {
    pub async fn run(self) -> Result<(), String> {
        check_name(&self.topic)
            .map_err(|it| readable(&format!("{}. The directory comes first", it.message)))?;
        let stop = stop_signal().map_err(|error| format!("cannot wait for signals: {error}"))?;
        // This process may serve the queue, and then has its warnings.
        tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::WARN).init();
        let opened = open_for_forwarder(disk(), &self.directory).map_err(explain)?;
        let queue = opened.queue.clone();
        spawn(async move {
            stop.await;
            queue.stop();
        });
        let mut forwarder = Forwarder::new(&self, &opened);
        let outcome = forwarder.run().await.and(opened.queue.close());
        note(&format!("forwarded {}", counted(forwarder.forwarded, "job")));
        outcome.map_err(explain)
    }
}

fn explain(error: Error) -> String {
    readable(&match error {
        Error::NoLog { directory } => {
            format!(
                "there is no queue in {}. Check the path, or start its program first",
                names::shell(&directory)
            )
        }
        Error::InvalidOption { why, .. } => why,
        other => other.to_string(),
    })
}

struct Forwarder<'a> {
    flags: &'a Forward,
    queue: &'a Queue,
    identity: String,
    /// The same after a restart, so that jobs without a key keep their order.
    keyless: u16,
    batch_bytes: u64,
    sender: Option<Sender<'a>>,
    refreshed: Instant,
    outage_start: Option<Instant>,
    /// The cluster has these jobs, but the queue has not confirmed their end.
    unacknowledged: BTreeSet<u64>,
    forwarded: usize,
}

impl<'a> Forwarder<'a> {
    fn new(flags: &'a Forward, opened: &'a Forwarded) -> Forwarder<'a> {
        let [first, second, ..] = opened.identity;
        Forwarder {
            flags,
            queue: &opened.queue,
            identity: uuid(&opened.identity),
            keyless: u16::from_le_bytes([first, second]),
            // It keeps its batch through an outage, and a full queue cannot drop those jobs.
            batch_bytes: BATCH_BYTES.min(opened.max_bytes / 32),
            sender: None,
            refreshed: Instant::now(),
            outage_start: None,
            unacknowledged: BTreeSet::new(),
            forwarded: 0,
        }
    }

    async fn run(&mut self) -> stonelog::Result<()> {
        let timeout = if self.flags.until_empty { Duration::ZERO } else { Duration::MAX };
        let [jobs, bytes] =
            [self.batch_bytes / JOB_OVERHEAD, self.batch_bytes].map(|it| it.try_into().unwrap_or(1));
        // A wrong address must show before the first job comes.
        if !self.flags.until_empty {
            self.sender = self.connect().await;
            self.end_outage();
        }
        loop {
            let outcome = match self.queue.borrow_batch_async(jobs, bytes, timeout).await {
                Ok(jobs) if jobs.is_empty() => return Ok(()),
                Ok(jobs) => self.forward(jobs).await,
                Err(error) => Err(error),
            };
            match outcome {
                Err(error @ Error::Unanswered { .. }) => self.pause(&error.to_string()).await,
                outcome => outcome?,
            }
        }
    }

    /// Returns `None` if the forwarder was stopped during an outage.
    async fn connect(&mut self) -> Option<Sender<'a>> {
        if let Some(mut sender) = self.sender.take() {
            if self.refreshed.elapsed() < REFRESH {
                return Some(sender);
            }
            self.refreshed = Instant::now();
            if !sender.is_outdated().await {
                return Some(sender);
            }
        }
        loop {
            match self.new_sender().await {
                Ok(sender) => return Some(sender),
                Err(_) if self.queue.is_stopped() => return None,
                Err(why) => self.pause(&why).await,
            }
        }
    }

    async fn new_sender(&mut self) -> Result<Sender<'a>, String> {
        let mut cluster = Cluster::connect(&self.flags.target).await?;
        cluster.patience = SHORTEST_OUTAGE;
        cluster.first_silence = self.silence();
        Sender::start(cluster, &self.flags.topic, None, self.keyless).await
    }

    /// The cluster may only be slow.
    fn silence(&self) -> Duration {
        PATIENCE.min(FIRST_SILENCE + self.outage_start.map_or(Duration::ZERO, |start| start.elapsed()))
    }

    /// The jobs that it does not end return to the queue.
    async fn forward(&mut self, mut jobs: Vec<Job>) -> stonelog::Result<()> {
        let Some(mut sender) = self.connect().await else { return Ok(()) };
        let mut outbox = Outbox::default();
        let mut refused = Vec::new();
        for job in jobs.iter().filter(|job| !self.unacknowledged.contains(&job.id())) {
            let added = self.record_of(job).and_then(|it| outbox.add(sender.partition_of(&it), job.id(), it));
            refused.extend(added.err().map(|why| (job.id(), why)));
        }
        while outbox.first_waiting().is_some() {
            sender.cluster.first_silence = self.silence();
            let troubles = sender.round(&mut outbox).await;
            refused.extend(troubles.refused);
            let Some(why) = troubles.failure else { continue };
            self.pause(&why).await;
            if self.queue.is_stopped() || sender.is_outdated().await {
                break;
            }
        }
        // Otherwise, its sequence numbers may belong to records that come in other batches now.
        self.sender = outbox.first_waiting().is_none().then_some(sender);
        self.forwarded += outbox.stored.len();
        self.unacknowledged.extend(outbox.stored);

        let stored = Vec::from_iter(jobs.extract_if(.., |job| self.unacknowledged.contains(&job.id())));
        self.queue.ack_batch_async(stored).await?;
        self.unacknowledged.clear();
        self.end_outage();
        for (id, why) in refused {
            let Some(place) = jobs.iter().position(|job| job.id() == id) else { continue };
            note(&format!("job {id} is set aside: {:.300}", shown(&why)));
            jobs.swap_remove(place).set_aside_async(why).await?;
        }
        Ok(())
    }

    fn record_of(&self, job: &Job) -> Result<OwnedRecord, String> {
        let mut record = match self.flags.json_input {
            true => lines::from_json(without_byte_order_mark(job)?)?.0,
            false => lines::from_text(job, None)?,
        };
        let pushed_millis = pushed_millis(job);
        record.timestamp = record.timestamp.or(pushed_millis.try_into().ok());
        let origin = format!("{}:{}:{pushed_millis}", self.identity, job.id());
        record.headers.reserve_exact(1);
        record.headers.push((HEADER.into(), Some(origin.into_bytes())));
        Ok(record)
    }

    async fn pause(&mut self, why: &str) {
        if self.outage_start.is_none() {
            self.outage_start = Some(Instant::now());
            note(&format!("cannot forward, and keeps trying. The jobs stay in the queue. Cause: {why}"));
        }
        sleep(PAUSE).await;
    }

    fn end_outage(&mut self) {
        if self.sender.is_some()
            && let Some(start) = self.outage_start.take()
        {
            note(&format!("forwarding again, after {} s", start.elapsed().as_secs()));
        }
    }
}
