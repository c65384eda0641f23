//! The machines, the programs that run on them, and the history of a run.
//!
//! Invariant: a program runs from its command line, as for a user. A killed one keeps a copy of the
//! disk, so nothing that it does while it is dropped reaches the machine.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use clap::Parser;
use futures_util::FutureExt;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog_cluster::sim::{Network, Stream, Tasks, connected};
use stonelog_cluster::{Node, kafka};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout};

use super::archive::Archive;
use super::clients::connection::Client;
use super::clients::member::SESSION;
use super::dice::{chance, random};
use super::disks::Backup;
use super::judge::losses::Copies;
use super::judge::model::{Model, Shared};
use super::steps::members::Members;
use super::steps::overlaps::{Action, Overlap, Within};
use super::story::{Setup, Step};
use super::traffic::Traffic;
use crate::commands::serve::serve;
use crate::commands::{Arguments, Command, execute};
use crate::net::shared::Port;
use crate::security::admins::Admins;
use crate::support::limits::Handles;
use crate::support::recorder::Recorder;
use crate::support::sockets::ADMIN;
use crate::support::system::spawn;
use crate::topics::declared::Declared;

/// The machines of the cluster have the numbers from 1 to this one.
pub const MACHINES: usize = 5;
/// The machine for a restore. No client of the cluster knows it.
pub const SPARE: usize = MACHINES + 1;
pub const SEGMENT_BYTES: usize = 8 << 10;
pub const CONNECTIONS: u32 = 100;
/// That of a transaction.
pub const LONGEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time of day at which each run begins.
pub const FIRST_MILLIS: u64 = 1_800_000_000_000;
/// The time of day moves in steps of this size.
pub const TICK: Duration = Duration::from_millis(100);

pub fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub fn address(machine: usize) -> String {
    format!("127.0.0.{machine}:9092")
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Unused,
    Running,
    Stopped,
    /// Its disk is gone for good.
    Lost,
}

struct Process {
    tasks: Arc<Tasks>,
    end: JoinHandle<Result<(), String>>,
    stop: Arc<Notify>,
    port: Arc<Mutex<Weak<Port>>>,
}

#[derive(Default)]
pub struct Machine {
    pub state: State,
    process: Option<Process>,
    /// The arguments of its node.
    line: String,
    /// Whether it has ever been a healthy member.
    pub has_joined: bool,
    /// Whether no fault has touched it since the cluster was last healthy.
    pub is_live: bool,
    /// Whether the operator wanted to remove it.
    pub is_leaving: bool,
    /// Its format level, until it is upgraded.
    pub level: Option<u32>,
    /// The records that were intact right after its last damage. No start before the repair may cost one.
    pub spared: Copies,
}

impl Machine {
    pub fn is_staying_member(&self) -> bool {
        self.has_joined && !self.is_leaving
    }
}

/// What a command has printed, and its exit code.
pub struct Ended {
    pub code: u8,
    pub output: String,
}

/// What has happened in a run.
#[derive(Default)]
pub struct Record {
    pub lines: Vec<String>,
    pub steps: Vec<Step>,
    pub overlaps: BTreeSet<Overlap>,
}

#[derive(Clone)]
pub struct History {
    begun: Instant,
    record: Rc<RefCell<Record>>,
}

impl History {
    pub fn note(&self, line: impl std::fmt::Display) {
        self.record.borrow_mut().lines.push(format!("{:7.3} s  {line}", self.begun.elapsed().as_secs_f64()));
    }

    /// Notes what a program has printed.
    pub fn quote(&self, text: &str) {
        let lines = text.lines().filter(|line| !line.is_empty());
        self.record.borrow_mut().lines.extend(lines.map(|line| format!("         | {line}")));
    }

    pub fn add_step(&self, step: Step) {
        self.record.borrow_mut().steps.push(step);
    }

    pub fn has_overlap(&self, overlap: Overlap) -> bool {
        self.record.borrow().overlaps.contains(&overlap)
    }
}

