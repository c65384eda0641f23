//! `queue list` and `queue show`. They take no lock, and see what is durable.
//!
//! Invariant: the bytes and the reason of a job are escaped, so they stay text on a terminal.
#![expect(clippy::disallowed_types, reason = "this prints stored times, and reads no clock")]

use std::io::{self, Write};
use std::path::Path;
use std::time::SystemTime;

use serde::Serialize;
use stonelog::internals::{OutsideJobs, QueueReport, names, queue_report};
use stonelog::{Error, JobInfo, JobState};

use super::damage;
use super::owner::Workers;
use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, Hex, ODD, Output, SCHEMA_VERSION, STRONG, styled};
use crate::system;

const COLUMNS: usize = 100;
const ID_COLUMNS: usize = 10;

#[derive(Debug, clap::Args)]
pub(super) struct ListArguments {
    #[command(flatten)]
    directory: Directory,
    /// Lists only the jobs in this state.
    #[arg(long, value_parser = STATES.map(|(name, _)| name))]
    state: Option<String>,
    /// Lists at most this many jobs.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Also shows when each job is due, or which process has it, and since when.
    #[arg(long, short)]
    long: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct ShowArguments {
    #[command(flatten)]
    directory: Directory,
    /// The job's id.
    id: u64,
}

const STATES: [(&str, JobState); 4] = [
    ("waiting", JobState::Waiting),
    ("delayed", JobState::Delayed),
    ("running", JobState::Running),
    ("failed", JobState::Failed),
];

pub(super) fn name_of(state: JobState) -> &'static str {
    STATES.iter().find(|(_, known)| *known == state).map_or("unknown", |(name, _)| name)
}

pub(super) fn jobs_in(directory: &Path, state: Option<JobState>) -> OutsideJobs {
    OutsideJobs::new(system::disk(), directory, state)
}

/// The library's advice is for a program that opens a log.
pub(super) fn failure(error: Error) -> Failure {
    match error {
        Error::NoLog { directory } => {
            Failure::Said(format!("there is no queue in {}. Check the path", names::shell(&directory)))
        }
        Error::Locked { path, pid } => Failure::Said(format!(
            "{} has the queue in {} for itself, so nothing was changed. Stop it first, or let it open the queue \
             with the option shared",
            pid.map_or("another process".to_string(), |pid| format!("process {pid}")),
            names::shell(path.parent().unwrap_or(&path))
        )),
        other => other.into(),
    }
}

pub(super) fn check_is_queue(directory: &Path) -> Result<(), Failure> {
    jobs_in(directory, None).get(u64::MAX).map(drop).map_err(failure)
}

pub(super) fn read_report(directory: &Path) -> Result<QueueReport, Failure> {
    if let Some(report) = queue_report(system::disk(), directory).map_err(failure)? {
        return Ok(report);
    }
    // Its error says what the directory has instead.
    check_is_queue(directory)?;
    Err(Failure::Said("the queue was only just created. Run the command again".to_string()))
}

pub(super) fn find(jobs: &mut OutsideJobs, directory: &Path, id: u64) -> Result<JobInfo, Failure> {
    if let Some(job) = jobs.get(id).map_err(failure)? {
        return Ok(job);
    }
    let missing = jobs.missing().filter(|missing| damage::needs_action(missing));
    if let Some(missing) = missing {
        let damage = damage::what_and_advice(missing, directory);
        if missing.ids.contains(id) {
            return Err(Failure::Damaged(format!("job {id} cannot be read: {damage}")));
        }
        if missing.may_be_more || missing.jobs > missing.ids.count() {
            return Err(Failure::Damaged(format!("job {id} was not found, but it may be missing: {damage}")));
        }
    }
    let may_be_lost = jobs.lost() > missing.map_or(0, |missing| missing.jobs);
    let fates = if may_be_lost { "has ended, is lost," } else { "has ended," };
    Err(Failure::Said(format!(
        "the queue has no job {id}: it {fates} or was never pushed. Nothing was changed. To see the jobs, \
         run: log-repair queue list {}",
        names::shell(directory)
    )))
}

#[derive(Serialize)]
struct JsonJob<'a> {
    schema_version: u32,
    id: u64,
    state: &'static str,
    attempts: u32,
    pushed_at: String,
    due_at: Option<String>,
    failed_at: Option<String>,
    reason: Option<&'a str>,
    length: usize,
    text: Option<&'a str>,
    hex: Option<Hex<'a>>,
    priority: i8,
    key: Option<&'a str>,
    key_hex: Option<String>,
    process_id: Option<u32>,
    taken_at: Option<String>,
}

impl JsonJob<'_> {
    fn of(job: &JobInfo) -> JsonJob<'_> {
        let text = std::str::from_utf8(&job.bytes).ok();
        let key = job.key.as_deref().and_then(|key| std::str::from_utf8(key).ok());
        JsonJob {
            schema_version: SCHEMA_VERSION,
            id: job.id,
            state: name_of(job.state),
            attempts: job.attempts,
            pushed_at: time(job.pushed_at),
            due_at: job.due_at.map(time),
            failed_at: job.failed_at.map(time),
            reason: job.reason.as_deref(),
            length: job.bytes.len(),
            text,
            hex: text.is_none().then_some(Hex(&job.bytes)),
            priority: job.priority,
            key,
            key_hex: job.key.as_deref().filter(|_| key.is_none()).map(hex::encode),
            process_id: job.process_id,
            taken_at: job.taken_at.map(time),
        }
    }
}

fn time(time: SystemTime) -> String {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    output::time(since.as_millis().try_into().unwrap_or(u64::MAX))
}

