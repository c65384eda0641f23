//! The performance targets of Stonelog. Each row shows a measured number, the required ratio, the
//! actual ratio, and whether the target is met. The ratios compare the medians.

use crate::audit::{About, Way};
use crate::level::Level;
use crate::report::{Better, Report};
use crate::table::{Unit, markdown};
use crate::task::{KIB, MIB};

const SUBJECT: &str = "stonelog";

/// The time to open a log counts as "flat" if it hardly grows with the log. The largest log may be
/// slower to open than the smallest log, but at most by this factor.
const FLAT: f64 = 1.5;

/// What the target requires of the measured number.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Asked {
    AtLeast(f64),
    AtMost(f64),
}

impl Asked {
    fn is_met(self, reached: f64) -> bool {
        match self {
            Asked::AtLeast(ratio) => reached >= ratio,
            Asked::AtMost(ratio) => reached <= ratio,
        }
    }

    fn show(self) -> String {
        match self {
            Asked::AtLeast(ratio) => format!("at least {ratio:.2}"),
            Asked::AtMost(ratio) => format!("at most {ratio:.2}"),
        }
    }
}

/// One target.
struct Target {
    what: String,
    asked: Asked,
    /// The measured number, and the number to compare it with.
    found: Option<Found>,
}

struct Found {
    number: String,
    beside: String,
    ratio: f64,
}

impl Target {
    fn new(what: &str, asked: Asked, found: Option<Found>) -> Target {
        Target { what: what.to_string(), asked, found }
    }

    fn line(&self) -> Vec<String> {
        let asked = self.asked.show();
        let (number, beside, reached, met) = match &self.found {
            Some(found) => {
                let met = if self.asked.is_met(found.ratio) { "met" } else { "NOT MET" };
                (found.number.clone(), found.beside.clone(), format!("{:.2}", found.ratio), met)
            }
            None => ("-".to_string(), "-".to_string(), "-".to_string(), "not measured"),
        };
        vec![self.what.clone(), number, beside, asked, reached, met.to_string()]
    }
}

/// The table of targets. Empty if Stonelog was not measured.
pub fn render(report: &Report) -> String {
    if !report.cells.iter().any(|cell| cell.subject == SUBJECT) {
        return String::new();
    }
    let header = ["target", "Stonelog", "compared with", "ratio wanted", "ratio reached", ""];
    let lines = all(report).iter().map(Target::line).collect();
    format!("\n## Targets\n\n{}\n", markdown(header.map(str::to_string).to_vec(), lines))
}

fn all(report: &Report) -> Vec<Target> {
    let look = Look { report };
    write_through(&look).into_iter().chain(others(&look)).collect()
}

/// Only our own buffer is from another level. That ratio shows what the safer level costs.
fn write_through(look: &Look<'_>) -> Vec<Target> {
    let mut targets = Vec::new();
    for (size, label, of_system_call) in [("128 B", "128", 6.0), ("1 KiB", "1k", 2.5), ("16 KiB", "16k", 1.1)]
    {
        let row = format!("through-{label}");
        let best = |way| look.rate(&row, |about| about.way(Level::Kill) == Some(way));
        let comparisons = [
            ("compared with a system call for each", of_system_call, best(Way::SystemCall)),
            ("compared with libraries that map", 1.0, best(Way::Map)),
            ("compared with our own buffer", 0.7, look.own_beside_own(&row, &format!("buffered-{label}"))),
            (
                "4 threads compared with one",
                1.0,
                look.own_beside_own(&format!("through-threads-{label}"), &row),
            ),
        ];
        for (what, ratio, found) in comparisons {
            targets.push(Target::new(
                &format!("write-through, {size}, {what}"),
                Asked::AtLeast(ratio),
                found,
            ));
        }
    }
    targets
}

