//! The tables of figures. A ratio in bold is one that stonelogd loses.

use super::{KAFKA, OWN, SYNCING, cell, ratio, table, words};
use crate::plan::ON_CLOUD;
use crate::results::{Results, number};

pub fn all(results: &Results) -> Vec<(&'static str, String)> {
    vec![
        ("setting", results.notes.iter().map(|note| format!("- {note}\n")).collect()),
        ("producing", producing(results)),
        ("consuming", consuming(results)),
        ("small", small(results)),
        ("first", first(results)),
        ("waiting", waiting(results)),
        ("other", other(results)),
        ("transactions", transactions(results)),
        ("replicas", replicas(results)),
        ("members", members(results)),
        ("registry", registry(results)),
        ("archive", archive(results)),
        ("bounds", bounds(results)),
    ]
}

fn marked(ratio: Option<f64>) -> String {
    if ratio.is_some_and(|ratio| ratio < 0.995) { format!("**{}**", cell(ratio)) } else { cell(ratio) }
}

fn producing(results: &Results) -> String {
    let lines = results.rows_with("produce MB/s").into_iter().map(|(nodes, row)| {
        let get = |server, name| cell(results.get(server, nodes, row, name));
        let [syncing, kafka] =
            [SYNCING, KAFKA].map(|other| marked(ratio(results, other, nodes, row, "produce MB/s")));
        let (records, rate) = (get(OWN, "produce records/s"), get(OWN, "produce MB/s"));
        let costs = [OWN, SYNCING, KAFKA].map(|server| get(server, "produce s/GB")).join(" / ");
        format!("{nodes} | {} | {records} | {rate} | {syncing} | {kafka} | {costs}", words(row).join(" | "))
    });
    let head = "nodes | record | batch | partitions | records/s | MB/s | ÷ Kafka, syncing | ÷ Kafka, defaults \
        | s/GB: ours / syncing / defaults";
    table(head, lines)
}

