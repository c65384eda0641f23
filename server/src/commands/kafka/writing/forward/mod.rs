//! `stonelogd forward`: writes the jobs of a shared queue to a topic.
//!
//! Invariant: it only borrows jobs, and acknowledges one only after the cluster has. So an outage or a crash
//! leaves each job in its place. It sends only durable jobs, whose ids no other job can get.

mod outage;
pub(super) mod stop;
pub(super) mod uplink;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use stonelog::internals::{Forwarded, names, open_for_forwarder, pushed_millis, uuid};
use stonelog::{AutoRepair, Durability, Error, Job, Queue};
use stonelog_cluster::kafka::OwnedRecord;
use tokio::time::{Instant, sleep};

use super::input::without_byte_order_mark;
use super::outbox::Outbox;
use super::packing::Compression;
use super::request::WRONG_TIME;
use crate::commands::archive::readable;
use crate::commands::kafka::lines;
use crate::commands::kafka::output::{counted, note, shown};
use crate::commands::remote::Target;
use crate::support::system::{disk, print_error, spawn};
use crate::topics::topic::check_name;
use outage::Outage;
use stop::{QueuePath, Stop};
use uplink::Uplink;

const HEADER: &str = "stonelog-job";
/// Keeps the timestamp that a job names, because an old record gets the time of sending.
const TIME_HEADER: &str = "stonelog-timestamp";
/// A batch without an answer must be sent again whole, also if the link has just turned slow. At 16 kbit/s,
/// this size takes 20 of the 30 s that a node allows.
pub(super) const BATCH_BYTES: u32 = 40_000;
const BORROWED_BYTES: u64 = 2 << 20;
/// The borrowed jobs take at most about this much more space in the queue, each.
const JOB_OVERHEAD: u64 = 256;
/// This many jobs are set aside at once, and can share a sync.
const PARALLEL_CALLS: usize = 256;
/// The most reasons in one warning.
const EXAMPLES: usize = 10;

#[derive(clap::Args)]
pub struct Forward {
    /// The directory of a queue that its program opens with the option `shared`
    directory: PathBuf,
    /// The topic's name. Its first use creates it, unless the node forbids that
    topic: String,
    /// Each job is a record in JSON, as for `produce`. Otherwise it is a record's value
    #[arg(long)]
    json_input: bool,
    /// Ends when no job is ready, instead of waiting for more. Fails if a job was set aside or lost
    #[arg(long)]
    until_empty: bool,
    /// Gives a record the time of sending, also if the time of its push is recent enough for the topic
    #[arg(long)]
    send_time: bool,
    /// Compresses each batch of records. For a slow link, choose zstd or gzip
    #[arg(long, value_name = "CODEC", value_enum, default_value_t)]
    compression: Compression,
    /// The most bytes that a partition gets at once, after compression. The default suits links down to 16 kbit/s
    #[arg(long, value_name = "BYTES", default_value_t = BATCH_BYTES)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    batch_bytes: u32,
    /// Syncs the queue and sends only this often, unless jobs pile up. That spares a device's flash
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    sync_interval_ms: Option<u64>,
    /// Which repairs this process makes if it finds the queue too damaged to open
    #[arg(long, value_name = "REPAIRS", value_enum, default_value_t)]
    auto_repair: Repairs,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, Default, clap::ValueEnum)]
enum Repairs {
    Never,
    #[default]
    Lossless,
    AcceptLoss,
}

impl From<Repairs> for AutoRepair {
    fn from(repairs: Repairs) -> AutoRepair {
        match repairs {
            Repairs::Never => AutoRepair::Never,
            Repairs::Lossless => AutoRepair::Lossless,
            Repairs::AcceptLoss => AutoRepair::AcceptLoss,
        }
    }
}

impl Forward {
    pub async fn run(self) -> Result<(), String> {
        check_name(&self.topic)
            .map_err(|it| readable(&format!("{}. The directory comes first", it.message)))?;
        let stop = Stop::on_signal().map_err(|error| format!("cannot wait for signals: {error}"))?;
        // This process may serve the queue, and then has its warnings.
        tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::WARN).init();
        // The directory can be replaced during the opening. But a copied queue gets its lock file only then.
        let path = QueuePath::new(&self.directory);
        let durability = self.interval().map_or(Durability::Always, Durability::Interval);
        let opened = open_for_forwarder(disk(), &self.directory, durability, self.auto_repair.into())
            .map_err(explain)?;
        let directory = names::shell(&self.directory);
        let path = path.or_else(|_| QueuePath::new(&self.directory));
        let path = Arc::new(path.map_err(|error| readable(&format!("cannot watch {directory}: {error}")))?);
        let watcher = spawn(stop_queue(opened.queue.clone(), path.clone(), stop.clone()));

