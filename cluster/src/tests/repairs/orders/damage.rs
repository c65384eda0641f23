//! The node of the search after its power cut, and each way to damage its journal.

use std::time::Duration;

use super::*;

const JOURNAL: &str = "/node/journal";
const BLOCK: usize = 512;
/// At the power cut, the records from this offset on are only in the journal. They fill more than one store.
const FIRST_UNSYNCED: u64 = 4;

pub(super) struct PowerCut {
    pub(super) sim: SimDisk,
    /// Whether the witnesses had time to learn where the logs end.
    is_witnessed: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Damage {
    Remove(Vec<PathBuf>),
    Truncate(PathBuf, usize),
    ZeroBlock(PathBuf, usize),
    FlipBit(PathBuf, usize),
}

impl Damage {
    pub(super) fn apply(&self, sim: &SimDisk) {
        match self {
            Damage::Remove(paths) => paths.iter().try_for_each(|path| sim.remove_file(path)),
            Damage::Truncate(path, length) => sim.truncate(path, *length as u64),
            Damage::ZeroBlock(path, start) => {
                let end = (start + BLOCK).min(sim.read_file(path).unwrap().len());
                sim.zero(path, *start as u64..end as u64)
            }
            Damage::FlipBit(path, position) => sim.flip_bit(path, *position as u64, 3),
        }
        .unwrap();
    }
}

pub(super) fn used(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Returns `None` if the stores were synced too late.
async fn fill_and_cut(running: &SimDisk, node: &Node, is_witnessed: bool) -> Option<SimDisk> {
    let cut = || {
        let sim = running.fork();
        sim.power_loss(Loss::LoseAll);
        sim
    };
    allow_journal(node);
    for offset in 0..END {
        for name in LOGS {
            let mut messages = Messages::default();
            messages.push(None, None, Some(&value(name, offset)), &[]);
            node.log(name).await.unwrap().send(messages).await.unwrap();
        }
        if offset == 0 || (is_witnessed && offset == END - 1) {
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        if offset >= FIRST_UNSYNCED && has(&cut(), "/node/logs/a", &value("a", FIRST_UNSYNCED)) {
            return None;
        }
    }
    Some(cut())
}

impl PowerCut {
    pub(super) async fn new(is_witnessed: bool) -> PowerCut {
        // The seed decides when the checkpoints come.
        for seed in 1..500 {
            let running = SimDisk::new(seed);
            let node = start(&running, NODE).await;
            let sim = fill_and_cut(&running, &node, is_witnessed).await;
            node.shutdown().await.unwrap();
            if let Some(sim) = sim {
                return PowerCut { sim, is_witnessed };
            }
        }
        panic!("the journal never had enough records");
    }

    /// One damage of each kind, and then the damage to each file and each block.
    pub(super) fn damages(&self) -> [Vec<Damage>; 2] {
        let mut journal = files(&self.sim);
        journal.retain(|path, _| path.starts_with(JOURNAL));
        let last_record = value(LOGS[LOGS.len() - 1], END - 1);
        let (newest, last_position) = places(&self.sim, JOURNAL, &last_record).remove(0);
        let (oldest, first_join) = places(&self.sim, JOURNAL, b"logs/a").remove(0);
        let (middle, in_record) = places(&self.sim, JOURNAL, &value("b", END - 3)).remove(0);
        let spare = journal.keys().find(|path| **path > newest && self.is_spare(path)).unwrap();
        let (of_log, _) = places(&self.sim, "/node/logs/a", &value("a", 0)).remove(0);
        let known = vec![
            Damage::ZeroBlock(spare.clone(), 0),
            Damage::Remove(vec![of_log]),
            Damage::ZeroBlock(oldest, first_join - first_join % BLOCK),
            Damage::FlipBit(middle, in_record),
            Damage::Remove(Vec::new()),
            Damage::Remove(journal.keys().cloned().collect()),
            Damage::Remove(vec![Path::new(JOURNAL).join("MANIFEST"), newest.clone()]),
        ];
        let mut others = Vec::new();
        for (path, bytes) in journal {
            // Only a witness can tell a lost end of the journal from a write that the power cut has undone.
            let shows = |end: usize| self.is_witnessed || path != newest || end + BLOCK < last_position;
            others.push(Damage::Remove(vec![path.clone()]));
            if shows(bytes.len()) {
                others.push(Damage::Truncate(path.clone(), used(&bytes) / 2));
            }
            for (start, block) in (0..).step_by(BLOCK).zip(bytes.chunks(BLOCK)) {
                if used(block) > 0 && shows(start + BLOCK) {
                    others.push(Damage::ZeroBlock(path.clone(), start));
                    others.push(Damage::FlipBit(path.clone(), start + used(block) / 2));
                }
            }
        }
        [known, others]
    }

    fn is_spare(&self, path: &Path) -> bool {
        path.extension().is_some_and(|it| it == "store") && used(&self.sim.read_file(path).unwrap()) < BLOCK
    }

    /// The records whose frames in the file may touch `positions`.
    fn records_near(&self, path: &Path, positions: std::ops::Range<usize>) -> Records {
        /// The headers of a record, of its entry and of two frames take fewer bytes.
        const AROUND: usize = 200;
        let bytes = self.sim.read_file(path).unwrap();
        let reach = VALUE_BYTES + AROUND;
        let near = &bytes[positions.start - reach..bytes.len().min(positions.end + reach)];
        let is_near = |(name, offset): &(&str, u64)| positions_in(near, &value(name, *offset)).count() > 0;
        records().filter(is_near).collect()
    }

    /// The records that `damage` may cost. `None` if it hits more than frames.
    pub(super) fn at_stake(&self, damage: &Damage) -> Option<Records> {
        match damage {
            Damage::Remove(paths) if paths.is_empty() => Some(Records::new()),
            Damage::Remove(paths) if !paths[0].starts_with(JOURNAL) => {
                Some((0..FIRST_UNSYNCED).map(|offset| ("a", offset)).collect())
            }
            Damage::ZeroBlock(path, _) if self.is_spare(path) => Some(Records::new()),
            Damage::FlipBit(path, _) if self.is_spare(path) => Some(Records::new()),
            Damage::ZeroBlock(path, start) if *start >= 2 * BLOCK => {
                Some(self.records_near(path, *start..start + BLOCK))
            }
            Damage::FlipBit(path, at) if *at >= 2 * BLOCK => Some(self.records_near(path, *at..at + 1)),
            _ => None,
        }
    }
}
