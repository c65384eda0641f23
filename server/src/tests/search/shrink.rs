//! Makes a failing story short.
//!
//! Invariant: the result breaks the same invariant, with the seed that it names.

use crate::tests::story::{Setup, Story};
use crate::tests::{Variant, replay};

/// A shorter story has another timing, so it gets this many seeds.
const SEEDS: u64 = 3;
/// Each run takes seconds.
const MOST_CANDIDATES: usize = 150;

/// The first of `count` seeds with which the story breaks the invariant. The result ends at its failure.
pub fn failing(story: &Story, variant: &Variant, invariant: u8, count: u64) -> Option<Story> {
    (0..count).find_map(|more| {
        let report = replay(&Story { seed: story.seed + more, ..story.clone() }, variant);
        report.verdict.is_err_and(|violation| violation.invariant == invariant).then_some(report.story)
    })
}

pub fn shrink(story: Story, variant: &Variant, invariant: u8) -> Story {
    shrink_with(story, |candidate| failing(candidate, variant, invariant, SEEDS))
}

/// `fails` returns a story that is no longer than its argument, if that fails.
fn shrink_with(story: Story, mut fails: impl FnMut(&Story) -> Option<Story>) -> Story {
    let mut shrinker = Shrinker { best: story, fails: &mut fails, candidates_left: MOST_CANDIDATES };
    // A simpler setup comes first, because it makes all later runs faster.
    shrinker.simplify_setup();
    let mut count = shrinker.best.steps.len();
    while count > 1 {
        count = count.div_ceil(2);
        shrinker.drop_steps(count);
    }
    shrinker.simplify_setup();
    shrinker.best
}

struct Shrinker<'a> {
    best: Story,
    fails: &'a mut dyn FnMut(&Story) -> Option<Story>,
    candidates_left: usize,
}

impl Shrinker<'_> {
    /// Returns whether the candidate is the best story now.
    fn offer(&mut self, candidate: &Story) -> bool {
        if self.candidates_left == 0 || *candidate == self.best {
            return false;
        }
        self.candidates_left -= 1;
        match (self.fails)(candidate).filter(|failing| *failing != self.best) {
            Some(failing) => {
                self.best = failing;
                true
            }
            None => false,
        }
    }

    fn simplify_setup(&mut self) {
        let changes: [fn(&mut Setup); 6] = [
            |setup| setup.archive = None,
            |setup| setup.nodes = 1,
            |setup| setup.nodes = setup.nodes.min(3),
            |setup| setup.transactors.clear(),
            |setup| setup.is_old = false,
            |setup| setup.has_slow_moves = false,
        ];
        for change in changes {
            let mut candidate = self.best.clone();
            change(&mut candidate.setup);
            self.offer(&candidate);
        }
    }

    /// Tries to drop each run of `count` steps, from the end on.
    fn drop_steps(&mut self, count: usize) {
        let mut end = self.best.steps.len();
        while end > 0 {
            let start = end.saturating_sub(count);
            let mut candidate = self.best.clone();
            candidate.steps.drain(start..end);
            self.offer(&candidate);
            end = start.min(self.best.steps.len());
        }
    }
}

#[test]
fn only_the_steps_that_matter_stay() {
    use crate::tests::story::Step;

    let setup = Setup { nodes: 5, is_old: true, ..Setup::default() };
    let story = Story { seed: 0, setup, steps: (0..60).map(Step::Wait).collect() };
    let needed = [7, 30, 31].map(Step::Wait);
    let fails = |story: &Story| {
        let has_all = needed.iter().all(|step| story.steps.contains(step));
        (has_all && story.setup.nodes >= 3).then(|| story.clone())
    };
    let short = shrink_with(story, fails);
    assert_eq!(short.steps, needed);
    assert_eq!(short.setup, Setup { nodes: 3, ..Setup::default() });
}
