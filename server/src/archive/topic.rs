//! Restores one topic from the archive into the running cluster.
//!
//! Invariant: the registry has the moment before the first record is written. So any node can go on with an
//! interrupted run, and no run mixes two moments.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use stonelog_cluster::archive::{Archive, Choice, Point};
use stonelog_cluster::{Change, ReplicatedLog};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{Archiving, choosing, text};
use crate::groups::stored::versioned;
use crate::protocol::codec::{Decoded, Writer};
use crate::protocol::codes::{Answer, POLICY_VIOLATION, Refusal};
use crate::registry::{self, Registry, unreadable};
use crate::security::acl::Client;
use crate::security::audit::Author;
use crate::support::system::{spawn_in, watch};
use crate::topics::changes::{NewTopic, Shape};
use crate::topics::configs::{Configs, Edit};
use crate::topics::layout::Layout;
use crate::topics::topic::{Stored, check_name, log_prefix};
use crate::topics::{TOPIC, Topics};
use crate::transactions::assessment::{KnownDecisions, Partitions};

/// Older releases never read these values, so they need no format level.
const RESTORED: &str = "restored/";
/// How an answer begins while the work goes on.
pub const RUNNING: &str = "Restoring:";
/// A shortened retention may be the very reason for the restore.
const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub source: String,
    pub target: String,
    pub time: Option<u64>,
    pub cluster: Option<String>,
}

/// What the registry stores about the restore into a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Run {
    /// The id of the new topic.
    topic: i64,
    /// The id of the archived cluster, a slash, and the name of the topic.
    source: String,
    asked: Option<u64>,
    moment: u64,
    fingerprint: u32,
    is_done: bool,
}

impl Run {
    fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).i64(self.topic).string(&self.source).i64(self.asked.map_or(-1, u64::cast_signed));
        out.i64(self.moment.cast_signed()).i32(self.fingerprint.cast_signed()).i8(self.is_done.into());
        out.0
    }

    fn decode(bytes: &[u8]) -> Decoded<Run> {
        let mut input = versioned(bytes)?;
        Ok(Run {
            topic: input.i64()?,
            source: input.string()?,
            asked: input.i64()?.try_into().ok(),
            moment: input.i64()?.cast_unsigned(),
            fingerprint: input.i32()?.cast_unsigned(),
            is_done: input.i8()? == 1,
        })
    }
}

fn refused(why: impl ToString) -> Refusal {
    Refusal::new(POLICY_VIOLATION, why.to_string())
}

pub struct Job {
    archiving: Arc<Archiving>,
    registry: Registry,
    topics: Arc<Topics>,
    request: Request,
    client: Arc<Client>,
    copied: AtomicU64,
    outcome: watch::Sender<Option<Answer<Vec<String>>>>,
}

/// The job of this node. One at a time bounds the memory. Dropping this ends it.
#[derive(Default)]
pub struct Jobs(Mutex<Option<(Arc<Job>, JoinSet<()>)>>);

impl Jobs {
    /// Starts the job unless it runs, and returns its result or its progress. A caller that `is_waiting` for
    /// an earlier call also gets a result that came in between.
    pub async fn ask(&self, new: Job, is_waiting: bool) -> Answer<Vec<String>> {
        let job = self.start(new, is_waiting)?;
        let _ = timeout(Duration::from_secs(5), job.outcome.subscribe().wait_for(Option::is_some)).await;
        let (outcome, copied) = (job.outcome.borrow().clone(), job.copied.load(Ordering::Relaxed));
        outcome.unwrap_or_else(|| Ok(vec![format!("{RUNNING} {copied} records so far.")]))
    }

    fn start(&self, new: Job, is_waiting: bool) -> Answer<Arc<Job>> {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((job, _)) = &*current {
            match (job.request == new.request, job.outcome.borrow().is_none()) {
                (true, runs) if runs || is_waiting => return Ok(job.clone()),
                (false, true) => {
                    return Err(refused(format!(
                        "this node still restores {}. Wait for that",
                        job.request.target
                    )));
                }
                _ => {}
            }
        }
        let (job, task) = current.insert((Arc::new(new), JoinSet::new()));
        let running = job.clone();
        spawn_in(task, async move { _ = running.outcome.send_replace(Some(Box::pin(running.run()).await)) });
        Ok(job.clone())
    }
}

