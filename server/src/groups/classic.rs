//! One group of the classic protocol: its members, and the steps of a rebalance. There is no I/O and no clock.
//!
//! A rebalance is `Preparing` until all members have joined, and `Completing` until the leader's
//! assignments are stored. Invariant: a member gets an assignment only after it is stored, so a new
//! coordinator never hands out another one in the same generation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::consumers;
use crate::protocol::codec::{Decoded, Reader, Writer};
use crate::protocol::codes::{self, Code};
use crate::support::limits::GROUP_MEMBERS;

/// The leader has at least this long to send the assignments.
const LEAST_SYNC_TIME: Duration = Duration::from_millis(300);

/// Holds back the first rebalance of an empty group, because consumers tend to start together. As in Kafka,
/// it waits one more `period` after each period with a new member, up to the rebalance timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InitialDelay {
    period: Duration,
    period_end: Instant,
    has_new_member: bool,
}

impl InitialDelay {
    fn is_over(&mut self, now: Instant, deadline: Instant) -> bool {
        if now >= self.period_end && std::mem::take(&mut self.has_new_member) {
            self.period_end = deadline.min(self.period_end + self.period);
        }
        now >= self.period_end
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    Empty,
    Preparing {
        delay: Option<InitialDelay>,
        deadline: Instant,
    },
    /// The deadline is `None` once the leader has sent the assignments.
    Completing {
        deadline: Option<Instant>,
    },
    Stable,
}

impl Phase {
    pub const NAMES: [&str; 4] = ["Empty", "PreparingRebalance", "CompletingRebalance", "Stable"];

    pub fn name(self) -> &'static str {
        let [empty, preparing, completing, stable] = Phase::NAMES;
        match self {
            Phase::Empty => empty,
            Phase::Preparing { .. } => preparing,
            Phase::Completing { .. } => completing,
            Phase::Stable => stable,
        }
    }
}

/// Who a client says that it is in a group.
#[derive(Debug, Clone, Default)]
pub struct Claim {
    pub group: String,
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
    /// The kind of the group and its protocol, if the client names them.
    pub protocol: Option<(String, String)>,
}

#[derive(Debug, Clone, Default)]
pub struct Join {
    pub group: String,
    /// Empty for a new member.
    pub member: String,
    pub kind: String,
    /// Whether the client understands `MEMBER_ID_REQUIRED`.
    pub takes_id_first: bool,
    /// Whether the client can lead without computing assignments (KIP-814).
    pub can_skip_assignment: bool,
}

/// The answer to a join. Only the leader gets the members, each with its instance id and metadata.
#[derive(Debug, Default)]
pub struct Joined {
    pub code: Code,
    pub generation: i32,
    pub protocol: String,
    pub leader: String,
    pub member: String,
    pub members: Vec<(String, Option<String>, Vec<u8>)>,
    pub skips_assignment: bool,
}

impl Joined {
    pub fn refused(code: Code, member: &str) -> Joined {
        Joined { code, generation: -1, member: member.to_string(), ..Joined::default() }
    }
}

pub type Synced = Result<Vec<u8>, Code>;

/// What a member has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Profile {
    pub instance: Option<String>,
    pub client: String,
    pub host: String,
    pub session_millis: i32,
    pub rebalance_millis: i32,
    pub protocols: Vec<(String, Vec<u8>)>,
}

/// A member that is removed because its time is up.
pub struct Expired {
    pub member: String,
    pub host: String,
    pub why: &'static str,
}

impl Expired {
    pub fn new(id: &str, profile: &Profile, is_silent: bool) -> Expired {
        let why = match is_silent {
            true => "it sent no heartbeat within its session timeout",
            false => "it did not finish a rebalance in time. See max.poll.interval.ms",
        };
        Expired { member: id.to_string(), host: profile.host.clone(), why }
    }
}

