//! What the archive costs a node, how many requests it sends, and how fast it restores.

use std::process::Stdio;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::latency::{paced, percentile};
use super::{Turn, peak};
use crate::client::batch::{Body, Builder};
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::{self, Topic};
use crate::payload::event;
use crate::s3::{S3, URL};
use crate::servers::Cluster;
use crate::system::{joined, proc_number, sync_filesystem};

const RATE: f64 = 50e6;
const PARTITIONS: usize = 10;
const INTERVAL: Duration = Duration::from_secs(10);

fn batch(records: usize) -> Result<Body> {
    let mut builder = Builder::default();
    (0..records).for_each(|number| builder.push(None, &event(number, 1024)));
    builder.finish(false)
}

fn restart_with(turn: &mut Turn, s3: &S3) -> Result<()> {
    let (options, nodes) = (turn.options, turn.cluster.addresses.len());
    *turn.cluster = Cluster::stonelogd(&options.directory, nodes, || s3.client(&options.stonelogd))?;
    sync_filesystem(&options.directory)
}

pub fn cost(turn: &mut Turn) -> Result<()> {
    load(turn, "plain", Duration::ZERO)?;
    let s3 = S3::start(&turn.options.directory)?;
    restart_with(turn, &s3)?;
    // The time includes the last upload.
    let sent = load(turn, "archived", INTERVAL * 3 / 2)?;
    turn.cluster.processes[0].terminate()?;
    restore(turn, &s3, sent)
}

/// Returns the number of records in partition 1.
fn load(turn: &mut Turn, phase: &str, rest: Duration) -> Result<usize> {
    let (topic, time) = (turn.create(PARTITIONS + 1, &[])?, INTERVAL.mul_f64(turn.seconds));
    let ((sent, mut delays), cost) = turn.meter(phase, || {
        std::thread::scope(|scope| {
            let (begun, topic) = (Instant::now(), &topic);
            let probe = scope.spawn(move || paced(topic, begun, |_| begun.elapsed() > time));
            Ok((send_steadily(topic, time)?, joined(probe).inspect(|_| sleep(rest))?))
        })
    })?;
    turn.put(&format!("{phase} s/GB"), cost.server_seconds / (sent * PARTITIONS * 1024) as f64 * 1e9);
    turn.put(&format!("{phase} MiB"), cost.memory);
    turn.put(&format!("{phase} p99 ms"), percentile(&mut delays, 99));
    Ok(sent)
}

fn send_steadily(topic: &Topic, time: Duration) -> Result<usize> {
    let mut producer =
        Producer::open(topic.first_leader(), &topic.name, Identity::new(topic.first_leader())?)?;
    let (body, begun) = (batch(128)?, Instant::now());
    let pause = Duration::from_secs_f64((body.count * 1024) as f64 / RATE);
    for number in 0..time.div_duration_f64(pause) as usize / PARTITIONS * PARTITIONS {
        sleep((pause * number as u32).saturating_sub(begun.elapsed()));
        producer.send([(1 + number % PARTITIONS, &body)].into_iter())?;
        producer.drain_to(IN_FLIGHT - 1)?;
    }
    producer.drain_to(0).map(|()| producer.sent_to(1))
}

fn restore(turn: &mut Turn, s3: &S3, sent: usize) -> Result<()> {
    let (megabytes, home) = (s3.list()?.iter().map(|(_, bytes)| bytes / 1e6).sum::<f64>(), s3.home.path());
    sync_filesystem(home)?;
    let begun = Instant::now();
    s3.download_all(&home.join("download")).and_then(|()| sync_filesystem(home))?;
    turn.put("download MB/s", megabytes / begun.elapsed().as_secs_f64());
    let (mut command, begun) = (s3.client(&turn.options.stonelogd), Instant::now());
    let child =
        command.args(["restore", URL, "--data"]).arg(home.join("restored")).stdout(Stdio::piped()).spawn()?;
    let pid = child.id();
    let sample = || Ok(proc_number(pid, "status", "RssAnon").unwrap_or(0.0) / 1024.0);
    let (ended, memory) = peak(Duration::from_millis(50), sample, || Ok(child.wait_with_output()?))?;
    turn.put("restore MB/s", megabytes / begun.elapsed().as_secs_f64());
    turn.put("restore MiB", memory);
    let text = String::from_utf8_lossy(&ended.stdout);
    ensure!(
        text.matches(&format!("offset {sent} or")).count() == PARTITIONS,
        "the restore lacks records: {text}"
    );
    Ok(())
}

/// Each of 1,000 partitions gets a batch of 16 KiB every ten seconds.
pub fn requests(turn: &mut Turn) -> Result<()> {
    let mut s3 = S3::start(&turn.options.directory)?;
    let count = s3.count_requests()?;
    restart_with(turn, &s3)?;
    let (topic, body, nodes) = (turn.create(1000, &[])?, batch(16)?, turn.cluster.addresses.len());
    let (begun, before, mut batches) = (Instant::now(), count.load(Relaxed), 0);
    for round in 1..=(3.0 * turn.seconds).ceil() as u32 {
        for leader in topic::by_leader(topic::partitions(topic.first_leader(), &topic.name)?) {
            let mut producer = Producer::open(&leader.address, &topic.name, Identity::new(&leader.address)?)?;
            producer.send(leader.partitions.iter().map(|&partition| (partition, &body)))?;
            batches += producer.receive_accepted()?.len();
        }
        sleep((INTERVAL * round).saturating_sub(begun.elapsed()));
    }
    turn.put(
        "requests /min",
        (count.load(Relaxed) - before) as f64 / nodes as f64 * 60.0 / begun.elapsed().as_secs_f64(),
    );
    sleep(INTERVAL);
    let stored: f64 = s3.list()?.iter().map(|(_, bytes)| bytes).sum();
    turn.put("copies", stored / (batches * body.bytes.len()) as f64);
    Ok(())
}