/// A row has only the libraries of its level, so `any` never compares across levels.
#[allow(clippy::too_many_lines, reason = "a table with one row for each target")]
fn others(look: &Look<'_>) -> Vec<Target> {
    use Asked::{AtLeast, AtMost};
    let verifies = |about: &About| about.verifies_reads;
    let any = |_: &About| true;
    let sync_floor = "write + fdatasync 4 KiB, written before";
    vec![
        Target::new(
            "buffered 16 KiB appends, compared with plain writes",
            AtLeast(0.8),
            look.rate_of_limit("buffered-16k", "write(2), 1 MiB each"),
        ),
        Target::new(
            "durable append, one thread: p50, compared with the disk",
            AtMost(1.1),
            look.p50_of("durable-1", sync_floor),
        ),
        Target::new(
            "durable append, one thread: p50, compared with libraries that sync",
            AtMost(1.0),
            look.beside_peer("durable-1", "p50", Unit::Seconds, any),
        ),
        Target::new("durable append, 64 threads", AtLeast(1.5), look.rate("durable-64", any)),
        Target::new("durable batches of 100 x 128 B", AtLeast(1.2), look.rate("durable-batch", any)),
        Target::new("durable appends to 100 logs", AtLeast(1.1), look.rate("logs-100", any)),
        Target::new("durable appends to 1,000 logs", AtLeast(1.0), look.rate("logs-1000", any)),
        Target::new(
            "tickets, window 4096, compared with buffered appends",
            AtLeast(0.5),
            look.own_beside_own("tickets-4096", "buffered-128"),
        ),
        Target::new(
            "scan, 128 B, compared with libraries that verify",
            AtLeast(1.5),
            look.rate("scan-128", verifies),
        ),
        Target::new("scan, 1 KiB, the same", AtLeast(1.5), look.rate("scan-1k", verifies)),
        Target::new("random read, 128 B, the same", AtLeast(1.5), look.rate("random-128", verifies)),
        Target::new("random read, 1 KiB, the same", AtLeast(1.5), look.rate("random-1", verifies)),
        Target::new(
            "random read, 1 KiB, compared with pread",
            AtLeast(0.67),
            look.rate_of_limit("random-1", "pread"),
        ),
        Target::new(
            "random read, two threads compared with one",
            AtLeast(1.8),
            look.own_beside_own("random-2", "random-1"),
        ),
        Target::new(
            "opening 4 GiB after a close, limit 5 ms",
            AtMost(1.0),
            look.seconds_of("reopen-4g", 0.005),
        ),
        Target::new(
            "opening 4 GiB after a close, compared with 0.25 GiB",
            AtMost(FLAT),
            look.flat("reopen-4g", "reopen-256m"),
        ),
        Target::new(
            "opening 4 GiB after a kill, compared with reading and copying the unsealed data",
            AtMost(1.0),
            look.killed(),
        ),
        Target::new("data copied by this opening, limit 16 MiB", AtMost(1.0), look.copied()),
        Target::new("bytes on disk per payload byte, 128 B", AtMost(1.13), look.space("scan-128")),
        Target::new("bytes on disk per payload byte, 1 KiB", AtMost(1.02), look.space("scan-1k")),
        Target::new(
            "deleting the older half of 256 MiB, limit 5 ms",
            AtMost(1.0),
            look.seconds_of("truncate", 0.005),
        ),
        Target::new("space freed by this, compared with half", AtLeast(0.8), look.freed()),
        Target::new("peak memory (RssAnon), limit 8 MiB", AtMost(1.0), look.memory()),
    ]
}

/// Reads measured numbers from a report.
struct Look<'a> {
    report: &'a Report,
}