impl Profile {
    pub fn metadata(&self, protocol: &str) -> Option<&[u8]> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, metadata)| &metadata[..])
    }

    fn topics(&self, protocol: &str) -> Option<BTreeSet<String>> {
        consumers::subscription(self.metadata(protocol)?)
    }

    pub fn bytes(&self) -> usize {
        1024 + self.protocols.iter().map(|(name, metadata)| 48 + name.len() + metadata.len()).sum::<usize>()
    }

    /// The form in which the groups of both protocols store it.
    pub fn encode(&self, out: &mut Writer) {
        out.nullable_string(self.instance.as_deref()).string(&self.client).string(&self.host);
        out.i32(self.session_millis).i32(self.rebalance_millis);
        out.array(&self.protocols, |out, (name, metadata)| out.string(name).bytes(metadata));
    }

    pub fn decode(input: &mut Reader<'_>) -> Decoded<Profile> {
        Ok(Profile {
            instance: input.nullable_string()?,
            client: input.string()?,
            host: input.string()?,
            session_millis: input.i32()?,
            rebalance_millis: input.i32()?,
            protocols: input.array(|input| Ok((input.string()?, input.bytes()?.to_vec())))?,
        })
    }
}

/// A static member's id is its instance, and then two parts that begin with `-`.
fn is_id_of(id: &str, instance: &str) -> bool {
    id.rsplitn(3, '-').nth(2) == Some(instance)
}

pub fn millis(millis: i32) -> Duration {
    Duration::from_millis(millis.max(0).cast_unsigned().into())
}

#[derive(Debug)]
pub struct Member {
    pub profile: Profile,
    pub assignment: Vec<u8>,
    heard: Instant,
    joining: Option<oneshot::Sender<Joined>>,
    syncing: Option<oneshot::Sender<Synced>>,
}

impl Member {
    pub fn new(profile: Profile, assignment: Vec<u8>, now: Instant) -> Member {
        Member { profile, assignment, heard: now, joining: None, syncing: None }
    }

    fn dismiss(&mut self, code: Code, id: &str) {
        self.joining.take().map(|answer| answer.send(Joined::refused(code, id)));
        self.syncing.take().map(|answer| answer.send(Err(code)));
    }
}

#[derive(Debug, Default)]
pub struct ClassicGroup {
    pub phase: Phase,
    pub generation: i32,
    pub kind: String,
    pub protocol: String,
    pub leader: String,
    pub members: BTreeMap<String, Member>,
    /// Ids that were handed out and not used yet, each with its deadline.
    pub promised: BTreeMap<String, Instant>,
    /// Whether the coordinator must store the group.
    pub is_unstored: bool,
    /// Whether the log says why it cannot change its protocol. A refused client tries again and again.
    pub has_logged_refusal: bool,
}

impl ClassicGroup {
    pub fn bytes(&self) -> usize {
        let members = self.members.values().map(|member| member.profile.bytes() + member.assignment.len());
        members.sum::<usize>() + self.promised.len() * 256
    }

    /// Whether time alone changes nothing in it.
    pub fn is_idle(&self) -> bool {
        self.phase == Phase::Empty && self.members.is_empty() && self.promised.is_empty() && !self.is_unstored
    }

    fn holder(&self, instance: Option<&str>) -> Option<&String> {
        let holds = |member: &Member| instance.is_some() && member.profile.instance.as_deref() == instance;
        self.members.iter().find(|(_, member)| holds(member)).map(|(id, _)| id)
    }

    /// Whether `leader` is an id that this static member had before a restart.
    fn is_former_leader(&self, member: &Member) -> bool {
        let is_its = |instance: &String| is_id_of(&self.leader, instance);
        !self.members.contains_key(&self.leader) && member.profile.instance.as_ref().is_some_and(is_its)
    }

