//! `queue health` fails if a queue is damaged, has lost jobs, is not being worked off, or its owner is frozen.
//!
//! Invariant: it changes nothing, and never counts as a worker. So an alarm can run it each minute.

use std::time::Duration;

use serde::Serialize;
use stonelog::Error;
use stonelog::internals::QueueReport;

use super::counts::{STALLED, millis, rounded};
use super::list::{failure, read_report};
use super::{damage, losses, owner};
use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::lock;
use crate::output::{self, BAD, GOOD, Output, SCHEMA_VERSION};
use crate::time::parse_duration;

#[derive(Debug, clap::Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// Fails if a job has been due for longer, such as 90s or 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "5m")]
    max_wait: Duration,
    /// Accepts that no process takes jobs, as with a worker that cron starts.
    #[arg(long)]
    allow_no_worker: bool,
    /// Fails if the process that serves the queue does not answer within this time.
    #[arg(long, value_name = "TIME", value_parser = parse_timeout, default_value = "10s")]
    timeout: Duration,
}

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    Some(parse_duration(text)?).filter(|time| !time.is_zero()).ok_or("no process can answer in no time")
}

#[derive(Serialize)]
struct Problem {
    code: &'static str,
    what: String,
}

#[derive(Serialize)]
struct Json<'a> {
    schema_version: u32,
    healthy: bool,
    problems: &'a [Problem],
    due: u64,
    running: u64,
    lost: u64,
    oldest_due_millis: Option<u64>,
    taking_processes: Option<u64>,
}

pub(super) fn run(arguments: &Arguments, json: bool, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    let mut report = read_report(directory)?;
    let frozen = match owner::update(&mut report, directory, arguments.timeout) {
        Err(Error::Unanswered { pid, .. }) => Some(frozen(pid, "does not answer")),
        Err(error) => return Err(failure(error)),
        Ok(()) => lock::stopped_holder(directory).map(|pid| frozen(Some(pid), "is stopped")),
    };
    let problems: Vec<Problem> = frozen.into_iter().chain(problems_of(&report, arguments)).collect();
    let summary = Json {
        schema_version: SCHEMA_VERSION,
        healthy: problems.is_empty(),
        problems: &problems,
        due: report.stats.waiting.saturating_sub(report.stats.delayed),
        running: report.stats.running,
        lost: report.stats.lost,
        oldest_due_millis: report.stats.oldest_due.map(millis),
        taking_processes: report.stats.taking_processes,
    };
    if json {
        output.json_line(&summary)?;
    } else if !summary.healthy {
        problems.iter().try_for_each(|problem| output.item(BAD, "Unhealthy: ", &problem.what))?;
    } else if !output.is_quiet() {
        let lost = if summary.lost > 0 { format!(", {} lost for good", summary.lost) } else { String::new() };
        let text = format!("{} due, {} running{lost}.", output::count(summary.due, "job"), summary.running);
        output.item(GOOD, "Healthy: ", &text)?;
    }
    Ok(if summary.healthy { Exit::Clean } else { Exit::Unhealthy })
}

fn frozen(pid: Option<u32>, symptom: &str) -> Problem {
    let process = pid.map_or("a process".to_string(), |pid| format!("process {pid}"));
    let what = format!("{process} owns the queue, and {symptom}. Let it go on, or end it.");
    Problem { code: "frozen", what }
}

fn problems_of(report: &QueueReport, arguments: &Arguments) -> Vec<Problem> {
    let stats = &report.stats;
    let mut problems = Vec::new();
    if let Some(missing) = report.missing.as_ref().filter(|missing| damage::needs_action(missing)) {
        let what = damage::what_and_choices(missing, &arguments.directory.path);
        problems.push(Problem { code: "damaged", what });
    }
    if !report.losses.is_empty() {
        let what = losses::what_and_advice(report, &arguments.directory.path);
        problems.push(Problem { code: "lost", what });
    }
    // Without a worker, a job that looks running is that of a dead one.
    let has_work = stats.waiting > stats.delayed || stats.running > 0;
    if has_work && stats.taking_processes == Some(0) && !arguments.allow_no_worker {
        let what = "jobs are due, and no process takes any. Start a worker.".to_string();
        problems.push(Problem { code: "no-worker", what });
    }
    if let Some(wait) = stats.oldest_due.filter(|wait| *wait > arguments.max_wait) {
        let advice = if report.is_stalled { STALLED } else { "The workers are too few, or hang" };
        let what = format!("a job has been due for {}. {}.", rounded(millis(wait)), output::capital(advice));
        problems.push(Problem { code: "overdue", what });
    }
    problems
}
