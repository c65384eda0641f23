//! Runs the senders of `produce` and `forward` against a model of a `broker`, in simulated time. `orders`
//! tries each order of faults, and `links` and `compression` check the speed and the traffic. `ages` has
//! old records.
//!
//! Invariant: each run is judged by what the broker has really stored.

mod ages;
mod broker;
mod compression;
mod links;
mod orders;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use clap::{Args, FromArgMatches};
use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog_cluster::kafka::OwnedRecord;
use stonelog_cluster::sim::{Stream, Tasks, try_seeded};
use tokio::task::LocalSet;
use tokio::time::{Instant, sleep, timeout};

use super::forward::BATCH_BYTES;
use super::forward::stop::Stop;
use super::forward::uplink::Uplink;
use super::outbox::Outbox;
use super::pace::Pace;
use super::packing::Compression;
use super::produce;
use super::retention::Retention;
use super::sender::Sender;
use crate::commands::kafka::cluster::Cluster;
use crate::commands::remote::Target;
use crate::support::system::{now_millis, spawn};
use broker::Broker;

/// The sockets are simulated too.
static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let flags = Target::augment_args(clap::Command::new("test")).mut_args(|flag| flag.env(None));
    Target::from_arg_matches(&flags.get_matches_from(["test"])).unwrap()
});

#[derive(Debug, Clone, Copy, PartialEq)]
enum Command {
    Produce,
    Forward,
    /// It gets a signal after this many seconds.
    StoppedForward(u64),
}

/// The records have the numbers from 0, and take turns on the partitions.
#[derive(Debug, Clone, Copy)]
struct Load {
    outboxes: u64,
    records_each: u64,
    record_bytes: usize,
    content: Content,
    compression: Compression,
    /// The ages of the first records when their outbox is filled. The others have no timestamp.
    ages: &'static [Duration],
}

/// What follows the number in a record's value.
#[derive(Debug, Clone, Copy)]
enum Content {
    Zeros,
    Noise,
    /// Zeros and noise take turns, after about 100 KB each.
    Changing,
    /// A sensor's reading in JSON. Its record also has the forwarder's header.
    Readings,
}

/// What the command tells its user or its queue.
#[derive(Debug, Default)]
struct Told {
    stored: BTreeSet<u64>,
    refused: BTreeSet<u64>,
    uncertain: BTreeSet<u64>,
    failed_line: Option<u64>,
}

struct Run {
    told: Told,
    broker: Broker,
    time: Duration,
    messages: String,
}

impl Load {
    fn plain(outboxes: u64, records_each: u64, record_bytes: usize) -> Load {
        Load {
            outboxes,
            records_each,
            record_bytes,
            content: Content::Zeros,
            compression: Compression::None,
            ages: &[],
        }
    }

    fn record(self, number: u64) -> OwnedRecord {
        let random = Stream::new(number, "content");
        let is_odd_turn = number * self.record_bytes as u64 / 100_000 % 2 == 1;
        let noise = || (0..self.record_bytes).map(|_| random.draw() as u8).collect();
        let mut value = match self.content {
            Content::Readings => return reading(number, &random),
            Content::Noise => noise(),
            Content::Changing if is_odd_turn => noise(),
            Content::Changing | Content::Zeros => vec![0; self.record_bytes],
        };
        value[..8].copy_from_slice(&number.to_le_bytes());
        let timestamp = self.ages.get(number as usize).map(|age| now_millis() - age.as_millis() as i64);
        OwnedRecord { value: Some(value), timestamp, ..OwnedRecord::default() }
    }

    fn outbox(self, index: u64, partitions: usize) -> Outbox {
        let mut outbox = Outbox::default();
        for number in index * self.records_each..(index + 1) * self.records_each {
            let record = self.record(number);
            outbox.add(number as i32 % partitions as i32, number, record).unwrap();
        }
        outbox
    }
}

fn reading(number: u64, random: &Stream) -> OwnedRecord {
    let millis = 1_800_000_000_000 + 1000 * number;
    let [sensor, tenths, humidity] = [8, 100, 20].map(|limit| random.draw() % limit);
    let json = format!(
        r#"{{"device":"pump-station-7","sensor":"probe-{sensor}","time":{millis},"temperature":{:.1},"humidity":{},"status":"ok"}}"#,
        15.0 + tenths as f64 / 10.0,
        40 + humidity
    );
    let origin = format!("7d444840-9dc0-41d1-b245-5ffdce74fad2:{number}:{millis}");
    OwnedRecord {
        value: Some([&number.to_le_bytes(), json.as_bytes()].concat()),
        headers: vec![("stonelog-job".into(), Some(origin.into()))],
        ..OwnedRecord::default()
    }
}

