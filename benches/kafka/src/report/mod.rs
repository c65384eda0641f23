//! Turns results into the tables and the plot of docs/internals/SERVER-PERFORMANCE.md.
//!
//! In the page, each table stands between the lines `<!-- NAME -->` and `<!-- end -->`.

mod plot;
mod tables;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::plan::Shape;
use crate::results::{Results, number};

const OWN: &str = "stonelogd";
const KAFKA: &str = "kafka";
const SYNCING: &str = "kafka-sync";

/// Prints the tables. With a page, also replaces them there, and draws the plot.
pub fn show(results: &Results, page: Option<&Path>) -> Result<()> {
    let sections = tables::all(results);
    for (name, text) in sections.iter().filter(|(_, text)| !text.is_empty()) {
        println!("\n{name}:\n\n{}", text.trim_end());
    }
    let Some(page) = page else { return Ok(()) };
    let mut text = fs::read_to_string(page).with_context(|| format!("reading {}", page.display()))?;
    for (name, section) in &sections {
        text = replaced(&text, name, section)
            .with_context(|| format!("{} has no place for `{name}`", page.display()))?;
    }
    fs::write(page, text)?;
    Ok(fs::write(page.with_file_name("kafka.svg"), plot::draw(results))?)
}

fn replaced(page: &str, name: &str, section: &str) -> Option<String> {
    let mark = format!("<!-- {name} -->\n");
    let (before, rest) = page.split_once(&mark)?;
    let end = rest.find("<!-- ").filter(|&end| rest[end..].starts_with("<!-- end -->"))?;
    Some(format!("{before}{mark}{section}{}", &rest[end..]))
}

fn cell(value: Option<f64>) -> String {
    value.map_or("-".into(), number)
}

/// A Markdown table, or nothing if it has no lines. Cells are separated by ` | `.
fn table(head: &str, lines: impl IntoIterator<Item = String>) -> String {
    let lines: String = lines.into_iter().map(|line| format!("| {line} |\n")).collect();
    let rule = "---|".repeat(head.split('|').count());
    if lines.is_empty() { lines } else { format!("| {head} |\n|{rule}\n{lines}") }
}

/// The record, the batch and the partitions of a row, in words.
fn words(row: &str) -> [String; 3] {
    let Ok(shape) = Shape::parse(row) else { return [row.into(), String::new(), String::new()] };
    let size = |bytes: usize| match bytes.trailing_zeros() {
        20.. => format!("{} MiB", bytes >> 20),
        10.. => format!("{} KiB", bytes >> 10),
        _ => format!("{bytes} B"),
    };
    let batch = shape.batch.map_or("1 record".into(), size) + if shape.zstd { ", zstd" } else { "" };
    [size(shape.record), batch, shape.partitions.to_string()]
}

/// The figure of stonelogd, divided by that of another server.
fn ratio(results: &Results, other: &str, nodes: usize, row: &str, name: &str) -> Option<f64> {
    Some(results.get(OWN, nodes, row, name)? / results.get(other, nodes, row, name)?)
}

#[cfg(test)]
mod tests {
    use super::replaced;

    #[test]
    fn only_the_named_section_is_replaced() {
        let page = "a\n<!-- one -->\nold\n<!-- end -->\nb\n<!-- open -->\nc\n<!-- two -->\n<!-- end -->\n";
        assert_eq!(replaced(page, "one", "new\n"), Some(page.replace("old\n", "new\n")));
        assert_eq!(replaced(page, "open", "new\n"), None);
        assert_eq!(replaced(page, "missing", "new\n"), None);
    }
}
