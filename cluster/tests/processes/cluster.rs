//! Starts the processes of three nodes, receives their messages, and checks their records at the
//! end.

use std::collections::{BTreeMap, HashSet};
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use nodekit::{PATIENCE, Process, Signal};
use stonelog::disk::OsDisk;
use stonelog_cluster::offline;
use tempfile::TempDir;

use crate::node;

/// Creates the command that runs a program in the network of a node.
type Runner = Box<dyn Fn(usize) -> Command>;

pub(crate) struct Cluster {
    /// They come before the directory, so that they end before it goes.
    children: BTreeMap<usize, Process>,
    directory: TempDir,
    addresses: Vec<String>,
    runner: Runner,
    sender: Sender<(usize, String)>,
    messages: Receiver<(usize, String)>,
    /// Acknowledged records by offset.
    acknowledged: BTreeMap<u64, String>,
    /// The leader that each node reported last.
    leaders: BTreeMap<usize, usize>,
    last: Instant,
    /// The longest time between two acknowledgements.
    pub(crate) silence: Duration,
}

impl Cluster {
    /// Starts a node at each address, and waits until all nodes are ready.
    pub(crate) fn start(addresses: Vec<String>, runner: Runner) -> Cluster {
        let (sender, messages) = channel();
        let mut cluster = Cluster {
            directory: tempfile::Builder::new().prefix("stonelog-cluster-").tempdir().unwrap(),
            addresses,
            runner,
            children: BTreeMap::new(),
            sender,
            messages,
            acknowledged: BTreeMap::new(),
            leaders: BTreeMap::new(),
            last: Instant::now(),
            silence: Duration::ZERO,
        };
        cluster.ids().for_each(|id| cluster.spawn(id));
        cluster.wait_for_all("ready");
        cluster.last = Instant::now();
        cluster
    }

    pub(crate) fn ids(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.addresses.len()
    }

    pub(crate) fn directory(&self, id: usize) -> std::path::PathBuf {
        self.directory.path().join(format!("node-{id}"))
    }