        let mut forwarder = Forwarder::new(&self, &opened, stop);
        let outcome = forwarder.run().await.and(opened.queue.close());
        note(&format!("forwarded {}", counted(forwarder.forwarded, "job")));
        watcher.abort();
        if path.is_lost() || watcher.await.is_ok_and(|was_lost| was_lost) {
            return Err(readable(&format!(
                "the queue in {directory} was replaced, moved or deleted. Start the forwarder again for the new \
                 queue. If the old one was moved, it may still have jobs"
            )));
        }
        outcome.map_err(explain)?;
        if self.until_empty { forwarder.verdict() } else { Ok(()) }
    }

    fn interval(&self) -> Option<Duration> {
        self.sync_interval_ms.map(Duration::from_millis)
    }

    /// Whether the forwarder goes on after this error of the queue.
    fn outlasts(&self, error: &Error) -> bool {
        match error {
            Error::Unanswered { .. } => true,
            // A sync has failed, and the next owner recovers the queue. `stop_queue` notices a lost path.
            Error::Io { .. } | Error::Poisoned { .. } | Error::JobExpired { .. } => self.interval().is_some(),
            _ => false,
        }
    }

    /// Also returns the partition that the job names.
    fn record_of(&self, job: &Job, identity: &str) -> Result<(OwnedRecord, Option<i32>), String> {
        let (mut record, named) = match self.json_input {
            true => lines::from_json(without_byte_order_mark(job)?)?,
            false => (lines::from_text(job, None)?, None),
        };
        let named_time = record.timestamp.map(|millis| millis.to_string().into_bytes());
        record.headers.extend(named_time.map(|millis| (TIME_HEADER.into(), Some(millis))));
        let pushed_millis = pushed_millis(job);
        if !self.send_time {
            record.timestamp = record.timestamp.or(pushed_millis.try_into().ok());
        }
        let origin = format!("{identity}:{}:{pushed_millis}", job.id());
        record.headers.reserve_exact(1);
        record.headers.push((HEADER.into(), Some(origin.into_bytes())));
        Ok((record, named))
    }

    fn warn_of_refusals(&self, refused: &[(u64, String)]) {
        let mut by_reason = BTreeMap::new();
        for (id, why) in refused {
            by_reason.entry(why).and_modify(|(_, more)| *more += 1).or_insert((id, 0));
        }
        for (why, (id, more)) in by_reason.iter().take(EXAMPLES) {
            let others = if *more > 0 { format!(", with {more} more") } else { String::new() };
            let advice =
                if why.starts_with(WRONG_TIME) && !self.send_time { ". See --send-time" } else { "" };
            note(&format!("job {id} is set aside{others}: {:.300}{advice}", shown(why)));
        }
        if by_reason.len() > EXAMPLES {
            note(&format!("{} jobs are set aside in all. `log-repair queue list` shows why", refused.len()));
        }
        // A line break would spoil the command.
        let command = format!("log-repair queue retry {} --all", names::shell(&self.directory));
        print_error(&format!(
            "stonelogd: remove the cause, and then retry the jobs:\n  {}\n",
            shown(command)
        ));
    }
}

/// Ends the wait for jobs when the forwarder must stop. Returns whether the lost path is the reason.
async fn stop_queue(queue: Queue, path: Arc<QueuePath>, stop: Stop) -> bool {
    let was_lost = stop.clone().limit(Duration::ZERO, path.lost()).await.is_some();
    stop.request();
    queue.stop();
    was_lost
}

async fn losses(queue: &Queue) -> stonelog::Result<u64> {
    let stats = queue.stats_async().await?;
    Ok(stats.lost.saturating_add(stats.uncounted_losses))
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
    borrowed_bytes: u64,
    uplink: Uplink<'a>,
    stop: Stop,
    /// With an interval: when it has synced the last jobs that were ready. The next ones wait.
    caught_up: Option<Instant>,
    /// The cluster has these jobs, but the queue has not confirmed their end.
    unacknowledged: BTreeSet<u64>,
    forwarded: usize,
    set_aside: usize,
    /// Whether the queue has found damaged jobs on the way to its end.
    has_lost_jobs: bool,
}

