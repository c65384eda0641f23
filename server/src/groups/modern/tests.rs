//! Tests the assignors, and one consumer group with a clock that the test moves.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::assignors::{Assignor, Subscriber, Topics};
use super::conversion::upgraded;
use super::group::{ConsumerGroup, Context, State};
use super::heartbeat::{Heartbeat, Reply};
use super::member::LEAVING;
use super::metadata::{Matches, Metadata, Partition, Partitions, TopicMetadata};
use super::{offer, stored};
use crate::groups::classic::{self, ClassicGroup, Profile};
use crate::groups::consumers;
use crate::protocol::codec::{Reader, Writer};
use crate::protocol::codes::{self, Code};
use crate::protocol::wire::Uuid;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const SESSION: Duration = Duration::from_secs(45);

fn topics_of(sizes: &[u32]) -> Topics<'static> {
    let topic = |(id, partitions): (u128, &u32)| TopicMetadata { id: Uuid(id), partitions: *partitions };
    NAMES.into_iter().zip((1..).zip(sizes).map(topic)).collect()
}

fn of_a(indexes: impl IntoIterator<Item = i32>) -> Partitions {
    indexes.into_iter().map(|index| Partition { topic: Uuid(1), index }).collect()
}

struct Reading {
    topics: Vec<&'static str>,
    target: Partitions,
}

impl Subscriber for Reading {
    fn reads(&self, topic: &str) -> bool {
        self.topics.contains(&topic)
    }

    fn target(&self) -> &Partitions {
        &self.target
    }
}

/// Returns how many partitions members have lost.
fn assign(assignor: Assignor, members: &mut [Reading], topics: &Topics<'_>) -> usize {
    let targets = assignor.assign(&Vec::from_iter(members.iter()), topics);
    let mut lost = 0;
    for (member, target) in members.iter_mut().zip(targets) {
        lost += member.target.difference(&target).count();
        member.target = target;
    }
    lost
}

