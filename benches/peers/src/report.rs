//! The results of one run, and statistics about its rounds. The JSON file contains the same
//! results.

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

use crate::audit::{About, Way};
use crate::child::Failure;
use crate::level::Level;
use crate::machine::Machine;
use crate::task::Metrics;

/// The results of one or more runs on one machine. Each workload is from a single run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    /// The command of each run.
    pub commands: Vec<String>,
    pub machine: Machine,
    pub quick: bool,
    pub subjects: Vec<About>,
    pub cells: Vec<Cell>,
}

/// The results of one measured library in one workload.
#[derive(Debug, Serialize, Deserialize)]
pub struct Cell {
    pub workload: String,
    pub level: Option<Level>,
    pub subject: String,
    /// True if the cell measures a limit of the machine. False if it measures a library.
    pub is_limit: bool,
    /// The results of all verified rounds.
    pub rounds: Vec<Metrics>,
    /// Why a round failed. `None` if no round failed.
    pub failure: Option<Failure>,
}

/// Whether higher or lower numbers are better.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Better {
    More,
    Less,
}

/// Statistics of one metric over all rounds.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Statistic {
    pub best: f64,
    pub median: f64,
    /// The difference between the highest and the lowest value, divided by the median.
    pub spread: f64,
}

impl Statistic {
    /// Returns `None` if there are no values.
    pub fn of(values: &[f64], better: Better) -> Option<Statistic> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (least, most) = (*sorted.first()?, *sorted.last()?);
        let middle = sorted.len() / 2;
        let median =
            if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 };
        let best = match better {
            Better::More => most,
            Better::Less => least,
        };
        Some(Statistic {
            best,
            median,
            spread: if median == 0.0 { 0.0 } else { (most - least) / median.abs() },
        })
    }
}

impl Report {
    /// Adds the rows of another run.
    pub fn join(&mut self, other: Report) -> Result<()> {
        ensure!(
            self.machine == other.machine,
            "the runs are from two machines: {}; {}",
            self.machine,
            other.machine
        );
        for cell in &other.cells {
            let name = &cell.workload;
            ensure!(
                self.cells.iter().all(|own| own.workload != *name),
                "two runs have the row {name}; leave one out"
            );
        }
        self.commands.extend(other.commands);
        self.quick |= other.quick;
        self.cells.extend(other.cells);
        for mut about in other.subjects {
            match self.subjects.iter_mut().find(|own| own.name == about.name) {
                Some(own) => {
                    about.audits.retain(|audit| own.way(audit.declared).is_none());
                    own.audits.extend(about.audits);
                }
                None => self.subjects.push(about),
            }
        }
        Ok(())
    }

    /// What the appends of this library did in this workload. `None` if the workload has no level.
    pub fn way(&self, workload: &str, about: &About) -> Option<Way> {
        about.way(self.cell(workload, &about.name)?.level?)
    }

    pub fn cell(&self, workload: &str, subject: &str) -> Option<&Cell> {
        self.cells.iter().find(|cell| cell.workload == workload && cell.subject == subject)
    }

    /// The statistics of a metric. Returns `None` if any round failed.
    pub fn statistic(
        &self,
        workload: &str,
        subject: &str,
        metric: &str,
        better: Better,
    ) -> Option<Statistic> {
        let cell = self.cell(workload, subject)?;
        if cell.failure.is_some() {
            return None;
        }
        let values: Vec<f64> =
            cell.rounds.iter().filter_map(|metrics| metrics.get(metric).copied()).collect();
        Statistic::of(&values, better)
    }

    /// The median of the rounds.
    pub fn median(&self, workload: &str, subject: &str, metric: &str, better: Better) -> Option<f64> {
        Some(self.statistic(workload, subject, metric, better)?.median)
    }

    /// The names of the machine limits that were measured for `workload`.
    pub fn limits(&self, workload: &str) -> impl Iterator<Item = &str> {
        let cells = self.cells.iter().filter(move |cell| cell.workload == workload && cell.is_limit);
        cells.map(|cell| cell.subject.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn best_is_the_highest_rate_or_the_lowest_time() {
        let values = [3.0, 1.0, 2.0];
        assert_eq!(
            Statistic::of(&values, Better::More),
            Some(Statistic { best: 3.0, median: 2.0, spread: 1.0 })
        );
        assert_eq!(
            Statistic::of(&values, Better::Less),
            Some(Statistic { best: 1.0, median: 2.0, spread: 1.0 })
        );
        assert_eq!(Statistic::of(&[2.0, 4.0], Better::More).map(|statistic| statistic.median), Some(3.0));
        assert_eq!(Statistic::of(&[], Better::More), None);
    }
}