impl Job {
    pub fn new(
        archiving: Arc<Archiving>,
        registry: Registry,
        topics: Arc<Topics>,
        request: Request,
        client: Arc<Client>,
    ) -> Job {
        Job {
            archiving,
            registry,
            topics,
            request,
            client,
            copied: 0.into(),
            outcome: watch::Sender::default(),
        }
    }

    async fn run(&self) -> Answer<Vec<String>> {
        let (Request { source, target, time, .. }, bucket) = (&self.request, &self.archiving.settings.bucket);
        check_name(source).and(check_name(target))?;
        let cluster = match &self.request.cluster {
            Some(wanted) => choosing::cluster(bucket, Some(wanted)).await.map_err(refused)?,
            None => self.archiving.cluster,
        };
        let origin = format!("{cluster:032x}/{source}");
        let earlier = self.earlier_run(&origin).await?;
        if let Some(run) = earlier.as_ref().filter(|run| run.is_done) {
            return Ok(vec![format!(
                "Topic {target} is restored already, as of {}.",
                text::time(run.moment)
            )]);
        }
        let is_behind = earlier.is_none() && cluster == self.archiving.cluster && !self.catch_up().await;
        let archive = Archive::open(bucket.clone(), cluster).await.map_err(refused)?;
        let (wants, moment) =
            (choosing::is_of(std::slice::from_ref(source)), earlier.as_ref().map(|run| run.moment));
        let choice = Choice {
            time: moment.or(*time),
            registry: registry::NAME,
            wants: &wants,
            lost: &[],
            undeletes: true,
        };
        let (point, mut notes) = choosing::point(&archive, choice).await.map_err(refused)?;
        if earlier.as_ref().is_some_and(|run| run.fingerprint != point.fingerprint()) {
            return Err(refused(format!(
                "the archive has changed since the first run. Delete {target}, and begin again"
            )));
        }
        if let Err(error) = self.copy(&archive, &point, origin, earlier).await? {
            return Err(refused(choosing::explain(&archive, choice, error).await));
        }
        tracing::info!(
            source,
            target,
            moment = text::time(point.millis),
            "a topic is restored from the archive"
        );
        notes
            .extend(is_behind.then(|| "The archive is behind, so later records may be missing.".to_string()));
        notes.push(format!(
            "Topic {target} has the {} records of {source}. Its offsets begin at 0, no group has an offset in it, \
             and it has no retention limit.",
            self.copied.load(Ordering::Relaxed)
        ));
        Ok(notes)
    }

    /// The topic may have been deleted a moment ago, and its last records may still be on the nodes.
    async fn catch_up(&self) -> bool {
        sleep(Duration::from_secs(1)).await;
        let patience = self.archiving.settings.interval * 2 + Duration::from_secs(15);
        timeout(patience, self.archiving.archiver.catch_up()).await.is_ok()
    }

    /// Also forgets the runs whose topics are gone.
    async fn earlier_run(&self, origin: &str) -> Answer<Option<Run>> {
        self.registry.catch_up().await?;
        let (Request { target, time, .. }, mut found) = (&self.request, None);
        for (key, bytes) in self.registry.log.values(RESTORED)? {
            let run = Run::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            let name = key.strip_prefix(RESTORED).unwrap_or_default();
            if self.topics.known(name)?.is_none_or(|topic| topic.id != run.topic || topic.is_going()) {
                self.registry
                    .log
                    .change(Change::default().only_if(&key, Some(bytes)).set(&key, None))
                    .await?;
            } else if name == target {
                found = Some(run);
            }
        }
        match found {
            Some(run) if run.source != origin || ![run.asked, Some(run.moment)].contains(time) => {
                Err(refused(format!(
                    "topic {target} comes from another restore: {} with --time {}. Repeat that, or choose another name",
                    run.source,
                    text::time(run.moment)
                )))
            }
            found => Ok(found),
        }
    }

