//! Measures how a Stonelog cluster behaves over time. Shows how long appends wait after the leader
//! was killed, how fast a follower catches up, and how much memory the nodes need.

use std::path::Path;
use std::time::Instant;

use anyhow::Result;

use crate::stonelog::Stonelog;

const RECORD_BYTES: usize = 256;
/// The number of records that each step appends. Their total size is 128 MiB.
const STEP: usize = (128 << 20) / RECORD_BYTES;

pub async fn measure(directory: &Path) -> Result<()> {
    let mut cluster = Stonelog::start(directory, false).await?;
    kill_leaders(&mut cluster, 10).await?;
    memory(&mut cluster).await?;
    catch_up(&mut cluster, 3).await
}

/// Kills the leader with SIGKILL several times. Measures how long the next append takes.
async fn kill_leaders(cluster: &mut Stonelog, times: usize) -> Result<()> {
    let mut silences = Vec::new();
    for _ in 0..times {
        let leader = cluster.leader(0).await?;
        let other = (leader + 1) % 3;
        cluster.ask(other, "append 1 256 300").await?;
        cluster.kill(leader).await?;
        let killed = Instant::now();
        // This append returns when two nodes have the record on disk.
        cluster.ask(other, "append 1 256 0").await?;
        silences.push(killed.elapsed().as_millis());
        cluster.restart(leader).await?;
    }
    silences.sort_unstable();
    println!("\nAfter SIGKILL of the leader, appends continue after (ms): {silences:?}");
    Ok(())
}

/// Shows that the memory use of the nodes does not grow with the log.
async fn memory(cluster: &mut Stonelog) -> Result<()> {
    println!("\n| log | private memory of each node |\n|---|---|");
    let leader = cluster.leader(0).await?;
    for step in 0..=8_usize {
        if step > 0 {
            cluster.ask(leader, &format!("fill {STEP} {RECORD_BYTES} 1000 8")).await?;
        }
        if step == 0 || step.is_power_of_two() {
            let nodes =
                (0..3).map(|id| Ok(format!("{} MiB", cluster.memory(id)?))).collect::<Result<Vec<_>>>()?;
            println!("| {} MiB | {} |", step * (STEP * RECORD_BYTES >> 20), nodes.join(", "));
        }
    }
    Ok(())
}

/// Stops a follower, appends records, and starts the follower again.
async fn catch_up(cluster: &mut Stonelog, rounds: usize) -> Result<()> {
    println!(
        "\n| records that a follower lacked | copied in | first scan | second scan | speed / second scan |\n|---|---|---|---|---|"
    );
    for _ in 0..rounds {
        let leader = cluster.leader(0).await?;
        let follower = (leader + 1) % 3;
        cluster.kill(follower).await?;
        let before: usize = cluster.ask(leader, "end").await?.parse()?;
        cluster.ask(leader, &format!("fill {} {RECORD_BYTES} 1000 8", 4 * STEP)).await?;
        let end: usize = cluster.ask(leader, "end").await?.parse()?;
        let begun = Instant::now();
        cluster.restart(follower).await?;
        cluster.ask(follower, &format!("reach {end}")).await?;
        let copied = begun.elapsed().as_secs_f64();
        let (missing, mut scans) = (end - before, [0.0; 2]);
        for seconds in &mut scans {
            *seconds = cluster.ask(follower, "scan").await?.parse::<f64>()? * missing as f64 / end as f64;
        }
        let [first, second] = scans;
        println!("| {missing} | {copied:.2} s | {first:.2} s | {second:.2} s | {:.2} |", second / copied);
    }
    Ok(())
}