    /// The ids of one instance sort by age. A newer id than the holder's was lost in a failover.
    fn identify(&mut self, id: &str, instance: Option<&str>) -> Result<&mut Member, Code> {
        let is_lost = |name, holder: &String| is_id_of(id, name) && id > holder.as_str();
        match instance.map(|name| (name, self.holder(instance))) {
            Some((name, Some(holder))) if holder != id && !is_lost(name, holder) => {
                return Err(codes::FENCED_INSTANCE_ID);
            }
            Some((_, holder)) if holder.is_none_or(|holder| holder != id) => {
                return Err(codes::UNKNOWN_MEMBER_ID);
            }
            _ => {}
        }
        self.members.get_mut(id).ok_or(codes::UNKNOWN_MEMBER_ID)
    }

    /// Checks that the claim is of a member of this generation, and notes a sign of life.
    fn hear(&mut self, claim: &Claim, now: Instant) -> Result<&mut Member, Code> {
        let is_current = claim.generation == self.generation;
        let member = self.identify(&claim.member, claim.instance.as_deref())?;
        if !is_current {
            return Err(codes::ILLEGAL_GENERATION);
        }
        member.heard = now;
        Ok(member)
    }

    /// `fresh` is an unused member id. `answer` may be used much later.
    pub fn join(
        &mut self,
        join: &Join,
        profile: Profile,
        fresh: String,
        answer: oneshot::Sender<Joined>,
        initial_delay: Duration,
        now: Instant,
    ) {
        let old = match self.admit(join, &profile) {
            Ok(old) => old,
            Err(code) => return drop(answer.send(Joined::refused(code, &join.member))),
        };
        let (is_new, is_added) = (join.member.is_empty(), old.is_none());
        if is_new && join.takes_id_first && profile.instance.is_none() {
            // Otherwise, each retry of a slow first join would leave a dead member behind.
            self.promised.insert(fresh.clone(), now + millis(profile.session_millis));
            return drop(answer.send(Joined::refused(codes::MEMBER_ID_REQUIRED, &fresh)));
        }
        let id = if is_new { fresh } else { join.member.clone() };
        self.promised.remove(&id);
        self.kind.clone_from(&join.kind);
        let mut member = Member::new(profile, Vec::new(), now);
        let (mut stays, mut skips_assignment) = (false, false);
        if let Some((old, mut before)) = old.and_then(|old| self.members.remove_entry(&old)) {
            debug_assert!(
                old == id
                    || before.profile.instance.is_some()
                        && before.profile.instance == member.profile.instance,
                "only its own instance id fences a member"
            );
            stays = self.may_stay(&id, &member.profile, &old, &before.profile);
            before.dismiss(
                if old == id { codes::REBALANCE_IN_PROGRESS } else { codes::FENCED_INSTANCE_ID },
                &old,
            );
            member.assignment = before.assignment;
            self.is_unstored |= stays && old != id;
            if stays && old != id && (old == self.leader || self.is_former_leader(&member)) {
                // An older client would compute assignments that nobody gets. So it is not told that
                // it leads: `leader` has its old id until the next rebalance.
                skips_assignment = join.can_skip_assignment;
                self.leader = if skips_assignment { id.clone() } else { old };
            }
        }
        if stays {
            self.members.insert(id.clone(), member);
            return drop(answer.send(Joined { skips_assignment, ..self.joined(&id) }));
        }
        match &mut self.phase {
            Phase::Empty => {
                let delay = InitialDelay {
                    period: initial_delay,
                    period_end: now + initial_delay,
                    has_new_member: false,
                };
                let deadline = now + initial_delay.max(millis(member.profile.rebalance_millis));
                (self.phase, self.leader) = (Phase::Preparing { delay: Some(delay), deadline }, id.clone());
            }
            Phase::Preparing { delay: Some(delay), .. } => delay.has_new_member |= is_added,
            _ => {}
        }
        self.members.insert(id, Member { joining: Some(answer), ..member });
        self.rebalance(now);
    }

