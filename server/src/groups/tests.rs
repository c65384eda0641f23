//! Tests the rules of one group, with a clock that the test moves.

use std::time::Duration;

use tokio::sync::oneshot::{self, Receiver};
use tokio::time::Instant;

use super::classic::{Claim, ClassicGroup, Join, Joined, Phase, Profile, Synced};
use super::stored::{Committed, decode_classic, encode_classic, offset_key, offsets_prefix};
use crate::protocol::codes;

struct Scene {
    group: ClassicGroup,
    now: Instant,
    can_skip_assignment: bool,
}

fn claim(member: &str, generation: i32) -> Claim {
    // The static member is called `s`, and its ids begin with that.
    let instance = member.starts_with('s').then(|| "s".to_string());
    Claim { group: "g".to_string(), generation, member: member.to_string(), instance, protocol: None }
}

impl Scene {
    fn empty() -> Scene {
        Scene { group: ClassicGroup::default(), now: Instant::now(), can_skip_assignment: false }
    }

    /// A stable group in generation 1. The first member leads, and each has its id as its assignment.
    fn stable(members: &[&str]) -> Scene {
        let mut scene = Scene::empty();
        let _joins: Vec<_> = members.iter().map(|id| scene.join(id, true, "a")).collect();
        scene.pass(6);
        let _syncs: Vec<_> = members.iter().map(|id| scene.sync(id, 1)).collect();
        scene.group.stored(1, Ok(()), scene.now);
        assert_eq!((scene.group.phase, &scene.group.leader[..]), (Phase::Stable, members[0]));
        scene
    }

    fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.group.tick(self.now);
    }

    /// A session has 10 seconds, a rebalance 30, and the initial delay 3.
    fn join(&mut self, id: &str, is_new: bool, topic: &str) -> Receiver<Joined> {
        let claim = Claim { member: if is_new { String::new() } else { id.to_string() }, ..claim(id, -1) };
        let protocols = vec![("range".to_string(), [b"\0\0\0\0\0\x01\0\x01", topic.as_bytes()].concat())];
        let instance = claim.instance.clone();
        let profile = Profile {
            instance,
            protocols,
            session_millis: 10_000,
            rebalance_millis: 30_000,
            ..Profile::default()
        };
        let (answer, joined) = oneshot::channel();
        let (kind, can_skip_assignment) = ("consumer".to_string(), self.can_skip_assignment);
        let join = Join { member: claim.member, kind, can_skip_assignment, ..Join::default() };
        self.group.join(&join, profile, id.to_string(), answer, Duration::from_secs(3), self.now);
        joined
    }

    fn sync(&mut self, id: &str, generation: i32) -> Receiver<Synced> {
        let (answer, synced) = oneshot::channel();
        let assignments = self.group.members.keys().map(|id| (id.clone(), id.clone().into_bytes())).collect();
        self.group.sync(&claim(id, generation), assignments, answer, self.now);
        synced
    }

    fn heartbeat(&mut self, id: &str, generation: i32) -> i16 {
        self.group.heartbeat(&claim(id, generation), self.now).err().unwrap_or(codes::NONE)
    }

    fn members(&self) -> Vec<&str> {
        self.group.members.keys().map(String::as_str).collect()
    }
}

#[test]
fn the_first_rebalance_waits_while_members_arrive_up_to_its_timeout() {
    // One member joins each second. Returns the seconds until generation 1, and its members.
    let first_generation = |count: u32| {
        let mut scene = Scene::empty();
        let mut first = scene.join("z", true, "a");
        (1..99).find_map(|second| {
            scene.pass(1);
            let _next = (second < count).then(|| scene.join(&format!("m{second}"), true, "a"));
            first.try_recv().ok().map(|joined| (second, joined.members.len()))
        })
    };
    assert_eq!([1, 3, 5, 50].map(first_generation), [(3, 1), (6, 3), (9, 5), (30, 30)].map(Some));
}

