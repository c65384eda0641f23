//! Wraps lines and aligns tables.
//!
//! A wrapped command must still work when the user pastes it into a shell.

use std::fmt::Write as _;

/// Every message begins with the name of the tool.
pub(super) const NAME: &str = "log-repair";
/// The maximum width of a line of text, in columns.
pub(super) const TEXT_COLUMNS: usize = 100;
/// The width of a label in characters.
pub(super) const LABEL_COLUMNS: usize = 14;
/// In a message, this text comes just before a suggested command. The command is the rest of the
/// message.
pub(super) const RUN: &str = "run: ";

/// Splits `text` into lines of at most `width` characters. A word that is longer than `width` is
/// not split. An option and its value stay on the same line.
pub(super) fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match words.last_mut() {
            Some(option) if option.starts_with("--") && !option.contains(' ') => {
                option.push(' ');
                option.push_str(word);
            }
            Some(number) if matches!(word.trim_end_matches([',', '.', ')']), "B" | "KiB" | "MiB" | "GiB") => {
                *number += &format!(" {word}");
            }
            _ => words.push(word.to_string()),
        }
    }
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= width => {
                line.push(' ');
                line.push_str(&word);
            }
            _ => lines.push(word),
        }
    }
    lines
}

/// Wraps a long line of an error message. The line may contain colour codes.
pub(super) fn broken(line: &str) -> String {
    let (mut text, mut column, mut in_code) = (String::new(), 0, false);
    for word in line.split_inclusive(' ') {
        let mut width = 0;
        for character in word.chars() {
            in_code |= character == '\u{1b}';
            width += usize::from(!in_code);
            in_code &= character != 'm';
        }
        if column > 0 && column + width > TEXT_COLUMNS {
            text.truncate(text.trim_end().len());
            text.push_str("\n    ");
            column = 4;
        }
        text.push_str(word);
        column += width;
    }
    text
}

/// Wraps a long command so that it still works when pasted into a shell. Each new line starts with
/// an option or a shell operator. Every line except the last ends with a backslash.
pub(super) fn command_lines(command: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    let mut parts: Vec<String> = Vec::new();
    let mut is_quoted = false;
    for word in command.split(' ') {
        let may_break = !is_quoted && (word.starts_with("--") || ["&&", "||", "<"].contains(&word));
        is_quoted ^= word.replace("'\\''", "").matches('\'').count() % 2 == 1;
        match parts.last_mut().filter(|_| !may_break) {
            Some(part) => *part += &format!(" {word}"),
            None => parts.push(word.to_string()),
        }
    }
    for part in parts {
        match lines.last_mut() {
            // Leave two columns at the end of the line for a space and a backslash.
            Some(line) if line.chars().count() + 1 + part.chars().count() + 2 <= TEXT_COLUMNS => {
                line.push(' ');
                line.push_str(&part);
            }
            Some(line) => {
                line.push_str(" \\");
                lines.push(format!("    {part}"));
            }
            None => lines.push(format!("  {part}")),
        }
    }
    lines
}

/// Splits a message into lines. A suggested command gets its own line, so that users can copy it.
pub(super) fn message_lines(message: &str) -> Vec<String> {
    match message.rsplit_once(RUN) {
        Some((text, command)) => {
            let mut lines = wrapped(&format!("{NAME}: {text}{}", RUN.trim_end()), TEXT_COLUMNS);
            lines.extend(command_lines(command));
            lines
        }
        None => wrapped(&format!("{NAME}: {message}"), TEXT_COLUMNS),
    }
}

/// A table. Each column is as wide as its widest cell.
#[derive(Debug, Default)]
pub(crate) struct Columns {
    rows: Vec<Vec<String>>,
}

impl Columns {
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.rows.push(cells.to_vec());
    }

    /// The lines of the table. The first row is the heading. Columns of numbers are aligned right.
    pub(crate) fn lines(&self) -> Vec<String> {
        let count = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let widest = |column: usize| {
            self.rows
                .iter()
                .filter_map(|row| row.get(column))
                .map(|cell| cell.chars().count())
                .max()
                .unwrap_or(0)
        };
        let widths: Vec<usize> = (0..count).map(widest).collect();
        let right = |column: usize| {
            let mut cells = self.rows.iter().skip(1).filter_map(|row| row.get(column)).peekable();
            cells.peek().is_some()
                && cells.all(|cell| cell.starts_with(|c: char| c.is_ascii_digit()) || cell == "-")
        };
        let to_right: Vec<bool> = (0..count).map(right).collect();
        let line = |row: &Vec<String>| {
            let mut line = String::new();
            for ((cell, width), right) in row.iter().zip(&widths).zip(&to_right) {
                let padding = " ".repeat(width.saturating_sub(cell.chars().count()));
                let (before, after) = if *right { (padding.as_str(), "") } else { ("", padding.as_str()) };
                let _ = write!(line, "{before}{cell}{after}  ");
            }
            line.trim_end().to_string()
        };
        self.rows.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_fits_and_commands_can_be_copied() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("add --accept-loss 5..6", 18), ["add", "--accept-loss 5..6"]);
        let losses: String = (10..20).map(|n| format!(" --accept-loss {n}00..{n}50")).collect();
        let lines = command_lines(&format!("log-repair repair orders --apply{losses}"));
        assert!(lines.len() > 1 && lines.iter().all(|line| line.len() <= TEXT_COLUMNS), "{lines:#?}");
        let joined = lines.join("\n").replace(" \\\n   ", "");
        assert_eq!(joined.trim_start(), format!("log-repair repair orders --apply{losses}"));
        let lines = message_lines("there is no log. To make one, run: log-repair demo orders clean");
        assert_eq!(
            lines,
            ["log-repair: there is no log. To make one, run:", "  log-repair demo orders clean"]
        );
    }
}