    /// Checks a join. Returns the id under which the group already has this member.
    fn admit(&mut self, join: &Join, profile: &Profile) -> Result<Option<String>, Code> {
        let (id, instance) = (&join.member, profile.instance.as_deref());
        let is_promised = instance.is_none() && self.promised.contains_key(id);
        let old = match id.is_empty() || is_promised {
            true => self.holder(instance).cloned(),
            false if self.identify(id, instance)?.profile.instance.as_deref() != instance => {
                return Err(codes::UNKNOWN_MEMBER_ID);
            }
            false => Some(id.clone()),
        };
        let others = self.members.iter().filter(|(id, _)| Some(*id) != old.as_ref());
        let fits =
            |(name, _): &(String, _)| others.clone().all(|(_, other)| other.profile.metadata(name).is_some());
        let is_other_kind =
            join.kind.is_empty() || (join.kind != self.kind && others.clone().next().is_some());
        if is_other_kind || !profile.protocols.iter().any(fits) {
            return Err(codes::INCONSISTENT_GROUP_PROTOCOL);
        }
        if old.is_none() && !is_promised && self.members.len() + self.promised.len() >= GROUP_MEMBERS {
            return Err(codes::GROUP_MAX_SIZE_REACHED);
        }
        Ok(old)
    }

    /// Whether a member that joins again can have the current generation, without a rebalance.
    fn may_stay(&self, id: &str, profile: &Profile, old: &str, before: &Profile) -> bool {
        let protocol = &self.protocol;
        match self.phase {
            Phase::Stable if id != old => {
                profile.metadata(protocol).is_some() && profile.topics(protocol) == before.topics(protocol)
            }
            // A leader joins again when it sees new partitions. If the leader has restarted, any
            // member may be the one to see them.
            Phase::Stable => {
                id != self.leader
                    && self.members.contains_key(&self.leader)
                    && profile.protocols == before.protocols
            }
            Phase::Completing { .. } => id == old && profile.protocols == before.protocols,
            _ => false,
        }
    }

    fn joined(&self, id: &str) -> Joined {
        let listed = self.members.iter().filter(|_| id == self.leader).map(|(id, Member { profile, .. })| {
            (
                id.clone(),
                profile.instance.clone(),
                profile.metadata(&self.protocol).unwrap_or_default().to_vec(),
            )
        });
        let (protocol, leader, member) = (self.protocol.clone(), self.leader.clone(), id.to_string());
        Joined {
            code: codes::NONE,
            generation: self.generation,
            protocol,
            leader,
            member,
            members: listed.collect(),
            skips_assignment: false,
        }
    }

    fn patience(&self) -> Duration {
        millis(self.members.values().map(|member| member.profile.rebalance_millis).max().unwrap_or(0))
    }

    pub fn rebalance(&mut self, now: Instant) {
        if !matches!(self.phase, Phase::Preparing { .. }) {
            self.phase = Phase::Preparing { delay: None, deadline: now + self.patience() };
            self.answer_syncs(|_| Err(codes::REBALANCE_IN_PROGRESS), now);
        }
        self.complete_joins(now);
    }

    fn answer_syncs(&mut self, answer: impl Fn(&Member) -> Synced, now: Instant) {
        for member in self.members.values_mut() {
            if let Some(waiting) = member.syncing.take() {
                member.heard = now;
                let _ = waiting.send(answer(member));
            }
        }
    }

    /// Begins the next generation, if all members have joined, or if the time is up.
    fn complete_joins(&mut self, now: Instant) {
        let Phase::Preparing { ref mut delay, deadline } = self.phase else { return };
        let is_delayed = delay.as_mut().is_some_and(|delay| !delay.is_over(now, deadline));
        let has_all = self.members.values().all(|member| member.joining.is_some());
        if !self.members.is_empty() && (is_delayed || (!has_all && now < deadline)) {
            return;
        }
        // A static member keeps its place until its session ends.
        self.members.retain(|_, member| member.joining.is_some() || member.profile.instance.is_some());
        let joined = self.members.iter().filter(|(_, member)| member.joining.is_some());
        match joined
            .min_by_key(|(id, it)| (**id != self.leader, !self.is_former_leader(it)))
            .map(|(id, _)| id)
        {
            Some(leader) => self.leader = leader.clone(),
            None if self.members.is_empty() => {
                (self.phase, self.is_unstored) = (Phase::Empty, true);
                (self.leader, self.protocol) = Default::default();
                return self.generation = self.generation.wrapping_add(1).max(0);
            }
            None => return,
        }
        (self.generation, self.protocol) = (self.generation.wrapping_add(1).max(0), self.favourite());
        self.phase = Phase::Completing { deadline: Some(now + self.patience().max(LEAST_SYNC_TIME)) };
        let waiting = self.members.iter_mut().filter_map(|(id, member)| {
            let answer = member.joining.take()?;
            member.heard = now;
            Some((id.clone(), answer))
        });
        for (id, answer) in waiting.collect::<Vec<_>>() {
            let _ = answer.send(self.joined(&id));
        }
    }