#[test]
fn a_rebalance_waits_for_all_members_and_hands_out_only_stored_assignments() {
    let mut scene = Scene::stable(&["a", "b"]);
    let (mut c, mut a) = (scene.join("c", true, "a"), scene.join("a", false, "a"));
    assert!(c.try_recv().is_err());
    assert_eq!(scene.heartbeat("b", 1), codes::REBALANCE_IN_PROGRESS);
    assert_eq!(scene.group.may_commit(&claim("b", 1), scene.now), Ok(()));
    let _b = scene.join("b", false, "a");
    let (a, c) = (a.try_recv().unwrap(), c.try_recv().unwrap());
    assert_eq!((a.generation, a.members.len(), c.members.len(), &c.leader[..]), (2, 3, 0, "a"));

    assert_eq!(scene.group.may_commit(&claim("b", 1), scene.now), Err(codes::ILLEGAL_GENERATION));
    assert_eq!(scene.group.may_commit(&claim("b", 2), scene.now), Err(codes::REBALANCE_IN_PROGRESS));
    assert_eq!(scene.group.may_commit(&claim("", -1), scene.now), Err(codes::UNKNOWN_MEMBER_ID));
    let (mut c, _a) = (scene.sync("c", 2), scene.sync("a", 2));
    scene.group.stored(1, Ok(()), scene.now);
    assert!(c.try_recv().is_err());
    scene.group.stored(2, Ok(()), scene.now);
    assert_eq!((c.try_recv(), scene.sync("b", 2).try_recv()), (Ok(Ok(b"c".to_vec())), Ok(Ok(b"b".to_vec()))));
}

#[test]
fn a_join_or_a_failed_store_during_the_sync_begins_the_rebalance_again() {
    for is_join in [true, false] {
        let mut scene = Scene::stable(&["a", "b"]);
        let _joins = (scene.join("a", false, "a"), scene.join("b", false, "a"));
        let (mut b, _a) = (scene.sync("b", 2), scene.sync("a", 2));
        let _c = is_join.then(|| scene.join("c", true, "a"));
        scene.group.stored(2, if is_join { Ok(()) } else { Err(codes::NOT_COORDINATOR) }, scene.now);
        assert!(b.try_recv().unwrap().is_err());
        assert_eq!(scene.heartbeat("b", 2), codes::REBALANCE_IN_PROGRESS);
    }
}

#[test]
fn members_that_are_silent_or_never_join_or_never_sync_are_removed() {
    let mut scene = Scene::stable(&["a", "b", "c"]);
    for _ in 0..2 {
        assert_eq!([scene.heartbeat("a", 1), scene.heartbeat("b", 1)], [codes::NONE; 2]);
        scene.pass(5);
    }
    assert_eq!(scene.members(), ["a", "b"]);
    let _a = scene.join("a", false, "a");
    for _ in 0..6 {
        assert_eq!(scene.heartbeat("b", 1), codes::REBALANCE_IN_PROGRESS);
        scene.pass(5);
    }
    assert_eq!(scene.members(), ["a"]);
    for _ in 0..6 {
        assert_eq!(scene.heartbeat("a", 2), codes::NONE);
        scene.pass(5);
    }
    assert_eq!((scene.group.phase, scene.members().len()), (Phase::Empty, 0));
}

#[test]
fn a_static_member_restarts_without_a_rebalance_and_locks_its_old_self_out() {
    let mut scene = Scene::stable(&["s-1-x", "t"]);
    let joined = scene.join("s-2-x", true, "a").try_recv().unwrap();
    assert_eq!((joined.generation, &joined.member[..], joined.members.len()), (1, "s-2-x", 0));
    assert_eq!(scene.sync("s-2-x", 1).try_recv(), Ok(Ok(b"s-1-x".to_vec())));
    let codes = ["t", "s-1-x", "s-2-x", "s-3-x"].map(|id| scene.heartbeat(id, 1));
    assert_eq!(codes, [codes::NONE, codes::FENCED_INSTANCE_ID, codes::NONE, codes::UNKNOWN_MEMBER_ID]);

    let _other_topic = scene.join("s-4-x", true, "b");
    assert_eq!(scene.heartbeat("t", 1), codes::REBALANCE_IN_PROGRESS);
    assert_eq!((scene.group.leave("", Some("s"), scene.now), scene.members()), (Ok(()), vec!["t"]));
}