async fn produce(load: Load) -> Told {
    let cluster = Cluster::connect(&TARGET).await.unwrap();
    let mut sender =
        Sender::start(cluster, "t", None, 0, Pace::for_steady_link(), load.compression).await.unwrap();
    let mut told = Told::default();
    for index in 0..load.outboxes {
        let mut outbox = load.outbox(index, sender.partitions.len());
        let old = produce::cut_at_old_line(&mut Retention::new("t"), &mut sender.cluster, &mut outbox).await;
        let fault = produce::send(&mut sender, &mut outbox).await.or(old);
        told.stored.extend(&outbox.stored);
        if let Some((line, _)) = fault {
            return Told { failed_line: Some(line), uncertain: outbox.uncertain(), ..told };
        }
    }
    told
}

async fn forward(load: Load, stop: Stop) -> Told {
    let mut uplink = Uplink::new(&TARGET, "t", 0, BATCH_BYTES as usize, load.compression, stop);
    let mut told = Told::default();
    for index in 0..load.outboxes {
        let Some(sender) = uplink.connect().await else { break };
        let mut outbox = load.outbox(index, sender.partitions.len());
        while uplink.step(&mut outbox).await {}
        told.stored.extend(outbox.stored);
        for (number, why) in outbox.refused {
            told.refused.insert(number);
            told.uncertain.extend(why.contains("may be stored").then_some(number));
        }
    }
    told
}

async fn execute(command: Command, load: Load) -> Told {
    let stop = Stop::new();
    match command {
        Command::Produce => produce(load).await,
        Command::Forward => forward(load, stop).await,
        Command::StoppedForward(seconds) => {
            let forwarder = spawn(forward(load, stop.clone()));
            sleep(Duration::from_secs(seconds)).await;
            stop.request();
            forwarder.await.unwrap()
        }
    }
}

/// Its wall clock follows the simulated time, so that records age during an outage.
fn disk_with_running_clock() -> Arc<dyn Disk> {
    const STEP_MILLIS: u64 = 10_000;
    let disk = Arc::new(SimDisk::new(0));
    let clock = disk.clone();
    tokio::task::spawn_local(async move {
        loop {
            sleep(Duration::from_millis(STEP_MILLIS)).await;
            clock.set_now_millis(clock.now_millis() + STEP_MILLIS);
        }
    });
    disk
}

fn run(command: Command, load: Load, broker: Broker) -> Run {
    let case = format!("{command:?}, {load:?}, {} partitions, {:?}", broker.logs.len(), broker.events);
    let whole = async {
        let broker = broker.start().await;
        let process = Tasks::on(disk_with_running_clock(), None, Stream::new(0, "command"));
        let begun = Instant::now();
        let told = timeout(Duration::from_secs(7200), process.run(execute(command, load))).await;
        let messages = process.take_output().replace('\n', " ");
        let told = told.unwrap_or_else(|_| panic!("no end: {case}: {messages}")).unwrap();
        Run { told, broker: broker.take(), time: begun.elapsed(), messages }
    };
    let run = try_seeded(0, async { LocalSet::new().run_until(whole).await }).unwrap();
    if let Some(broken) = run.broken_promise(command, load.outboxes * load.records_each) {
        panic!("{broken}: {case}\n{:?}\n{:?}", run.told, run.broker.logs);
    }
    run
}

impl Run {
    fn in_logs(&self) -> BTreeSet<u64> {
        self.broker.logs.iter().flatten().copied().collect()
    }

    fn has_repetitions(&self) -> bool {
        self.broker.logs.concat().len() > self.in_logs().len()
    }

    fn broken_promise(&self, command: Command, records: u64) -> Option<&'static str> {
        let Told { stored, refused, uncertain, failed_line } = &self.told;
        let is_stopped = matches!(command, Command::StoppedForward(_));
        let is_ordered = |log: &Vec<u64>| {
            let mut seen = BTreeSet::new();
            log.iter().filter(|it| stored.contains(it) && seen.insert(**it)).is_sorted()
        };
        let first_open = (0..records).find(|it| !stored.contains(it) && !refused.contains(it));
        let is_all_told =
            self.in_logs().is_subset(&(stored | uncertain)) || self.messages.contains("may arrive twice");
        let is_within_limit =
            command == Command::Produce || self.broker.largest_batch <= BATCH_BYTES as usize;
        let promises = [
            (is_within_limit, "a batch exceeds --batch-bytes"),
            (stored.is_subset(&self.in_logs()), "a confirmed record is nowhere"),
            (is_all_told, "a record is stored without a word"),
            (refused.is_subset(&self.broker.blamed), "a good record is set aside"),
            (self.broker.logs.iter().all(is_ordered), "the order has changed"),
            (is_stopped || first_open == *failed_line, "a record is left out"),
            (command != Command::Produce || !self.has_repetitions(), "a line is stored twice"),
        ];
        promises.into_iter().find(|(holds, _)| !holds).map(|(_, broken)| broken)
    }
}
