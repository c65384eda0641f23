//! Keeps the figures, and saves each one at once, so that a run that breaks off loses nothing.
//!
//! A line of the file has a server, the number of nodes, a row, a figure and its value, with tabs.
//! A line that starts with `#` is a note: the machine, the commit, or a failure.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result, bail};

struct Figure {
    server: String,
    nodes: usize,
    row: String,
    name: String,
    value: f64,
}

#[derive(Default)]
pub struct Results {
    figures: Vec<Figure>,
    pub notes: Vec<String>,
    file: Option<File>,
}

impl Results {
    pub fn read(path: &Path) -> Result<Results> {
        let mut results = Results::default();
        let text = fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        for (index, line) in text.lines().enumerate() {
            results.take(line).with_context(|| format!("line {} of {}", index + 1, path.display()))?;
        }
        Ok(results)
    }

    /// Reads the file if it exists, and appends all new figures to it.
    pub fn continued(path: &Path) -> Result<Results> {
        let file = File::options().create(true).append(true).open(path);
        let file = file.with_context(|| format!("opening {}", path.display()))?;
        Ok(Results { file: Some(file), ..Results::read(path)? })
    }

    fn take(&mut self, line: &str) -> Result<()> {
        if let Some(note) = line.strip_prefix("# ") {
            self.notes.push(note.into());
            return Ok(());
        }
        let [server, nodes, row, name, value] = line.split('\t').collect::<Vec<_>>()[..] else {
            bail!("expected five fields with tabs between them")
        };
        let (nodes, value) = (nodes.parse()?, value.parse()?);
        self.figures.push(Figure { server: server.into(), nodes, row: row.into(), name: name.into(), value });
        Ok(())
    }

    fn save(&mut self, line: &str) -> Result<()> {
        if let Some(file) = &mut self.file {
            writeln!(file, "{line}")?;
        }
        self.take(line)
    }

    pub fn add(&mut self, server: &str, nodes: usize, row: &str, name: &str, value: f64) -> Result<()> {
        self.save(&format!("{server}\t{nodes}\t{row}\t{name}\t{value:.4}"))
    }

    pub fn note(&mut self, note: &str) -> Result<()> {
        if self.notes.iter().any(|known| known == note) {
            return Ok(());
        }
        self.save(&format!("# {}", note.replace('\n', " ")))
    }

    /// The median of all rounds.
    pub fn get(&self, server: &str, nodes: usize, row: &str, name: &str) -> Option<f64> {
        let wanted = |figure: &&Figure| {
            (&*figure.server, figure.nodes, &*figure.row, &*figure.name) == (server, nodes, row, name)
        };
        let mut values: Vec<f64> = self.figures.iter().filter(wanted).map(|figure| figure.value).collect();
        values.sort_by(f64::total_cmp);
        Some((values.get(values.len() / 2)? + values[(values.len() - 1) / 2]) / 2.0)
    }

    /// The number of nodes and the row of each measurement that has this figure, in their first order.
    pub fn rows_with(&self, name: &str) -> Vec<(usize, &str)> {
        let mut rows = Vec::new();
        for figure in self.figures.iter().filter(|figure| figure.name == name) {
            if !rows.contains(&(figure.nodes, &*figure.row)) {
                rows.push((figure.nodes, &*figure.row));
            }
        }
        rows.sort_by_key(|(nodes, _)| *nodes);
        rows
    }
}

/// Three significant digits, with commas between thousands.
pub fn number(value: f64) -> String {
    match value {
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => {
            let unit = 10_f64.powi((value.log10() as i32 - 2).max(0));
            let mut digits = format!("{:.0}", (value / unit).round() * unit);
            for position in (1..digits.len()).rev().skip(2).step_by(3) {
                digits.insert(position, ',');
            }
            digits
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_have_three_digits() {
        let texts = [0.456, 9.999, 99.99, 456.7, 1234.0, 999_999.0, 123_456.0].map(super::number);
        assert_eq!(texts, ["0.46", "10.0", "100", "457", "1,230", "1,000,000", "123,000"]);
    }
}
