//! What a command shows: text for people, or one JSON object. It also asks before a command destroys something.
//!
//! Invariant: names and records come from other users. They reach a terminal only through [`shown`].

use std::fmt::Write as _;
use std::io::{IsTerminal, Write};

use serde_json::{Map, Value};
use tabwriter::TabWriter;

use crate::commands::archive::readable;
use crate::commands::remote::{Target, print, print_json, print_plan};
use crate::support::system::print_error;

/// A longer list shows only this many of its lines.
const EXAMPLES: usize = 10;

/// The work of one subcommand.
pub trait Action: clap::Args {
    fn run(&self, target: &Target, output: &mut Output) -> impl Future<Output = Result<(), String>> + Send;
}

// A subcommand, with the flags that all have. A doc comment would become its help.
#[derive(clap::Args)]
pub struct With<A: Action> {
    #[command(flatten)]
    action: A,
    /// Prints the result as one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

impl<A: Action> With<A> {
    /// The exit code means the same with and without `--json`.
    pub async fn run(self) -> Result<(), String> {
        let mut output = Output { is_json: self.json, fields: Map::new() };
        let verdict = self.action.run(&self.target, &mut output).await;
        if self.json {
            output.set("error", verdict.clone().err());
            print_json(&output.fields.into())?;
        }
        verdict.map_err(|why| readable(&why))
    }
}

#[derive(clap::Args)]
pub struct Consent {
    /// Does not ask
    #[arg(long)]
    yes: bool,
}

pub struct Output {
    is_json: bool,
    fields: Map<String, Value>,
}

impl Output {
    /// Prints text, unless the user wants JSON.
    pub fn say(&self, text: &str) -> Result<(), String> {
        if self.is_json { Ok(()) } else { print(text) }
    }

    /// Sets a field of the JSON object.
    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.fields.insert(name.to_string(), value.into());
    }

    /// Shows the `plan`, and fails unless the user agrees.
    pub fn confirm(&self, plan: &str, question: &str, consent: &Consent) -> Result<(), String> {
        if self.is_json {
            print_error(plan);
        } else {
            print_plan(plan)?;
        }
        if consent.yes {
            return Ok(());
        }
        if !std::io::stdin().is_terminal() {
            return Err("nothing is changed. To go on, add --yes".to_string());
        }
        print_error(&format!("{question} [y/N] "));
        let mut answer = String::new();
        std::io::stdin()
            .read_line(&mut answer)
            .map_err(|error| format!("cannot read the answer: {error}"))?;
        let is_yes = ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str());
        if is_yes { Ok(()) } else { Err("nothing is changed".to_string()) }
    }
}

/// Tells the user something that is no result.
pub fn note(text: &str) {
    print_error(&format!("stonelogd: {}\n", readable(text)));
}

/// A note that a command gives only once.
#[derive(Default)]
pub struct Warning {
    is_given: bool,
}

impl Warning {
    pub fn once(&mut self, text: impl FnOnce() -> String) {
        if !std::mem::replace(&mut self.is_given, true) {
            note(&text());
        }
    }
}

/// Whether a terminal would obey this character, or turn the text around it.
pub fn is_command(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// One line of text, with escapes for all that a terminal would not just show.
pub fn shown(bytes: impl AsRef<[u8]>) -> String {
    let mut text = String::new();
    for chunk in bytes.as_ref().utf8_chunks() {
        for letter in chunk.valid().chars() {
            if is_command(letter) {
                text.extend(letter.escape_default());
            } else {
                text.push(letter);
            }
        }
        for byte in chunk.invalid() {
            // A string takes all writes.
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text
}

pub fn counted<N: std::fmt::Display + PartialEq + From<u8>>(count: N, noun: &str) -> String {
    let ending = if count == N::from(1) { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

/// The first lines of a list that can be long.
pub fn listed(lines: impl ExactSizeIterator<Item = String>) -> String {
    let more = lines.len().saturating_sub(EXAMPLES);
    let mut text = String::from_iter(lines.take(EXAMPLES).map(|line| format!("  {line}\n")));
    if more > 0 {
        text += &format!("  and {more} more. --json lists them\n");
    }
    text
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_string(),
        Value::String(text) => shown(text),
        Value::Array(items) => Vec::from_iter(items.iter().map(cell)).join(","),
        other => other.to_string(),
    }
}

/// Shows these fields of JSON objects. So the table and `--json` have the same names and values.
pub fn table(columns: &[&str], rows: &[Value]) -> String {
    let mut lines = vec![columns.join("\t").to_uppercase()];
    for row in rows {
        let cells = columns.iter().map(|name| cell(row.get(name).unwrap_or(&Value::Null)));
        lines.push(Vec::from_iter(cells).join("\t"));
    }
    let mut writer = TabWriter::new(Vec::new());
    // Writing to a vector cannot fail.
    let _ = writer.write_all(lines.join("\n").as_bytes());
    let aligned = writer.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&aligned).lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hostile_bytes_stay_one_line_of_text() {
        assert_eq!(shown("Müller\u{1b}[2J\n\u{9b}\u{202e}"), r"Müller\u{1b}[2J\n\u{9b}\u{202e}");
        assert_eq!(shown(b"a\xff\xc3"), r"a\xff\xc3");
    }

    #[test]
    fn a_table_aligns_its_cells() {
        let rows = [json!({ "name": "a\tb", "nodes": [1, 2] }), json!({ "name": "orders" })];
        assert_eq!(table(&["name", "nodes"], &rows), "NAME    NODES\na\\tb    1,2\norders  -\n");
    }
}
