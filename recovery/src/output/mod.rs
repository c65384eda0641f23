//! Prints all output of this tool. Handles streams, colours, line wrapping, and value formatting.
//!
//! Only this module writes to stdout and stderr. For safety, the module escapes special characters
//! when it prints log data as text.

mod destination;
mod layout;
mod record;
mod values;

use std::fmt;
use std::io::{self, IsTerminal, Write};

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
use serde::Serialize;
pub(crate) use tabwriter::Alignment;

pub(crate) use destination::Destination;
use layout::{
    LABEL_COLUMNS, NAME, RUN, TEXT_COLUMNS, aligned, broken, command_lines, message_lines, wrapped,
};
pub(crate) use record::{Hex, escaped, for_terminal, is_plain, write_escaped, write_hexdump};
use record::{VisibleJson, write_json};
pub(crate) use values::{Span, bytes, capital, count, durable, escaped_path, records, time, uuid, visible};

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
    destination: Destination,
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
            destination: Destination::of_stdout(),
            stdout: Box::new(io::stdout()),
            stderr: Box::new(io::stderr()),
        }
    }

    /// Sends the output to the given writers. By default, the output has no colours.
    pub fn to(stdout: impl Write + Send + 'static, stderr: impl Write + Send + 'static) -> Streams {
        Streams {
            choices: (ColorChoice::Never, ColorChoice::Never),
            terminal: false,
            destination: Destination::Other,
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

/// Stdout, with the number of bytes that it has received.
struct Sink {
    stdout: Box<dyn Write + Send>,
    written_bytes: u64,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.stdout.write(bytes)?;
        self.written_bytes += length as u64;
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }
}

/// Prints results and messages.
pub(crate) struct Output {
    writer: io::BufWriter<Sink>,
    has_colour: bool,
    complaints: AutoStream<Box<dyn Write + Send>>,
    terminal: bool,
    destination: Destination,
    quiet: bool,
}

impl Output {
    /// `choice` overrides the default colour setting. If `quiet` is true, only results and errors
    /// are printed.
    pub(crate) fn new(streams: Streams, choice: Option<ColorChoice>, quiet: bool) -> Output {
        let sink = Sink { stdout: streams.stdout, written_bytes: 0 };
        Output {
            writer: io::BufWriter::with_capacity(64 << 10, sink),
            has_colour: choice.unwrap_or(streams.choices.0) != ColorChoice::Never,
            // `--color` affects only stdout, not stderr.
            complaints: AutoStream::new(streams.stderr, streams.choices.1),
            terminal: streams.terminal,
            destination: streams.destination,
            quiet,
        }
    }

    /// Whether to show a progress bar on a terminal.
    pub(crate) fn wants_progress(&self) -> bool {
        !self.quiet
    }

    /// Whether to print only results and errors.
    pub(crate) fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Whether stdout is a terminal.
    pub(crate) fn is_terminal(&self) -> bool {
        self.terminal
    }

    pub(crate) fn destination(&self) -> Destination {
        self.destination
    }

    /// The number of bytes that stdout has received. It is exact only after a successful flush.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.writer.get_ref().written_bytes
    }

    /// The width of the terminal, if stdout is a terminal.
    pub(crate) fn width(&self) -> Option<usize> {
        let size = if self.terminal { terminal_size::terminal_size() } else { None };
        size.map(|(width, _)| usize::from(width.0))
    }

    /// Prints one line.
    pub(crate) fn line(&mut self, line: impl fmt::Display) -> io::Result<()> {
        self.text(&format!("{line}\n"))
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

    /// Prints `rows` in columns, below `heading`.
    pub(crate) fn table<const N: usize>(
        &mut self,
        alignment: Alignment,
        heading: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) -> io::Result<()> {
        let rows = Vec::from_iter([heading.map(String::from)].into_iter().chain(rows));
        for (number, line) in aligned(&rows, alignment)?.lines().map(str::trim_end).enumerate() {
            if number == 0 { self.line(styled(STRONG, line))? } else { self.line(line)? }
        }
        Ok(())
    }

    /// Prints a command that an operator can copy. Wraps a long command, and ends each continued
    /// line with a backslash.
    pub(crate) fn command(&mut self, command: &str) -> io::Result<()> {
        command_lines(command).into_iter().try_for_each(|line| self.line(line))
    }

    fn text_columns(&self) -> usize {
        self.width().unwrap_or(TEXT_COLUMNS).clamp(4 * LABEL_COLUMNS, TEXT_COLUMNS)
    }

    /// Prints text, which can have several lines. Removes its colours, unless stdout gets colours.
    pub(crate) fn text(&mut self, text: &str) -> io::Result<()> {
        let has_codes = text.bytes().any(|byte| byte.is_ascii_control() && byte != b'\n');
        if self.has_colour || !has_codes {
            return self.writer.write_all(text.as_bytes());
        }
        strip_str(text).try_for_each(|piece| self.writer.write_all(piece.as_bytes()))
    }

    /// Prints one line in a style. The line must have no control characters.
    pub(crate) fn styled_line(&mut self, style: Style, line: impl fmt::Display) -> io::Result<()> {
        match self.has_colour {
            true => writeln!(self.writer, "{style}{line}{style:#}"),
            false => writeln!(self.writer, "{line}"),
        }
    }

    /// Pretty-prints a JSON document.
    pub(crate) fn document(&mut self, value: &impl Serialize) -> io::Result<()> {
        let text = serde_json::to_string_pretty(value)?;
        write_json(&mut self.writer, &text)?;
        self.writer.write_all(b"\n")
    }

    /// Prints a JSON value on one line. It makes no copy of the value, which can have a large record.
    pub(crate) fn json_line(&mut self, value: &impl Serialize) -> io::Result<()> {
        value.serialize(&mut serde_json::Serializer::with_formatter(&mut self.writer, VisibleJson))?;
        self.writer.write_all(b"\n")
    }

    /// Returns stdout for bytes that must stay unchanged, even if they look like colour codes.
    pub(crate) fn raw(&mut self) -> &mut impl Write {
        &mut self.writer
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

    /// Prints lines on stderr that another process has printed. They must be escaped.
    #[cfg(target_os = "linux")]
    pub(crate) fn quote(&mut self, lines: &[String]) {
        for line in lines {
            // If stderr is closed, the lines are lost.
            let _ = writeln!(self.complaints, "{line}");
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
