//! Restores one topic from the archive into the running cluster.
//!
//! Invariant: the registry has the moment before the first record is written. So any node can go on with an
//! interrupted run.

mod run;
mod source;
mod target;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use stonelog_cluster::archive::{Archive, When};
use stonelog_cluster::{Change, Node};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::names::Names;
use super::{Archiving, choosing, text};
use crate::protocol::codes::{Answer, POLICY_VIOLATION, Refusal};
use crate::registry::{self, Registry, unreadable};
use crate::security::acl::Client;
use crate::support::system::{spawn_in, watch};
use crate::topics::topic::{Stored, check_name, log_prefix};
use crate::topics::{TOPIC, Topics};
use crate::transactions::assessment::{KnownDecisions, Partitions};
use run::{Phase, RESTORED, Run};
use source::{Outside, Search, Source};

/// How an answer begins while the work goes on.
pub const RUNNING: &str = "Restoring:";
/// The time between two looks at what the nodes still have of a deleted topic.
const LOOK: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub source: String,
    pub target: String,
    pub when: When,
    pub cluster: Option<String>,
    pub accepts_loss: bool,
}

/// A run, with its bytes in the registry.
struct StoredRun {
    run: Run,
    bytes: Vec<u8>,
}

/// Why an attempt has failed.
enum Failure {
    /// Another attempt may get round it.
    OfArchive(io::Error),
    Final(Refusal),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::OfArchive(error)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Final(refusal)
    }
}

fn refused(why: impl ToString) -> Refusal {
    Refusal::new(POLICY_VIOLATION, why.to_string())
}