/// The disks, which also tell the time of day.
struct Disks {
    all: Vec<SimDisk>,
    millis: Rc<Cell<u64>>,
    /// The milliseconds by which the clock of each machine is ahead.
    errors: [i64; SPARE + 1],
    /// Whether the machines see no time pass.
    are_stopped: bool,
    /// The spans of the time of day that a script has skipped.
    skipped: Vec<Range<u64>>,
}

impl Disks {
    fn advance(&mut self, time: Duration) {
        self.millis.set(self.millis.get() + time.as_millis() as u64);
        if self.are_stopped {
            return;
        }
        for (disk, error) in self.all.iter().zip(self.errors) {
            disk.set_now_millis(self.millis.get().saturating_add_signed(error));
        }
    }
}

pub struct World {
    seed: u64,
    /// How often each name has got a stream of random numbers.
    streams: RefCell<BTreeMap<String, u64>>,
    has_extra_message: bool,
    pub history: History,
    pub model: Shared,
    pub network: Arc<Network>,
    pub traffic: Traffic,
    pub members: Members,
    pub archive: Archive,
    /// The topics in the settings file.
    pub declared: Vec<Declared>,
    /// By their numbers. The operator works on the machine 0.
    pub machines: Vec<Machine>,
    disks: Rc<RefCell<Disks>>,
    move_rate: u64,
    pub is_impatient: bool,
    /// The newest good backup of each node of this cluster.
    pub backups: Vec<Backup>,
    /// Whether data was destroyed in this run. A node may find that late.
    pub is_damaged: bool,
    /// Whether a fault, a wrong clock or a new node has come since the cluster was last healthy.
    pub is_disturbed: bool,
    /// Whether a change of a topic has failed since the cluster was last healthy.
    pub is_unsettled: bool,
    /// How long the admin client waits for its next answer, if it is impatient.
    pub next_patience: Option<Duration>,
    /// Whether the last request may still be under way.
    pub is_request_open: bool,
    /// Whether the last action has changed a config.
    pub is_reconfigured: bool,
    /// Whether the last step has judged everything.
    pub is_judged: bool,
    /// What went on when the last action began.
    pub going_on: Vec<Within>,
}

fn new_disk(numbers: &Stream) -> SimDisk {
    let disk = SimDisk::new(numbers.draw());
    disk.set_tick_millis(0);
    disk
}

/// Asks all nodes for their reports, as soon as the node of this port runs.
async fn send_extra_message(port: Arc<Port>) {
    let mut stages = port.stage.subscribe();
    let node = stages.wait_for(|stage| stage.node.is_some()).await.ok().and_then(|stage| stage.node.clone());
    drop(port);
    // A message to nobody would leave a single node as it is.
    crate::support::system::random();
    if let Some(node) = node {
        kafka::survey(&node).await;
    }
}

impl World {
    pub fn new(seed: u64, setup: &Setup, has_extra_message: bool, record: Rc<RefCell<Record>>) -> World {
        let millis = Rc::new(Cell::new(FIRST_MILLIS));
        let model = Rc::new(RefCell::new(Model::new(millis.clone())));
        let all = (0..=SPARE)
            .map(|machine| new_disk(&Stream::new(seed, &format!("first disk {machine}"))))
            .collect();
        let disks = Rc::new(RefCell::new(Disks {
            all,
            millis,
            errors: Default::default(),
            are_stopped: false,
            skipped: Vec::new(),
        }));
        let clock = disks.clone();
        spawn_local(async move {
            loop {
                sleep(TICK).await;
                clock.borrow_mut().advance(TICK);
            }
        });
        World {
            seed,
            streams: RefCell::default(),
            has_extra_message,
            history: History { begun: Instant::now(), record },
            traffic: Traffic::new(seed, &setup.transactors, &model),
            members: Members::default(),
            model,
            archive: Archive::default(),
            declared: Vec::new(),
            network: Arc::new(Network::of_servers(seed)),
            machines: (0..=SPARE).map(|_| Machine::default()).collect(),
            disks,
            move_rate: if setup.has_slow_moves { 2 << 10 } else { 64 << 20 },
            is_impatient: setup.is_impatient,
            backups: Vec::new(),
            is_damaged: false,
            is_disturbed: false,
            is_unsettled: false,
            next_patience: None,
            is_request_open: false,
            is_reconfigured: false,
            is_judged: false,
            going_on: Vec::new(),
        }
    }

