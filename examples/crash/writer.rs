//! Appends records in a child process, and reports them to the parent process through a pipe.
//!
//! After the child is killed, the parent can still read all messages in the pipe. The message `>
//! LINE` means that an append starts. The message `= OFFSET LINE FSYNCS` means that the append
//! returned.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use stonelog::Log;

use crate::input::{self, Input};
use crate::{Outcome, THREADS, options};

/// The hidden argument that starts this program as the writer.
pub(crate) const CHILD_ARGUMENT: &str = "--be-the-writer";
/// The parent kills the writer after at least this many acknowledged lines. If the input has fewer
/// lines, the writer appends the input several times.
const LEAST_ACKNOWLEDGED: usize = 1_000;
/// On a slow disk, the parent kills the writer after this time, even if fewer lines were
/// acknowledged.
const LONGEST_SECONDS: u64 = 4;

/// The writer reads the lines from standard input and appends them until it is killed.
pub(crate) fn run(directory: Option<&Path>) -> Outcome<()> {
    let directory = directory.ok_or("the writer needs a directory argument")?;
    let mut text = Vec::new();
    std::io::stdin().read_to_end(&mut text)?;
    let lines = input::split(&text);
    let log = options().max_record_bytes(longest(&lines)).open(directory)?;
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let Err(error) = append_forever(&log, &lines, &next);
                // End the whole process, because the other threads would never end.
                eprintln!("the writer gave up: {error}");
                std::process::exit(1);
            });
        }
    });
    Ok(())
}

fn append_forever(
    log: &Log,
    lines: &[Vec<u8>],
    next: &AtomicUsize,
) -> Result<std::convert::Infallible, Box<dyn std::error::Error>> {
    let mut acknowledged = String::new();
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed) % lines.len();
        let line = lines.get(number).ok_or("no such line")?;
        note(&format!("{acknowledged}> {number}\n"))?;
        let offset = log.append(line)?;
        acknowledged = format!("= {offset} {number} {}\n", log.stats().fsyncs);
    }
}

/// Writes the whole message with one call, so that the parent never reads an incomplete message.
fn note(line: &str) -> std::io::Result<()> {
    std::io::stdout().lock().write_all(line.as_bytes())
}

/// The maximum size of a record: the default, or the length of the longest line if it is longer.
fn longest(lines: &[Vec<u8>]) -> u32 {
    let longest = lines.iter().map(Vec::len).max().unwrap_or(0);
    u32::try_from(longest).unwrap_or(u32::MAX).max(16 << 20)
}

/// What the parent knows about the writer.
#[derive(Default)]
pub(crate) struct Notes {
    /// The line number for each acknowledged offset.
    pub(crate) acknowledged: BTreeMap<u64, usize>,
    pub(crate) fsyncs: usize,
    pub(crate) seconds: f64,
    begun: usize,
}

impl Notes {
    /// The number of appends that started but were not acknowledged.
    pub(crate) fn in_flight(&self) -> usize {
        self.begun - self.acknowledged.len()
    }

    #[allow(clippy::cast_precision_loss, reason = "a ratio to look at")]
    pub(crate) fn fsyncs_per_line(&self) -> f64 {
        self.fsyncs as f64 / self.acknowledged.len().max(1) as f64
    }

    fn take(&mut self, line: &str) -> Outcome<()> {
        let strange = || format!("the writer said {line:?}");
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        match words.as_slice() {
            [">", _] => self.begun += 1,
            ["=", offset, number, fsyncs] => {
                let offset = offset.parse().map_err(|_| strange())?;
                let number = number.parse().map_err(|_| strange())?;
                self.fsyncs = self.fsyncs.max(fsyncs.parse().map_err(|_| strange())?);
                if self.acknowledged.insert(offset, number).is_some() {
                    return Err(format!("offset {offset} was acknowledged twice").into());
                }
            }
            _ => return Err(strange().into()),
        }
        Ok(())
    }
}

/// Starts the writer, kills it while it works, and returns its messages.
pub(crate) fn run_and_kill(directory: &Path, input: &Input) -> Outcome<Notes> {
    let mut child = Command::new(std::env::current_exe()?)
        .arg(CHILD_ARGUMENT)
        .arg(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut stdin = child.stdin.take().ok_or("the writer has no standard input")?;
    let pipe = child.stdout.take().ok_or("the writer has no standard output")?;
    stdin.write_all(&input.lines.join(&b'\n'))?;
    stdin.write_all(b"\n")?;
    drop(stdin);

    let enough = (input.lines.len() / 10 * 6).max(LEAST_ACKNOWLEDGED);
    let begun = Instant::now();
    let mut notes = Notes::default();
    let mut killed = false;
    for line in BufReader::new(pipe).lines() {
        notes.take(&line?)?;
        let waited = begun.elapsed() >= Duration::from_secs(LONGEST_SECONDS);
        let done = notes.acknowledged.len() >= enough || (waited && notes.acknowledged.len() >= 3);
        if done && !killed {
            // After SIGKILL, the child runs no signal handler and no destructor. The parent can
            // still read the messages in the pipe.
            child.kill()?;
            notes.seconds = begun.elapsed().as_secs_f64();
            killed = true;
        }
    }
    let status = child.wait()?;
    // If a signal killed the process, there is no exit code.
    if !killed || status.code().is_some() {
        return Err(format!("the writer ended by itself ({status}) before it was killed").into());
    }
    if notes.in_flight() == 0 {
        return Err("the kill did not interrupt any append: run the example again".into());
    }
    Ok(notes)
}
