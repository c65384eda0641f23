//! Wraps lines and aligns tables.
//!
//! A wrapped command must still work when the user pastes it into a shell.

use std::borrow::Cow;
use std::io::{self, Write};

use tabwriter::{Alignment, TabWriter};
use textwrap::core::Word;
use textwrap::{WordSeparator, WordSplitter};

/// Every message begins with the name of the tool.
pub(super) const NAME: &str = "log-repair";
/// The maximum width of a line of text, in columns.
pub(super) const TEXT_COLUMNS: usize = 100;
/// The width of a label in characters.
pub(super) const LABEL_COLUMNS: usize = 14;
/// In a message, this text comes just before a suggested command. The command is the rest of the
/// message.
pub(super) const RUN: &str = "run: ";

/// A path or an option must stay in one piece, so lines end only at spaces.
fn at_spaces(width: usize) -> textwrap::Options<'static> {
    textwrap::Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation)
}

/// Splits `text` into lines of at most `width` columns. A longer word is not split.
pub(super) fn wrapped(text: &str, width: usize) -> Vec<Cow<'_, str>> {
    textwrap::wrap(text, at_spaces(width).word_separator(WordSeparator::Custom(phrases)))
}

/// The parts of `line` that stay together: an option with its value, a size with its unit, or a word.
fn phrases(line: &str) -> Box<dyn Iterator<Item = Word<'_>> + '_> {
    let is_unit =
        |word: &str| matches!(word.trim_end_matches([',', '.', ')', ' ']), "B" | "KiB" | "MiB" | "GiB");
    let mut words = line.split_inclusive(' ').peekable();
    let mut rest = line;
    Box::new(std::iter::from_fn(move || {
        let first = words.next()?;
        let value = words.next_if(|_| first.starts_with("--"));
        let unit = words.next_if(|word| is_unit(word));
        let length = first.len() + value.map_or(0, str::len) + unit.map_or(0, str::len);
        let phrase;
        (phrase, rest) = rest.split_at(length);
        Some(Word::from(phrase))
    }))
}

/// Wraps a long line of an error message. The line may contain colour codes.
pub(super) fn broken(line: &str) -> String {
    textwrap::fill(line, at_spaces(TEXT_COLUMNS).subsequent_indent("    "))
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
    let lines = |text: String| Vec::from_iter(wrapped(&text, TEXT_COLUMNS).into_iter().map(Cow::into_owned));
    match message.rsplit_once(RUN) {
        Some((text, command)) => {
            [lines(format!("{NAME}: {text}{}", RUN.trim_end())), command_lines(command)].concat()
        }
        None => lines(format!("{NAME}: {message}")),
    }
}

/// Makes each column as wide as its widest cell. No cell may contain a tab or a line end.
pub(super) fn aligned<const N: usize>(rows: &[[String; N]], alignment: Alignment) -> io::Result<String> {
    let mut table = TabWriter::new(Vec::new()).alignment(alignment);
    for row in rows {
        // Only a cell that ends with a tab is aligned.
        writeln!(table, "{}\t", row.join("\t"))?;
    }
    let bytes = table.into_inner().map_err(io::Error::other)?;
    String::from_utf8(bytes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_fits_and_commands_can_be_copied() {
        assert_eq!(wrapped("one two three", 7), ["one two", "three"]);
        assert_eq!(wrapped("add --accept-loss 5..6", 18), ["add", "--accept-loss 5..6"]);
        assert_eq!(
            wrapped("it needs 1.5 MiB, or a-long-name", 13),
            ["it needs", "1.5 MiB, or", "a-long-name"]
        );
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
