//! Names one crash state: the fault that the program met, its crash, and the crash of its restart.
//!
//! Invariant: the text of a history parses to the same history. Users keep that text in their tests.

use std::fmt;

use crate::disk::sim::Loss;

/// A fault that begins at a step of the program. Steps count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    FailedSync {
        step: usize,
    },
    /// Only `free_pages` are left. If it `is_brief`, the space returns as soon as a call has failed.
    FullDisk {
        step: usize,
        free_pages: u64,
        is_brief: bool,
    },
}

impl Trouble {
    pub(super) const fn step(self) -> usize {
        match self {
            Trouble::FailedSync { step } | Trouble::FullDisk { step, .. } => step,
        }
    }
}

/// How a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Kill,
    PowerCut(Loss),
}

/// `point` is the number of a crash point. The first one after the trouble is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Crash {
    pub(super) point: u64,
    pub(super) ending: Ending,
}

/// What happens before a run of one of the closures. Without a crash, that run is the program.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Prelude {
    pub(super) trouble: Option<Trouble>,
    pub(super) crash: Option<Crash>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct History {
    pub(super) prelude: Prelude,
    pub(super) last: Crash,
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.prelude.trouble {
            None => {}
            Some(Trouble::FailedSync { step }) => write!(f, "failed-sync:{step} ")?,
            Some(Trouble::FullDisk { step, free_pages, is_brief }) => {
                write!(f, "{}:{step}:{free_pages} ", if is_brief { "briefly-full" } else { "full" })?;
            }
        }
        if let Some(crash) = self.prelude.crash {
            write!(f, "{crash} ")?;
        }
        write!(f, "{}", self.last)
    }
}

impl fmt::Display for Crash {
    #[allow(deprecated, reason = "the match names each loss")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.point)?;
        let Ending::PowerCut(loss) = self.ending else { return f.write_str("kill") };
        match loss {
            Loss::LoseAll | Loss::Nothing => f.write_str("lose-all"),
            Loss::KeepAll | Loss::Everything => f.write_str("keep-all"),
            Loss::Prefix(count) => write!(f, "prefix:{count}"),
            Loss::DropOne(index) => write!(f, "drop:{index}"),
            Loss::TearOne(index) => write!(f, "tear:{index}"),
            Loss::Seeded(seed) => write!(f, "seeded:{seed}"),
        }
    }
}

impl History {
    pub(super) fn parse(text: &str) -> Option<History> {
        let mut words = text.split_whitespace().peekable();
        let trouble = parse_trouble(words.peek()?);
        let crashes = words.skip(usize::from(trouble.is_some())).map(parse_crash);
        match *crashes.collect::<Option<Vec<Crash>>>()? {
            [last] => Some(History { prelude: Prelude { trouble, crash: None }, last }),
            [first, last] => Some(History { prelude: Prelude { trouble, crash: Some(first) }, last }),
            _ => None,
        }
    }
}

fn parse_trouble(word: &str) -> Option<Trouble> {
    match *word.split(':').collect::<Vec<_>>() {
        ["failed-sync", step] => Some(Trouble::FailedSync { step: step.parse().ok()? }),
        [kind @ ("full" | "briefly-full"), step, free_pages] => Some(Trouble::FullDisk {
            step: step.parse().ok()?,
            free_pages: free_pages.parse().ok()?,
            is_brief: kind == "briefly-full",
        }),
        _ => None,
    }
}

fn parse_crash(word: &str) -> Option<Crash> {
    let (point, ending) = word.split_once(':')?;
    let ending = match *ending.split(':').collect::<Vec<_>>() {
        ["kill"] => Ending::Kill,
        ["lose-all"] => Ending::PowerCut(Loss::LoseAll),
        ["keep-all"] => Ending::PowerCut(Loss::KeepAll),
        ["prefix", count] => Ending::PowerCut(Loss::Prefix(count.parse().ok()?)),
        ["drop", index] => Ending::PowerCut(Loss::DropOne(index.parse().ok()?)),
        ["tear", index] => Ending::PowerCut(Loss::TearOne(index.parse().ok()?)),
        ["seeded", seed] => Ending::PowerCut(Loss::Seeded(seed.parse().ok()?)),
        _ => return None,
    };
    Some(Crash { point: point.parse().ok()?, ending })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_history_keeps_its_text() {
        for text in [
            "0:kill",
            "3:lose-all 4:keep-all",
            "failed-sync:7 1:prefix:2",
            "full:2:0 1:drop:2 9:tear:0",
            "briefly-full:2:5 1:seeded:18446744073709551615",
        ] {
            assert_eq!(History::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn other_text_is_refused() {
        for text in
            ["", "kill", "1:drop", "-1:kill", "failed-sync:7", "1:kill full:2:0", "1:kill 1:kill 1:kill"]
        {
            assert_eq!(History::parse(text), None, "{text}");
        }
    }
}