impl Look<'_> {
    fn own(&self, workload: &str, metric: &str, unit: Unit) -> Option<f64> {
        self.report.median(workload, SUBJECT, metric, unit.better())
    }

    fn found(number: f64, unit: Unit, beside: f64, whose: &str) -> Found {
        Found {
            number: unit.show(number),
            beside: format!("{} {whose}", unit.show(beside)),
            ratio: number / beside,
        }
    }

    /// Compares Stonelog with the best of the chosen peers.
    fn beside_peer(
        &self,
        workload: &str,
        metric: &str,
        unit: Unit,
        which: impl Fn(&About) -> bool,
    ) -> Option<Found> {
        let own = self.own(workload, metric, unit)?;
        let peers =
            self.report.subjects.iter().filter(|about| !about.name.starts_with(SUBJECT) && which(about));
        let numbers = peers.filter_map(|about| {
            Some((about.name.as_str(), self.report.median(workload, &about.name, metric, unit.better())?))
        });
        let by_number = |a: &(&str, f64), b: &(&str, f64)| a.1.total_cmp(&b.1);
        let (name, best) = match unit.better() {
            Better::More => numbers.max_by(by_number)?,
            Better::Less => numbers.min_by(by_number)?,
        };
        Some(Look::found(own, unit, best, name))
    }

    fn rate(&self, workload: &str, which: impl Fn(&About) -> bool) -> Option<Found> {
        self.beside_peer(workload, "rate", Unit::Rate, which)
    }

    fn rate_of_limit(&self, workload: &str, limit: &str) -> Option<Found> {
        let best = self.report.median(workload, limit, "rate", Better::More)?;
        Some(Look::found(self.own(workload, "rate", Unit::Rate)?, Unit::Rate, best, limit))
    }

    fn p50_of(&self, workload: &str, limit: &str) -> Option<Found> {
        let best = self.report.median(workload, limit, "p50", Better::Less)?;
        Some(Look::found(self.own(workload, "p50", Unit::Seconds)?, Unit::Seconds, best, limit))
    }

    fn own_beside_own(&self, workload: &str, other: &str) -> Option<Found> {
        let beside = self.own(other, "rate", Unit::Rate)?;
        Some(Look::found(self.own(workload, "rate", Unit::Rate)?, Unit::Rate, beside, other))
    }

    fn seconds_of(&self, workload: &str, seconds: f64) -> Option<Found> {
        Some(Look::found(self.own(workload, "seconds", Unit::Seconds)?, Unit::Seconds, seconds, "wanted"))
    }

    fn flat(&self, large: &str, small: &str) -> Option<Found> {
        let beside = self.own(small, "seconds", Unit::Seconds)?;
        Some(Look::found(self.own(large, "seconds", Unit::Seconds)?, Unit::Seconds, beside, small))
    }

    /// Compares the time of a recovery with the allowed time. A recovery first scans the log, and
    /// then copies records. The scan must be at least half as fast as the workload `scan`. Copying
    /// the records must be as fast as a plain copy with an fsync.
    fn killed(&self) -> Option<Found> {
        let seconds = self.own("killed-4g", "seconds", Unit::Seconds)?;
        let scanned = self.own("killed-4g", "scanned_bytes", Unit::Bytes)?;
        let copied = self.own("killed-4g", "copied_records", Unit::Bytes)? * KIB as f64;
        let scan_rate = self.own("scan-1k", "rate", Unit::Rate)? * KIB as f64;
        let copy = self.report.median("killed-256m", "copy + fsync of 16 MiB", "seconds", Better::Less)?;
        let bound = scanned / (scan_rate / 2.0) + copy * (copied / (16 * MIB) as f64);
        let whose = format!("for {} scanned, {} copied", Unit::Bytes.show(scanned), Unit::Bytes.show(copied));
        Some(Look::found(seconds, Unit::Seconds, bound, &whose))
    }

    fn copied(&self) -> Option<Found> {
        let copied = self.own("killed-4g", "copied_records", Unit::Bytes)? * KIB as f64;
        Some(Look::found(copied, Unit::Bytes, (16 * MIB) as f64, "wanted"))
    }

    /// Uses the length of the files or their allocated space, whichever is larger.
    fn space(&self, workload: &str) -> Option<Found> {
        let length = self.own(workload, "length_per_payload", Unit::Times)?;
        let allocated = self.own(workload, "allocated_per_payload", Unit::Times)?;
        let number = format!("{length:.3} length, {allocated:.3} allocated");
        Some(Found { number, beside: "payload".to_string(), ratio: length.max(allocated) })
    }

    fn freed(&self) -> Option<Found> {
        let freed = self.own("truncate", "freed", Unit::Share)?;
        Some(Look::found(freed, Unit::Share, 0.5, "of all"))
    }

    /// The highest memory use of all measurements. This includes filling, opening, and reading logs
    /// of every size.
    fn memory(&self) -> Option<Found> {
        let cells = self.report.cells.iter().filter(|cell| cell.subject == SUBJECT && cell.failure.is_none());
        let values = cells.flat_map(|cell| &cell.rounds).flat_map(|metrics| {
            ["anonymous", "fill_anonymous", "read_anonymous"]
                .into_iter()
                .filter_map(|metric| metrics.get(metric).copied())
        });
        let most = values.max_by(f64::total_cmp)?;
        Some(Look::found(most, Unit::Bytes, (8 * MIB) as f64, "wanted"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::Audit;
    use crate::audit::kill::Loss;
    use crate::audit::trace::Trace;
    use crate::child::Failure;
    use crate::machine::Machine;
    use crate::report::Cell;

    fn about(name: &str, writes: u64) -> About {
        let trace = Trace { appends: 64, calls: [("write".to_string(), writes)].into(), ..Trace::default() };
        let audit = Audit { declared: Level::Kill, setting: String::new(), loss: Loss::default(), trace };
        About { name: name.into(), verifies_reads: true, audits: vec![audit] }
    }

    fn cell(workload: &str, subject: &str, rate: f64, failure: Option<Failure>) -> Cell {
        Cell {
            workload: workload.into(),
            level: Some(Level::Kill),
            subject: subject.into(),
            is_limit: false,
            rounds: vec![[("rate".to_string(), rate)].into()],
            failure,
        }
    }

    fn report(cells: Vec<Cell>) -> Report {
        let subjects = vec![about(SUBJECT, 0), about("calls", 64), about("maps", 1)];
        Report { commands: Vec::new(), machine: Machine::default(), quick: false, subjects, cells }
    }

    #[test]
    fn peers_that_map_and_peers_with_a_system_call_have_their_own_targets() {
        let report = report(vec![
            cell("through-128", SUBJECT, 30.0, None),
            cell("through-128", "calls", 10.0, None),
            cell("through-128", "maps", 60.0, None),
        ]);
        let targets = write_through(&Look { report: &report });
        let ratios: Vec<f64> = targets.into_iter().filter_map(|target| Some(target.found?.ratio)).collect();
        assert_eq!(ratios, [3.0, 0.5]);
    }

    #[test]
    fn a_failed_peer_is_excluded_from_the_comparison() {
        let failed = Some(Failure::Failed("verification".into()));
        let report = report(vec![
            cell("through-128", SUBJECT, 30.0, None),
            cell("through-128", "maps", 60.0, failed),
            cell("through-128", "calls", 15.0, None),
        ]);
        assert_eq!(Look { report: &report }.rate("through-128", |_| true).unwrap().ratio, 2.0);
    }

    #[test]
    fn no_ratio_mixes_two_machines_or_two_runs_of_a_row() {
        let one_row = |row| report(vec![cell(row, SUBJECT, 30.0, None)]);
        let mut joined = one_row("through-128");
        let elsewhere =
            Report { machine: Machine { cores: 8, ..Machine::default() }, ..one_row("through-1k") };
        assert!(joined.join(elsewhere).is_err());
        assert!(joined.join(one_row("through-128")).is_err());
        joined.join(one_row("through-1k")).unwrap();
        assert_eq!(joined.cells.len(), 2);
    }

    #[test]
    fn a_target_is_met_only_if_its_ratio_is_reached() {
        assert!(Asked::AtLeast(2.0).is_met(2.0) && !Asked::AtLeast(2.0).is_met(1.99));
        assert!(Asked::AtMost(1.1).is_met(1.1) && !Asked::AtMost(1.1).is_met(1.11));
        let target = Target::new("a", Asked::AtLeast(2.0), None);
        assert_eq!(target.line().last().unwrap(), "not measured");
    }
}
