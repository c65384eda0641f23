//! What the archive costs a node, how many requests it sends, and how fast it restores.

use std::process::{Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::latency::percentile;
use super::{Turn, peak};
use crate::client::batch::{Body, Builder};
use crate::client::producer::{Identity, Producer};
use crate::client::topic::{self, Topic};
use crate::payload::event;
use crate::s3::{S3, URL};
use crate::servers::Cluster;
use crate::system::{eventually, in_threads, output, proc_number, sync_filesystem};

const RATE: f64 = 50e6;
const PARTITIONS: usize = 10;
const INTERVAL: Duration = Duration::from_secs(10);

fn batch(records: usize) -> Result<Body> {
    let mut builder = Builder::default();
    (0..records).for_each(|number| builder.push(None, &event(number, 1024)));
    builder.finish(false)
}

fn restart_with(turn: &mut Turn, s3: &S3) -> Result<()> {
    restart_with_interval(turn, s3, INTERVAL)
}

fn restart_with_interval(turn: &mut Turn, s3: &S3, interval: Duration) -> Result<()> {
    let (options, nodes) = (turn.options, turn.cluster.addresses.len());
    let program = || {
        let mut command = s3.client(&options.stonelogd);
        command.env("STONELOGD_ARCHIVE_INTERVAL_MS", interval.as_millis().to_string());
        command
    };
    *turn.cluster = Cluster::stonelogd(&options.directory, nodes, program)?;
    eventually("starting the archive", || {
        ensure!(turn.cluster.last_messages().contains("the archive works"), "it does not work");
        sync_filesystem(&options.directory)
    })
}

pub fn cost(turn: &mut Turn) -> Result<()> {
    load(turn, "plain")?;
    let mut s3 = S3::start(&turn.options.directory)?;
    s3.relay(true)?;
    restart_with(turn, &s3)?;
    load(turn, "archived")?;
    ensure!(
        !turn.cluster.last_messages().contains("has lost objects"),
        "the audit has missed the discarded bundles, and uploaded them again. Lower --seconds"
    );
    let s3 = S3::start(&turn.options.directory)?;
    restart_with(turn, &s3)?;
    let topic = turn.create(PARTITIONS, &[])?;
    let (end, _) = send_steadily(&topic, INTERVAL.mul_f64(turn.seconds))?;
    catch_up(turn.cluster)?;
    turn.cluster.processes[0].terminate()?;
    restore(turn, &s3, end)
}

/// Waits until the archive has all earlier records, if there is one.
fn catch_up(cluster: &Cluster) -> Result<()> {
    let (begun, url) = (Instant::now(), format!("http://{}/metrics", cluster.addresses[0]));
    eventually("waiting for the archive", || {
        sleep(Duration::from_secs(1));
        let (waited, page) =
            (begun.elapsed(), output(Command::new("curl").args(["-sf", "--noproxy", "*", &url]))?);
        let lag =
            page.lines().find_map(|line| line.strip_prefix("stonelogd_archive_lag_seconds ")?.parse().ok());
        ensure!(lag < Some(waited.as_secs_f64()), "it is behind");
        Ok(())
    })
}

fn load(turn: &mut Turn, phase: &str) -> Result<()> {
    let (topic, time) = (turn.create(PARTITIONS, &[])?, INTERVAL.mul_f64(turn.seconds));
    let ((end, mut delays), cost) = turn.meter(phase, || {
        let sent = send_steadily(&topic, time)?;
        catch_up(turn.cluster).map(|()| sent)
    })?;
    turn.put(&format!("{phase} s/GB"), cost.server_seconds / (end * PARTITIONS * 1024) as f64 * 1e9);
    turn.put(&format!("{phase} MiB"), cost.memory);
    turn.put(&format!("{phase} p99 ms"), percentile(&mut delays, 99));
    Ok(())
}

/// Each partition has its own producer. Returns their last offset, and for each batch the milliseconds from
/// when it was due to its answer.
fn send_steadily(topic: &Topic, time: Duration) -> Result<(usize, Vec<f64>)> {
    let (body, begun) = (batch(128)?, Instant::now() + Duration::from_millis(200));
    let pause = Duration::from_secs_f64((body.count * 1024) as f64 / RATE);
    let batches = time.div_duration_f64(pause) as usize / PARTITIONS;
    let delays = in_threads((0..PARTITIONS).collect(), |partition| {
        let mut producer =
            Producer::open(topic.first_leader(), &topic.name, Identity::new(topic.first_leader())?)?;
        let send = |number| {
            let due = begun + pause * (number * PARTITIONS + partition) as u32;
            sleep(due.saturating_duration_since(Instant::now()));
            producer.send([(partition, &body)].into_iter())?;
            producer.drain_to(0).map(|()| due.elapsed().as_secs_f64() * 1e3)
        };
        (0..batches).map(send).collect::<Result<Vec<_>>>()
    })?;
    Ok((topic.starts[0] as usize + batches * body.count, delays.concat()))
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

/// One topic has ten records. In each interval, another one gets a batch, and the registry changes.
pub fn history(turn: &mut Turn) -> Result<()> {
    let interval = Duration::from_millis(100);
    let mut s3 = S3::start(&turn.options.directory)?;
    restart_with_interval(turn, &s3, interval)?;
    // The node keeps the direct address, so only the restores are counted.
    let count = s3.relay(false)?;
    let address = turn.cluster.addresses[0].clone();
    let open = |name: &str| {
        Topic::create(&address, name, 1, 1, &[])?;
        Producer::open(&address, name, Identity::new(&address)?)
    };
    let body = batch(10)?;
    let send =
        |producer: &mut Producer| producer.send([(0, &body)].into_iter()).and_then(|()| producer.drain_to(0));
    send(&mut open("small")?)?;
    let mut busy = open("busy")?;

    for (phase, intervals) in [("short", 120), ("long", 1080)] {
        for _ in 0..intervals {
            send(&mut busy)?;
            Identity::named(&address, Some("changes-the-registry"))?;
            sleep(interval);
        }
        catch_up(turn.cluster)?;
        for (name, flags) in
            [(phase.to_string(), &[][..]), (format!("{phase} by time"), &["--time", "5s ago"])]
        {
            let before = count.load(Relaxed);
            let mut command = s3.client(&turn.options.stonelogd);
            command.args(["restore", URL, "--topics", "small"]).args(flags);
            let text = output(command.arg("--data").arg(s3.home.path().join(&name)))?;
            ensure!(text.contains("topic small, partition 0"), "the restore lacks its topic: {text}");
            turn.put(&name, (count.load(Relaxed) - before) as f64);
        }
    }
    Ok(())
}

/// Each of 1,000 partitions gets a batch of 16 KiB every ten seconds.
pub fn requests(turn: &mut Turn) -> Result<()> {
    let mut s3 = S3::start(&turn.options.directory)?;
    let count = s3.relay(false)?;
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
    catch_up(turn.cluster)?;
    let stored: f64 = s3.list()?.iter().map(|(_, bytes)| bytes).sum();
    turn.put("copies", stored / (batches * body.bytes.len()) as f64);
    Ok(())
}
