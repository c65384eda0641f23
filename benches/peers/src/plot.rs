//! Draws the plot as SVG: a section for each level, with a small bar chart for each chosen row.
//!
//! Each scale is linear and begins at zero. The best bar is on top, and a line shows the limit of
//! the machine.

use std::path::Path;

use anyhow::Result;
use svg::Document;
use svg::node::element::{Definitions, Group, Line, Path as Shape, Pattern, Rectangle, Text, Title};

use crate::audit::Way;
use crate::child::Failure;
use crate::level::Level;
use crate::report::{Better, Report, Statistic};
use crate::table::{self, Beside, GROUPS, Row, Unit};

const SUBJECT: &str = "stonelog";

/// One chart.
struct Panel {
    title: &'static str,
    /// The row of the table: workload and metric.
    row: (&'static str, &'static str),
    limit: Option<&'static str>,
}

const fn panel(title: &'static str, row: (&'static str, &'static str), limit: Option<&'static str>) -> Panel {
    Panel { title, row, limit }
}

const MAP: Option<&str> = Some("copy into a map");
const WRITE: Option<&str> = Some("write(2), 1 MiB each");
const DISK: Option<&str> = Some("write(2) + fdatasync, long run");
const FLOOR: Option<&str> = Some("write + fdatasync 4 KiB, written before");
const FRAMES: Option<&str> = Some("bare loop over frames");

const PANELS: &[Panel] = &[
    panel("1 KiB, 1 thread", ("durable-1", "rate"), FLOOR),
    panel("1 KiB, 4 threads", ("durable-4", "rate"), None),
    panel("1 KiB, 64 threads", ("durable-64", "rate"), None),
    panel("Batches of 100 x 128 B", ("durable-batch", "rate"), None),
    panel("128 B to 100 logs, 50 threads", ("logs-100", "rate"), None),
    panel("128 B to 1,000 logs, 50 threads", ("logs-1000", "rate"), None),
    panel("From an append to a reader: p50", ("lag", "p50"), None),
    panel("48 MiB of 128 B", ("through-128", "rate"), MAP),
    panel("48 MiB of 1 KiB", ("through-1k", "rate"), MAP),
    panel("48 MiB of 16 KiB", ("through-16k", "rate"), MAP),
    panel("48 MiB of 128 B, 4 threads", ("through-threads-128", "rate"), None),
    panel("48 MiB of 1 KiB, 4 threads", ("through-threads-1k", "rate"), None),
    panel("48 MiB of 16 KiB, 4 threads", ("through-threads-16k", "rate"), None),
    panel("1 KiB with a sync each 100 ms", ("through-long-1k", "rate"), DISK),
    panel("1 KiB with a sync each 100 ms: p99.9", ("through-long-1k", "p999"), None),
    panel("Opening 256 MiB after kill -9", ("killed-256m", "seconds"), None),
    panel("48 MiB of 128 B", ("buffered-128", "rate"), WRITE),
    panel("48 MiB of 1 KiB", ("buffered-1k", "rate"), WRITE),
    panel("48 MiB of 16 KiB", ("buffered-16k", "rate"), WRITE),
    panel("1 KiB with a sync each 100 ms", ("buffered-long-1k", "rate"), DISK),
    panel("1 KiB with a sync each 100 ms: p99.9", ("buffered-long-1k", "p999"), None),
    panel("Scan, 128 B", ("scan-128", "rate"), FRAMES),
    panel("Scan, 1 KiB", ("scan-1k", "rate"), FRAMES),
    panel("Random read of 1 KiB, 1 thread", ("random-1", "rate"), Some("mapped read")),
    panel("Random read of 1 KiB, 2 threads", ("random-2", "rate"), None),
    panel("Opening 256 MiB after a close", ("reopen-256m", "seconds"), None),
    panel("Opening 256 MiB: peak anonymous memory", ("reopen-256m", "anonymous"), None),
    panel("On disk per payload byte, 128 B", ("scan-128", "allocated_per_payload"), None),
    panel("On disk per payload byte, 1 KiB", ("scan-1k", "allocated_per_payload"), None),
    panel("Give up half of 256 MiB, then sync", ("truncate", "seconds"), None),
];

