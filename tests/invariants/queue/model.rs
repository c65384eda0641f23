//! What a queue must contain, from the results of its calls alone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use stonelog::{JobInfo, JobState, PushOptions, Queue, QueueStats};

use super::{content, push_key, with_priority};

/// The options of a push.
#[derive(Debug, Clone, Copy, Default)]
pub struct Given {
    pub delay_millis: u64,
    pub priority: i8,
    /// See [`key_of`].
    pub key: Option<u64>,
}

impl Given {
    pub fn options(self) -> PushOptions {
        let options = with_priority(self.priority).delay(Duration::from_millis(self.delay_millis));
        self.key.into_iter().fold(options, |options, key| options.key(key_of(key)))
    }
}

/// Some keys begin with others, and each eighth has the largest length.
pub fn key_of(number: u64) -> Vec<u8> {
    let mut key = (number / 8).to_string().into_bytes();
    key.resize(if number % 8 == 7 { 255 } else { key.len() + (number % 8) as usize }, 0);
    key
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It can run from this time on.
    Waiting(u64),
    Running,
    Failed,
}

#[derive(Debug, Clone, Copy)]
pub struct Job {
    pub length: usize,
    pub pushed_millis: u64,
    /// When it could first run.
    pub due_millis: u64,
    pub priority: i8,
    pub key: Option<u64>,
    pub stage: Stage,
    pub attempts: u32,
    /// The attempts that a power cut cannot take back.
    pub synced_attempts: u32,
    pub is_set_aside: bool,
    /// When a running job was taken or extended. `None` if it is borrowed.
    pub taken_millis: Option<u64>,
}

impl Job {
    fn delayed_until(&self, now_millis: u64) -> Option<u64> {
        match self.stage {
            Stage::Waiting(from) if from > now_millis => Some(from),
            _ => None,
        }
    }

    fn is_ready(&self, now_millis: u64) -> bool {
        matches!(self.stage, Stage::Waiting(from) if from <= now_millis)
    }

    fn has_options_of(&self, listed: &JobInfo, now_millis: u64) -> bool {
        let due_at = self.delayed_until(now_millis).map(|millis| UNIX_EPOCH + Duration::from_millis(millis));
        listed.priority == self.priority && listed.key == self.key.map(key_of) && listed.due_at == due_at
    }
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    pub max_attempts: u32,
    pub next_id: u64,
    pub jobs: BTreeMap<u64, Job>,
    pub dropped: u64,
    /// The last of the dropped jobs, which a crash can bring back.
    pub unsynced_drops: Vec<(u64, Job)>,
    /// The ids that the last call has dropped, in order.
    pub last_drops: Vec<(u64, Job)>,
    pub unsynced_attempts: Vec<u64>,
    /// Whether a crash can leave some of the jobs that the last call has removed.
    pub may_stop_halfway: bool,
}

/// What a queue has after a crash.
#[derive(Debug)]
pub struct Found {
    pub dropped: u64,
    /// The attempts so far, by id.
    pub attempts: BTreeMap<u64, u32>,
    pub failed: BTreeSet<u64>,
    pub listed: BTreeMap<u64, JobInfo>,
}

impl Model {
    pub fn push(&mut self, length: usize, now_millis: u64, given: Given) {
        let job = Job {
            length,
            pushed_millis: now_millis,
            due_millis: now_millis + given.delay_millis,
            priority: given.priority,
            key: given.key,
            stage: Stage::Waiting(now_millis + given.delay_millis),
            is_set_aside: false,
            taken_millis: None,
            attempts: 0,
            synced_attempts: 0,
        };
        self.jobs.insert(self.next_id, job);
        self.next_id += 1;
    }

    pub fn id_of_key(&self, key: u64) -> Option<u64> {
        self.jobs
            .iter()
            .find(|(_, job)| job.key == Some(key) && job.stage != Stage::Failed)
            .map(|(id, _)| *id)
    }

