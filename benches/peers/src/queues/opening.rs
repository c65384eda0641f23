//! Measures how long Stonelog takes to open a queue with a long backlog, and how much memory.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stonelog::Queue;

use super::JOB_BYTES;
use crate::machine::own_figure;

pub fn measure(parent: &Path) -> Result<()> {
    const BATCH: usize = 1000;
    let directory = tempfile::tempdir_in(parent)?;
    println!("\n| backlog | opening after a close, and one job | the same after a kill |\n|---|---|---|");
    let mut backlog = 0;
    for wanted in [1_000_000, 10_000_000] {
        let queue = Queue::open(directory.path())?;
        while backlog < wanted {
            queue.push_batch(std::iter::repeat_n([7; JOB_BYTES], BATCH))?;
            backlog += BATCH;
        }
        queue.close()?;
        drop(queue);
        // The first process ends without closing the queue.
        let [closed, killed] = [(); 2].map(|()| in_new_process(directory.path()));
        println!("| {wanted} | {} | {} |", closed?, killed?);
    }
    Ok(())
}

fn in_new_process(directory: &Path) -> Result<String> {
    let mut command = Command::new(std::env::current_exe()?);
    let output = command.args(["queues", "--open-once", "--directory"]).arg(directory).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_string())
}

pub fn open_once(directory: &Path) -> Result<()> {
    let memory_kib = || own_figure("status", "VmHWM:");
    let before = memory_kib()?;
    let start = Instant::now();
    let queue = Queue::open(directory)?;
    queue.take(Duration::ZERO)?.context("the backlog is gone")?.ack()?;
    let millis = start.elapsed().as_secs_f64() * 1e3;
    println!("{millis:.1} ms, {:.1} MiB", (memory_kib()? - before) as f64 / 1024.0);
    std::mem::forget(queue);
    Ok(())
}
