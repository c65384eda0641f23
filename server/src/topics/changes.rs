//! Notes in the registry that topics are created, changed or deleted. `settling` then does the work.
//!
//! Invariant: all topics of a request are judged against one state of the registry, and go into one
//! entry. So a request costs few syncs, and its topics together stay within the limits.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::configs::{Configs, Defaults, Edit, Kept};
use super::layout::Layout;
use super::room::Room;
use super::topic::{Phase, Stored, Topic, check_name, is_reserved, unified};
use super::{Topics, allowed_time, swap, unknown};
use crate::protocol::codes::{
    Answer, INVALID_PARTITIONS, INVALID_REQUEST, INVALID_TOPIC, NOT_LEADER_OR_FOLLOWER, POLICY_VIOLATION,
    REQUEST_TIMED_OUT, Refusal, TOPIC_ALREADY_EXISTS,
};
use crate::registry::random_id;
use crate::security::audit::{Author, audit};

/// A request waits at least this long for new partitions. On busy nodes, one attempt to start many can
/// time out, and clients do not repeat the request.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
/// The cluster waits this long for one attempt.
const SLOW: Duration = Duration::from_secs(3);

fn is_slow(refusal: &Refusal) -> bool {
    [REQUEST_TIMED_OUT, NOT_LEADER_OR_FOLLOWER].contains(&refusal.code)
}

/// A topic that a client wants. The errors come later than those for its name, as in Kafka.
pub struct NewTopic<'a> {
    pub name: &'a str,
    pub configs: Answer<Configs>,
    pub shape: Answer<Shape>,
}

#[derive(Clone)]
pub struct Shape {
    pub partitions: i32,
    pub layout: Layout,
}

/// The registry's topics, while a request is judged.
struct Plan {
    old: BTreeMap<String, Stored>,
    /// What is left after the partitions that the request has added so far.
    room: Room,
}

impl Plan {
    fn live(&self, name: &str) -> Answer<Stored> {
        self.old.get(name).filter(|old| !old.topic.is_going()).cloned().ok_or_else(unknown)
    }

    fn check_new_name(&self, name: &str) -> Answer<()> {
        check_name(name)?;
        if is_reserved(name) {
            let why =
                format!("{name} is an internal topic of Kafka. stonelogd keeps such data in its registry");
            return Err(Refusal::new(INVALID_REQUEST, why));
        }
        let live = self.old.iter().filter(|(_, old)| !old.topic.is_going());
        match live.map(|(other, _)| other).find(|other| unified(other).eq(unified(name))) {
            // The client may have no right to learn the other name.
            Some(_) => {
                let why = format!("topic {name} collides with another, because metrics treat '.' as '_'");
                Err(Refusal::new(INVALID_TOPIC, why))
            }
            None => Ok(()),
        }
    }
}

/// Logs the changes when it is dropped. A request can fail or be cancelled after it has sent them.
struct Trail<'a> {
    author: Author<'a>,
    is_confirmed: bool,
    changes: Vec<(&'a str, Option<&'a Stored>, Stored)>,
}

impl Drop for Trail<'_> {
    fn drop(&mut self) {
        for (topic, old, new) in &self.changes {
            let verb = match old {
                None => "created",
                Some(_) if new.topic.is_going() => "deleted",
                Some(_) => "reconfigured",
            };
            let configs =
                new.own_configs(Kept::ALL).0.into_iter().map(|(name, value)| format!("{name}={value:.100}"));
            let (partitions, factor, configs) =
                (new.topic.wanted, new.layout.factor, Vec::from_iter(configs).join(" "));
            audit!(self.author, self.is_confirmed, topic, partitions, factor, configs, "a topic is {verb}");
        }
    }
}

fn above(partitions: i32, before: u32) -> Answer<u32> {
    let wanted = u32::try_from(partitions).ok().filter(|wanted| *wanted > before);
    wanted.ok_or_else(|| {
        Refusal::new(INVALID_PARTITIONS, format!("the number of partitions must be above {before}"))
    })
}

/// Older members get only the limits, which they can read.
fn configured(topic: Topic, configs: Configs, layout: Layout, defaults: Defaults) -> Stored {
    let topic = Topic { kept: configs.kept(defaults.kept), ..topic };
    Stored { topic, configs: if defaults.can_store() { configs } else { Configs::default() }, layout }
}