    /// New random numbers, which depend only on the seed, the name, and how often the name has got some.
    fn numbers(&self, name: &str) -> Stream {
        let mut streams = self.streams.borrow_mut();
        let count = streams.entry(name.to_string()).or_default();
        *count += 1;
        Stream::new(self.seed, &format!("{name} {count}"))
    }

    /// For [`dice::scope`](super::dice::scope).
    pub fn stream(&self, name: &str) -> Arc<Stream> {
        Arc::new(self.numbers(name))
    }

    pub fn note_destruction(&mut self) {
        self.is_damaged = true;
        self.archive.may_lack_records = true;
    }

    /// Tells the model where the partitions begin, as their leaders see it.
    pub fn note_starts(&self) {
        for status in self.nodes().iter().map(|node| node.status()) {
            for log in status.logs.iter().filter(|log| log.leader == Some(status.id)) {
                self.model.borrow_mut().show_start(&log.name, log.first_offset as i64);
            }
        }
    }

    pub fn disk(&self, machine: usize) -> SimDisk {
        self.disks.borrow().all[machine].clone()
    }

    pub fn set_disk(&self, machine: usize, disk: SimDisk) {
        self.disks.borrow_mut().all[machine] = disk;
        self.pass_time_of_day(Duration::ZERO);
    }

    /// Tells the time of day, in milliseconds.
    pub fn clock(&self) -> impl Fn() -> u64 + use<> {
        let disks = self.disks.clone();
        move || disks.borrow().millis.get()
    }

    /// Sets the wall clock of a machine this many milliseconds ahead.
    pub fn set_clock(&self, machine: usize, error: i64) {
        self.disks.borrow_mut().errors[machine] = error;
        self.pass_time_of_day(Duration::ZERO);
        let is_any_wrong = self.disks.borrow().errors.iter().any(|error| *error != 0);
        self.archive.clocks.borrow_mut().note(self.clock()(), error, is_any_wrong);
        let errors = self.in_use().into_iter().map(|machine| self.disks.borrow().errors[machine]).collect();
        self.model.borrow_mut().set_clocks(errors);
    }

    /// Like [`World::set_clock`], but the machine's boot clock shows that no time has passed.
    pub fn jump_clock(&self, machine: usize, error: i64) {
        let millis = self.clock()().saturating_add_signed(error);
        self.disks.borrow().all[machine].jump_to_millis(millis);
        self.set_clock(machine, error);
    }

    pub fn stop_clocks(&self, are_stopped: bool) {
        self.disks.borrow_mut().are_stopped = are_stopped;
    }

    pub fn pass_time_of_day(&self, time: Duration) {
        let mut disks = self.disks.borrow_mut();
        let before = disks.millis.get();
        disks.advance(time);
        let span = before..disks.millis.get();
        disks.skipped.push(span);
    }

    /// The milliseconds after the time of day `millis` that were skipped. No running node has lived through them.
    pub fn skipped_since(&self, millis: u64) -> u64 {
        self.disks.borrow().skipped.iter().map(|span| span.end.saturating_sub(span.start.max(millis))).sum()
    }

    /// The machines of the cluster that are in one of these states.
    pub fn those(&self, states: &[State]) -> Vec<usize> {
        (1..=MACHINES).filter(|machine| states.contains(&self.machines[*machine].state)).collect()
    }

    pub fn running(&self) -> Vec<usize> {
        self.those(&[State::Running])
    }

    pub fn survivors(&self) -> Vec<usize> {
        self.those(&[State::Running, State::Stopped])
    }

    pub fn in_use(&self) -> Vec<usize> {
        self.those(&[State::Running, State::Stopped, State::Lost])
    }

    /// The running nodes that an operator would ask: members that stay, if there are any.
    pub fn contacts(&self) -> Vec<usize> {
        let doubt =
            |machine: &usize| (!self.machines[*machine].has_joined, self.machines[*machine].is_leaving);
        let least = self.running().iter().map(doubt).min();
        self.running().into_iter().filter(|machine| Some(doubt(machine)) == least).collect()
    }

