//! Prints all output of this tool. Handles streams, colours, line wrapping, and value formatting.
//!
//! Only this module writes to stdout and stderr. For safety, the module escapes bytes from a log
//! before it prints them as text.

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::io::{self, IsTerminal, Write};
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
use serde::Serialize;
use stonelog::internals::names;

/// The schema version of all JSON output. The version increases when a field changes its meaning.
pub(crate) const SCHEMA_VERSION: u32 = 1;

pub(crate) const GOOD: Style = AnsiColor::Green.on_default().bold();
pub(crate) const BAD: Style = AnsiColor::Red.on_default().bold();
pub(crate) const ODD: Style = AnsiColor::Yellow.on_default().bold();
pub(crate) const FAINT: Style = Style::new().dimmed();
pub(crate) const STRONG: Style = Style::new().bold();

/// Formats `text` with this style.
pub(crate) fn styled<T: fmt::Display>(style: Style, text: T) -> String {
    format!("{style}{text}{style:#}")
}

/// The output streams of a command.
pub struct Streams {
    stdout: Box<dyn Write + Send>,
    stderr: Box<dyn Write + Send>,
    /// The default colour settings of stdout and stderr.
    choices: (ColorChoice, ColorChoice),
    /// Whether stdout is a terminal.
    terminal: bool,
}

impl Streams {
    /// Lets a command finish even if a reader such as `head` closes the pipe.
    pub(crate) fn ignoring_closed_pipe(self) -> Streams {
        Streams { stdout: Box::new(IgnoreClosed(self.stdout)), ..self }
    }

    /// The streams of this process.
    pub fn of_process() -> Streams {
        Streams {
            choices: (AutoStream::choice(&io::stdout()), AutoStream::choice(&io::stderr())),
            terminal: io::stdout().is_terminal(),
            stdout: Box::new(io::stdout()),
            stderr: Box::new(io::stderr()),
        }
    }

    /// Sends the output to the given writers. By default, the output has no colours.
    pub fn to(stdout: impl Write + Send + 'static, stderr: impl Write + Send + 'static) -> Streams {
        Streams {
            choices: (ColorChoice::Never, ColorChoice::Never),
            terminal: false,
            stdout: Box::new(stdout),
            stderr: Box::new(stderr),
        }
    }

    /// Prints a usage error, or the help text that the user requested.
    pub(crate) fn explain(self, error: &clap::Error) -> io::Result<()> {
        let (to, choice) = match error.use_stderr() {
            true => (self.stderr, self.choices.1),
            false => (self.stdout, self.choices.0),
        };
        let mut stream = AutoStream::new(to, choice);
        for line in error.render().ansi().to_string().lines() {
            writeln!(stream, "{}", broken(line))?;
        }
        stream.flush()
    }
}

/// A stream that discards its output after the reader has closed the pipe.
struct IgnoreClosed(Box<dyn Write + Send>);

impl Write for IgnoreClosed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).or_else(|error| unless_closed(error).map(|()| bytes.len()))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().or_else(unless_closed)
    }
}

fn unless_closed(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(error) }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("terminal", &self.terminal).finish_non_exhaustive()
    }
}

/// A shared handle to stdout. Text goes through `AutoStream`, which may remove colour codes. Raw
/// bytes go directly to this handle.
#[derive(Clone)]
struct Sink(Arc<Mutex<Box<dyn Write + Send>>>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).flush()
    }
}

/// Prints results and messages.
pub(crate) struct Output {
    sink: Sink,
    writer: io::BufWriter<AutoStream<Box<dyn Write + Send>>>,
    complaints: AutoStream<Box<dyn Write + Send>>,
    terminal: bool,
    quiet: bool,
}

