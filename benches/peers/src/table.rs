//! Writes the results as tables in Markdown, with one line for each measured library.

use comfy_table::{Table, presets::ASCII_MARKDOWN};

use crate::audit::{About, Audit};
use crate::child::Failure;
use crate::level::Level;
use crate::report::{Better, Report, Statistic};

/// The format of a number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// Records per second.
    Rate,
    Seconds,
    Bytes,
    /// A ratio, such as "2.5 times".
    Times,
    Share,
}

/// One column of numbers.
pub struct Row {
    pub title: &'static str,
    pub workload: &'static str,
    pub metric: &'static str,
    pub unit: Unit,
}

/// Facts that help to interpret the results of a library.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Beside {
    /// What the audit has seen an append do, at the level of the group.
    Audit,
    /// Whether reads verify a checksum.
    Verification,
}

/// A group of related rows, which all have one level.
pub struct Group {
    pub title: &'static str,
    pub beside: Beside,
    pub rows: &'static [Row],
}

const fn row(title: &'static str, workload: &'static str, metric: &'static str, unit: Unit) -> Row {
    Row { title, workload, metric, unit }
}

/// All groups in order.
pub const GROUPS: &[Group] = &[
    Group {
        title: "Appends of 48 MiB (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("128 B", "through-128", "rate", Unit::Rate),
            row("1 KiB", "through-1k", "rate", Unit::Rate),
            row("16 KiB", "through-16k", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Appends of 48 MiB from 4 threads (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("128 B", "through-threads-128", "rate", Unit::Rate),
            row("1 KiB", "through-threads-1k", "rate", Unit::Rate),
            row("16 KiB", "through-threads-16k", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Appends of 48 MiB in batches (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("1,000 x 128 B", "through-batch-128", "rate", Unit::Rate),
            row("100 x 1 KiB", "through-batch-1k", "rate", Unit::Rate),
            row("10 x 16 KiB", "through-batch-16k", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "A long run with a sync each 100 ms",
        beside: Beside::Audit,
        rows: &[
            row("128 B, records/s", "through-long-128", "rate", Unit::Rate),
            row("p99.9", "through-long-128", "p999", Unit::Seconds),
            row("longest", "through-long-128", "longest", Unit::Seconds),
            row("1 KiB, records/s", "through-long-1k", "rate", Unit::Rate),
            row("p99.9", "through-long-1k", "p999", Unit::Seconds),
            row("longest", "through-long-1k", "longest", Unit::Seconds),
            row("16 KiB, records/s", "through-long-16k", "rate", Unit::Rate),
            row("p99.9", "through-long-16k", "p999", Unit::Seconds),
            row("longest", "through-long-16k", "longest", Unit::Seconds),
        ],
    },
    Group {
        title: "Appends of 48 MiB (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("128 B", "buffered-128", "rate", Unit::Rate),
            row("1 KiB", "buffered-1k", "rate", Unit::Rate),
            row("16 KiB", "buffered-16k", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Appends of 48 MiB from 4 threads (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("128 B", "buffered-threads-128", "rate", Unit::Rate),
            row("1 KiB", "buffered-threads-1k", "rate", Unit::Rate),
            row("16 KiB", "buffered-threads-16k", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Appends of 48 MiB in batches (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("1,000 x 128 B", "buffered-batch-128", "rate", Unit::Rate),
            row("100 x 1 KiB", "buffered-batch-1k", "rate", Unit::Rate),
            row("10 x 16 KiB", "buffered-batch-16k", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "A long run with a sync each 100 ms",
        beside: Beside::Audit,
        rows: &[
            row("128 B, records/s", "buffered-long-128", "rate", Unit::Rate),
            row("p99.9", "buffered-long-128", "p999", Unit::Seconds),
            row("longest", "buffered-long-128", "longest", Unit::Seconds),
            row("1 KiB, records/s", "buffered-long-1k", "rate", Unit::Rate),
            row("p99.9", "buffered-long-1k", "p999", Unit::Seconds),
            row("longest", "buffered-long-1k", "longest", Unit::Seconds),
            row("16 KiB, records/s", "buffered-long-16k", "rate", Unit::Rate),
            row("p99.9", "buffered-long-16k", "p999", Unit::Seconds),
            row("longest", "buffered-long-16k", "longest", Unit::Seconds),
        ],
    },
    Group {
        title: "Durable appends of 1 KiB, by number of threads (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("1 thread", "durable-1", "rate", Unit::Rate),
            row("4", "durable-4", "rate", Unit::Rate),
            row("16", "durable-16", "rate", Unit::Rate),
            row("64", "durable-64", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Durable appends of 1 KiB, time of a call",
        beside: Beside::Audit,
        rows: &[
            row("1 thread, p50", "durable-1", "p50", Unit::Seconds),
            row("p99", "durable-1", "p99", Unit::Seconds),
            row("p99.9", "durable-1", "p999", Unit::Seconds),
            row("64 threads, p50", "durable-64", "p50", Unit::Seconds),
            row("p99", "durable-64", "p99", Unit::Seconds),
        ],
    },
    Group {
        title: "Durable batches of 100 x 128 B",
        beside: Beside::Audit,
        rows: &[
            row("records/s", "durable-batch", "rate", Unit::Rate),
            row("p50 of a batch", "durable-batch", "p50", Unit::Seconds),
            row("p99", "durable-batch", "p99", Unit::Seconds),
        ],
    },
    Group {
        title: "Durable appends of 128 B from 50 threads, by number of logs (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("100 logs", "logs-100", "rate", Unit::Rate),
            row("1,000", "logs-1000", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Durable appends of 128 B with tickets, by number of open tickets (records/s)",
        beside: Beside::Audit,
        rows: &[
            row("window 1", "tickets-1", "rate", Unit::Rate),
            row("16", "tickets-16", "rate", Unit::Rate),
            row("256", "tickets-256", "rate", Unit::Rate),
            row("4096", "tickets-4096", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Reading a whole log (records/s)",
        beside: Beside::Verification,
        rows: &[
            row("128 B", "scan-128", "rate", Unit::Rate),
            row("again", "scan-128", "rate_again", Unit::Rate),
            row("1 KiB", "scan-1k", "rate", Unit::Rate),
            row("again", "scan-1k", "rate_again", Unit::Rate),
        ],
    },
    Group {
        title: "Random reads (records/s)",
        beside: Beside::Verification,
        rows: &[
            row("128 B", "random-128", "rate", Unit::Rate),
            row("1 KiB", "random-1", "rate", Unit::Rate),
            row("1 KiB, 2 threads", "random-2", "rate", Unit::Rate),
        ],
    },
    Group {
        title: "Time until a reader in another thread sees a durable append",
        beside: Beside::Audit,
        rows: &[row("lag, p50", "lag", "p50", Unit::Seconds), row("lag, p99", "lag", "p99", Unit::Seconds)],
    },
    Group {
        title: "Time to open a log after a close",
        beside: Beside::Audit,
        rows: &[
            row("0.25 GiB", "reopen-256m", "seconds", Unit::Seconds),
            row("1 GiB", "reopen-1g", "seconds", Unit::Seconds),
            row("4 GiB", "reopen-4g", "seconds", Unit::Seconds),
        ],
    },
    Group {
        title: "Peak memory while opening a log after a close: RssAnon, and VmHWM with mapped files",
        beside: Beside::Audit,
        rows: &[
            row("0.25 GiB", "reopen-256m", "anonymous", Unit::Bytes),
            row("VmHWM", "reopen-256m", "high_water", Unit::Bytes),
            row("1 GiB", "reopen-1g", "anonymous", Unit::Bytes),
            row("VmHWM", "reopen-1g", "high_water", Unit::Bytes),
            row("4 GiB", "reopen-4g", "anonymous", Unit::Bytes),
            row("VmHWM", "reopen-4g", "high_water", Unit::Bytes),
        ],
    },
    Group {
        title: "Time to open a log after kill -9",
        beside: Beside::Audit,
        rows: &[
            row("0.25 GiB", "killed-256m", "seconds", Unit::Seconds),
            row("1 GiB", "killed-1g", "seconds", Unit::Seconds),
            row("4 GiB", "killed-4g", "seconds", Unit::Seconds),
        ],
    },
    Group {
        title: "Peak memory while opening a log after kill -9: RssAnon, and VmHWM with mapped files",
        beside: Beside::Audit,
        rows: &[
            row("0.25 GiB", "killed-256m", "anonymous", Unit::Bytes),
            row("VmHWM", "killed-256m", "high_water", Unit::Bytes),
            row("1 GiB", "killed-1g", "anonymous", Unit::Bytes),
            row("VmHWM", "killed-1g", "high_water", Unit::Bytes),
            row("4 GiB", "killed-4g", "anonymous", Unit::Bytes),
            row("VmHWM", "killed-4g", "high_water", Unit::Bytes),
        ],
    },
    Group {
        title: "Peak memory (RssAnon) while filling a log",
        beside: Beside::Audit,
        rows: &[
            row("0.25 GiB", "killed-256m", "fill_anonymous", Unit::Bytes),
            row("1 GiB", "killed-1g", "fill_anonymous", Unit::Bytes),
            row("4 GiB", "killed-4g", "fill_anonymous", Unit::Bytes),
        ],
    },
    Group {
        title: "Peak memory (RssAnon) while reading a whole log",
        beside: Beside::Audit,
        rows: &[
            row("0.25 GiB", "reopen-256m", "read_anonymous", Unit::Bytes),
            row("1 GiB", "reopen-1g", "read_anonymous", Unit::Bytes),
            row("4 GiB", "reopen-4g", "read_anonymous", Unit::Bytes),
        ],
    },
    Group {
        title: "Bytes on disk for each payload byte, after a close",
        beside: Beside::Audit,
        rows: &[
            row("128 B, length", "scan-128", "length_per_payload", Unit::Times),
            row("allocated", "scan-128", "allocated_per_payload", Unit::Times),
            row("1 KiB, length", "scan-1k", "length_per_payload", Unit::Times),
            row("allocated", "scan-1k", "allocated_per_payload", Unit::Times),
        ],
    },
    Group {
        title: "Deleting the older half of a log of 256 MiB",
        beside: Beside::Audit,
        rows: &[
            row("time", "truncate", "seconds", Unit::Seconds),
            row("space freed", "truncate", "freed", Unit::Share),
        ],
    },
];

impl Unit {
    pub fn better(self) -> Better {
        match self {
            Unit::Rate | Unit::Share => Better::More,
            Unit::Seconds | Unit::Bytes | Unit::Times => Better::Less,
        }
    }

    /// Rounds to three significant digits.
    pub fn show(self, value: f64) -> String {
        let scaled = |value: f64, steps: &[(f64, &str)]| {
            let (by, name) =
                steps.iter().find(|(by, _)| value >= *by).or(steps.last()).copied().unwrap_or((1.0, ""));
            let value = value / by;
            let digits = if value >= 100.0 {
                0
            } else if value >= 10.0 {
                1
            } else {
                2
            };
            format!("{value:.digits$}{name}")
        };
        match self {
            Unit::Rate => scaled(value, &[(1e9, " G"), (1e6, " M"), (1e3, " k"), (1.0, "")]),
            Unit::Seconds => scaled(value, &[(1.0, " s"), (1e-3, " ms"), (1e-6, " µs")]),
            Unit::Bytes => {
                scaled(value, &[(1_073_741_824.0, " GiB"), (1_048_576.0, " MiB"), (1024.0, " KiB")])
            }
            Unit::Times => format!("{value:.3}"),
            // Adding 0.0 turns -0 into 0, so the table never shows "-0 %".
            Unit::Share => format!("{:.0} %", (value * 100.0).round() + 0.0),
        }
    }
}

impl Beside {
    fn header(self) -> &'static str {
        match self {
            Beside::Audit => "each append",
            Beside::Verification => "verifies checksums",
        }
    }

    fn of(self, about: &About, level: Option<Level>) -> String {
        match self {
            Beside::Audit => {
                level.and_then(|level| about.way(level)).map_or("-".to_string(), |way| way.to_string())
            }
            Beside::Verification => if about.verifies_reads { "yes" } else { "no" }.to_string(),
        }
    }
}

impl Row {
    pub fn statistic(&self, report: &Report, subject: &str) -> Option<Statistic> {
        report.statistic(self.workload, subject, self.metric, self.unit.better())
    }
}

/// The text of a cell: the number, or the reason why there is no number.
fn text(report: &Report, row: &Row, subject: &str) -> String {
    if let Some(found) = row.statistic(report, subject) {
        let median = row.unit.show(found.median);
        let rounds = report.cell(row.workload, subject).map_or(0, |cell| cell.rounds.len());
        return match rounds {
            0 | 1 => median,
            _ => format!("{median} ({}, {:.0} %)", row.unit.show(found.best), found.spread * 100.0),
        };
    }
    match report.cell(row.workload, subject).map(|cell| &cell.failure) {
        Some(Some(Failure::TimedOut { seconds })) => format!("> {seconds:.0} s"),
        Some(Some(Failure::Failed(_))) => "FAILED".to_string(),
        _ => "-".to_string(),
    }
}

/// A table in Markdown.
pub fn markdown(header: Vec<String>, lines: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(header).add_rows(lines);
    table.to_string()
}

/// The table that shows what each setting of each library really does.
pub fn render_audits(subjects: &[About]) -> String {
    let header = ["survives", "", "setting", "lost in kills", "system calls for each append", "each append"];
    let line = |name: &str, audit: &Audit| {
        let each = |(call, count): (&String, &u64)| {
            format!("{call} {:.2}", *count as f64 / audit.trace.appends as f64)
        };
        let calls: Vec<String> = audit.trace.calls.iter().map(each).collect();
        let level = audit.measured().to_string();
        vec![
            level,
            name.to_string(),
            audit.setting.clone(),
            audit.loss.to_string(),
            calls.join(", "),
            audit.way().to_string(),
        ]
    };
    let mut lines = Vec::new();
    for level in Level::ALL {
        for about in subjects {
            let audits = about.audits.iter().filter(|audit| audit.declared == level);
            lines.extend(audits.map(|audit| line(&about.name, audit)));
        }
    }
    format!("\n## Audit\n\n{}\n", markdown(header.map(str::to_string).to_vec(), lines))
}

/// Renders one table for each `Group` that has results. Also lists all failures.
pub fn render(report: &Report) -> String {
    let mut out = format!("{}\n\n{}\n", report.commands.join("\n"), report.machine);
    out += &format!(
        "\nMedian of the rounds (in brackets: the best, and the distance from the least to the greatest as a share of it). \
         Every number is of a run that was reopened and read whole.{}\n",
        if report.quick { " QUICK: small sizes and short times; the numbers are rough." } else { "" }
    );
    out += &render_audits(&report.subjects);
    for group in GROUPS {
        out += &render_group(report, group);
    }
    let failed: Vec<String> = report
        .cells
        .iter()
        .filter_map(|cell| match &cell.failure {
            Some(Failure::Failed(why)) => Some(format!("- {} {}: {why}\n", cell.workload, cell.subject)),
            _ => None,
        })
        .collect();
    if !failed.is_empty() {
        out += &format!("\n## Failed\n\n{}", failed.concat());
    }
    out
}

fn render_group(report: &Report, group: &Group) -> String {
    let rows: Vec<&Row> = group
        .rows
        .iter()
        .filter(|row| report.cells.iter().any(|cell| cell.workload == row.workload))
        .collect();
    let Some(first) = rows.first() else { return String::new() };
    let level = report.cells.iter().find(|cell| cell.workload == first.workload).and_then(|cell| cell.level);
    let title = level.map_or(group.title.to_string(), |level| format!("Survives {level}. {}", group.title));
    let mut limits: Vec<&str> = rows.iter().flat_map(|row| report.limits(row.workload)).collect();
    limits.dedup();
    limits.sort_unstable();
    limits.dedup();
    let header =
        ["", group.beside.header()].into_iter().chain(rows.iter().map(|row| row.title)).map(str::to_string);
    let line = |name: &str, beside: String| -> Vec<String> {
        [name.to_string(), beside].into_iter().chain(rows.iter().map(|row| text(report, row, name))).collect()
    };
    let took_part = |about: &&About| rows.iter().any(|row| report.cell(row.workload, &about.name).is_some());
    let subjects = report
        .subjects
        .iter()
        .filter(took_part)
        .map(|about| line(&about.name, group.beside.of(about, level)));
    let limits = limits.into_iter().map(|limit| {
        let mut cells = line(limit, "limit".to_string());
        cells[0] = format!("*{limit}*");
        cells
    });
    // Leave out limits that have no numbers for this group.
    let limits = limits.filter(|cells| cells.iter().skip(2).any(|cell| cell != "-"));
    format!("\n## {title}\n\n{}\n", markdown(header.collect(), subjects.chain(limits).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_with_three_digits() {
        assert_eq!(Unit::Rate.show(9_190_000.0), "9.19 M");
        assert_eq!(Unit::Rate.show(77_100.0), "77.1 k");
        assert_eq!(Unit::Seconds.show(0.000_118), "118 µs");
        assert_eq!(Unit::Seconds.show(0.0), "0.00 µs");
        assert_eq!(Unit::Bytes.show(8.0 * 1_048_576.0), "8.00 MiB");
        assert_eq!(Unit::Share.show(0.49), "49 %");
    }

    #[test]
    fn the_rows_of_a_group_exist_and_have_one_level() {
        let workloads = crate::workloads::all();
        let level =
            |row: &Row| workloads.iter().find(|it| it.name() == row.workload).expect(row.workload).level();
        for group in GROUPS {
            assert!(group.rows.iter().all(|row| level(row) == level(&group.rows[0])), "{}", group.title);
        }
    }
}
