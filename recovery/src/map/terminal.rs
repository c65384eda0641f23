//! Draws the map in a terminal.
//!
//! Each state has its own character as well as a colour, so the map is readable without colours.
//! Long output is shortened, unless the user passes `--all`.

use std::io;

use anstyle::{AnsiColor, Style as Ansi};
use stonelog::internals::names;

use super::Map;
use super::bars::{Bar, State, cells};
use crate::findings::{Finding, Severity};
use crate::output::{self, BAD, FAINT, GOOD, ODD, Output, STRONG, styled};

/// If a log has more segments than this, the map merges neighbouring clean segments into one line.
const FOLD_FROM: usize = 24;
/// The minimum number of neighbouring clean segments to merge into one line.
const LEAST_FOLD: usize = 3;
/// Without `--all`, the map shows at most this many bars.
const MOST_BARS: usize = 120;
/// The maximum number of findings to print below the map.
const MOST_FINDINGS: usize = 12;

/// The options for drawing.
pub(super) struct Style {
    pub(super) width: usize,
    pub(super) all: bool,
    pub(super) ascii: bool,
}

const fn glyph(state: State, ascii: bool) -> char {
    match (state, ascii) {
        (State::Preallocated, false) => '·',
        (State::Preallocated, true) => '.',
        (State::Truncated, false) => '░',
        (State::Truncated, true) => '-',
        (State::Clean, false) => '█',
        (State::Clean, true) => '#',
        (State::Outside, _) => '+',
        (State::Torn, _) => '~',
        (State::Lost, _) => 'L',
        (State::Damaged, _) => 'X',
    }
}

const fn colour(state: State) -> Ansi {
    match state {
        State::Preallocated | State::Truncated => FAINT,
        State::Clean => AnsiColor::Green.on_default(),
        State::Outside => AnsiColor::Cyan.on_default(),
        State::Torn => ODD,
        State::Lost => AnsiColor::Magenta.on_default().bold(),
        State::Damaged => BAD.invert(),
    }
}

/// A line of the map.
enum Row<'a> {
    Bar(&'a Bar),
    /// Several clean segments, in one line.
    Folded(&'a [Bar]),
}

pub(super) fn draw(map: &Map<'_>, style: &Style, output: &mut Output) -> io::Result<()> {
    let report = map.report;
    let headline = match report.worst() {
        Some(Severity::Damage) => BAD,
        Some(Severity::Warning) => ODD,
        _ => GOOD,
    };
    output.line(styled(headline, report.headline()))?;
    let rows = if style.all { map.bars.iter().map(Row::Bar).collect() } else { fold(map.bars) };
    let texts: Vec<[String; 4]> = rows.iter().map(describe).collect();
    let widths: Vec<usize> = (0..4)
        .map(|column| texts.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max())
        .map(|width| width.unwrap_or(0))
        .collect();
    let left: usize = widths.iter().map(|width| width + 2).sum();
    let room = style.width.saturating_sub(left).max(16);
    let longest = map.bars.iter().map(|bar| bar.length).max().unwrap_or(1).max(1);
    let scale = longest.div_ceil(room as u64).max(1);
    summary(map, scale, output)?;
    output.line("")?;
    let mut hidden = 0usize;
    for (number, (row, text)) in rows.iter().zip(&texts).enumerate() {
        if number >= MOST_BARS && !style.all {
            hidden += 1;
            continue;
        }
        let mut line = String::new();
        for ((cell, width), column) in text.iter().zip(&widths).zip(0..) {
            let padding = " ".repeat(width.saturating_sub(cell.chars().count()));
            // Align the second column (words) to the left, and the other columns (numbers) to the
            // right.
            line += &if column == 1 { format!("{cell}{padding}  ") } else { format!("{padding}{cell}  ") };
        }
        line += &match row {
            Row::Bar(bar) => bar_line(bar, scale, style.ascii),
            Row::Folded(_) => styled(FAINT, "all clean"),
        };
        output.line(line.trim_end())?;
    }
    if hidden > 0 {
        let more = output::count(hidden as u64, "more line");
        output.line(styled(FAINT, format!("... and {more} (use --all)")))?;
    }
    output.line("")?;
    legend(map, style.ascii, output)?;
    findings(map, output)
}

/// If the map has more than `FOLD_FROM` bars, merges neighbouring clean segments into one line. The
/// active segment always gets its own line.
fn fold(bars: &[Bar]) -> Vec<Row<'_>> {
    if bars.len() <= FOLD_FROM {
        return bars.iter().map(Row::Bar).collect();
    }
    let (mut rows, mut rest) = (Vec::new(), bars);
    while let Some((first, others)) = rest.split_first() {
        let quiet = rest.iter().take_while(|bar| bar.is_quiet() && bar.kind == "complete").count();
        if quiet < LEAST_FOLD {
            rows.push(Row::Bar(first));
            rest = others;
            continue;
        }
        let (folded, others) = rest.split_at(quiet);
        rows.push(Row::Folded(folded));
        rest = others;
    }
    rows
}