impl Output {
    /// `choice` overrides the default colour setting. If `quiet` is true, only results and errors
    /// are printed.
    pub(crate) fn new(streams: Streams, choice: Option<ColorChoice>, quiet: bool) -> Output {
        let sink = Sink(Arc::new(Mutex::new(streams.stdout)));
        let stdout: Box<dyn Write + Send> = Box::new(sink.clone());
        let stdout = AutoStream::new(stdout, choice.unwrap_or(streams.choices.0));
        Output {
            sink,
            writer: io::BufWriter::with_capacity(64 << 10, stdout),
            // `--color` affects only stdout, not stderr.
            complaints: AutoStream::new(streams.stderr, streams.choices.1),
            terminal: streams.terminal,
            quiet,
        }
    }

    /// Whether to print only results and errors.
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Whether stdout is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    /// The width of the terminal, if stdout is a terminal.
    pub(crate) fn width(&self) -> Option<usize> {
        let size = if self.terminal { terminal_size::terminal_size() } else { None };
        size.map(|(width, _)| usize::from(width.0))
    }

    /// Prints one line.
    pub(crate) fn line(&mut self, line: impl fmt::Display) -> io::Result<()> {
        writeln!(self.writer, "{line}")
    }

    /// Prints a label, and then a text on the same line. Wraps long text.
    pub(crate) fn field(&mut self, style: Style, label: &str, text: &str) -> io::Result<()> {
        let width = self.text_columns().saturating_sub(LABEL_COLUMNS);
        let (text, command) = text.split_at(text.find(RUN).map_or(text.len(), |at| at + RUN.len()));
        let label = if label.is_empty() { String::new() } else { format!("{label}:") };
        let mut label = styled(style, &label) + &" ".repeat(LABEL_COLUMNS.saturating_sub(label.len()));
        for line in wrapped(text.trim_end(), width) {
            self.line(format!("{label}{line}").trim_end())?;
            label = " ".repeat(LABEL_COLUMNS);
        }
        if command.is_empty() { Ok(()) } else { self.command(&format!("{label}{command}")) }
    }

    /// Prints a list item that begins with `bullet`. Wraps long text.
    pub(crate) fn item(&mut self, style: Style, bullet: &str, text: &str) -> io::Result<()> {
        let indent = bullet.chars().count();
        let lines = wrapped(text, self.text_columns().saturating_sub(indent));
        for (number, line) in lines.into_iter().enumerate() {
            match number {
                0 => self.line(styled(style, bullet) + &line)?,
                _ => self.line(format_args!("{:indent$}{line}", ""))?,
            }
        }
        Ok(())
    }

    /// Prints a paragraph.
    pub(crate) fn paragraph(&mut self, style: Style, text: &str) -> io::Result<()> {
        wrapped(text, self.text_columns()).into_iter().try_for_each(|line| self.line(styled(style, line)))
    }

    /// Prints a command that an operator can copy. Wraps a long command, and ends each continued
    /// line with a backslash.
    pub(crate) fn command(&mut self, command: &str) -> io::Result<()> {
        command_lines(command).into_iter().try_for_each(|line| self.line(line))
    }

    fn text_columns(&self) -> usize {
        self.width().unwrap_or(TEXT_COLUMNS).clamp(4 * LABEL_COLUMNS, TEXT_COLUMNS)
    }

    /// Prints text without changes. The text can have several lines.
    pub(crate) fn text(&mut self, text: &str) -> io::Result<()> {
        self.writer.write_all(text.as_bytes())
    }

    /// Pretty-prints a JSON document.
    pub(crate) fn document(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line(json(&serde_json::to_string_pretty(value).map_err(io::Error::from)?))
    }

    /// Prints a JSON value on one line.
    pub(crate) fn json_line(&mut self, value: &impl Serialize) -> io::Result<()> {
        self.line(json(&serde_json::to_string(value).map_err(io::Error::from)?))
    }

    /// Returns stdout for binary data. The bytes are written unchanged, even if they look like
    /// colour codes.
    pub(crate) fn raw(&mut self) -> io::Result<Raw> {
        self.writer.flush()?;
        Ok(Raw(io::BufWriter::with_capacity(64 << 10, self.sink.clone())))
    }

    /// Flushes stdout.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }

    /// Prints a remark on stderr, unless `quiet` is set.
    pub(crate) fn remark(&mut self, message: &str) {
        if !self.quiet {
            self.complain(message);
        }
    }

