//! Moves files away after a power cut, starts the node, and copies them back in small steps.
//!
//! The witnesses are behind, so they do not show what half a copy lacks.
//!
//! The files are those of the journal, a log or a store. The node and the tools also start on a
//! copy of the journal that has stopped halfway.

use std::time::Duration;

use super::*;
use crate::Health;

const JOURNAL: &str = "/node/journal";

/// Files that were moved away, in the order in which they come back.
struct Away(Vec<(PathBuf, Vec<u8>)>);

impl Away {
    /// The file `last` comes back last.
    fn take(sim: &SimDisk, path: &Path, last: &Path) -> Away {
        let mut away = Vec::from_iter(files(sim).into_iter().filter(|(file, _)| file.starts_with(path)));
        away.sort_by_key(|(file, _)| file == last);
        // This list also has the lock files.
        let all = files_in(sim, Path::new(NODE)).unwrap();
        all.iter().filter(|file| file.starts_with(path)).for_each(|file| sim.remove_file(file).unwrap());
        Away(away)
    }

    /// The lengths that the last file has on its way, while it still lacks more than zeros.
    fn lengths(&self, step: usize) -> impl Iterator<Item = usize> + use<> {
        (0..damage::used(&self.0.last().unwrap().1)).step_by(step)
    }

    /// Some programs give a file its whole length before they fill it.
    fn copy_up_to(&self, sim: &SimDisk, length: usize, preallocates: bool) {
        self.copy_all(sim);
        let (file, bytes) = self.0.last().unwrap();
        match preallocates {
            true => sim.zero(file, length as u64..bytes.len() as u64).unwrap(),
            false => sim.truncate(file, length as u64).unwrap(),
        }
    }

    fn copy_all(&self, sim: &SimDisk) {
        self.0.iter().for_each(|(file, bytes)| sim.write_file(file, bytes).unwrap());
    }
}

fn newest_store(sim: &SimDisk, directory: &str) -> PathBuf {
    (0..END).rev().find_map(|offset| places(sim, directory, &value("d", offset)).pop()).unwrap().0
}

/// A fenced log looks at its files every five seconds.
async fn assert_stays_fenced(node: &Node) {
    tokio::time::sleep(Duration::from_secs(6)).await;
    let log = node.status().logs.into_iter().find(|log| log.name == "d").unwrap();
    assert_eq!(log.health, Health::Fenced, "{log:?}");
}

async fn assert_is_whole_after_start(sim: SimDisk) {
    let node = start(&sim, NODE).await;
    for (name, offset) in records() {
        let log = node.log(name).await.unwrap();
        assert_eq!(log.latest().await.unwrap(), 0..END);
        assert_eq!(log.read(offset).await.unwrap().bytes, value(name, offset));
    }
    node.shutdown().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_running_node_takes_no_part_of_a_slow_copy() {
    let cut = PowerCut::new(false).await;
    let of_journal = newest_store(&cut.sim, JOURNAL);
    let of_log = newest_store(&cut.sim, "/node/logs/d");
    let moves = [(Path::new(JOURNAL), &of_journal), (Path::new("/node/logs/d"), &of_log), (&of_log, &of_log)];
    for ((path, last), preallocates) in moves.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let sim = cut.sim.fork();
        let away = Away::take(&sim, path, last);
        let node = start(&sim, NODE).await;
        assert_stays_fenced(&node).await;
        for length in away.lengths(sized(1024, 128)) {
            away.copy_up_to(&sim, length, preallocates);
            assert_stays_fenced(&node).await;
        }
        away.copy_all(&sim);
        node.shutdown().await.unwrap();
        assert_is_whole_after_start(sim).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_start_and_no_tool_takes_a_copy_of_the_journal_that_has_stopped() {
    let cut = PowerCut::new(false).await;
    let stores = files(&cut.sim).into_keys().filter(|file| file.starts_with(JOURNAL));
    let stores = stores.filter(|file| file.extension().is_some_and(|it| it == "store"));
    for last in sized(vec![newest_store(&cut.sim, JOURNAL)], stores.collect()) {
        let missed = cut.sim.fork();
        let away = Away::take(&missed, Path::new(JOURNAL), &last);
        let node = start(&missed, NODE).await;
        assert_stays_fenced(&node).await;
        node.shutdown().await.unwrap();

        for length in away.lengths(sized(4096, 512)).chain([1024]) {
            println!("{length} bytes of {last:?}");
            let sim = missed.fork();
            away.copy_up_to(&sim, length, false);
            assert!(offline::start_alone(&disk(&sim.fork()), NODE).is_err());
            Run::new(sim.fork(), NODE).follow(&[Step::Check, Step::Backup, Step::Start]).await.unwrap();

            // A start leaves the copy as it is, so it can still be finished.
            let of_journal =
                || Vec::from_iter(files(&sim).into_iter().filter(|it| it.0.starts_with(JOURNAL)));
            let before = of_journal();
            let node = start(&sim, NODE).await;
            assert_stays_fenced(&node).await;
            node.shutdown().await.unwrap();
            assert!(of_journal() == before);
            away.copy_all(&sim);
            assert_is_whole_after_start(sim).await;
        }
    }
}