    pub fn retry_failed(&mut self, id: u64) {
        let job = self.jobs[&id];
        let key = job.key.filter(|key| self.id_of_key(*key).is_none());
        let stage = Stage::Waiting(0);
        self.jobs.insert(id, Job { stage, key, attempts: 0, synced_attempts: 0, is_set_aside: false, ..job });
    }

    /// Returns whether the job was delayed.
    pub fn run_now(&mut self, id: u64, now_millis: u64) -> bool {
        let delayed = self.jobs.get_mut(&id).filter(|job| job.delayed_until(now_millis).is_some());
        let Some(job) = delayed else { return false };
        job.stage = Stage::Waiting(now_millis);
        job.due_millis = job.due_millis.min(now_millis);
        true
    }

    /// Notes that a call has made all earlier ones durable.
    pub fn synced(&mut self) {
        self.unsynced_drops.clear();
        for id in self.unsynced_attempts.drain(..) {
            if let Some(job) = self.jobs.get_mut(&id) {
                job.synced_attempts = job.attempts;
            }
        }
    }

    /// Drops the oldest jobs that no worker has, until the count is `dropped`.
    pub fn drop_until(&mut self, dropped: u64) {
        while self.dropped < dropped {
            let oldest = self.jobs.iter().find(|(_, job)| job.stage != Stage::Running);
            let id = *oldest.expect("the queue counts more drops than it had idle jobs").0;
            let job = self.jobs.remove(&id).unwrap();
            self.unsynced_drops.push((id, job));
            self.last_drops.push((id, job));
            self.dropped += 1;
        }
    }

    /// Returns the id, the attempts and the length of each job.
    pub fn take(
        &mut self,
        now_millis: u64,
        [jobs, bytes]: [usize; 2],
        borrows: bool,
    ) -> Vec<(u64, u32, usize)> {
        let mut ready: Vec<_> = self.jobs.iter_mut().filter(|(_, job)| job.is_ready(now_millis)).collect();
        ready.sort_by_key(|(_, job)| Reverse(job.priority));
        let mut taken = Vec::new();
        let mut sum = 0;
        for (id, job) in ready.into_iter().take(jobs) {
            sum += job.length;
            if sum > bytes && !taken.is_empty() {
                break;
            }
            job.stage = Stage::Running;
            job.attempts += u32::from(!borrows);
            job.taken_millis = (!borrows).then_some(now_millis);
            self.unsynced_attempts.push(*id);
            taken.push((*id, job.attempts, job.length));
        }
        taken
    }

    /// Returns how many jobs have a reason.
    pub fn check_list(&self, queue: &Queue, now_millis: u64) -> u64 {
        let state = |job: &Job| match job.stage {
            Stage::Waiting(from) if from > now_millis => JobState::Delayed,
            Stage::Waiting(_) => JobState::Waiting,
            Stage::Running => JobState::Running,
            Stage::Failed => JobState::Failed,
        };
        let listed: Vec<_> = queue.jobs(None).map(Result::unwrap).collect();
        let expected = self.jobs.iter().map(|(id, job)| (*id, state(job), job.attempts, job.length));
        assert!(listed.iter().map(|job| (job.id, job.state, job.attempts, job.bytes.len())).eq(expected));
        for (listed, job) in listed.iter().zip(self.jobs.values()) {
            assert!(job.has_options_of(listed, now_millis), "{listed:?} is not {job:?}");
        }
        for id in (0..=self.next_id).rev().step_by(1 + self.next_id as usize / 20) {
            assert_eq!(queue.job(id).unwrap().as_ref(), listed.iter().find(|job| job.id == id));
        }
        let texts = listed.iter().filter_map(|job| Some((job, job.reason.as_ref()?)));
        let of_workers = texts.filter(|(_, text)| text.starts_with("job"));
        of_workers.inspect(|(job, text)| assert_eq!(**text, reason(job.id, job.attempts))).count() as u64
    }

    pub fn give_back(&mut self, id: u64, from_millis: u64) {
        let job = self.jobs.get_mut(&id).unwrap();
        job.stage = if job.attempts >= self.max_attempts || job.is_set_aside {
            Stage::Failed
        } else {
            Stage::Waiting(from_millis)
        };
    }