    /// Prints an error on stderr.
    pub(crate) fn complain(&mut self, message: &str) {
        // Escape control characters, because the message can contain untrusted file names. If
        // stderr is closed, the message is lost.
        let text = message_lines(&visible(message)).join("\n").replacen(NAME, &styled(BAD, NAME), 1);
        let _ = writeln!(self.complaints, "{text}");
    }
}

/// Writes binary data to stdout.
pub(crate) struct Raw(io::BufWriter<Sink>);

impl Write for Raw {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Every message begins with the name of the tool.
const NAME: &str = "log-repair";
/// The maximum width of a line of text, in columns.
const TEXT_COLUMNS: usize = 100;
/// The width of a label in characters.
const LABEL_COLUMNS: usize = 14;
/// In a message, this text introduces a suggested command. The command is the rest of the message.
const RUN: &str = "run: ";

/// Splits `text` into lines of at most `width` characters. A word that is longer than `width` is
/// not split. An option and its value stay on the same line.
fn wrapped(text: &str, width: usize) -> Vec<String> {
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
fn broken(line: &str) -> String {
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
fn command_lines(command: &str) -> Vec<String> {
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
fn message_lines(message: &str) -> Vec<String> {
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
                let (before, behind) = if *right { (padding.as_str(), "") } else { ("", padding.as_str()) };
                let _ = write!(line, "{before}{cell}{behind}  ");
            }
            line.trim_end().to_string()
        };
        self.rows.iter().map(line).collect()
    }
}

/// A number with its noun, for example "1 record" or "3 records".
pub(crate) fn count(number: u64, one: &str) -> String {
    match (number, one.strip_suffix('y')) {
        (1, _) => format!("1 {one}"),
        (_, Some(stem)) => format!("{number} {stem}ies"),
        (_, None) => format!("{number} {one}s"),
    }
}

/// `text` with a capital first letter.
pub(crate) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map(|first| first.to_uppercase().collect::<String>() + letters.as_str())
        .unwrap_or_default()
}

/// Formats offsets as text: "record 5", or "records 5..9" for the records from 5 to 8.
pub(crate) fn records(offsets: &Range<u64>) -> String {
    if offsets.end.saturating_sub(offsets.start) == 1 {
        format!("record {}", offsets.start)
    } else {
        format!("records {}..{}", offsets.start, offsets.end)
    }
}

/// Returns the text "all records below offset `end` are durable, because `proof`". If `proof`
/// already names those records, returns only `proof`.
pub(crate) fn durable(end: u64, proof: &str) -> String {
    let records = format!("all records below offset {end}");
    if proof.contains(&records) {
        proof.to_string()
    } else {
        format!("{records} are durable, because {proof}")
    }
}

/// Formats a size, for example "512 B" or "1.5 MiB".
pub(crate) fn bytes(number: u64) -> String {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    if number < 1024 {
        return format!("{number} B");
    }
    let mut tenths = u128::from(number) * 10 / 1024;
    let mut units = UNITS.iter();
    let mut unit = units.next();
    while tenths >= 10_240
        && let Some(next) = units.next()
    {
        tenths /= 1024;
        unit = Some(next);
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, unit.unwrap_or(&"B"))
}

