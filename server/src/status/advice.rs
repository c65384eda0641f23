//! Prints the problems of the cluster as text. The page shows the same data. All is pure.
//!
//! Invariant: nothing here decides anything. A command stays on a line of its own, to be copied.

use super::Length;
use super::problems::{Problem, Severity, Step};

/// Begins the line that fails `status --strict`, although no problem is a failure.
pub const NO_RESTART: &str = "restart no node yet: ";

pub fn of_problems(problems: &[Problem<'_>], length: Length) -> String {
    problems.iter().map(|problem| of_problem(problem, length)).collect()
}

fn of_problem(problem: &Problem<'_>, length: Length) -> String {
    let Problem { severity, title, cause, places, more, steps, .. } = problem;
    let severity = match severity {
        Severity::Failure => "FAILURE",
        Severity::Warning => "WARNING",
        Severity::Note => "NOTE",
    };
    let mut names: Vec<String> = places.iter().map(ToString::to_string).collect();
    names.extend((*more > 0).then(|| format!("and {more} more")));
    let names = if names.is_empty() { String::new() } else { format!(": {}", names.join(", ")) };
    let mut text = length.line(0, &format!("{severity}: {title}{names}"));
    text.extend(cause.iter().map(|cause| length.line(2, cause)));
    for Step { words, command } in steps {
        text += &length.line(2, words);
        text.extend(command.iter().map(|command| format!("    {command}\n")));
    }
    text
}