    pub fn ids_in(&self, stage: Stage) -> Vec<u64> {
        self.jobs.iter().filter(|(_, job)| job.stage == stage).map(|(id, _)| *id).collect()
    }

    pub fn check_stats(&self, stats: &QueueStats, now_millis: u64) {
        let count =
            |wanted: &dyn Fn(Stage) -> bool| self.jobs.values().filter(|job| wanted(job.stage)).count();
        let expected = [
            count(&|stage| matches!(stage, Stage::Waiting(_))),
            count(&|stage| matches!(stage, Stage::Waiting(from) if from > now_millis)),
            count(&|stage| stage == Stage::Running),
            count(&|stage| stage == Stage::Failed),
        ];
        assert_eq!([stats.waiting, stats.delayed, stats.running, stats.failed], expected.map(|it| it as u64));
        assert_eq!([stats.dropped, stats.lost, stats.uncounted_losses], [self.dropped, 0, 0]);
        let oldest = self.jobs.values().find(|job| job.stage != Stage::Failed);
        assert_eq!(stats.oldest, oldest.map(|job| Duration::from_millis(now_millis - job.pushed_millis)));
        self.check_oldest_due(stats.oldest_due, now_millis);
    }

    /// A job that has come back may count from then, or from when it could first run.
    fn check_oldest_due(&self, oldest_due: Option<Duration>, now_millis: u64) {
        let ready = || self.jobs.values().filter(|job| job.is_ready(now_millis));
        let wait = |job: &Job| Duration::from_millis(now_millis - job.due_millis);
        let least = ready().filter(|job| job.stage == Stage::Waiting(job.due_millis)).map(wait).max();
        // The time of a failure has whole seconds.
        let most = ready().map(|job| wait(job) + Duration::from_secs(1)).max();
        assert_eq!(oldest_due.is_some(), most.is_some());
        assert!((least..=most).contains(&oldest_due), "{oldest_due:?} is not from {least:?} to {most:?}");
    }

    /// Judges a crash during the call that led from `self` to `after`. Returns the model of what was found.
    pub fn judge(&self, after: &Model, found: &Found, is_power_cut: bool, now_millis: u64) -> Model {
        self.try_judge(after, found, is_power_cut, now_millis).unwrap_or_else(|why| panic!("{why}"))
    }

    pub fn try_judge(
        &self,
        after: &Model,
        found: &Found,
        is_power_cut: bool,
        now_millis: u64,
    ) -> Result<Model, String> {
        let unsynced: Vec<_> = self.unsynced_drops.iter().chain(&after.last_drops).collect();
        let undone = after.dropped.checked_sub(found.dropped).ok_or("the count of drops has grown")? as usize;
        if undone > unsynced.len() {
            return Err(format!("the count of drops has lost {undone}"));
        }
        let mut before = self.jobs.clone();
        let mut later = after.jobs.clone();
        for (place, (id, job)) in unsynced.iter().rev().enumerate() {
            before.remove(id);
            if place < undone {
                before.insert(*id, *job);
                later.insert(*id, *job);
            }
        }
        if after.may_stop_halfway {
            before.retain(|id, _| later.contains_key(id) || found.attempts.contains_key(id));
        }
        let has = |jobs: &BTreeMap<u64, Job>| jobs.keys().eq(found.attempts.keys());
        let differing = |jobs: &BTreeMap<u64, Job>| -> Vec<u64> {
            let ids = jobs.keys().chain(found.attempts.keys());
            ids.filter(|id| jobs.contains_key(id) != found.attempts.contains_key(id)).copied().collect()
        };
        if !has(&before) && !has(&later) {
            return Err(format!("wrong jobs: {:?}, or {:?}", differing(&before), differing(&later)));
        }

        let next_id = if has(&later) { after.next_id } else { self.next_id };
        let mut model = Model { max_attempts: self.max_attempts, next_id, ..Model::default() };
        model.dropped = found.dropped;
        for (&id, &attempts) in &found.attempts {
            let known = || before.get(&id).into_iter().chain(later.get(&id));
            let least = |job: &Job| if is_power_cut { job.synced_attempts } else { job.attempts };
            let allowed = known().map(least).min().unwrap()..=known().map(|job| job.attempts).max().unwrap();
            if !allowed.contains(&attempts) {
                return Err(format!("job {id} has {attempts} attempts, not {allowed:?}"));
            }
            let has_failed = found.failed.contains(&id);
            let fits = |job: &&Job| has_failed == (job.is_set_aside || attempts >= self.max_attempts);
            let listed = &found.listed[&id];
            let job = known().filter(fits).find(|job| job.has_options_of(listed, now_millis));
            let job = *job.ok_or_else(|| format!("{listed:?} is none of {:?}", Vec::from_iter(known())))?;
            model.jobs.insert(id, Job { attempts, synced_attempts: attempts, ..job });
            model.give_back(id, job.delayed_until(now_millis).unwrap_or(0));
        }
        Ok(model)
    }
}