impl<'a> Forwarder<'a> {
    fn new(flags: &'a Forward, opened: &'a Forwarded, stop: Stop) -> Forwarder<'a> {
        let [first, second, ..] = opened.identity;
        // It is the same after a restart, so that jobs without a key keep their order.
        let keyless = u16::from_le_bytes([first, second]);
        Forwarder {
            flags,
            queue: &opened.queue,
            identity: uuid(&opened.identity),
            // It keeps its jobs through an outage, and a full queue cannot drop them.
            borrowed_bytes: BORROWED_BYTES.min(opened.max_bytes / 32),
            uplink: Uplink::new(
                &flags.target,
                &flags.topic,
                keyless,
                flags.batch_bytes as usize,
                flags.compression,
                stop.clone(),
            ),
            stop,
            caught_up: None,
            unacknowledged: BTreeSet::new(),
            forwarded: 0,
            set_aside: 0,
            has_lost_jobs: false,
        }
    }

    /// A script sees only the exit code, so that must show each job that has not arrived.
    fn verdict(&self) -> Result<(), String> {
        let directory = names::shell(&self.flags.directory);
        match (self.has_lost_jobs, self.set_aside) {
            (false, 0) => Ok(()),
            (true, _) => Err(format!("damage has destroyed jobs. Run `log-repair queue health {directory}`")),
            (false, count) => Err(format!(
                "it has set {} aside. `log-repair queue list {directory}` shows why",
                counted(count, "job")
            )),
        }
    }

    async fn run(&mut self) -> stonelog::Result<()> {
        if !self.flags.until_empty {
            // A wrong address must show before the first job comes.
            self.uplink.connect().await;
            return self.forward_all().await;
        }
        let earlier_losses = losses(self.queue).await?;
        self.forward_all().await?;
        self.has_lost_jobs = losses(self.queue).await? > earlier_losses;
        Ok(())
    }

    async fn forward_all(&mut self) -> stonelog::Result<()> {
        let mut outage = Outage::default();
        while !self.queue.is_stopped() {
            // The end of an outage must show before the next job comes.
            let waits = !self.flags.until_empty && outage.duration().is_none();
            let timeout = if waits { Duration::MAX } else { Duration::ZERO };
            let borrowed = self.borrow_durable(timeout).await;
            if borrowed.is_ok() && !self.queue.is_stopped() {
                outage.end();
            }
            let outcome = match borrowed {
                Ok(jobs) if !jobs.is_empty() => self.forward(jobs).await,
                Ok(_) if self.flags.until_empty => break,
                other => other.map(drop),
            };
            match outcome {
                Err(error) if self.flags.outlasts(&error) => outage.pause(&error.to_string()).await,
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn borrow_durable(&mut self, timeout: Duration) -> stonelog::Result<Vec<Job>> {
        let [most_jobs, most_bytes] =
            [self.borrowed_bytes / JOB_OVERHEAD, self.borrowed_bytes].map(|it| it.try_into().unwrap_or(1));
        let Some(interval) = self.flags.interval() else {
            return self.queue.borrow_batch_async(most_jobs, most_bytes, timeout).await;
        };
        if let Some(caught_up) = self.caught_up.take().filter(|_| !timeout.is_zero()) {
            let rest = sleep(interval.saturating_sub(caught_up.elapsed()));
            self.stop.clone().limit(Duration::ZERO, rest).await;
        }
        let jobs = self.queue.borrow_batch_async(most_jobs, most_bytes, timeout).await?;
        if !jobs.is_empty() {
            let stats = self.queue.stats_async().await?;
            // An opening with an interval also gets jobs that a power cut can take back.
            self.queue.sync_async().await?;
            self.caught_up = (stats.waiting == stats.delayed).then(Instant::now);
        }
        Ok(jobs)
    }

    /// The jobs that it does not end return to the queue.
    async fn forward(&mut self, mut jobs: Vec<Job>) -> stonelog::Result<()> {
        let Some(mut outbox) = self.outbox_of(&jobs).await else { return Ok(()) };
        loop {
            let goes_on = self.uplink.step(&mut outbox).await;
            self.acknowledge(&mut jobs, std::mem::take(&mut outbox.stored)).await?;
            self.set_aside(&mut jobs, std::mem::take(&mut outbox.refused)).await?;
            if !goes_on {
                return Ok(());
            }
        }
    }

    /// Returns `None` after a stop.
    async fn outbox_of(&mut self, jobs: &[Job]) -> Option<Outbox> {
        let sender = self.uplink.connect().await?;
        let mut outbox = Outbox::default();
        for job in jobs.iter().filter(|job| !self.unacknowledged.contains(&job.id())) {
            let id = job.id();
            let added = self
                .flags
                .record_of(job, &self.identity)
                .and_then(|(record, named)| outbox.add(sender.partition_of(&record, named)?, id, record));
            outbox.refused.extend(added.err().map(|why| (id, why)));
        }
        Some(outbox)
    }

    async fn acknowledge(&mut self, jobs: &mut Vec<Job>, stored: Vec<u64>) -> stonelog::Result<()> {
        self.forwarded += stored.len();
        self.unacknowledged.extend(stored);
        let done = Vec::from_iter(jobs.extract_if(.., |job| self.unacknowledged.contains(&job.id())));
        if !done.is_empty() {
            self.queue.ack_batch_async(done).await?;
            self.unacknowledged.clear();
        }
        Ok(())
    }

    async fn set_aside(&mut self, jobs: &mut Vec<Job>, refused: Vec<(u64, String)>) -> stonelog::Result<()> {
        if refused.is_empty() {
            return Ok(());
        }
        self.set_aside += refused.len();
        self.flags.warn_of_refusals(&refused);
        let reasons = BTreeMap::from_iter(refused);
        let mut calls = Vec::new();
        for job in jobs.extract_if(.., |job| reasons.contains_key(&job.id())) {
            let why = reasons.get(&job.id()).cloned().unwrap_or_default();
            calls.push(job.set_aside_async(why));
        }
        while !calls.is_empty() {
            let some = join_all(calls.drain(..calls.len().min(PARALLEL_CALLS)));
            some.await.into_iter().collect::<stonelog::Result<()>>()?;
        }
        Ok(())
    }
}