pub struct Job {
    archiving: Arc<Archiving>,
    node: Arc<Node>,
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
        let outcome = job.outcome.borrow().clone();
        let copied = job.copied.load(Ordering::Relaxed);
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
        node: Arc<Node>,
        topics: Arc<Topics>,
        request: Request,
        client: Arc<Client>,
    ) -> Job {
        Job {
            registry: archiving.registry.clone(),
            archiving,
            node,
            topics,
            request,
            client,
            copied: 0.into(),
            outcome: watch::Sender::default(),
        }
    }

    async fn run(&self) -> Answer<Vec<String>> {
        let Request { source, target, .. } = &self.request;
        let archiver = &self.archiving.archiver;
        check_name(source).and(check_name(target))?;
        let cluster = match &self.request.cluster {
            Some(wanted) => {
                choosing::cluster(&self.archiving.settings.bucket, Some(wanted)).await.map_err(refused)?
            }
            None => self.archiving.cluster,
        };
        let origin = format!("{cluster:032x}/{source}");
        let mut earlier = self.earlier_run(&origin).await?;
        let run = earlier.as_ref().map(|stored| stored.run.clone());
        if let Some(run) = run.as_ref().filter(|run| run.phase == Phase::Done) {
            let time = text::time(run.moment_millis);
            return Ok(vec![format!("Topic {target} is restored already, as of {time}.")]);
        }

        let is_own = cluster == self.archiving.cluster;
        let outside = if is_own { self.await_last_upload().await? } else { Outside::default() };
        let is_behind = is_own && timeout(self.patience(), archiver.catch_up()).await.is_err();
        let has_log = |key: &str| archiver.has_log(key);
        let search = Search {
            topic: source,
            when: run.as_ref().map_or(self.request.when, Run::moment),
            goes_to_end: self.request.when == When::Newest
                && run.is_some_and(|it| it.phase == Phase::Incomplete),
            accepts_loss: self.request.accepts_loss,
            outside: &outside,
            has_log: if is_own { Some(&has_log) } else { None },
        };
        let wants = choosing::is_of(std::slice::from_ref(source));
        let in_words =
            |error: io::Error| refused(Names::of([&source[..], target]).in_text(&error.to_string()));
        let bucket = archiver.spooled_bucket().await;
        let mut archive =
            Archive::open_near(bucket, cluster, search.choice(&wants)).await.map_err(in_words)?;
        let mut notes = loop {
            let known = archive.damage();
            match self.attempt(&mut archive, &search, &origin, &mut earlier).await {
                Ok(notes) => break notes,
                Err(Failure::Final(refusal)) => return Err(refusal),
                Err(Failure::OfArchive(error)) => {
                    choosing::reopen_after(&mut archive, &known, error).await.map_err(in_words)?;
                }
            }
        };
        if is_behind {
            notes.insert(1, "The archive is behind, so later records may be missing.".to_string());
        }
        Ok(notes)
    }

    fn patience(&self) -> Duration {
        self.archiving.settings.interval * 2 + Duration::from_secs(15)
    }

    /// The topic may have been deleted a moment ago. Its logs go one by one, and keep their files until the
    /// archive has their last records.
    async fn await_last_upload(&self) -> Answer<Outside> {
        let source = &self.request.source;
        let archiver = &self.archiving.archiver;
        let is_of_source = choosing::is_of(std::slice::from_ref(source));
        let deadline = Instant::now() + self.patience() * 2;
        loop {
            let is_going = self.topics.current(source).await?.is_some_and(|topic| topic.is_going());
            // This makes the catalogue of this node as new as the registry.
            registry::with_timeout(self.node.logs()).await?;
            let leftovers = archiver.leftovers(&log_prefix(source)).await;
            let has_files = leftovers.keys.iter().any(|key| key.split('~').next().is_some_and(&is_of_source));
            let has_waiting_records = is_going || has_files;
            if !has_waiting_records || Instant::now() >= deadline {
                return Ok(Outside { has_waiting_records, leftovers });
            }
            archiver.hurry().await;
            sleep(LOOK).await;
        }
    }

    /// Also forgets the runs whose topics are gone.
    async fn earlier_run(&self, origin: &str) -> Answer<Option<StoredRun>> {
        self.registry.catch_up().await?;
        let Request { target, when, .. } = &self.request;
        let mut found = None;
        for (key, bytes) in self.registry.log.values(RESTORED)? {
            let run = Run::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            let name = key.strip_prefix(RESTORED).unwrap_or_default();
            if self.topics.known(name)?.is_none_or(|topic| topic.id != run.topic || topic.is_going()) {
                self.registry
                    .log
                    .change(Change::default().only_if(&key, Some(bytes)).set(&key, None))
                    .await?;
            } else if name == target {
                found = Some(StoredRun { run, bytes });
            }
        }
        match found {
            Some(StoredRun { run, .. }) if run.source != origin || !run.is_for(*when) => {
                Err(refused(format!(
                    "topic {target} comes from another restore: {} with --time {}. Repeat that, or choose another name",
                    run.source,
                    text::time(run.moment_millis)
                )))
            }
            found => Ok(found),
        }
    }

    /// Returns what the operator must know.
    async fn attempt(
        &self,
        archive: &mut Archive,
        search: &Search<'_>,
        origin: &str,
        stored: &mut Option<StoredRun>,
    ) -> Result<Vec<String>, Failure> {
        let Request { source, target, when, .. } = &self.request;
        let Source { point, mut notes, is_complete } = search.find(archive).await?.map_err(refused)?;
        let moment = text::time(point.label.millis);
        let values = archive.values(&point, registry::NAME).await?;
        let old = values.get(&format!("{TOPIC}{source}")).and_then(|bytes| Stored::decode(&bytes).ok());
        let old = old.filter(|old| old.topic.partitions > 0);
        let old = old.ok_or_else(|| refused(format!("there was no topic {source} at {moment}")))?;

        let earlier = stored.as_ref().map(|stored| stored.run.clone());
        let (topic, logs) = self.open_target(&old, earlier.as_ref()).await?;
        let asked = if let When::Time(time) = when { Some(*time) } else { None };
        let asked_number = if let When::Number(number) = when { Some(*number) } else { None };
        let mut run = Run {
            topic,
            source: origin.to_string(),
            asked: earlier.as_ref().map_or(asked, |run| run.asked),
            asked_number: earlier.as_ref().map_or(asked_number, |run| run.asked_number),
            moment_millis: point.label.millis,
            phase: earlier.map_or(Phase::Copying, |run| run.phase),
            moment_number: Some(point.label.number),
        };
        self.store(stored, &run).await?;

        let decisions = KnownDecisions::gather(&values, &Partitions::new())?;
        let is_committed = |producer, serial| decisions.is_committed(producer, serial);
        self.copied.store(0, Ordering::Relaxed);
        archive.copy_records(&point, (logs, topic.cast_unsigned()), &is_committed, &self.copied).await?;
        // After an incomplete run, the operator may have changed the configs.
        if run.phase == Phase::Copying {
            self.configure(old.configs).await?;
        }
        run.phase = if is_complete { Phase::Done } else { Phase::Incomplete };
        self.store(stored, &run).await?;

        tracing::info!(source, target, moment, is_complete, "a topic is restored from the archive");
        notes.push(format!(
            "Topic {target} has the {} records of {source}. Its offsets begin at 0, no group has an offset in it, \
             and it has no retention limit.",
            self.copied.load(Ordering::Relaxed)
        ));
        if !is_complete {
            notes.push(
                "Until you produce to it, the same command adds what the archive gets later.".to_string(),
            );
        }
        Ok(notes)
    }

    async fn store(&self, stored: &mut Option<StoredRun>, run: &Run) -> Answer<()> {
        let key = format!("{RESTORED}{}", self.request.target);
        let old = stored.as_ref().map(|stored| stored.bytes.clone());
        let bytes = run.encode();
        let change = Change::default().only_if(&key, old).set(&key, Some(bytes.clone()));
        if !self.registry.log.change(change).await? {
            return Err(refused("another run writes this topic"));
        }
        *stored = Some(StoredRun { run: run.clone(), bytes });
        Ok(())
    }
}