    /// Of the protocols that all members have, the one that most of them prefer.
    pub fn favourite(&self) -> String {
        let profiles = self.members.values().map(|member| &member.profile);
        let mut common: Vec<&String> =
            profiles.clone().take(1).flat_map(|it| &it.protocols).map(|it| &it.0).collect();
        common.retain(|name| profiles.clone().all(|profile| profile.metadata(name).is_some()));
        let choices =
            profiles.filter_map(|it| it.protocols.iter().map(|it| &it.0).find(|name| common.contains(name)));
        let choices: Vec<&String> = choices.collect();
        let votes = |name: &&String| choices.iter().filter(|choice| *choice == name).count();
        common.into_iter().rev().max_by_key(votes).cloned().unwrap_or_default()
    }

    pub fn sync(
        &mut self,
        claim: &Claim,
        assignments: Vec<(String, Vec<u8>)>,
        answer: oneshot::Sender<Synced>,
        now: Instant,
    ) {
        let phase = self.phase;
        let is_other =
            claim.protocol.as_ref().is_some_and(|it| (&it.0, &it.1) != (&self.kind, &self.protocol));
        match (self.hear(claim, now), phase) {
            (Err(code), _) => return drop(answer.send(Err(code))),
            _ if is_other => return drop(answer.send(Err(codes::INCONSISTENT_GROUP_PROTOCOL))),
            (Ok(member), Phase::Stable) => return drop(answer.send(Ok(member.assignment.clone()))),
            (Ok(member), Phase::Completing { .. }) => member.syncing = Some(answer),
            (Ok(_), _) => return drop(answer.send(Err(codes::REBALANCE_IN_PROGRESS))),
        }
        if claim.member == self.leader && phase != (Phase::Completing { deadline: None }) {
            debug_assert_eq!(
                claim.generation, self.generation,
                "the leader of an earlier generation assigns"
            );
            let mut assignments: BTreeMap<_, _> = assignments.into_iter().collect();
            for (id, member) in &mut self.members {
                member.assignment = assignments.remove(id).unwrap_or_default();
            }
            (self.phase, self.is_unstored) = (Phase::Completing { deadline: None }, true);
        }
    }

    /// Takes the result of storing the group in this `generation`.
    pub fn stored(&mut self, generation: i32, outcome: Result<(), Code>, now: Instant) {
        if generation == self.generation && self.phase == (Phase::Completing { deadline: None }) {
            self.answer_syncs(|member| outcome.map(|()| member.assignment.clone()), now);
            self.phase = Phase::Stable;
            if outcome.is_err() {
                self.rebalance(now);
            }
        }
    }

    pub fn heartbeat(&mut self, claim: &Claim, now: Instant) -> Result<(), Code> {
        self.hear(claim, now)?;
        if matches!(self.phase, Phase::Preparing { .. }) { Err(codes::REBALANCE_IN_PROGRESS) } else { Ok(()) }
    }

    /// Checks whether the client may commit offsets. While the group is empty, anybody may.
    pub fn may_commit(&mut self, claim: &Claim, now: Instant) -> Result<(), Code> {
        if claim.generation < 0 && self.members.is_empty() {
            return Ok(());
        }
        self.hear(claim, now)?;
        if matches!(self.phase, Phase::Completing { .. }) {
            Err(codes::REBALANCE_IN_PROGRESS)
        } else {
            Ok(())
        }
    }