const COLUMNS: usize = 3;
const WIDTH: f64 = 1260.0;
const MARGIN: f64 = 28.0;
const GUTTER: f64 = 36.0;
const PANEL_WIDTH: f64 = (WIDTH - 2.0 * MARGIN - (COLUMNS as f64 - 1.0) * GUTTER) / COLUMNS as f64;
const HEAD: f64 = 118.0;
const SECTION_HEAD: f64 = 36.0;
const BAR: f64 = 13.0;
const STEP: f64 = 18.0;
const NAME_WIDTH: f64 = 98.0;
const VALUE_WIDTH: f64 = 66.0;
const PANEL_HEAD: f64 = 40.0;
const BAR_WIDTH: f64 = PANEL_WIDTH - NAME_WIDTH - VALUE_WIDTH;

const INK: &str = "#1f2933";
const QUIET: &str = "#66727f";
const OWN: &str = "#0f766e";
const PEER: &str = "#a9b4c2";
const LIMIT: &str = "#c2410c";

/// Draws the report into this file.
pub fn save(report: &Report, path: &Path) -> Result<()> {
    Ok(svg::save(path, &draw(report))?)
}

/// The bar of one measured library in a chart.
struct Bar<'a> {
    name: &'a str,
    found: Option<Statistic>,
    /// The text to show if there is no number.
    instead: String,
    /// A note that is shown after the name.
    note: &'static str,
    /// Whether this peer's appends write into a map.
    maps: bool,
}

fn draw(report: &Report) -> Document {
    let mut body = Group::new();
    let mut y = HEAD;
    for level in Level::ALL.map(Some).into_iter().chain([None]) {
        let at_level =
            |row: &Row| report.cells.iter().any(|cell| cell.workload == row.workload && cell.level == level);
        let panels = PANELS.iter().filter_map(|panel| Some((panel, row_of(report, panel)?)));
        let panels: Vec<(&Panel, &Row)> = panels.filter(|(_, row)| at_level(row)).collect();
        if !panels.is_empty() {
            body = body.add(heading(level, y));
            y += SECTION_HEAD;
        }
        for line in panels.chunks(COLUMNS) {
            for (column, (panel, row)) in line.iter().enumerate() {
                let x = MARGIN + column as f64 * (PANEL_WIDTH + GUTTER);
                body =
                    body.add(chart(report, panel, row).set("transform", format!("translate({x:.1} {y:.1})")));
            }
            let most_bars = line.iter().map(|(_, row)| bars(report, row).len()).max().unwrap_or(0);
            y += PANEL_HEAD + STEP * most_bars as f64 + 28.0;
        }
    }
    let document = Document::new()
        .set("viewBox", (0, 0, WIDTH, y))
        .set("width", WIDTH)
        .set("height", y)
        .set("font-family", "DejaVu Sans, Verdana, Helvetica, Arial, sans-serif")
        .set("font-size", 11)
        .add(Title::new("Stonelog beside its peers"))
        .add(hatching())
        .add(rectangle(0.0, 0.0, WIDTH, y, "#ffffff"));
    head(report).into_iter().fold(document, Document::add).add(body)
}

fn heading(level: Option<Level>, y: f64) -> Group {
    let words =
        level.map_or("Reading, opening and space".to_string(), |level| format!("An append survives {level}"));
    let band = rectangle(MARGIN - 8.0, y, WIDTH - 2.0 * MARGIN + 16.0, SECTION_HEAD - 8.0, "#eef2f5");
    Group::new()
        .add(band)
        .add(text(MARGIN, y + 20.0, &words, INK).set("font-size", 16).set("font-weight", "bold"))
}

/// The table row for a panel. `None` if there are no results for this row.
fn row_of(report: &Report, panel: &Panel) -> Option<&'static Row> {
    let row =
        GROUPS.iter().flat_map(|group| group.rows).find(|row| (row.workload, row.metric) == panel.row)?;
    report.subjects.iter().any(|about| row.statistic(report, &about.name).is_some()).then_some(row)
}

fn head(report: &Report) -> Vec<Group> {
    let method = "The libraries take turns. Each round has a process of its own, and is verified by a reopen and a full read.";
    let quick = if report.quick { " A QUICK run: the numbers are rough." } else { "" };
    let title =
        text(MARGIN, 38.0, "Stonelog beside its peers", INK).set("font-size", 22).set("font-weight", "bold");
    let facts = text(MARGIN, 60.0, &report.machine.to_string(), QUIET).set("font-size", 12);
    let how = text(MARGIN, 77.0, &format!("{method}{quick}"), QUIET).set("font-size", 12);
    let mut legend = Group::new();
    let mut x = MARGIN;
    let pale = "url(#pale)";
    for (fill, label) in [(OWN, "Stonelog"), (PEER, "peer"), (pale, "peer that writes into a map")] {
        legend = legend.add(rectangle(x, 89.0, 14.0, 11.0, fill)).add(text(x + 19.0, 99.0, label, INK));
        x += 46.0 + label.len() as f64 * 6.2;
    }
    let mark = Line::new()
        .set("x1", x)
        .set("x2", x)
        .set("y1", 86)
        .set("y2", 103)
        .set("stroke", LIMIT)
        .set("stroke-width", 2);
    legend = legend.add(mark).add(text(x + 8.0, 99.0, "the machine's limit", INK));
    vec![Group::new().add(title).add(facts).add(how), legend]
}