    /// The inner error is one of the archive.
    async fn copy(
        &self,
        archive: &Archive,
        point: &Point,
        origin: String,
        earlier: Option<Run>,
    ) -> Answer<std::io::Result<()>> {
        let Request { source, time, .. } = &self.request;
        let values = match archive.values(point, registry::NAME).await {
            Ok(values) => values,
            Err(error) => return Ok(Err(error)),
        };
        let old = values.get(&format!("{TOPIC}{source}")).and_then(|bytes| Stored::decode(bytes).ok());
        let old = old.filter(|old| old.topic.partitions > 0);
        let old = old
            .ok_or_else(|| refused(format!("there was no topic {source} at {}", text::time(point.millis))))?;
        let (topic, logs) = self.open_target(&old, earlier.as_ref()).await?;
        let (moment, fingerprint) = (point.millis, point.fingerprint());
        let run = earlier.clone().unwrap_or(Run {
            topic,
            source: origin,
            asked: *time,
            moment,
            fingerprint,
            is_done: false,
        });
        self.store(earlier.as_ref(), &run).await?;
        let decisions = KnownDecisions::gather(&values, &Partitions::new())?;
        let is_committed = |producer, serial| decisions.is_committed(producer, serial);
        let copied =
            archive.copy_records(point, (logs, topic.cast_unsigned()), &is_committed, &self.copied).await;
        if copied.is_ok() {
            self.configure(old.configs).await?;
            self.store(Some(&run), &Run { is_done: true, ..run.clone() }).await?;
        }
        Ok(copied)
    }

    async fn store(&self, old: Option<&Run>, new: &Run) -> Answer<()> {
        let key = format!("{RESTORED}{}", self.request.target);
        let change = Change::default().only_if(&key, old.map(Run::encode)).set(&key, Some(new.encode()));
        self.registry
            .log
            .change(change)
            .await?
            .then_some(())
            .ok_or_else(|| refused("another run writes this topic"))
    }

    /// Returns the topic's id, and its logs by the names of their sources.
    async fn open_target(
        &self,
        old: &Stored,
        earlier: Option<&Run>,
    ) -> Answer<(i64, BTreeMap<String, ReplicatedLog>)> {
        let (Request { source, target: name, .. }, partitions) =
            (&self.request, old.topic.partitions.cast_signed());
        if self.topics.current(name).await?.is_none_or(|topic| topic.is_going()) {
            let configs = Ok(Configs(LIMITS.map(|limit| (limit.to_string(), "-1".to_string())).into()));
            let layout = Layout::of_factor(
                old.layout.factor.filter(|factor| *factor as usize <= self.topics.nodes().len()),
            );
            let new = [NewTopic { name, configs, shape: Ok(Shape { partitions, layout }) }];
            let answers = self.topics.create(&new, false, 0, Author::Client(&self.client)).await;
            answers.into_iter().try_for_each(|created| created.map(drop))?;
        }
        let exists = || refused(format!("topic {name} exists already. Choose another name"));
        // An empty topic without cleanup can be from a run that ended before it was stored.
        let fits = |new: &Stored| match earlier {
            Some(run) => run.topic == new.topic.id,
            None => {
                new.topic.wanted == old.topic.partitions
                    && new.configs.0.len() == LIMITS.len()
                    && LIMITS.iter().all(|limit| new.configs.get(limit) == Some("-1"))
            }
        };
        let (new, mut logs) = (self.topics.stored(name)?.filter(fits).ok_or_else(exists)?, BTreeMap::new());
        for partition in 0..partitions {
            let log = self.topics.partition(name, partition).await?.with_timeout(TIMEOUT);
            if earlier.is_none() && log.latest().await?.end > 0 {
                return Err(exists());
            }
            logs.insert(format!("{}{partition}", log_prefix(source)), log);
        }
        Ok((new.topic.id, logs))
    }

    /// This comes last, because a compacted topic would refuse the old records that have no key.
    async fn configure(&self, Configs(mut configs): Configs) -> Answer<()> {
        // The cluster may have other nodes by now.
        configs.retain(|name, _| !LIMITS.contains(&name.as_str()) && !name.ends_with(".replicas"));
        let edits: Vec<_> = configs.into_iter().map(|(name, value)| (name, Edit::Set(value))).collect();
        let answers = self
            .topics
            .configure(&[(&self.request.target, &edits)], true, false, Author::Client(&self.client))
            .await;
        answers.into_iter().try_for_each(|configured| configured.map(drop))
    }
}
