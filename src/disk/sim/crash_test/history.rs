//! Names one crash state: the fault that the program met, its crash, and the same for the run after it.
//!
//! Invariant: the text of a history parses to the same history. Users keep that text in their tests.

use std::fmt;

use crate::disk::sim::{FaultError, Loss};

/// A fault that begins at a call of a run. Steps and reads count from 1.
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
    /// The step fails, and changes nothing. But a write can have `written` some bytes, and then the next
    /// write fails instead.
    FailedStep {
        step: usize,
        written: u64,
        error: FaultError,
    },
    /// Each call that only looks at the disk counts as a read.
    FailedRead {
        read: u64,
    },
}

impl Trouble {
    pub(super) const fn step(self) -> Option<usize> {
        match self {
            Trouble::FailedSync { step }
            | Trouble::FullDisk { step, .. }
            | Trouble::FailedStep { step, .. } => Some(step),
            Trouble::FailedRead { .. } => None,
        }
    }
}

/// How a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Kill,
    PowerCut(Loss),
    /// A power cut that loses only the sectors `first..end` of the newest change, which is a write.
    Gap {
        first: usize,
        end: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Crash {
    /// The number of a crash point. The first one after the trouble is 0.
    pub(super) point: u64,
    /// At a point inside a write, this many bytes have arrived.
    pub(super) cut: Option<u64>,
    pub(super) ending: Ending,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Closure {
    Program,
    Restart,
}

/// A crash of the program, and the run after it. If that is the program again, a restart comes in between.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sequel {
    pub(super) crash: Crash,
    pub(super) closure: Closure,
    pub(super) trouble: Option<Trouble>,
}

/// All that happens before the last crash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Prelude {
    pub(super) trouble: Option<Trouble>,
    pub(super) sequel: Option<Sequel>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct History {
    /// Without a seed, that of the test counts.
    pub(super) seed: Option<u64>,
    pub(super) prelude: Prelude,
    pub(super) last: Crash,
}

impl History {
    pub(super) fn new(seed: u64, prelude: Prelude, last: Crash) -> History {
        History { seed: (seed != 0).then_some(seed), prelude, last }
    }

    /// Names the last run of `prelude` itself. A replay finishes that run before it looks at the crash.
    pub(super) fn of_run(seed: u64, prelude: Prelude) -> History {
        History::new(seed, prelude, Crash { point: 0, cut: None, ending: Ending::Kill })
    }

    pub(super) fn parse(text: &str) -> Option<History> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let mut words = words.as_slice();
        let seed = take(&mut words, |word| word.strip_prefix("seed:")?.parse().ok());
        let trouble = take(&mut words, parse_trouble);
        let crash = take(&mut words, parse_crash)?;
        if words.is_empty() {
            return Some(History { seed, prelude: Prelude { trouble, sequel: None }, last: crash });
        }
        let closure = take(&mut words, |word| (word == "resume").then_some(Closure::Program));
        let closure = closure.unwrap_or(Closure::Restart);
        let sequel = Some(Sequel { crash, closure, trouble: take(&mut words, parse_trouble) });
        let last = take(&mut words, parse_crash)?;
        words.is_empty().then_some(History { seed, prelude: Prelude { trouble, sequel }, last })
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(seed) = self.seed {
            write!(f, "seed:{seed} ")?;
        }
        if let Some(trouble) = self.prelude.trouble {
            write!(f, "{trouble} ")?;
        }
        if let Some(Sequel { crash, closure, trouble }) = self.prelude.sequel {
            write!(f, "{crash} ")?;
            if closure == Closure::Program {
                f.write_str("resume ")?;
            }
            if let Some(trouble) = trouble {
                write!(f, "{trouble} ")?;
            }
        }
        write!(f, "{}", self.last)
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Trouble::FailedSync { step } => write!(f, "failed-sync:{step}"),
            Trouble::FullDisk { step, free_pages, is_brief } => {
                write!(f, "{}:{step}:{free_pages}", if is_brief { "briefly-full" } else { "full" })
            }
            Trouble::FailedStep { step, written, error } => {
                let kind = if error == FaultError::StorageFull { "no-space" } else { "io-error" };
                write!(f, "{kind}:{step}:{written}")
            }
            Trouble::FailedRead { read } => write!(f, "failed-read:{read}"),
        }
    }
}

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.point)?;
        if let Some(cut) = self.cut {
            write!(f, "+{cut}")?;
        }
        match self.ending {
            Ending::Kill => f.write_str(":kill"),
            Ending::PowerCut(Loss::LoseAll) => f.write_str(":lose-all"),
            Ending::PowerCut(Loss::KeepAll) => f.write_str(":keep-all"),
            Ending::PowerCut(Loss::Prefix(count)) => write!(f, ":prefix:{count}"),
            Ending::PowerCut(Loss::DropOne(index)) => write!(f, ":drop:{index}"),
            Ending::PowerCut(Loss::TearOne(index)) => write!(f, ":tear:{index}"),
            Ending::PowerCut(Loss::Seeded(seed)) => write!(f, ":seeded:{seed}"),
            Ending::Gap { first, end } => write!(f, ":gap:{first}:{end}"),
        }
    }
}