    /// Starts a node, if it is not running.
    pub(crate) fn spawn(&mut self, id: usize) {
        if self.children.contains_key(&id) {
            return;
        }
        let mut command = node::start((self.runner)(id), id, &self.directory(id), &self.addresses);
        let mut child = Process::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let output = BufReader::new(child.take_output());
        let sender = self.sender.clone();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if let Some(message) = line.strip_prefix('@') {
                    let _ = sender.send((id, message.to_string()));
                }
            }
        });
        self.children.insert(id, child);
    }

    /// Kills a node with SIGKILL. Fails if the node has already ended by itself.
    pub(crate) fn kill(&mut self, id: usize) {
        let Some(mut child) = self.children.remove(&id) else { return };
        assert_eq!(child.outcome(), None, "node {id} ended by itself");
    }

    /// Sends a signal to a node.
    pub(crate) fn signal(&mut self, id: usize, signal: Signal) {
        if let Some(child) = self.children.get(&id) {
            child.signal(signal);
        }
    }

    fn tell_all(&mut self, command: &str) {
        for (id, child) in &mut self.children {
            let told = child.tell(command);
            assert!(told.is_ok(), "node {id} ended by itself");
        }
    }

    /// Receives messages for some time.
    pub(crate) fn listen(&mut self, time: Duration) {
        let deadline = Instant::now() + time;
        while self.receive(deadline).is_some() {}
    }

    /// Receives the next message. If the message reports an acknowledgement or a leader, remembers
    /// it.
    fn receive(&mut self, deadline: Instant) -> Option<(usize, String)> {
        let left = deadline.saturating_duration_since(Instant::now());
        let (id, message) = match self.messages.recv_timeout(left) {
            Ok(received) => received,
            Err(RecvTimeoutError::Timeout) => return None,
            Err(RecvTimeoutError::Disconnected) => unreachable!("the test has a sender itself"),
        };
        let words: Vec<&str> = message.split(' ').collect();
        match *words {
            ["ack", offset, record] => {
                let offset = offset.parse().unwrap();
                if let Some(other) = self.acknowledged.insert(offset, record.to_string()) {
                    panic!("offset {offset} was given to {other} and to {record}");
                }
                self.silence = self.silence.max(self.last.elapsed());
                self.last = Instant::now();
            }
            ["leader", leader] => drop(self.leaders.insert(id, leader.parse().unwrap())),
            _ => {}
        }
        Some((id, message))
    }

    /// Waits for a message.
    fn wait_for(&mut self, mut wanted: impl FnMut(usize, &str) -> bool, what: &str) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let Some((id, message)) = self.receive(deadline) else {
                panic!("after {PATIENCE:?}, there is still no message: {what}");
            };
            if wanted(id, &message) {
                return;
            }
        }
    }

    /// Waits until every node has sent this message.
    fn wait_for_all(&mut self, message: &str) {
        let mut missing: HashSet<usize> = self.ids().collect();
        self.wait_for(
            |id, received| {
                if received.starts_with(message) {
                    missing.remove(&id);
                }
                missing.is_empty()
            },
            message,
        );
    }

    /// Waits until one of these nodes gets an acknowledgement for a new append.
    pub(crate) fn wait_for_append(&mut self, nodes: &[usize]) {
        // Skip the messages that have already arrived.
        self.listen(Duration::from_millis(1));
        self.wait_for(|id, message| nodes.contains(&id) && message.starts_with("ack "), "ack");
    }

    /// Waits until a node that was just started has every acknowledged record in intact files.
    pub(crate) fn wait_until_whole(&mut self, id: usize) {
        self.children.get_mut(&id).unwrap().tell("heal").unwrap();
        self.wait_for(|from, message| from == id && message == "whole", "whole");
    }

    /// Waits until at least two nodes report the same leader, and returns this leader.
    pub(crate) fn leader(&mut self) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for leader in self.ids() {
                if self.leaders.values().filter(|known| **known == leader).count() >= 2 {
                    return leader;
                }
            }
            assert!(self.receive(deadline).is_some(), "the nodes have no leader");
        }
    }

    /// Stops the clients, and then all nodes. Checks the records in the nodes' directories.
    pub(crate) fn finish(mut self) -> usize {
        self.ids().for_each(|id| self.spawn(id));
        self.tell_all("stop");
        self.wait_for_all("stopped");
        // No node may end before all nodes have every record.
        self.tell_all("end");
        self.wait_for_all("end");
        self.tell_all("quit");
        for (id, child) in &mut self.children {
            let status = nodekit::until("the node ends", || child.outcome());
            assert!(status.success(), "node {id}: {status}");
        }
        self.children.clear();
        self.check();
        self.acknowledged.len()
    }

    fn check(&self) {
        let mut dumps: Vec<_> = self
            .ids()
            .map(|id| offline::dump(Arc::new(OsDisk), self.directory(id), node::LOG).unwrap())
            .collect();
        let mut seen = HashSet::new();
        for offset in 0.. {
            let records: Vec<_> = dumps.iter_mut().map(|dump| dump.next().map(Result::unwrap)).collect();
            let Some(first) = &records[0] else {
                assert!(
                    records.iter().all(Option::is_none),
                    "the nodes end at different offsets: {records:?}"
                );
                let last = self.acknowledged.last_key_value();
                assert!(last.is_none_or(|(last, _)| *last < offset), "{last:?} is missing");
                return;
            };
            assert_eq!(first.record.offset, offset);
            let same = records.iter().all(|other| {
                other.as_ref().is_some_and(|other| other.committed && other.record == first.record)
            });
            assert!(same, "the nodes differ at offset {offset}: {records:?}");
            let record = String::from_utf8(first.record.bytes.to_vec()).unwrap();
            if let Some(acknowledged) = self.acknowledged.get(&offset) {
                assert_eq!(&record, acknowledged, "at offset {offset}");
            }
            assert!(!seen.contains(&record), "{record} is in the log twice");
            seen.insert(record);
        }
    }
}
