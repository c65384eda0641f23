//! Draws the rates as SVG: a line for each row, and a column for each phase and size of cluster.
//!
//! The rates of the rows differ a thousandfold, so the bars of each cell have their own linear scale.

use super::{KAFKA, OWN, SYNCING, words};
use crate::results::{Results, number};

/// The server, its label and its colour.
const SERVERS: [(&str, &str, &str); 3] = [
    (OWN, "stonelogd: syncs every record", "#0f766e"),
    (SYNCING, "Kafka with flush.messages=1: syncs", "#52606d"),
    (KAFKA, "Kafka with its defaults: does not sync", "#b8c2cc"),
];
const MARGIN: f64 = 20.0;
const LABELS: f64 = 200.0;
const COLUMN: f64 = 200.0;
const LONGEST: f64 = 135.0;
const HEAD: f64 = 122.0;
const LINE: f64 = 52.0;
const BAR: f64 = 13.0;

fn text(x: f64, y: f64, style: &str, words: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" {style}>{words}</text>\n")
}

fn rectangle(x: f64, y: f64, width: f64, height: f64, colour: &str) -> String {
    format!(
        "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" fill=\"{colour}\"/>\n"
    )
}

pub fn draw(results: &Results) -> String {
    let (mut rows, mut columns) = (Vec::new(), Vec::new());
    for (name, title) in [("produce MB/s", "Producing"), ("consume MB/s", "Consuming")] {
        for (nodes, row) in results.rows_with(name) {
            if !rows.contains(&row) {
                rows.push(row);
            }
            columns.push((name, title, nodes));
        }
    }
    columns.dedup();
    let width = 2.0 * MARGIN + LABELS + COLUMN * columns.len().max(4) as f64;
    let height = HEAD + LINE * rows.len() as f64 + MARGIN;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" width=\"{width}\" \
        height=\"{height}\" font-family=\"DejaVu Sans, Verdana, Helvetica, Arial, sans-serif\" \
        font-size=\"11\" fill=\"#1f2933\">\n"
    );
    svg += &rectangle(0.0, 0.0, width, height, "#ffffff");
    svg += &text(MARGIN, 34.0, "font-size=\"18\" font-weight=\"bold\"", "stonelogd and Apache Kafka");
    svg += &text(
        MARGIN,
        54.0,
        "",
        "MB/s of records. Longer is better. Each group of bars has its own scale, from zero.",
    );
    for (index, (_, label, colour)) in SERVERS.into_iter().enumerate() {
        let x = MARGIN + 280.0 * index as f64;
        svg += &(rectangle(x, 67.0, 22.0, 11.0, colour) + &text(x + 28.0, 77.0, "", label));
    }
    let left = |column: usize| MARGIN + LABELS + COLUMN * column as f64;
    for (column, (_, title, nodes)) in columns.iter().enumerate() {
        let title = format!("{title}, {nodes} node{}", if *nodes == 1 { "" } else { "s" });
        svg += &text(left(column), HEAD - 10.0, "font-size=\"13\" font-weight=\"bold\"", &title);
    }
    for (line, row) in rows.into_iter().enumerate() {
        let (top, [record, batch, partitions]) = (HEAD + LINE * line as f64, words(row));
        let plural = if partitions == "1" { "" } else { "s" };
        svg += &rectangle(MARGIN, top, width - 2.0 * MARGIN, 1.0, "#e4e7eb");
        svg += &text(MARGIN, top + 23.0, "font-weight=\"bold\"", &format!("batches of {batch}"));
        svg += &text(MARGIN, top + 38.0, "", &format!("{record} each, {partitions} partition{plural}"));
        for (column, &(name, _, nodes)) in columns.iter().enumerate() {
            let bars =
                SERVERS.map(|(server, _, colour)| Some((results.get(server, nodes, row, name)?, colour)));
            svg += &group(left(column), top, &bars.into_iter().flatten().collect::<Vec<_>>());
        }
    }
    svg + "</svg>\n"
}

fn group(left: f64, top: f64, bars: &[(f64, &str)]) -> String {
    let best = bars.iter().map(|(rate, _)| *rate).fold(f64::MIN_POSITIVE, f64::max);
    let first = top + 1.0 + (LINE - BAR * bars.len() as f64) / 2.0;
    let bar = |(index, &(rate, colour)): (usize, &(f64, &str))| {
        let (y, length) = (first + BAR * index as f64, LONGEST * rate / best);
        rectangle(left, y, length, BAR - 2.0, colour) + &text(left + length + 4.0, y + 9.5, "", &number(rate))
    };
    bars.iter().enumerate().map(bar).collect()
}
