//! What a group with the `consumer` protocol costs: the time of a rebalance, and the heartbeats of idle members.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Turn;
use super::registry::{ask_for_coordinator, coordinator};
use crate::client::member::Member;
use crate::client::wire::Connection;
use crate::system::eventually;

const PARTITIONS: usize = 1000;
const MEMBERS: usize = 100;
const IDLE_MEMBERS: usize = 1000;
/// A node takes 1,000 connections by default, so the idle members share them in pairs.
const CONNECTIONS: usize = 500;
const JOINS: u32 = 5;
/// The default of both servers.
const INTERVAL: Duration = Duration::from_secs(5);

struct Group {
    topic: String,
    connections: Vec<Connection>,
    members: Vec<Member>,
    joined: usize,
}

impl Group {
    /// Spreads the first heartbeats of the new members over one interval.
    fn grow_to(&mut self, size: usize) {
        let count = (size - self.members.len()) as u32;
        let now = Instant::now();
        for number in 0..count {
            self.joined += 1;
            self.members
                .push(Member::new(format!("member-{}", self.joined), now + INTERVAL * number / count));
        }
    }

    /// Waits for the next heartbeat that is due, and sends it.
    fn step(&mut self) -> Result<()> {
        let due = self.members.iter_mut().enumerate().min_by_key(|(_, member)| member.next_heartbeat);
        let (place, member) = due.context("the group is empty")?;
        std::thread::sleep(member.next_heartbeat.saturating_duration_since(Instant::now()));
        member.heartbeat(&mut self.connections[place % CONNECTIONS], &self.topic)
    }

    fn is_at_rest(&self) -> bool {
        let is_done = |member: &Member| {
            let has_share = member.partitions.len() >= PARTITIONS / self.members.len();
            has_share && !member.has_news && member.epoch == self.members[0].epoch
        };
        self.members.iter().all(is_done) && self.owned().count() == PARTITIONS
    }

    fn owned(&self) -> impl Iterator<Item = &i32> {
        self.members.iter().flat_map(|member| &member.partitions)
    }

    /// Returns how long it has taken.
    fn come_to_rest(&mut self) -> Result<Duration> {
        let begun = Instant::now();
        while !self.is_at_rest() {
            ensure!(begun.elapsed() < INTERVAL * 40, "the group does not come to rest");
            self.step()?;
        }
        ensure!(BTreeSet::from_iter(self.owned()).len() == PARTITIONS, "a partition has two owners");
        Ok(begun.elapsed())
    }

    fn idle(&mut self, time: Duration) -> Result<()> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            self.step()?;
        }
        Ok(())
    }

    /// The mean time until the group is at rest after one more has joined.
    fn join_seconds(&mut self) -> Result<f64> {
        let mut total = Duration::ZERO;
        for round in 0..JOINS {
            // The time depends on where in the interval the join comes.
            self.idle(INTERVAL * round / JOINS)?;
            self.grow_to(MEMBERS + 1);
            total += self.come_to_rest()?;
            self.members.remove(MEMBERS).leave(&mut self.connections[MEMBERS], &self.topic)?;
            self.come_to_rest()?;
        }
        Ok((total / JOINS).as_secs_f64())
    }
}

/// The milliseconds of processor time that the server takes in a second, without a JVM's compilers.
fn load(turn: &Turn, phase: &str, work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let ((), cost) = turn.meter(phase, work)?;
    Ok((cost.server_seconds - cost.compiler_seconds) * 1e3 / cost.seconds)
}

pub fn measure(turn: &mut Turn) -> Result<()> {
    let topic = turn.create(PARTITIONS, &[])?.name;
    let time = Duration::from_secs_f64(turn.seconds * 10.0);
    // Kafka makes its coordinator at the first use.
    let address = eventually("a coordinator", || {
        let address = coordinator(&turn.cluster.addresses[0])?;
        let mut connection = Connection::open(&address)?;
        let mut member = Member::new("first".into(), Instant::now());
        member.heartbeat(&mut connection, &topic)?;
        member.leave(&mut connection, &topic).map(|()| address)
    })?;
    let connections = (0..CONNECTIONS).map(|_| Connection::open(&address)).collect::<Result<_>>()?;
    let mut group = Group { topic, connections, members: Vec::new(), joined: 0 };
    // A connection must not stay silent after it has opened.
    for connection in &mut group.connections {
        ask_for_coordinator(connection)?;
    }

    // New partitions take a while to get quiet.
    std::thread::sleep(time);
    let pause = || {
        std::thread::sleep(time);
        Ok(())
    };
    let without = load(turn, "without", pause)?;
    turn.put("without ms/s", without);

    group.grow_to(MEMBERS);
    group.come_to_rest()?;
    turn.put("join s", group.join_seconds()?);

    group.grow_to(IDLE_MEMBERS);
    group.come_to_rest()?;
    group.idle(time)?;
    let idle = load(turn, "idle", || group.idle(time))?;
    turn.put("idle ms/s", idle);
    Ok(())
}