/// `start`, and as much of `bytes` as fits on the line.
fn line(start: String, bytes: &[u8]) -> String {
    let line = start + &output::escaped(bytes.get(..4 * COLUMNS).unwrap_or(bytes));
    if line.chars().count() <= COLUMNS {
        return line;
    }
    line.chars().take(COLUMNS - 3).chain("...".chars()).collect()
}

/// Prints the first line of each job in a list.
#[derive(Default)]
struct Rows {
    /// The columns between the id and the bytes. Most jobs share them with the one before.
    middle: String,
    middle_of: Option<(JobState, u32, u128)>,
}

impl Rows {
    fn print(&mut self, job: &JobInfo, output: &mut Output) -> io::Result<()> {
        let millis = job.pushed_at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis();
        let middle_of = Some((job.state, job.attempts, millis));
        if self.middle_of != middle_of {
            self.middle =
                format!("  {:<7}  {:>8}  {}  ", name_of(job.state), job.attempts, time(job.pushed_at));
            self.middle_of = middle_of;
        }
        let digits = job.id.checked_ilog10().map_or(1, |log| log as usize + 1);
        let room = COLUMNS.saturating_sub(digits.max(ID_COLUMNS) + self.middle.len());
        let (shown, end) = match job.bytes.len() <= room {
            true => (job.bytes.as_slice(), "\n"),
            false => (job.bytes.get(..room.saturating_sub(3)).unwrap_or_default(), "...\n"),
        };
        // Only in plain text is each byte one column.
        if !output::is_plain(job.bytes.get(..=room).unwrap_or(&job.bytes)) {
            return output.line(line(format!("{:>ID_COLUMNS$}{}", job.id, self.middle), &job.bytes));
        }
        let to = output.raw();
        to.write_all([b' '; ID_COLUMNS].get(digits..).unwrap_or_default())?;
        write!(to, "{}{}", job.id, self.middle)?;
        to.write_all(shown)?;
        to.write_all(end.as_bytes())
    }
}

/// The line below a job in a list. Scripts count lines, so a plain job gets one only if `is_long`.
fn details(job: &JobInfo, is_long: bool) -> Option<String> {
    let parts = [
        (job.priority != 0).then(|| format!("priority: {}", job.priority)),
        job.due_at.filter(|_| is_long).map(|at| format!("due: {}", time(at))),
        job.process_id.map(|pid| format!("process: {pid}")),
        job.taken_at.map(|at| format!("taken: {}", time(at))),
        job.key.as_ref().map(|_| "key: ".to_string()),
    ];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    (!text.is_empty()).then(|| line(format!("{:12}{text}", ""), job.key.as_deref().unwrap_or_default()))
}

pub(super) fn list(arguments: &ListArguments, json: bool, output: &mut Output) -> Result<Exit, Failure> {
    let state = STATES.iter().find(|(name, _)| Some(*name) == arguments.state.as_deref());
    let mut jobs = jobs_in(&arguments.directory.path, state.map(|(_, state)| *state));
    print_jobs(&mut jobs, arguments, json, output)?;
    let Some(missing) = jobs.missing().filter(|missing| damage::needs_action(missing)) else {
        return Ok(Exit::Clean);
    };
    output.flush()?;
    let damage = damage::what_and_advice(missing, &arguments.directory.path);
    Err(Failure::Damaged(format!("the list is incomplete: {damage}")))
}

fn print_jobs(
    jobs: &mut OutsideJobs,
    arguments: &ListArguments,
    json: bool,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut jobs = jobs.peekable();
    match jobs.peek() {
        Some(Err(error)) => return Err(failure(error.clone())),
        _ if json => {}
        Some(Ok(_)) => {
            output.line(styled(STRONG, format!("{:>10}  state    attempts  {:<24}  job", "id", "pushed")))?
        }
        None => output.line(
            arguments.state.as_ref().map_or("No jobs.".to_string(), |name| format!("No {name} jobs.")),
        )?,
    }
    let mut workers = Workers::of(&arguments.directory.path);
    let mut rows = Rows::default();
    for job in jobs.take(arguments.limit.unwrap_or(usize::MAX)) {
        let mut job = job.map_err(failure)?;
        if json || arguments.long {
            workers.add_to(&mut job, output);
        }
        if json {
            output.json_line(&JsonJob::of(&job))?;
            continue;
        }
        rows.print(&job, output)?;
        if let Some(details) = details(&job, arguments.long) {
            output.line(details)?;
        }
        if let Some(reason) = &job.reason {
            output.line(styled(ODD, line(format!("{:12}reason: ", ""), reason.as_bytes())))?;
        }
    }
    Ok(())
}

pub(super) fn show(arguments: &ShowArguments, json: bool, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    let mut job = find(&mut jobs_in(directory, None), directory, arguments.id)?;
    Workers::of(directory).add_to(&mut job, output);
    if json {
        output.json_line(&JsonJob::of(&job))?;
        return Ok(Exit::Clean);
    }
    let fields = [
        ("id:", Some(job.id.to_string())),
        ("state:", Some(name_of(job.state).to_string())),
        ("attempts:", Some(job.attempts.to_string())),
        ("priority:", (job.priority != 0).then(|| job.priority.to_string())),
        ("key:", job.key.as_deref().map(output::escaped)),
        ("pushed:", Some(time(job.pushed_at))),
        ("due:", job.due_at.map(time)),
        ("taken:", job.taken_at.map(time)),
        ("process:", job.process_id.map(|pid| pid.to_string())),
        ("failed:", job.failed_at.map(time)),
        ("reason:", job.reason.map(|reason| output::escaped(reason.as_bytes()))),
        ("job:", Some(output::escaped(&job.bytes))),
    ];
    for (label, text) in fields {
        // `Output::field` would take a part of the user's text for a command to copy.
        text.map(|text| output.line(format_args!("{label:<10}{text}"))).transpose()?;
    }
    Ok(Exit::Clean)
}
