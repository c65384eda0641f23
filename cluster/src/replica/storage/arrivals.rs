//! For how long this node has had the entries of a log, whatever their timestamps say.
//!
//! Timestamps never decrease. So after a clock was a year ahead, all new entries would look young
//! for a year. This count is only in memory: it begins again when the log starts.
//!
//! Invariant: an entry is at least as old as this count says.

use std::time::Duration;

use tokio::time::Instant;

/// Marks are thinned out, so that an age can be too low by one part in this many.
const PRECISION: u32 = 4;

/// The end of the applied entries. They are committed, so none of them is ever replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) index: u64,
    pub(crate) offset: u64,
}

#[derive(Debug, Clone, Copy)]
struct Mark {
    end: End,
    /// The value of [`Arrivals::elapsed`] when the log had reached `end`.
    at: Duration,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Arrivals {
    /// The oldest comes first.
    marks: Vec<Mark>,
    /// The time that has passed on both clocks, so that no jump counts.
    elapsed: Duration,
    /// The steady clock and the wall clock, at the last note.
    clocks: Option<(Instant, u64)>,
}

impl Arrivals {
    /// The caller must read `end` before the clocks.
    pub(crate) fn note(&mut self, end: End, steady: Instant, wall_millis: u64) {
        if let Some((last_steady, last_millis)) = self.clocks {
            let on_wall = Duration::from_millis(wall_millis.saturating_sub(last_millis));
            self.elapsed += on_wall.min(steady - last_steady);
        }
        self.clocks = Some((steady, wall_millis));
        let last = self.marks.last().map_or(End::default(), |mark| mark.end);
        debug_assert!(end.index >= last.index, "applied entries stay: {last:?}, then {end:?}");
        if end != last {
            self.marks.push(Mark { end, at: self.elapsed });
            self.thin_out();
        }
    }

    /// Removes a mark whose neighbours are close for their age. Its entries then count from the next mark.
    fn thin_out(&mut self) {
        let are_close = |three: &[Mark]| match three {
            [before, _, after] => (after.at - before.at) * PRECISION <= self.elapsed - after.at,
            _ => false,
        };
        if let Some(first) = self.marks.windows(3).position(are_close) {
            self.marks.remove(first + 1);
        }
    }

    /// The end of the entries that this node has had for more than `age`.
    pub(crate) fn older_than(&self, age: Duration) -> End {
        let newest = self.marks.iter().rfind(|mark| self.elapsed - mark.at > age);
        newest.map_or(End::default(), |mark| mark.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(index: u64) -> End {
        End { index, offset: index * 10 }
    }

    #[test]
    fn few_marks_give_ages_that_are_close_and_never_too_high() {
        let start = Instant::now();
        let mut arrivals = Arrivals::default();
        let last = 20_000;
        for second in 1..=last {
            arrivals.note(end(second), start + Duration::from_secs(second), second * 1000);
        }
        assert!(arrivals.marks.len() < 80, "{} marks", arrivals.marks.len());
        for age in 0..last / 2 {
            let true_age = last - arrivals.older_than(Duration::from_secs(age)).index;
            assert!(true_age > age && true_age <= age + age / 4 + 1, "{true_age} for {age}");
        }
    }

    #[test]
    fn a_jump_of_the_wall_clock_ages_nothing() {
        let start = Instant::now();
        let mut arrivals = Arrivals::default();
        for (second, wall_millis) in [(0, 5000), (1, 9_000_000), (2, 0), (3, 1000)] {
            arrivals.note(end(7), start + Duration::from_secs(second), wall_millis);
        }
        assert_eq!(arrivals.older_than(Duration::from_millis(1999)), end(7));
        assert_eq!(arrivals.older_than(Duration::from_secs(2)), end(0));
    }
}