/// The columns to the left of a segment's bar: id, state, offsets and size.
fn describe(row: &Row<'_>) -> [String; 4] {
    let offsets = |from: Option<output::Span>, to: Option<output::Span>| match (from, to) {
        (Some(from), Some(to)) => format!("{}..{}", from.start, to.end),
        _ => "-".to_string(),
    };
    match row {
        Row::Bar(bar) => [
            format!("{:x}", bar.segment),
            bar.kind.to_string(),
            offsets(bar.offsets, bar.offsets),
            bar.file_bytes.map_or_else(|| "-".to_string(), output::bytes),
        ],
        Row::Folded(bars) => {
            let (first, last) = (bars.first(), bars.last());
            let bytes = bars.iter().filter_map(|bar| bar.file_bytes).fold(0, u64::saturating_add);
            let ids = first.zip(last).map(|(first, last)| format!("{:x}..{:x}", first.segment, last.segment));
            [
                ids.unwrap_or_default(),
                output::count(bars.len() as u64, "segment"),
                offsets(first.and_then(|bar| bar.offsets), last.and_then(|bar| bar.offsets)),
                output::bytes(bytes),
            ]
        }
    }
}

fn bar_line(bar: &Bar, scale: u64, ascii: bool) -> String {
    let mut line = String::new();
    for group in cells(bar, scale).chunk_by(|left, right| left == right) {
        let Some(state) = group.first() else { continue };
        let text: String = std::iter::repeat_n(glyph(*state, ascii), group.len()).collect();
        line += &styled(colour(*state), text);
    }
    line
}

fn summary(map: &Map<'_>, scale: u64, output: &mut Output) -> io::Result<()> {
    let directory = names::shell(&map.report.findings.directory);
    let held = map.offsets().map(|held| format!("offsets {}..{} in ", held.start, held.end));
    let stores = output::count(map.bars.len() as u64, "segment");
    let bytes = output::bytes(map.bytes());
    let cell = output::bytes(scale);
    let line =
        format!("{directory}: {}{stores}, {bytes}; scale: 1 character = {cell}", held.unwrap_or_default());
    output.line(styled(FAINT, line))
}

/// Prints the legend: the character for each state on the map.
fn legend(map: &Map<'_>, ascii: bool, output: &mut Output) -> io::Result<()> {
    for total in map.totals() {
        let sign = styled(colour(total.state), glyph(total.state, ascii));
        let bytes = output::bytes(total.bytes);
        output.line(format_args!(
            "{sign}  {:<12}  {bytes:>10}  {}",
            total.state.word(),
            total.state.meaning()
        ))?;
    }
    Ok(())
}

fn findings(map: &Map<'_>, output: &mut Output) -> io::Result<()> {
    let list = &map.report.list;
    if !list.is_empty() {
        output.line("")?;
    }
    let width = list.iter().take(MOST_FINDINGS).map(|finding| finding.code.text().len()).max().unwrap_or(0);
    for finding in list.iter().take(MOST_FINDINGS) {
        let style = match finding.code.severity() {
            Severity::Damage => BAD,
            Severity::Warning => ODD,
            Severity::Note => STRONG,
        };
        let bullet = format!("{:<width$}  ", finding.code.text());
        output.item(style, &bullet, &format!("{}{}", place(finding), finding.what))?;
    }
    if list.len() > MOST_FINDINGS {
        let more = output::count((list.len() - MOST_FINDINGS) as u64, "more finding");
        output.line(styled(FAINT, format!("... and {more}")))?;
    }
    output.line("")?;
    let directory = names::shell(&map.report.findings.directory);
    if !list.is_empty() {
        output.line("To see the findings in detail, run:")?;
        output.command(&format!("log-repair check {directory}"))?;
    }
    output.line("To see the map in a browser, run:")?;
    output.command(&format!("log-repair map {directory} --html map.html"))
}

fn place(finding: &Finding) -> String {
    let records = finding.offsets.as_ref().map(output::records);
    let words: Vec<String> = finding.file.clone().into_iter().chain(records).collect();
    if words.is_empty() { String::new() } else { words.join(", ") + ": " }
}