fn chart(report: &Report, panel: &Panel, row: &Row) -> Group {
    let better = row.unit.better();
    let bars = bars(report, row);
    let limit =
        panel.limit.and_then(|limit| Some((limit, report.median(row.workload, limit, row.metric, better)?)));
    let scale = scale(&bars, limit.map(|(_, value)| value));
    let direction = match (row.unit, better) {
        (Unit::Rate, _) => "records/s, more is better",
        (_, Better::More) => "more is better",
        (_, Better::Less) => "less is better",
    };
    let starred = if is_about_reads(row) { "; * checks no checksum" } else { "" };
    let cells = report.cells.iter().filter(|cell| cell.workload == row.workload);
    let rounds = match cells.map(|cell| cell.rounds.len()).max() {
        Some(rounds @ 2..) => format!("median of {rounds}"),
        _ => "one round".to_string(),
    };
    let mut group = Group::new()
        .add(text(0.0, 14.0, panel.title, INK).set("font-size", 13).set("font-weight", "bold"))
        .add(text(0.0, 29.0, &format!("{direction}; {rounds}{starred}"), QUIET).set("font-size", 10));
    for (at, bar) in bars.iter().enumerate() {
        group = group.add(draw_bar(bar, row.unit, scale, PANEL_HEAD + at as f64 * STEP));
    }
    // Draw the numbers last, so that the line of the limit does not cover them.
    let numbers = |group: Group| {
        let all = bars.iter().enumerate();
        all.fold(group, |group, (at, bar)| {
            group.add(draw_number(bar, row.unit, scale, PANEL_HEAD + at as f64 * STEP))
        })
    };
    let bottom = PANEL_HEAD + bars.len() as f64 * STEP;
    let axis =
        Line::new().set("x1", NAME_WIDTH).set("x2", NAME_WIDTH).set("y1", PANEL_HEAD - 3.0).set("y2", bottom);
    group = group.add(axis.set("stroke", "#cbd2d9"));
    match limit {
        Some((name, value)) => {
            numbers(group.add(draw_limit(name, row.unit.show(value), value / scale, bottom)))
        }
        None => numbers(group),
    }
}

/// Whether to mark the peers that do not verify a checksum.
fn is_about_reads(row: &Row) -> bool {
    let is_meant = |group: &&table::Group| group.beside == Beside::Verification;
    let mut rows = GROUPS.iter().filter(is_meant).flat_map(|group| group.rows);
    rows.any(|other| (other.workload, other.metric) == (row.workload, row.metric))
}

/// The bars of all libraries that can do this. The best bar is on top, and failures are at the bottom.
fn bars<'a>(report: &'a Report, row: &Row) -> Vec<Bar<'a>> {
    let mut bars = Vec::new();
    for about in &report.subjects {
        let Some(cell) = report.cell(row.workload, &about.name) else { continue };
        let instead = match &cell.failure {
            Some(Failure::Unsupported) => continue,
            Some(timeout @ Failure::TimedOut { .. }) => timeout.to_string(),
            _ => "failed".to_string(),
        };
        bars.push(Bar {
            name: &about.name,
            found: row.statistic(report, &about.name),
            instead,
            note: if is_about_reads(row) && !about.verifies_reads { "*" } else { "" },
            maps: report.way(row.workload, about) == Some(Way::Map),
        });
    }
    bars.sort_by(|a, b| match (a.found, b.found) {
        (Some(a), Some(b)) if row.unit.better() == Better::More => b.median.total_cmp(&a.median),
        (Some(a), Some(b)) => a.median.total_cmp(&b.median),
        (a, b) => a.is_none().cmp(&b.is_none()),
    });
    bars
}

