//! A search in which the writer advances between any two disk calls of a reader.
//!
//! A reader does not influence the writer. So `writers` first records a random writer, and `replay` then
//! repeats its changes while a reader runs. The writer can thus pause anywhere, even inside a write.
//!
//! A reader must deliver all that was acknowledged before it began, and that the writer has not removed
//! since. It must report no damage. It may ask for a retry only if the writer has moved.

mod history;
mod readers;
mod recorder;
mod replay;
mod writers;

use std::sync::Arc;

use testkit::dice::Dice;
use testkit::search;

use readers::READERS;
use replay::{Pace, Replay};

/// How often each reader runs beside one writer.
const ROUNDS: usize = 5;

#[test]
fn readers_miss_nothing_beside_a_writer() {
    let regressions = [
        // A queue deletes the store of its checkpoint while `queue list` opens the log.
        9_000_000_023,
        // `check` sees the deletion of moved jobs, but no proof of their copies.
        80_603_311_194_023,
        // One store appears and another vanishes after `check` has listed the directory.
        145_768_636_184_819,
        // `check` reads a base sector before the store's first write, and the frames after it.
        268_009_379_122_405,
        151_793_812_742_544,
        // A writer opens a closed log during the second pass of `check`, and replaces its last store.
        114_797_337_980_339,
        // `queue list` sees the deletion of a moved job, but no proof of its copy.
        248_884_775_492_770,
        // `salvage` runs while a writer rests after it has copied the end of a batch into its map.
        119_557_821_763_122,
    ];
    let fixed = (0..writers::WRITERS).chain(regressions);
    search::seeds(fixed, |seed| {
        let history = Arc::new(writers::record(seed));
        let mut dice = Dice::new(!seed);
        let readers = READERS.iter().filter(|(name, _)| history.is_queue() || !name.starts_with("queue"));
        for (name, reader) in readers.flat_map(|reader| [reader; ROUNDS]) {
            let created = history.calls[0].steps.end;
            let start = created + dice.roll((history.steps.len() - created) as u64) as usize;
            let pace = Pace::random(&mut dice);
            let replay = Replay::new(&history, dice.roll(u64::MAX), pace);
            replay.advance_to(start);
            if let Err(why) = reader(&replay) {
                let steps = start..replay.now();
                let calls = history.calls_around(&steps).iter();
                let calls: Vec<_> = calls.map(|call| format!("{:?} {}", call.steps, call.name)).collect();
                panic!("{name}: {why}\nsteps {steps:?} with {pace:?}, in {calls:#?}\nof {}", history.writer);
            }
        }
    });
}