/// In each function, the names must differ from each other. The answers have their order. With
/// `is_trial`, a function only checks its arguments.
impl Topics {
    pub async fn create(
        &self,
        new: &[NewTopic<'_>],
        is_trial: bool,
        timeout_ms: i32,
        author: Author<'_>,
    ) -> Vec<Answer<Stored>> {
        if new.is_empty() {
            return Vec::new();
        }
        let names: Vec<&str> = new.iter().map(|new| new.name).collect();
        let wishes: Vec<_> = new.iter().map(|new| (new.name, (new, random_id()))).collect();
        if let Err(refusal) = self.finish_deletions(&names).await {
            return vec![Err(refusal); new.len()];
        }
        let defaults = self.defaults();
        let create = |plan: &mut Plan, name: &str, &(new, id): &(&NewTopic, i64)| {
            let NewTopic { configs, shape, .. } = new;
            match plan.old.get(name) {
                Some(own) if own.topic.id == id => return Ok(own.clone()),
                // Scripts look for Kafka's words.
                Some(_) => {
                    return Err(Refusal::new(
                        TOPIC_ALREADY_EXISTS,
                        format!("Topic '{name}' already exists."),
                    ));
                }
                None => plan.check_new_name(name)?,
            }
            let (configs, Shape { partitions, layout }) = (configs.clone()?, shape.clone()?);
            let (wanted, layout) = (above(partitions, 0)?, defaults.allowed(layout));
            plan.room.reserve(&layout, 0..wanted)?;
            let topic = Topic { id, phase: Phase::Changing, partitions: 0, wanted, kept: defaults.kept };
            Ok(configured(topic, configs, layout, defaults))
        };
        self.update(&wishes, is_trial, timeout_ms, author, create).await
    }

    async fn finish_deletions(&self, names: &[&str]) -> Answer<()> {
        self.registry.catch_up().await?;
        let is_going = |name: &&str| self.known(name).is_ok_and(|it| it.is_some_and(|it| it.is_going()));
        let going: Vec<&str> = names.iter().copied().filter(is_going).collect();
        self.settle(&going).await.into_iter().collect()
    }

    /// `check` gets the name of a topic, its layout, and the number of its new partitions. It returns
    /// a list of replicas for each of them, or none.
    pub async fn grow(
        &self,
        wanted: &[(&str, i32)],
        check: impl Fn(&str, &Layout, u32) -> Answer<Vec<Vec<i32>>>,
        is_trial: bool,
        timeout_ms: i32,
        author: Author<'_>,
    ) -> Vec<Answer<Stored>> {
        let defaults = self.defaults();
        let grow = |plan: &mut Plan, name: &str, &partitions: &i32| {
            let Stored { topic, configs, mut layout } = plan.live(name)?;
            let wanted = above(partitions, topic.wanted)?;
            let lists = check(name, &layout, wanted - topic.wanted)?;
            if let Some(first) = lists.first().filter(|_| defaults.can_place()) {
                configs.check_copies(first.len())?;
                layout.lists.extend((topic.wanted..wanted).zip(lists));
            }
            plan.room.reserve(&layout, topic.wanted..wanted)?;
            Ok(Stored { topic: Topic { phase: Phase::Changing, wanted, ..topic }, configs, layout })
        };
        self.update(wanted, is_trial, timeout_ms, author, grow).await
    }

    /// Unless `is_incremental`, all configs without an edit go back to their defaults.
    pub async fn configure(
        &self,
        edits: &[(&str, &[(String, Edit)])],
        is_incremental: bool,
        is_trial: bool,
        author: Author<'_>,
    ) -> Vec<Answer<Stored>> {
        self.learn_level().await;
        let (defaults, placements) = (self.defaults(), self.placements());
        let configure = |plan: &mut Plan, name: &str, edits: &&[(String, Edit)]| {
            let old = plan.live(name);
            check_name(name)?;
            let base = old.as_ref().ok().filter(|_| is_incremental).map(|old| old.own_configs(defaults.kept));
            let nodes =
                old.as_ref().map_or(defaults.nodes, |old| placements.copies(name, old, defaults.nodes));
            let configs = base.unwrap_or_default().edited(edits, Defaults { nodes, ..defaults })?;
            let (old, mut new) =
                old.map(|old| (old.cleanup(), configured(old.topic, configs, old.layout, defaults)))?;
            if new.cleanup() != old {
                new.topic.phase = Phase::Changing;
            }
            Ok(new)
        };
        self.update(edits, is_trial, 0, author, configure).await
    }

    /// Stores the factor for new partitions. It gives this many `copies`.
    pub(super) async fn note_factor(
        &self,
        name: &str,
        factor: u32,
        copies: usize,
        author: Author<'_>,
    ) -> Answer<()> {
        let set = |plan: &mut Plan, name: &str, _: &()| {
            let mut new = plan.live(name)?;
            new.configs.check_copies(copies)?;
            new.layout.factor = Some(factor);
            Ok(new)
        };
        self.update(&[(name, ())], false, 0, author, set)
            .await
            .into_iter()
            .try_for_each(|noted| noted.map(drop))
    }

    /// With an id, this deletes no later topic of the same name.
    pub async fn delete(
        &self,
        topics: &[(&str, Option<i64>)],
        timeout_ms: i32,
        author: Author<'_>,
    ) -> Vec<Answer<Stored>> {
        let delete = |plan: &mut Plan, name: &str, id: &Option<i64>| {
            let old = plan.old.get(name).filter(|old| id.is_none_or(|id| id == old.topic.id));
            let old = old.cloned().ok_or_else(unknown)?;
            Ok(Stored { topic: Topic { phase: Phase::Deleting, ..old.topic }, ..old })
        };
        self.update(topics, false, timeout_ms, author, delete).await
    }

    async fn update<T>(
        &self,
        wishes: &[(&str, T)],
        is_trial: bool,
        timeout_ms: i32,
        author: Author<'_>,
        decide: impl Fn(&mut Plan, &str, &T) -> Answer<Stored>,
    ) -> Vec<Answer<Stored>> {
        if wishes.is_empty() {
            return Vec::new();
        }
        let allowed = Instant::now() + Duration::from_millis(timeout_ms.try_into().unwrap_or(0));
        let mut answers = match self.note(wishes, is_trial, timeout_ms, author, decide).await {
            Ok(answers) if is_trial => return answers,
            Ok(answers) => answers,
            Err(refusal) => return vec![Err(refusal); wishes.len()],
        };
        let for_new = allowed.max(Instant::now() + PATIENCE);
        let mut open: Vec<_> =
            wishes.iter().map(|(name, _)| *name).zip(&mut answers).filter(|(_, it)| it.is_ok()).collect();
        while !open.is_empty() {
            let settled = self.settle(&open.iter().map(|(name, _)| *name).collect::<Vec<_>>()).await;
            for ((name, answer), settled) in std::mem::take(&mut open).into_iter().zip(settled) {
                let added = answer.as_ref().ok().map(|it| it.topic).filter(Topic::is_growing);
                let deadline = if added.is_some() { for_new } else { allowed };
                match settled.and_then(|()| added.map_or(Ok(()), |topic| self.confirm(name, topic))) {
                    Ok(()) => {}
                    Err(refusal) if is_slow(&refusal) && Instant::now() < deadline => {
                        open.push((name, answer));
                    }
                    Err(refusal) => *answer = Err(refusal),
                }
            }
            if !open.is_empty() {
                sleep(PAUSE).await;
            }
        }
        answers
    }

    /// Another node may have settled the topic first, and may have taken the change back.
    fn confirm(&self, name: &str, noted: Topic) -> Answer<()> {
        let why = "the cluster has refused the new partitions, or a client has deleted the topic meanwhile";
        let now = self.known(name)?.filter(|now| now.id == noted.id && now.partitions >= noted.wanted);
        now.map(drop).ok_or_else(|| Refusal::new(POLICY_VIOLATION, why))
    }

    async fn note<T>(
        &self,
        wishes: &[(&str, T)],
        is_trial: bool,
        timeout_ms: i32,
        author: Author<'_>,
        decide: impl Fn(&mut Plan, &str, &T) -> Answer<Stored>,
    ) -> Answer<Vec<Answer<Stored>>> {
        loop {
            self.registry.catch_up().await?;
            let old: BTreeMap<String, Stored> = self.all_stored()?.into_iter().collect();
            let mut plan = Plan { room: self.room(&old), old };
            let answers: Vec<_> = wishes.iter().map(|(name, wish)| decide(&mut plan, name, wish)).collect();
            let (mut change, mut trail) = (None, Trail { author, is_confirmed: false, changes: Vec::new() });
            for ((name, _), new) in wishes.iter().zip(&answers) {
                if let Some(new) = new.as_ref().ok().filter(|new| plan.old.get(*name) != Some(new)) {
                    change = Some(swap(change.unwrap_or_default(), name, plan.old.get(*name), Some(new)));
                    trail.changes.extend((!is_trial).then(|| (*name, plan.old.get(*name), new.clone())));
                }
            }
            let Some(change) = change.filter(|_| !is_trial) else { return Ok(answers) };
            let begun = Instant::now();
            if self.registry.log.with_timeout(allowed_time(timeout_ms)).change(change).await? {
                trail.is_confirmed = true;
                return Ok(answers);
            }
            // The cluster repeats a slow change, which then fails because of its own first attempt.
            if begun.elapsed() >= SLOW {
                self.registry.catch_up().await?;
                let mut all = wishes.iter().zip(&answers);
                if all.all(|((name, _), new)| new.iter().all(|new| self.is_noted(name, new))) {
                    trail.is_confirmed = true;
                    return Ok(answers);
                }
            }
            trail.changes.clear();
        }
    }

    /// Whether the registry has `new`, or what `settling` makes of it.
    fn is_noted(&self, name: &str, new: &Stored) -> bool {
        let aim = |it: &Stored| (it.topic.is_going(), it.topic.wanted, it.layout.factor, it.cleanup());
        self.stored(name).is_ok_and(|now| match now.filter(|now| now.topic.id == new.topic.id) {
            Some(now) => aim(&now) == aim(new) && now.configs == new.configs,
            None => new.topic.is_going(),
        })
    }
}