fn consuming(results: &Results) -> String {
    let mut lines = Vec::new();
    for (phase, source) in [("consume", "cache"), ("cold", "disk")] {
        let (rate, cost) = (format!("{phase} MB/s"), format!("{phase} s/GB"));
        for (_, row) in results.rows_with(&rate) {
            let cells = [1, 3].map(|nodes| {
                let get = |server, name| cell(results.get(server, nodes, row, name));
                let ratio = marked(ratio(results, KAFKA, nodes, row, &rate));
                format!("{} | {ratio} | {} / {}", get(OWN, &rate), get(OWN, &cost), get(KAFKA, &cost))
            });
            let line = format!("{source} | {} | {}", words(row).join(" | "), cells.join(" | "));
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    let rest = "MB/s | ÷ Kafka | s/GB: ours / Kafka";
    table(&format!("from | record | batch | partitions | 1 node: {rest} | 3 nodes: {rest}"), lines)
}

/// The highest figure in all rows.
fn highest(results: &Results, server: &str, names: &[&str]) -> Option<f64> {
    let figures = |name| results.rows_with(name).into_iter().map(move |(nodes, row)| (nodes, row, name));
    let figures = names.iter().copied().flat_map(figures);
    figures.filter_map(|(nodes, row, name)| results.get(server, nodes, row, name)).reduce(f64::max)
}

fn mean(results: &Results, server: &str, nodes: usize, name: &str) -> Option<f64> {
    let rows = results.rows_with(name).into_iter().filter(|row| row.0 == nodes);
    let values: Vec<f64> = rows.filter_map(|(_, row)| results.get(server, nodes, row, name)).collect();
    (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
}

fn transactions(results: &Results) -> String {
    let lines = results.rows_with("commits /s").into_iter().map(|(nodes, row)| {
        let get = |server, name| cell(results.get(server, nodes, row, name));
        let [syncing, kafka] =
            [SYNCING, KAFKA].map(|other| marked(ratio(results, other, nodes, row, "commits /s")));
        let [p50, p99] =
            ["p50 ms", "p99 ms"].map(|name| [OWN, SYNCING, KAFKA].map(|it| get(it, name)).join(" / "));
        let (producers, rate) = (row.trim_start_matches("txn-"), get(OWN, "commits /s"));
        format!("{nodes} | {producers} | {rate} | {syncing} | {kafka} | {p50} | {p99}")
    });
    let head = "nodes | producers | commits/s | ÷ Kafka, syncing | ÷ Kafka, defaults \
        | p50 ms: ours / syncing / defaults | p99 ms";
    table(head, lines)
}

fn small(results: &Results) -> String {
    let lines = results.rows_with("wait p50 ms").into_iter().map(|(nodes, row)| {
        let waits = [OWN, SYNCING, KAFKA].map(|server| {
            ["wait p50 ms", "wait p99 ms"].map(|name| cell(results.get(server, nodes, row, name))).join(" / ")
        });
        let partitions = row.trim_start_matches("spread-").trim_end_matches(ON_CLOUD);
        let partitions = match partitions.split_once("-at-") {
            Some((count, rate)) => format!("{count}, at {rate} a second"),
            None => partitions.to_string(),
        };
        format!("{nodes} | {} | {partitions} | {}", disk_of(row), waits.join(" | "))
    });
    table("nodes | disk | partitions | stonelogd | Kafka, syncing | Kafka, defaults", lines)
}

fn first(results: &Results) -> String {
    let mut lines = Vec::new();
    for (nodes, row) in results.rows_with("creation ready s") {
        for phase in ["creation", "restart", "kill"] {
            let get = |name| cell(results.get(OWN, nodes, row, &format!("{phase} {name}")));
            let cells = ["ready s", "first p99 ms", "next p99 ms"].map(get).join(" | ");
            lines.push(format!("{} | a {phase} | {cells}", disk_of(row)));
        }
    }
    table("disk | after | seconds until ready | p99 ms: first second | next three", lines)
}

fn waiting(results: &Results) -> String {
    let lines = results.rows_with("waiting records/s").into_iter().map(|(nodes, row)| {
        let get = |server, name| cell(results.get(server, nodes, row, name));
        let [syncing, kafka] =
            [SYNCING, KAFKA].map(|other| marked(ratio(results, other, nodes, row, "waiting records/s")));
        let costs = [OWN, SYNCING, KAFKA].map(|server| get(server, "processor µs")).join(" / ");
        format!(
            "{nodes} | {} | {} | {syncing} | {kafka} | {costs}",
            disk_of(row),
            get(OWN, "waiting records/s")
        )
    });
    let head = "nodes | disk | records/s | ÷ Kafka, syncing | ÷ Kafka, defaults \
        | processor µs: ours / syncing / defaults";
    table(head, lines)
}

fn disk_of(row: &str) -> &'static str {
    if row.ends_with(ON_CLOUD) { "cloud" } else { "own" }
}

const LOADED: [&str; 3] = ["produce MiB", "consume MiB", "cold MiB"];

fn other(results: &Results) -> String {
    let line = |title: &str, cell: &dyn Fn(&str) -> String| {
        let cells = [OWN, SYNCING, KAFKA].map(cell);
        cells.iter().any(|cell| cell != "-").then(|| format!("{title} | {}", cells.join(" | ")))
    };
    let figures = |title: &str, nodes, row, names: &[&str]| {
        line(title, &|server| {
            let values = names.iter().map(|name| results.get(server, nodes, row, name));
            let cells: Vec<_> = values.filter(Option::is_some).map(cell).collect();
            if cells.is_empty() { cell(None) } else { cells.join(" / ") }
        })
    };
    let size =
        |row, name| cell([OWN, KAFKA].into_iter().find_map(|server| results.get(server, 1, row, name)));
    let (pass, keys, live) =
        (size("pass", "pass MB"), size("keys", "keys count"), size("updates", "live MB"));
    let lines = [
        figures("end to end, one node: p50 / p99, ms", 1, "latency", &["p50 ms", "p99 ms"]),
        figures("end to end, three nodes: p50 / p99, ms", 3, "latency", &["p50 ms", "p99 ms"]),
        line("bytes to a consumer ÷ bytes produced, worst row", &|server| {
            cell(highest(results, server, &["wire"]))
        }),
        figures(
            "processor ms for a record: 0 / 500 idle partitions in the fetch",
            1,
            "wide",
            &["0 idle ms", "500 idle ms"],
        ),
        figures("idle: private / resident MiB", 1, "idle", &["empty MiB", "empty RSS MiB"]),
        figures(
            "1,000 idle partitions: private / resident MiB",
            1,
            "idle",
            &["1000 partitions MiB", "1000 partitions RSS MiB"],
        ),
        figures(
            "the same, after each has been busy",
            1,
            "idle",
            &["used partitions MiB", "used partitions RSS MiB"],
        ),
        line("reconnects of the producers after a change of leader, worst row", &|server| {
            highest(results, server, &["produce retries"]).map_or("-".into(), |count| count.to_string())
        }),
        line("under load, worst row: private MiB of a node", &|server| {
            cell(highest(results, server, &LOADED))
        }),
        line(
            "the JIT's share of the processor time for producing, %: mean of the rows on 1 / 3 nodes",
            &|server| {
                let shares = [1, 3].map(|nodes| cell(mean(results, server, nodes, "produce JIT %")));
                if server == OWN || shares == ["-", "-"] { cell(None) } else { shares.join(" / ") }
            },
        ),
        figures(
            "`kafka-producer-perf-test`: MB/s / s/GB",
            1,
            "tools",
            &["tool produce MB/s", "tool produce s/GB"],
        ),
        figures(
            "`kafka-consumer-perf-test`: MB/s / s/GB",
            1,
            "tools",
            &["tool consume MB/s", "tool consume s/GB"],
        ),
        figures(
            &format!("compacting {pass} MB: seconds / processor seconds"),
            1,
            "pass",
            &["pass s", "pass processor s"],
        ),
        figures(
            "a producer's p99 before / during that pass, ms",
            1,
            "pass",
            &["p99 ms before", "p99 ms during"],
        ),
        figures(
            &format!("compacting {keys} keys: seconds / private MiB"),
            1,
            "keys",
            &["keys s", "keys MiB"],
        ),
        figures(&format!("updates to {live} MB of live data: most MB on disk"), 1, "updates", &["disk MB"]),
    ];
    table("figure | stonelogd | Kafka, syncing | Kafka, defaults", lines.into_iter().flatten())
}

fn replicas(results: &Results) -> String {
    let line = |title: &str, row, names: &[&str], show: fn(f64) -> String| {
        let cells = names.iter().map(|name| results.get(OWN, 3, row, name).map(show));
        Some(format!("{title} | {}", cells.collect::<Option<Vec<_>>>()?.join(" / ")))
    };
    let count = |count: f64| if count < 100.0 { count.to_string() } else { number(count) };
    let lines = [
        line(
            "a follower catches up / a consumer scans, MB/s",
            "catch-up",
            &["follower MB/s", "scan MB/s"],
            number,
        ),
        line("seconds without appends: leader killed / frozen", "failover", &["kill s", "freeze s"], number),
        line("busy machine: seconds until 1,000 new partitions have a record", "busy", &["first s"], number),
        line(
            "until then: refused first appends / changes of leader",
            "busy",
            &["first refused", "first changes"],
            count,
        ),
        line(
            "afterwards: appends / refused appends / changes of leader",
            "busy",
            &["later appends", "later refused", "later changes"],
            count,
        ),
        line(
            "most partitions that one node leads: then / at the end",
            "busy",
            &["first most led", "later most led"],
            count,
        ),
    ];
    table("figure | three nodes of stonelogd", lines.into_iter().flatten())
}

fn members(results: &Results) -> String {
    let line = |title: &str, name: &str| {
        let figures = [OWN, KAFKA].map(|server| results.get(server, 1, "members", name));
        figures[0].map(|_| format!("{title} | {}", figures.map(cell).join(" | ")))
    };
    let lines = [
        line("100 members are at rest after one more joins, s", "join s"),
        line("the processor with 1,000 idle members, ms a second", "idle ms/s"),
        line("the same without members", "without ms/s"),
    ];
    table("figure | stonelogd | Kafka", lines.into_iter().flatten())
}

fn registry(results: &Results) -> String {
    let line = |title: &str, names: &[&str]| {
        let figures = |(nodes, row)| {
            Vec::from_iter(names.iter().map(|name| cell(results.get(OWN, nodes, row, name)))).join(" / ")
        };
        let sizes = [(1, "registry-tenth"), (1, "registry"), (3, "registry-tenth"), (3, "registry")];
        let is_measured = sizes.iter().any(|(nodes, row)| results.get(OWN, *nodes, row, names[0]).is_some());
        is_measured.then(|| format!("{title} | {}", sizes.map(figures).join(" | ")))
    };
    let lines = [
        line("private MiB of a node: afterwards / while it fills", &["full MiB", "fill MiB"]),
        line("a commit's p99, ms: empty / filled", &["empty p99 ms", "full p99 ms"]),
        line("a start after a kill, s", &["start s"]),
        line("a new coordinator, s", &["coordinator s"]),
        line("a new node's join, s", &["join s"]),
        line("`stonelogd status`, s", &["status s"]),
    ];
    table("figure | 1 node: a tenth | all | 3 nodes: a tenth | all", lines.into_iter().flatten())
}

fn archive(results: &Results) -> String {
    let line = |title: &str, nodes, row, names: &[&str]| {
        let cells = names.iter().map(|name| results.get(OWN, nodes, row, name).map(number));
        Some(format!("{title} | {}", cells.collect::<Option<Vec<_>>>()?.join(" / ")))
    };
    let lines = [
        line("without / with the archive: s/GB", 1, "archive", &["plain s/GB", "archived s/GB"]),
        line("the same: private MiB", 1, "archive", &["plain MiB", "archived MiB"]),
        line("the same: a producer's p99, ms", 1, "archive", &["plain p99 ms", "archived p99 ms"]),
        line("a plain download / a restore, MB/s", 1, "archive", &["download MB/s", "restore MB/s"]),
        line("a restore: private MiB", 1, "archive", &["restore MiB"]),
        line("ten records: requests after 120 / 1,200 intervals", 1, "history", &["short", "long"]),
        line("the same, with `--time`", 1, "history", &["short by time", "long by time"]),
        line("1,000 partitions: requests of a node in a minute", 3, "requests", &["requests /min"]),
        line("the same: bytes in the bucket ÷ bytes produced", 3, "requests", &["copies"]),
    ];
    table("figure | stonelogd", lines.into_iter().flatten())
}

fn bounds(results: &Results) -> String {
    let disk = |title: &str, name| {
        Some(format!("{title} | {}", cell(Some(results.get("machine", 1, "disk", name)?))))
    };
    let client = |title: &str, row, phase| {
        let cost = results.get(OWN, 1, row, &format!("{phase} client s/GB"))?;
        Some(format!("the client on one core, {title}, MB/s | {}", cell(Some(1e3 / cost))))
    };
    let lines = [
        disk("append 16 KiB and sync, per second", "syncs/s"),
        disk("append 16 MiB and sync, MB/s", "write MB/s"),
        disk("four threads append 4 MiB and sync, MB/s", "parallel write MB/s"),
        disk("read from the disk, MB/s", "read MB/s"),
        client("producing single records of 100 B", "100-one-1", "produce"),
        client("producing batches of 16 KiB", "1k-16k-1", "produce"),
        client("producing batches of 1 MiB", "1k-1m-1", "produce"),
        client("consuming batches of 1 MiB", "1k-1m-1", "consume"),
    ];
    table("bound | rate", lines.into_iter().flatten())
}