    /// Like [`ClassicGroup::may_commit`]. A producer need not name a member, and it may commit during a rebalance.
    pub fn may_commit_pending(&mut self, claim: &Claim, now: Instant) -> Result<(), Code> {
        let is_anonymous = claim.member.is_empty() && claim.instance.is_none();
        if claim.generation < 0 && (is_anonymous || self.members.is_empty()) {
            return Ok(());
        }
        self.hear(claim, now).map(drop)
    }

    pub fn leave(&mut self, id: &str, instance: Option<&str>, now: Instant) -> Result<(), Code> {
        if self.promised.remove(id).is_some() {
            return Ok(());
        }
        // An administrator removes a static member by its instance id alone.
        let id = self.holder(instance).filter(|_| id.is_empty()).map_or(id, String::as_str).to_string();
        self.identify(&id, instance)?.dismiss(codes::UNKNOWN_MEMBER_ID, &id);
        self.members.remove(&id);
        self.rebalance(now);
        Ok(())
    }

    /// The topics that the members read. `None` if that is unknown.
    pub fn subscribed(&self) -> Option<BTreeSet<String>> {
        let mut all = BTreeSet::new();
        for Member { profile, .. } in self.members.values() {
            (self.kind == consumers::KIND).then_some(())?;
            // A member that has just joined may not have the group's protocol.
            let first = || profile.topics(&profile.protocols.first()?.0);
            all.extend(profile.topics(&self.protocol).or_else(first)?);
        }
        Some(all)
    }

    /// Watches for new partitions in place of a restarted leader that does not know that it leads.
    /// `partitions` gives their number for a topic.
    pub fn watch_topics(&mut self, partitions: impl Fn(&str) -> u32, now: Instant) {
        if self.phase != Phase::Stable || self.members.contains_key(&self.leader) {
            return;
        }
        let assigned = self.members.values().map(|member| consumers::assignment(&member.assignment));
        let (Some(topics), Some(assigned)) = (self.subscribed(), assigned.collect::<Option<Vec<_>>>()) else {
            return;
        };
        let mut ends = BTreeMap::new();
        for (topic, indexes) in assigned.into_iter().flatten() {
            let end: &mut i64 = ends.entry(topic).or_default();
            *end = indexes.into_iter().map(|index| i64::from(index) + 1).fold(*end, i64::max);
        }
        if topics.iter().any(|topic| i64::from(partitions(topic)) > ends.get(topic).copied().unwrap_or(0)) {
            self.rebalance(now);
        }
    }

    /// Refuses the requests of all waiting members.
    pub fn dismiss_all(&mut self, code: Code) {
        self.members.iter_mut().for_each(|(id, member)| member.dismiss(code, id));
    }

    /// Removes the members whose time is up.
    pub fn tick(&mut self, now: Instant) -> Vec<Expired> {
        self.promised.retain(|_, deadline| now < *deadline);
        let is_late = matches!(self.phase, Phase::Completing { deadline: Some(deadline) } if now >= deadline);
        let mut expired = Vec::new();
        self.members.retain(|id, member| {
            let is_waiting = member.joining.is_some() || member.syncing.is_some();
            let is_silent = now >= member.heard + millis(member.profile.session_millis);
            let stays = is_waiting || !(is_late || is_silent);
            if !stays {
                expired.push(Expired::new(id, &member.profile, is_silent));
            }
            stays
        });
        if !expired.is_empty() || is_late {
            self.rebalance(now);
        }
        let absent = self.members.iter().filter(|(_, member)| member.joining.is_none());
        let is_overdue = matches!(self.phase, Phase::Preparing { deadline, .. } if now >= deadline);
        if is_overdue {
            expired.extend(absent.map(|(id, member)| Expired::new(id, &member.profile, false)));
        }
        self.complete_joins(now);
        // A static member stays without a join.
        expired.retain(|it| !self.members.contains_key(&it.member));
        expired
    }
}