/// Formats a log's uuid in the standard form.
pub(crate) fn uuid(bytes: &[u8; 16]) -> String {
    let mut text = String::with_capacity(36);
    for (index, byte) in bytes.iter().enumerate() {
        if matches!(index, 4 | 6 | 8 | 10) {
            text.push('-');
        }
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Formats a time as RFC 3339 in UTC. `millis` is the number of milliseconds since the Unix epoch.
pub(crate) fn time(millis: u64) -> String {
    let (days, rest) = (millis / 86_400_000, millis % 86_400_000);
    // This calculation starts each year in March, so that 29 February falls at the end of the year.
    // An `era` is 400 years.
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let march_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * march_month + 2) / 5 + 1;
    let month = if march_month < 10 { march_month + 3 } else { march_month - 9 };
    let year = era * 400 + year_of_era + u64::from(month <= 2);
    let (hour, minute) = (rest / 3_600_000, rest / 60_000 % 60);
    let (second, milli) = (rest / 1_000 % 60, rest % 1_000);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// Escapes the control characters in `text`.
pub(crate) fn visible(text: &str) -> Cow<'_, str> {
    if !text.chars().any(names::is_hidden) {
        return Cow::Borrowed(text);
    }
    let escape = |character: char| match names::is_hidden(character) {
        true => character.escape_default().to_string(),
        false => character.to_string(),
    };
    Cow::Owned(text.chars().map(escape).collect())
}

/// Escapes the control characters above U+001F, which serde leaves unchanged. The result is still
/// valid JSON, because these characters occur only inside strings.
fn json(text: &str) -> Cow<'_, str> {
    let is_hidden = |character: char| character >= ' ' && names::is_hidden(character);
    if !text.chars().any(is_hidden) {
        return Cow::Borrowed(text);
    }
    let escape = |character: char| match is_hidden(character) {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.to_string(),
    };
    Cow::Owned(text.chars().map(escape).collect())
}

/// Converts bytes to one line of text. Escapes control characters and invalid UTF-8.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            // Skip `escape_debug` for quotes, because they need no escaping. Escape backslashes, so
            // that literal data never looks like an escape sequence.
            if matches!(character, '\'' | '"') {
                text.push(character)
            } else {
                text.extend(character.escape_debug())
            }
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

/// Formats bytes as hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

/// Formats bytes in the same way as `hexdump -C`.
pub(crate) fn hexdump(bytes: &[u8]) -> Vec<String> {
    let lines = bytes.chunks(16).enumerate().map(|(number, row)| {
        let mut line = format!("{:08x} ", number * 16);
        for index in 0..16 {
            if index % 8 == 0 {
                line.push(' ');
            }
            let _ = match row.get(index) {
                Some(byte) => write!(line, "{byte:02x} "),
                None => write!(line, "   "),
            };
        }
        let shown =
            |byte: &u8| if byte.is_ascii_graphic() || *byte == b' ' { char::from(*byte) } else { '.' };
        line.push_str(" |");
        line.extend(row.iter().map(shown));
        line.push('|');
        line
    });
    lines.chain([format!("{:08x}", bytes.len())]).collect()
}

/// A range in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Span {
    pub(crate) start: u64,
    pub(crate) end: u64,
}

impl From<&Range<u64>> for Span {
    fn from(range: &Range<u64>) -> Span {
        Span { start: range.start, end: range.end }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_follow_the_calendar() {
        assert_eq!(time(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(time(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(time(1_709_251_199_999), "2024-02-29T23:59:59.999Z");
        assert_eq!(time(4_107_542_400_000), "2100-03-01T00:00:00.000Z");
        assert_eq!(time(1_735_689_599_000), "2024-12-31T23:59:59.000Z");
        // A damaged file can contain any timestamp, so even `u64::MAX` must work.
        assert!(time(u64::MAX).starts_with("584556019-"));
    }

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

    #[test]
    fn sizes_are_short() {
        assert_eq!(bytes(1023), "1023 B");
        assert_eq!(bytes(1024), "1.0 KiB");
        assert_eq!(bytes(1_572_864), "1.5 MiB");
        assert_eq!(bytes(u64::MAX), "15.9 EiB");
    }

    #[test]
    fn nothing_reaches_a_terminal_unescaped() {
        assert_eq!(escaped("grün \"5\" \\\n\u{1b}[2J".as_bytes()), "grün \"5\" \\\\\\n\\u{1b}[2J");
        assert_eq!(escaped(b"ab\xffc\x80"), "ab\\xffc\\x80");
    }

    #[test]
    fn a_hexdump_looks_like_hexdump() {
        let lines = hexdump(b"0123456789abcdef\x00!");
        assert_eq!(
            lines,
            [
                "00000000  30 31 32 33 34 35 36 37  38 39 61 62 63 64 65 66  |0123456789abcdef|",
                "00000010  00 21                                             |.!|",
                "00000012",
            ]
        );
    }
}
