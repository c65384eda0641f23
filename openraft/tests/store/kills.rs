//! Kills real nodes at random, while clients write and read.
//!
//! Each node is this test program, which runs one ignored test. So a search needs no other program.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use crate::processes::{IDS, Processes, address_file, try_get, try_put};
use crate::search;
use crate::support::{Contents, Store};

fn example() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    let name = format!("key-value{}", std::env::consts::EXE_SUFFIX);
    let profile = test.ancestors().find(|folder| folder.join("examples").is_dir()).unwrap();
    let example = profile.join("examples").join(name);
    assert!(example.exists(), "run `cargo test` without `--test`, so that it builds the example");
    example
}

#[test]
fn the_example_keeps_its_values_on_each_node() {
    let output = Command::new(example()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stdout).contains(r#"order 43 is Some("shipped")"#));
    let values = r#"has {"order 42": "paid", "order 43": "shipped", "restarted": "yes"}"#;
    assert_eq!(String::from_utf8_lossy(&output.stdout).matches(values).count(), 3);
}

/// Kills the leader, any node, or all of them. A revived node can be killed during its recovery.
fn kill_at_random(nodes: &mut Processes, seed: u64, confirmed: impl Fn() -> usize) -> io::Result<()> {
    let mut random = fastrand::Rng::with_seed(seed);
    for round in 0..search::depth(seed, 6, 12) {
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

struct Clients<'a> {
    directory: &'a Path,
    is_done: AtomicBool,
    /// The keys, in the order of their confirmation. Each key is also its value.
    confirmed: Mutex<Vec<String>>,
}

impl Clients<'_> {
    fn write(&self, client: u64) {
        for number in (0..).take_while(|_| !self.is_done.load(Ordering::Relaxed)) {
            let key = format!("{client}/{number}");
            if try_put(self.directory, &key, &key).is_some() {
                self.confirmed.lock().unwrap().push(key);
            }
            // Each snapshot has all values, so they must not grow too fast.
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Asks the node `id` for the newest confirmed key, again and again. Returns the number of answers.
    fn read(&self, id: u64) -> usize {
        let mut answers = 0;
        while !self.is_done.load(Ordering::Relaxed) {
            // A node listens before it opens its store. So a read awaits it in its very first moment.
            let listens = address_file(self.directory, id).exists();
            let newest = self.confirmed.lock().unwrap().last().cloned();
            if let Some(key) = newest
                && let Ok(value) = try_get(self.directory, id, &key)
            {
                assert_eq!(value, Some(key), "node {id} has served a stale read");
                answers += 1;
            }
            thread::sleep(Duration::from_millis(if listens { 25 } else { 1 }));
        }
        answers
    }
}

/// The last arguments of a node. To the test harness, they are names that match no test.
pub fn own_directory_and_id() -> (PathBuf, u64) {
    let arguments: Vec<String> = std::env::args().collect();
    let [.., directory, id] = &arguments[..] else { panic!("only `kill_nodes` runs this test") };
    (directory.into(), id.parse().expect("only `kill_nodes` runs this test"))
}

/// `node` is the name of the test that runs one node. `has_purged` reads a store with that node's types.
pub fn kill_nodes(node: &str, has_purged: fn(&Path) -> bool, seed: u64) {
    let directory = tempfile::tempdir().unwrap();
    let arguments = ["--ignored", "--nocapture", "--exact", node];
    let mut nodes =
        Processes::start(&std::env::current_exe().unwrap(), &arguments, directory.path()).unwrap();
    let clients =
        &Clients { directory: directory.path(), is_done: false.into(), confirmed: Mutex::default() };
    let answers: usize = thread::scope(|scope| {
        for client in 0..3 {
            scope.spawn(move || clients.write(client));
        }
        let readers = IDS.map(|id| scope.spawn(move || clients.read(id)));
        let killed = kill_at_random(&mut nodes, seed, || clients.confirmed.lock().unwrap().len());
        clients.is_done.store(true, Ordering::Relaxed);
        killed.unwrap();
        readers.into_iter().map(|reader| reader.join().unwrap()).sum()
    });

    let confirmed = clients.confirmed.lock().unwrap();
    println!("{} confirmed values, and {answers} reads", confirmed.len());
    assert!(answers > 0 || !search::has_fixed_seeds(), "no node has answered a read");
    let newest = confirmed.last().unwrap();
    assert_eq!(nodes.get(newest).unwrap().as_ref(), Some(newest));
    nodes.put("end", "").unwrap();
    for id in IDS {
        let values = nodes.values_with(id, "end").unwrap();
        let lost: Vec<_> = confirmed.iter().filter(|key| values.get(*key) != Some(key)).collect();
        assert!(lost.is_empty(), "node {id} lacks {lost:?}");
    }
    drop(nodes);
    for id in IDS {
        let has_purged = has_purged(&directory.path().join(format!("{id}/log")));
        assert!(has_purged || !search::has_fixed_seeds(), "node {id} has never purged");
    }
}

#[test]
#[ignore = "is a node of another test"]
fn process() {
    let (directory, id) = own_directory_and_id();
    crate::node::run(&directory, id).unwrap();
}

#[test]
fn no_kill_loses_a_confirmed_value_or_makes_a_read_stale() {
    let has_purged = |path: &Path| Contents::of(&mut Store::open(path).unwrap()).unwrap().purged.is_some();
    search::seeds([0], |seed| kill_nodes("kills::process", has_purged, seed));
}