#[test]
fn a_restarted_static_leader_leads_on_if_it_can_skip_the_assignment() {
    let mut scene = Scene { can_skip_assignment: true, ..Scene::stable(&["s-1-x", "t"]) };
    let joined = scene.join("s-2-x", true, "a").try_recv().unwrap();
    assert_eq!((joined.generation, &joined.leader[..], joined.members.len()), (1, "s-2-x", 2));
    assert!(joined.skips_assignment);
    let _sees_new_partitions = scene.join("s-2-x", false, "a");
    assert_eq!(scene.heartbeat("t", 1), codes::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_static_leader_stays_the_leader_through_restarts_of_an_older_client() {
    let mut scene = Scene::stable(&["s-1-x", "t"]);
    let leaders = ["s-2-x", "s-3-x"].map(|id| scene.join(id, true, "a").try_recv().unwrap().leader);
    assert_eq!(leaders, ["s-1-x", "s-2-x"]);
    let _joins =
        [("a", true), ("t", false), ("s-3-x", false)].map(|(id, is_new)| scene.join(id, is_new, "a"));
    assert_eq!((scene.group.generation, &scene.group.leader[..]), (2, "s-3-x"));
}

#[test]
fn the_coordinator_watches_the_topics_for_a_restarted_static_leader_that_cannot() {
    let mut scene = Scene::stable(&["s-1-x"]);
    let partition_0_of_a = b"\0\0\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\0";
    scene.group.members.get_mut("s-1-x").unwrap().assignment = partition_0_of_a.to_vec();
    scene.group.watch_topics(|_| 2, scene.now);
    assert_eq!(scene.heartbeat("s-1-x", 1), codes::NONE);
    let _restarted = scene.join("s-2-x", true, "a");
    let codes = [1, 2].map(|partitions| {
        scene.group.watch_topics(|_| partitions, scene.now);
        scene.heartbeat("s-2-x", 1)
    });
    assert_eq!(codes, [codes::NONE, codes::REBALANCE_IN_PROGRESS]);
}

/// Stored bytes must stay readable. Never change them.
#[test]
fn a_new_coordinator_continues_a_stored_group() {
    let stored =
        b"\x01\0\0\0\x01\0\0\0\0\0\0\0\0\0\x08consumer\0\x05range\0\x02s1\0\0\0\x01\0\x02s1\0\x01s\0\0\0\0\
                   \0\0\x27\x10\0\0\x75\x30\0\0\0\x01\0\x05range\0\0\0\x09\0\0\0\0\0\x01\0\x01a\0\0\0\x02s1";
    let mut scene = Scene::stable(&["s1"]);
    assert_eq!(encode_classic(&scene.group, 0), stored);
    scene.group = decode_classic(stored, scene.now).unwrap().0;
    assert_eq!(
        (scene.heartbeat("s1", 1), scene.sync("s1", 1).try_recv()),
        (codes::NONE, Ok(Ok(b"s1".to_vec())))
    );

    let stored = b"\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\x01m";
    let committed = Committed { topic: 1, offset: 2, millis: 3, metadata: "m".to_string(), epoch: -1 };
    assert_eq!((committed.encode(), Committed::decode(stored)), (stored.to_vec(), Ok(committed.clone())));
    let (stored, committed) = ([&stored[..], &[0, 0, 0, 9]].concat(), Committed { epoch: 9, ..committed });
    assert_eq!((committed.encode(), Committed::decode(&stored)), (stored, Ok(committed)));
    assert_eq!(offset_key("a/b", "t", 4), "offset/3/a/b/t/4");
    assert!(!offset_key("a/b", "t", 4).starts_with(&offsets_prefix("a")));
}
