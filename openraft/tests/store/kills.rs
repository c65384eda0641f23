//! Kills the processes of the example at random, while clients write.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use crate::processes::{IDS, Processes, try_put};
use crate::support::{Contents, Store, size};

fn example() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let name = format!("key-value{}", std::env::consts::EXE_SUFFIX);
    let example = test.ancestors().nth(2).unwrap().join("examples").join(name);
    assert!(example.exists(), "run `cargo test` without `--test`, so that it builds the example");
    example
}

#[test]
fn the_example_keeps_its_values_on_each_node() {
    let output = Command::new(example()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let values = r#"has {"order 42": "paid", "order 43": "shipped", "restarted": "yes"}"#;
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches(values).count(), 3);
}

/// Kills the leader, any node, or all of them. A revived node can be killed during its recovery.
fn kill_at_random(
    nodes: &mut Processes,
    random: &mut fastrand::Rng,
    confirmed: impl Fn() -> usize,
) -> io::Result<()> {
    for round in 0..size(9, 150) {
        let enough = confirmed() + random.usize(10..30);
        let leader = loop {
            let leader = nodes.put("round", &round.to_string())?;
            thread::sleep(Duration::from_millis(random.u64(..30)));
            if confirmed() >= enough {
                break leader;
            }
        };
        let victims = [vec![leader], vec![IDS[random.usize(..3)]], IDS.to_vec()];
        let victims = &victims[round % 3];
        for pause in [random.u64(..500), random.u64(..30)].into_iter().take(random.usize(1..=2)) {
            victims.iter().try_for_each(|id| nodes.kill(*id))?;
            thread::sleep(Duration::from_millis(pause));
            victims.iter().try_for_each(|id| nodes.revive(*id))?;
            thread::sleep(Duration::from_millis(random.u64(..50)));
        }
    }
    Ok(())
}

fn write(directory: &Path, client: u64, is_done: &AtomicBool, confirmed: &Mutex<BTreeMap<String, String>>) {
    for number in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
        let key = format!("{client}/{number}");
        if try_put(directory, &key, &number.to_string()).is_some() {
            confirmed.lock().unwrap().insert(key, number.to_string());
        }
        // Each snapshot has all values, so they must not grow too fast.
        thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn no_kill_loses_a_confirmed_value() {
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let directory = tempfile::tempdir().unwrap();
    let mut nodes = Processes::start(&example(), directory.path()).unwrap();
    let is_done = AtomicBool::new(false);
    let confirmed = Mutex::new(BTreeMap::new());
    thread::scope(|scope| {
        for client in 0..3 {
            let write = |client| write(directory.path(), client, &is_done, &confirmed);
            scope.spawn(move || write(client));
        }
        let count = || confirmed.lock().unwrap().len();
        let killed = kill_at_random(&mut nodes, &mut fastrand::Rng::with_seed(seed), count);
        is_done.store(true, Ordering::Relaxed);
        killed.unwrap();
    });

    nodes.put("end", "").unwrap();
    let confirmed = confirmed.into_inner().unwrap();
    println!("{} confirmed values", confirmed.len());
    for id in IDS {
        let values = nodes.values_with(id, "end").unwrap();
        let lost: Vec<_> = confirmed.iter().filter(|(key, value)| values.get(*key) != Some(value)).collect();
        assert!(lost.is_empty(), "node {id} lacks {lost:?}");
    }
    drop(nodes);
    for id in IDS {
        let mut store = Store::open(directory.path().join(format!("{id}/log"))).unwrap();
        assert!(Contents::of(&mut store).unwrap().purged.is_some(), "node {id} has never purged");
    }
}