pub fn reason(id: u64, attempts: u32) -> String {
    format!("job {id} has failed in attempt {attempts}").repeat(1 + id as usize % 9)
}

/// Lists all jobs. A push with the key of one must find it.
pub fn list_and_check_keys(queue: &Queue) -> BTreeMap<u64, JobInfo> {
    let listed: BTreeMap<_, _> = queue.jobs(None).map(Result::unwrap).map(|job| (job.id, job)).collect();
    for job in listed.values().filter(|job| job.state != JobState::Failed) {
        if let Some(key) = &job.key {
            assert_eq!(push_key(queue, key), (job.id, false));
        }
    }
    listed
}

/// Finishes all jobs of a queue that was just opened.
pub fn empty(queue: &Queue, max_attempts: u32) -> Found {
    let stats = queue.stats().unwrap();
    assert_eq!([stats.running, stats.lost, stats.uncounted_losses], [0; 3]);
    let listed = list_and_check_keys(queue);
    let delayed = listed.values().filter(|job| job.state == JobState::Delayed);
    assert_eq!(queue.run_now(delayed.map(|job| job.id)).unwrap(), stats.delayed);
    let mut attempts = BTreeMap::new();
    let mut last_turn = None;
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        assert!(*job == content(job.id(), job.len()), "{job:?} has other bytes");
        let turn = Some((Reverse(listed[&job.id()].priority), job.id()));
        assert!(last_turn < turn, "{job:?} is out of order");
        last_turn = turn;
        assert!(job.attempts() <= max_attempts, "{job:?} should have been set aside");
        attempts.insert(job.id(), job.attempts() - 1);
        job.ack().unwrap();
    }
    assert_eq!(attempts.len() as u64, stats.waiting);
    let mut failed = BTreeSet::new();
    for job in queue.failed().map(Result::unwrap) {
        assert!(job.bytes == content(job.id, job.bytes.len()), "failed job {} has other bytes", job.id);
        failed.insert(job.id);
        assert_eq!(attempts.insert(job.id, job.attempts), None);
    }
    assert_eq!(queue.stats().unwrap().lost, 0);
    Found { dropped: stats.dropped, attempts, failed, listed }
}

/// The space of a job, as the rustdoc of `QueueOptions::max_bytes` has it.
pub fn space_of(length: usize) -> u64 {
    (length as u64 + 56).max(120)
}

/// The rule of `DropOldest`: no job goes while the jobs fit, and then about a 32nd of the size. `dropped` has
/// the lengths of the jobs that one push has dropped. A large push needs a multiple of its own space.
pub fn check_drops(max_bytes: u64, dropped: &[usize], kept_bytes: u64, largest_push: u64) {
    let for_large = 6 * largest_push;
    let before = kept_bytes + dropped.iter().map(|length| space_of(*length)).sum::<u64>();
    assert!(before + for_large >= max_bytes * 45 / 100, "jobs of {before} bytes fit, but some were dropped");
    let bytes: u64 = dropped.iter().map(|length| *length as u64 + 48).sum();
    assert!(bytes <= max_bytes / 16 + for_large, "one push has dropped {bytes} bytes, of {before}");
}