    /// Whether no fault, and no change of the members or of a topic, can make a request fail.
    pub fn is_calm(&self) -> bool {
        let is_well =
            |machine: &usize| self.machines[*machine].is_live && !self.machines[*machine].is_leaving;
        self.in_use().iter().all(is_well) && !self.is_disturbed && !self.is_unsettled && !self.is_damaged
    }

    pub fn client(&self) -> Client {
        Client::new(self.contacts().into_iter().map(address).collect())
    }

    pub fn tasks(&self, machine: usize) -> Option<&Arc<Tasks>> {
        self.machines[machine].process.as_ref().map(|process| &process.tasks)
    }

    /// The operator never looks here. `docs/internals/TESTING.md` says where the judge does.
    pub fn nodes(&self) -> Vec<Arc<Node>> {
        let ports = self
            .machines
            .iter()
            .filter_map(|machine| machine.process.as_ref()?.port.lock().unwrap().upgrade());
        ports.filter_map(|port| port.stage.borrow().node.clone()).collect()
    }

    pub fn count_overlaps(&self, action: Action) {
        self.history
            .record
            .borrow_mut()
            .overlaps
            .extend(self.going_on.iter().map(|within| (action, *within)));
    }

    /// Sets the arguments of a node. `command` is `replace`, or empty.
    pub fn configure(&mut self, machine: usize, command: &str, id: usize, peers: &[usize]) {
        let peers: Vec<String> = peers.iter().map(|peer| format!("127.0.0.{peer}:10092")).collect();
        self.machines[machine].line = format!(
            "stonelogd {command} --data /data --id {id} --listen {} --peer-advertise 127.0.0.{machine}:10092 \
             --peers={} --move-rate {} --auto-create false --group-initial-rebalance-delay-ms 100 \
             --group-consumer-session-timeout-ms {} --group-consumer-heartbeat-interval-ms 1000 \
             --journal true --transaction-max-timeout-ms {} {}",
            address(machine),
            peers.join(","),
            self.move_rate,
            SESSION.as_millis(),
            LONGEST_TIMEOUT.as_millis(),
            self.archive.flags,
        );
    }

    /// Gives a node other flags for the archive, from its next start on.
    pub fn set_archive_flags(&mut self, machine: usize, flags: &str) {
        let line = &mut self.machines[machine].line;
        line.truncate(line.find("--archive").unwrap());
        line.push_str(flags);
    }

    pub fn has_usual_archive_flags(&self, machine: usize) -> bool {
        self.machines[machine].line.ends_with(&self.archive.flags)
    }

    /// Starts a node with an empty disk. The other machines are its peers.
    pub fn join(&mut self, machine: usize, command: &str) {
        self.wipe(machine, State::Unused);
        self.machines[machine].is_live = self.in_use().iter().all(|other| self.machines[*other].is_live);
        self.configure(machine, command, machine, &self.survivors());
        self.start(machine);
    }

    pub fn start(&mut self, machine: usize) {
        self.history.note(format!("start node {machine}"));
        let arguments = Arguments::try_parse_from(self.machines[machine].line.split_whitespace()).unwrap();
        let disk = Arc::new(self.disk(machine));
        let tasks =
            Tasks::on(disk.clone(), self.machines[machine].level, self.numbers(&format!("node {machine}")));
        let stop = Arc::<Notify>::default();
        let port = Arc::<Mutex<_>>::default();
        let stopped = stop.clone();
        let opened = port.clone();
        let network = self.network.clone();
        let declared = self.declared.clone();
        let has_extra_message = self.has_extra_message;
        let end = tasks.run(async move {
            let mut settings = match arguments.command {
                Some(Command::Replace(flags)) => flags.check_replacement()?,
                _ => arguments.flags.check()?,
            };
            let node = settings.node.disk(disk).segment_bytes(SEGMENT_BYTES as u64).reserve_bytes(64 << 10);
            settings.node = connected(node, network, machine);
            settings.admins = Some(Arc::new(Admins::parse(&[ADMIN.to_string()])?));
            settings.topics = declared;
            let metrics = Recorder::default();
            let remember = |port: &Arc<Port>| {
                *opened.lock().unwrap() = Arc::downgrade(port);
                if has_extra_message {
                    spawn(send_extra_message(port.clone()));
                }
            };
            serve(settings, metrics, |_| Handles::share(4096, CONNECTIONS), stopped.notified(), remember)
                .await
        });
        self.machines[machine].process = Some(Process { tasks, end, stop, port });
        self.machines[machine].state = State::Running;
    }