/// The value that a full-width bar represents. This is the largest value of the bars. If `limit` is
/// between one and three times this value, returns `limit` instead.
fn scale(bars: &[Bar<'_>], limit: Option<f64>) -> f64 {
    let most = bars.iter().filter_map(|bar| bar.found).map(|found| found.median).fold(0.0, f64::max);
    match limit {
        Some(limit) if limit > most && limit < most * 3.0 => limit,
        _ if most > 0.0 => most,
        _ => 1.0,
    }
}

fn draw_bar(bar: &Bar<'_>, unit: Unit, scale: f64, y: f64) -> Group {
    let is_own = bar.name.starts_with(SUBJECT);
    let name =
        text(NAME_WIDTH - 6.0, y + 10.5, &format!("{}{}", bar.name, bar.note), INK).set("text-anchor", "end");
    let name = if is_own { name.set("font-weight", "bold").set("fill", OWN) } else { name };
    let group = Group::new().add(name);
    let Some(found) = bar.found else { return group };
    let told = format!(
        "{}: {}, best {}, spread {:.0} %",
        bar.name,
        unit.show(found.median),
        unit.show(found.best),
        found.spread * 100.0
    );
    let width = found.median / scale * BAR_WIDTH;
    let fill = match (is_own, bar.maps) {
        (true, _) => OWN,
        (_, true) => "url(#pale)",
        _ => PEER,
    };
    group.add(rectangle(NAME_WIDTH, y, width.max(1.0), BAR, fill).add(Title::new(told)))
}

fn draw_number(bar: &Bar<'_>, unit: Unit, scale: f64, y: f64) -> Text {
    let Some(found) = bar.found else {
        return text(NAME_WIDTH + 6.0, y + 10.5, &bar.instead, QUIET).set("font-style", "italic");
    };
    let x = NAME_WIDTH + found.median / scale * BAR_WIDTH + 5.0;
    let (ink, weight) = if bar.name.starts_with(SUBJECT) { (OWN, "bold") } else { (INK, "normal") };
    text(x, y + 10.5, &unit.show(found.median), ink)
        .set("font-weight", weight)
        .set("stroke", "#ffffff")
        .set("stroke-width", 3)
        .set("paint-order", "stroke")
}

/// Draws the limit of the machine as a line. If the limit is outside the scale, writes it as text.
fn draw_limit(name: &str, value: String, share: f64, bottom: f64) -> Group {
    let label = format!("limit: {name} {value}");
    if share > 1.001 {
        let beyond = text(0.0, bottom + 11.0, &format!("{label} (beyond the scale)"), LIMIT);
        return Group::new().add(beyond.set("font-size", 10));
    }
    let x = NAME_WIDTH + share * BAR_WIDTH;
    let line = Line::new().set("x1", x).set("x2", x).set("y1", PANEL_HEAD - 3.0).set("y2", bottom + 1.0);
    let label = text(0.0, bottom + 11.0, &label, LIMIT).set("font-size", 10);
    Group::new().add(line.set("stroke", LIMIT).set("stroke-width", 1.6)).add(label)
}

fn hatching() -> Definitions {
    let lines =
        Shape::new().set("d", "M-1 1 L1 -1 M0 6 L6 0 M5 7 L7 5").set("stroke", PEER).set("stroke-width", 1.2);
    let pattern = Pattern::new()
        .set("id", "pale")
        .set("width", 6)
        .set("height", 6)
        .set("patternUnits", "userSpaceOnUse")
        .add(rectangle(0.0, 0.0, 6.0, 6.0, "#f4f6f8"))
        .add(lines);
    Definitions::new().add(pattern)
}

fn rectangle(x: f64, y: f64, width: f64, height: f64, fill: &str) -> Rectangle {
    let rounded = |value: f64| format!("{value:.1}");
    Rectangle::new()
        .set("x", rounded(x))
        .set("y", rounded(y))
        .set("width", rounded(width))
        .set("height", rounded(height))
        .set("fill", fill)
}

fn text(x: f64, y: f64, content: &str, fill: &str) -> Text {
    Text::new(content).set("x", format!("{x:.1}")).set("y", format!("{y:.1}")).set("fill", fill)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bar(best: f64) -> Bar<'static> {
        let found = Some(Statistic { best, median: best, spread: 0.0 });
        Bar { name: "a", found, instead: String::new(), note: "", maps: false }
    }

    #[test]
    fn a_limit_far_above_the_bars_does_not_affect_the_scale() {
        assert_eq!(scale(&[bar(10.0)], Some(20.0)), 20.0);
        assert_eq!(scale(&[bar(10.0)], Some(200.0)), 10.0);
        assert_eq!(scale(&[bar(10.0)], Some(5.0)), 10.0);
    }

    #[test]
    fn every_panel_is_a_row_of_the_table() {
        for panel in PANELS {
            let mut rows = GROUPS.iter().flat_map(|group| group.rows);
            assert!(rows.any(|row| (row.workload, row.metric) == panel.row), "{}", panel.title);
        }
    }
}