#[test]
fn each_partition_gets_one_reader_and_a_second_run_moves_nothing() {
    for seed in 0..1000 {
        let mut dice = StdRng::seed_from_u64(seed);
        let assignor = Assignor::ALL[seed as usize % 2];
        let mut members = Vec::new();
        for _ in 0..6 {
            let topics = topics_of(&NAMES.map(|_| dice.random_range(0..9)));
            members.retain(|_| dice.random_bool(0.8));
            let read = NAMES.into_iter().filter(|_| dice.random_bool(0.6)).collect();
            members.push(Reading { topics: read, target: Partitions::new() });
            assign(assignor, &mut members, &topics);
            assert_eq!(assign(assignor, &mut members, &topics), 0, "seed {seed}");

            let mut assigned = 0;
            for (name, topic) in &topics {
                let readers = members.iter().filter(|member| member.reads(name));
                let Some(fewest) = readers.clone().map(|member| member.target.len()).min() else { continue };
                for partition in topic.all_partitions() {
                    let owner = readers.clone().find(|member| member.target.contains(&partition)).unwrap();
                    assert!(assignor == Assignor::Range || owner.target.len() <= fewest + 1, "seed {seed}");
                    assigned += 1;
                }
            }
            assert_eq!(
                members.iter().map(|member| member.target.len()).sum::<usize>(),
                assigned,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn uniform_moves_only_the_share_of_who_comes_and_spreads_each_topic() {
    let topics = topics_of(&[60, 60]);
    let mut members = Vec::new();
    for count in 1..=30 {
        members.push(Reading { topics: NAMES.to_vec(), target: Partitions::new() });
        let lost = assign(Assignor::Uniform, &mut members, &topics);
        assert_eq!(lost, if count == 1 { 0 } else { 120 / count });
        if count <= 3 {
            let of_first_topic = members[count - 1].target.iter().filter(|it| it.topic == Uuid(1));
            assert_eq!(of_first_topic.count(), 60 / count);
        }
    }
    while members.pop().is_some() {
        assert_eq!(assign(Assignor::Uniform, &mut members, &topics), 0);
    }
}

struct Scene {
    group: ConsumerGroup,
    metadata: Metadata,
    now: Instant,
    /// The registry's values of the members.
    values: BTreeMap<String, Vec<u8>>,
}

impl Scene {
    /// The topic `a` has this many partitions.
    fn new(partitions: u32) -> Scene {
        let topics = topics_of(&[partitions]).into_iter().map(|(name, topic)| (name.to_string(), topic));
        let metadata = Metadata::new(1, topics.collect());
        Scene { group: ConsumerGroup::default(), metadata, now: Instant::now(), values: BTreeMap::new() }
    }

    /// A member has 10 seconds to give a partition up.
    fn beat(&mut self, id: &str, epoch: i32, owned: &Partitions) -> Result<Reply, Code> {
        let heartbeat = Heartbeat {
            member: id.to_string(),
            epoch,
            rebalance_millis: Some(10_000),
            topics: Some(BTreeSet::from(["a".to_string()])),
            owned: Some(owned.clone()),
            ..Heartbeat::default()
        };
        let context = Context { metadata: &self.metadata, matches: &Matches::new(), now: self.now };
        self.group.heartbeat(&heartbeat, context).map_err(|refusal| refusal.code)
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.group.tick(SESSION, self.now);
    }

    /// Stores only the members that the group has noted, and loads them all.
    fn fail_over(&mut self) {
        for id in std::mem::take(&mut self.group.changed_members) {
            self.values.remove(&id);
            self.values.extend(self.group.members.get(&id).map(|member| (id, stored::encode_member(member))));
        }
        let bytes = stored::encode_group(&self.group, 0);
        self.group = stored::decode_group(&mut Reader::of_stored(&bytes[1..])).unwrap().0;
        for (id, bytes) in &self.values {
            stored::load_member(&mut self.group, id, bytes, self.now).unwrap();
        }
    }
}

fn reply(epoch: i32, indexes: impl IntoIterator<Item = i32>) -> Result<Reply, Code> {
    Ok(Reply { epoch, assignment: Some(of_a(indexes)) })
}

#[test]
fn a_member_that_keeps_a_partition_is_removed_after_its_rebalance_timeout() {
    let mut scene = Scene::new(2);
    assert_eq!(scene.beat("x", 0, &of_a([])), reply(2, [0, 1]));
    assert_eq!(scene.beat("y", 0, &of_a([])), reply(3, []));
    for _ in 0..2 {
        assert_eq!(scene.beat("x", 2, &of_a([0, 1])), reply(2, [0]));
        assert_eq!(scene.beat("y", 3, &of_a([])), reply(3, []));
        scene.pass(5);
    }
    assert_eq!(scene.beat("x", 2, &of_a([0])), Err(codes::UNKNOWN_MEMBER_ID));
    assert_eq!(scene.beat("y", 3, &of_a([])), reply(4, [0, 1]));
    scene.pass(44);
    assert_eq!(scene.group.state(), State::Stable);
    scene.pass(1);
    assert_eq!(scene.group.state(), State::Empty);
}

#[test]
fn a_partition_stays_with_a_member_that_may_still_be_taking_it() {
    for has_new_coordinator in [false, true] {
        let mut scene = Scene::new(2);
        assert_eq!(scene.beat("x", 0, &of_a([])), reply(2, [0, 1]));
        assert_eq!(scene.beat("y", 0, &of_a([])), reply(3, []));
        if has_new_coordinator {
            scene.fail_over();
        }
        assert_eq!(scene.beat("x", 2, &of_a([])), reply(2, [0, 1]));
        assert_eq!(scene.beat("y", 3, &of_a([])), reply(3, []));
        assert_eq!(scene.beat("x", 2, &of_a([0, 1])), reply(2, [0]));
        assert_eq!(scene.beat("x", 2, &of_a([0])), reply(3, [0]));
        assert_eq!(scene.beat("y", 3, &of_a([])), reply(3, [1]));
    }
}

#[test]
fn a_member_that_never_reports_its_gains_delays_the_others_only_for_a_while() {
    let mut scene = Scene::new(2);
    scene.beat("x", 0, &of_a([])).unwrap();
    scene.beat("y", 0, &of_a([])).unwrap();
    scene.pass(offer::PATIENCE.as_secs());
    assert_eq!(scene.beat("x", 2, &of_a([])), reply(3, [0]));
    assert_eq!(scene.beat("y", 3, &of_a([])), reply(3, [1]));
}

#[test]
fn short_heartbeats_get_the_assignment_until_the_member_has_reported_it() {
    let mut scene = Scene::new(2);
    let told = |scene: &mut Scene, owned| {
        let heartbeat = Heartbeat { member: "x".to_string(), epoch: 2, owned, ..Heartbeat::default() };
        let context = Context { metadata: &scene.metadata, matches: &Matches::new(), now: scene.now };
        scene.group.heartbeat(&heartbeat, context).unwrap().assignment
    };
    scene.beat("x", 0, &of_a([])).unwrap();
    assert_eq!(told(&mut scene, None), Some(of_a([0, 1])));
    assert_eq!(told(&mut scene, Some(of_a([0, 1]))), None);
    scene.beat("y", 0, &of_a([])).unwrap();
    for _ in 0..2 {
        assert_eq!(told(&mut scene, None), Some(of_a([0])));
    }
    assert_eq!(told(&mut scene, Some(of_a([0]))), None);
}

/// Members come and go, give partitions up late, and lose answers. The coordinator changes at any time.
#[test]
fn no_partition_has_two_owners_and_the_group_comes_to_rest() {
    for seed in 0..300 {
        let mut dice = StdRng::seed_from_u64(seed);
        let mut scene = Scene::new(7);
        let mut clients = BTreeMap::<&str, (i32, Partitions)>::new();
        for step in 0..200 {
            let is_calm = step >= 160;
            let id = if is_calm { NAMES[step % 4] } else { NAMES.choose(&mut dice).unwrap() };
            let (epoch, owned) = clients.remove(id).unwrap_or_default();
            let mut chance = |probability| !is_calm && dice.random_bool(probability);
            if chance(0.2) {
                scene.fail_over();
            }
            if chance(0.1) {
                scene.beat(id, LEAVING, &of_a([])).ok();
                continue;
            }
            let client = match scene.beat(id, epoch, &owned) {
                Ok(_) if chance(0.2) => (epoch, owned),
                Ok(reply) if reply.epoch == epoch && chance(0.3) => {
                    (epoch, &owned | &reply.assignment.unwrap())
                }
                Ok(reply) => (reply.epoch, reply.assignment.unwrap()),
                Err(_) => (0, of_a([])),
            };
            assert!(
                clients.values().all(|(_, other)| other.is_disjoint(&client.1)),
                "seed {seed}, step {step}"
            );
            clients.insert(id, client);
        }
        let mut shares: Vec<usize> = clients.values().map(|(_, owned)| owned.len()).collect();
        shares.sort_unstable();
        assert_eq!((scene.group.state(), shares), (State::Stable, vec![1, 2, 2, 2]), "seed {seed}");
    }
}

#[test]
fn an_upgrade_waits_for_a_partition_that_a_cooperative_member_still_gives_up() {
    let mut scene = Scene::new(2);
    let mut metadata = Writer::default();
    metadata.i16(1).array(["a"], |out, topic| out.string(topic)).i32(-1);
    metadata.i32(1).string("a").array([0, 1], Writer::i32);
    let assignment = consumers::encode_assignment(&metadata.0, &vec![("a".to_string(), vec![0])]);
    let profile = Profile { protocols: vec![("sticky".to_string(), metadata.0)], ..Profile::default() };
    let members = BTreeMap::from([("old".to_string(), classic::Member::new(profile, assignment, scene.now))]);
    let old =
        ClassicGroup { generation: 5, kind: consumers::KIND.to_string(), members, ..Default::default() };
    scene.group = upgraded(&old, &scene.metadata, scene.now).unwrap();
    assert_eq!(scene.beat("new", 0, &of_a([])), reply(6, []));
}

/// Stored bytes must stay readable. Never change them.
#[test]
fn a_new_coordinator_continues_a_stored_consumer_group() {
    let topic = b"\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x01";
    let epochs_and_profile = b"\x01\0\0\0\x02\0\0\0\x02\xff\xff\0\0\0\0\0\0\0\0\0\0\x27\x10\0\0\0\0";
    let subscription = b"\0\0\xff\xff\xff\xff\0\0\0\x01\0\x01a\0\0";
    let assigned = [&topic[..], b"\0\0\0\0\0\0\0\x02"].concat();
    let revoking = [&topic[..], b"\0\0\0\x01\0\0\0\x02"].concat();
    let member = [&epochs_and_profile[..], subscription, &assigned, &revoking, topic, b"\0\0\0\0"].concat();

    let mut scene = Scene::new(2);
    scene.beat("x", 0, &of_a([])).unwrap();
    scene.beat("y", 0, &of_a([])).unwrap();
    scene.beat("x", 2, &of_a([0, 1])).unwrap();
    scene.fail_over();
    assert_eq!(stored::encode_group(&scene.group, 9), b"\x02\0\0\0\x03\0\0\0\0\0\0\0\x09\0\0\0\x03");
    assert_eq!(scene.values["x"], member);
    assert_eq!(scene.beat("y", 3, &of_a([])), reply(3, []));
    assert_eq!(scene.beat("x", 2, &of_a([0])), reply(3, [0]));
    assert_eq!(scene.beat("y", 3, &of_a([])), reply(3, [1]));
    for length in 0..member.len() {
        assert!(stored::load_member(&mut scene.group, "z", &member[..length], scene.now).is_err());
    }
}