    /// Ends a node at once, by a power cut or by SIGKILL.
    pub fn crash(&mut self, machine: usize, is_power_cut: bool) {
        self.warnings();
        let Some(Process { tasks, .. }) = self.machines[machine].process.take() else { return };
        let (old, disk) = (self.disk(machine), self.disk(machine).fork());
        match is_power_cut {
            true => disk.power_loss(if chance(2) { Loss::LoseAll } else { Loss::Seeded(random()) }),
            false => disk.process_crash(),
        }
        if is_power_cut {
            self.network.silence(machine);
        }
        old.process_crash();
        self.set_disk(machine, disk);
        tasks.stop();
        tasks.kill();
        (self.machines[machine].state, self.machines[machine].is_live) = (State::Stopped, false);
    }

    /// Sends SIGTERM, and SIGKILL after a while. Returns the warnings of all nodes until then.
    pub async fn stop(&mut self, machines: &[usize]) -> String {
        self.history.note(format!("stop nodes {machines:?}"));
        self.archive.may_hide_deletion = true;
        machines
            .iter()
            .flat_map(|machine| &self.machines[*machine].process)
            .for_each(|process| process.stop.notify_one());
        let mut warnings = String::new();
        for machine in machines {
            if let Some(process) = &mut self.machines[*machine].process {
                let _ = timeout(seconds(5), &mut process.end).await;
            }
            warnings += &self.warnings();
            self.crash(*machine, false);
        }
        warnings
    }

    pub fn wipe(&mut self, machine: usize, state: State) {
        self.crash(machine, false);
        self.set_disk(machine, new_disk(&self.numbers(&format!("disk {machine}"))));
        self.machines[machine] = Machine { state, ..Machine::default() };
    }

    /// The error with which a node has ended by itself.
    pub fn failure(&mut self, machine: usize) -> Option<String> {
        let ended = (&mut self.machines[machine].process.as_mut()?.end).now_or_never()?;
        self.crash(machine, false);
        ended.unwrap().err().inspect(|why| self.history.note(format!("node {machine} has ended: {why}")))
    }

    /// What the nodes have warned of since the last call.
    pub fn warnings(&self) -> String {
        let mut all = String::new();
        for machine in 1..=SPARE {
            let output = self.tasks(machine).map(|tasks| tasks.take_output()).unwrap_or_default();
            all.extend(output.lines().map(|line| format!("node {machine}: {line}\n")));
        }
        if super::is_verbose() {
            self.history.quote(&all);
        }
        all
    }

    /// Runs a command on a machine. After `patience`, the operator presses Ctrl-C.
    pub async fn run_quietly(&self, machine: usize, line: &str, patience: Duration) -> Ended {
        let tasks = Tasks::on(Arc::new(self.disk(machine)), None, self.numbers(line));
        let arguments = Arguments::try_parse_from(line.split_whitespace()).unwrap();
        let code = timeout(patience, tasks.run(execute(arguments))).await.map_or(130, Result::unwrap);
        tasks.kill();
        Ended { code, output: tasks.take_output() }
    }

    pub async fn run(&self, machine: usize, line: &str, patience: Duration) -> Ended {
        let ended = self.run_quietly(machine, line, patience).await;
        self.note_command(machine, line, &ended);
        ended
    }

    pub fn note_command(&self, machine: usize, line: &str, ended: &Ended) {
        self.history.note(format!("on machine {machine}: {line} (exit code {})", ended.code));
        self.history.quote(&ended.output);
    }

    pub async fn status(&self, machine: usize) -> Ended {
        let line = format!("stonelogd status --all --strict --server {}", address(machine));
        self.run_quietly(0, &line, seconds(60)).await
    }
}