/// Removes the first word, if `parse` accepts it.
fn take<T>(words: &mut &[&str], parse: impl Fn(&str) -> Option<T>) -> Option<T> {
    let (first, rest) = words.split_first()?;
    let value = parse(first)?;
    *words = rest;
    Some(value)
}

fn parse_trouble(word: &str) -> Option<Trouble> {
    match *word.split(':').collect::<Vec<_>>() {
        ["failed-sync", step] => Some(Trouble::FailedSync { step: step.parse().ok()? }),
        ["failed-read", read] => Some(Trouble::FailedRead { read: read.parse().ok()? }),
        [kind @ ("full" | "briefly-full"), step, free_pages] => Some(Trouble::FullDisk {
            step: step.parse().ok()?,
            free_pages: free_pages.parse().ok()?,
            is_brief: kind == "briefly-full",
        }),
        [kind @ ("no-space" | "io-error"), step, written] => Some(Trouble::FailedStep {
            step: step.parse().ok()?,
            written: written.parse().ok()?,
            error: if kind == "no-space" { FaultError::StorageFull } else { FaultError::Io },
        }),
        _ => None,
    }
}

fn parse_crash(word: &str) -> Option<Crash> {
    let (place, ending) = word.split_once(':')?;
    let ending = match *ending.split(':').collect::<Vec<_>>() {
        ["kill"] => Ending::Kill,
        ["lose-all"] => Ending::PowerCut(Loss::LoseAll),
        ["keep-all"] => Ending::PowerCut(Loss::KeepAll),
        ["prefix", count] => Ending::PowerCut(Loss::Prefix(count.parse().ok()?)),
        ["drop", index] => Ending::PowerCut(Loss::DropOne(index.parse().ok()?)),
        ["tear", index] => Ending::PowerCut(Loss::TearOne(index.parse().ok()?)),
        ["seeded", seed] => Ending::PowerCut(Loss::Seeded(seed.parse().ok()?)),
        ["gap", first, end] => Ending::Gap { first: first.parse().ok()?, end: end.parse().ok()? },
        _ => return None,
    };
    let (point, cut) = match place.split_once('+') {
        Some((point, cut)) => (point, Some(cut.parse().ok()?)),
        None => (place, None),
    };
    Some(Crash { point: point.parse().ok()?, cut, ending })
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
            "seed:12 no-space:3:1 2+4096:kill io-error:1:512 0:gap:1:2",
            "failed-read:2 1:kill resume failed-read:1 0:kill",
            "1:kill resume 0:lose-all",
        ] {
            assert_eq!(History::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn other_text_is_refused() {
        for text in [
            "",
            "kill",
            "1:drop",
            "-1:kill",
            "1+:kill",
            "seed:1",
            "failed-sync:7",
            "resume 1:kill",
            "1:kill resume",
            "1:kill full:2:0",
            "1:kill 1:kill 1:kill",
        ] {
            assert_eq!(History::parse(text), None, "{text}");
        }
    }
}
