//! Reads where each log ends in each backup, and plans a restore by the rules of `merge`.
//!
//! Invariant: each log of the chosen catalogue either has a whole copy in the plan, or is listed as lost.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::merge::{Kind, LogCopy, drop_lacking, has_whole, newest, not_ahead};
use super::source::Source;
use crate::format::names;
use crate::format::recovery::RecoveryReport;
use crate::format::state::{CATALOGUE, Catalogue, State};
use crate::offline::progress::Progress;
use crate::offline::share::{is_current, is_named, moving};

/// All logs go by their keys.
#[derive(Default)]
pub(super) struct RestorePlan {
    pub(super) catalogue: Catalogue,
    /// For each log, the places of the sources that have the chosen copy.
    pub(super) picks: BTreeMap<String, Vec<usize>>,
    /// The logs with positions of which a newer copy is left out.
    pub(super) older: Vec<String>,
    /// The logs of which no backup has a whole copy.
    pub(super) lost: Vec<String>,
    /// Those of them with newer records in a worse copy, and the offsets of those records.
    left_out: BTreeMap<String, Range<u64>>,
}

impl RestorePlan {
    /// `named_as_lost` is the operator's list.
    pub(super) fn report(&self, named_as_lost: &[String]) -> RecoveryReport {
        let name = |key| names::split(key).0;
        let mut report = RecoveryReport::of_new_cluster();
        for key in &self.older {
            let log = report.log_mut(name(key));
            log.is_from_older_backup = true;
            log.doubt_state();
        }
        // The operator also names a log whose only copy is damaged. That shows only while it is copied.
        for key in self.catalogue.logs.keys().filter(|key| is_named(named_as_lost, key)) {
            report.log_mut(name(key)).doubt_state();
        }
        for key in &self.lost {
            report.log_mut(name(key)).is_given_up = true;
        }
        for (key, offsets) in &self.left_out {
            report.log_mut(name(key)).lost.push(offsets.clone());
        }
        // Only the catalogue knows of deletions. A node that has missed one still has the log.
        if is_named(named_as_lost, CATALOGUE) {
            for key in self.picks.keys().filter(|key| *key != CATALOGUE) {
                report.log_mut(name(key)).may_have_been_deleted = true;
            }
        }
        report
    }
}

/// The copies of one log.
#[derive(Default)]
struct Copies {
    all: Vec<LogCopy>,
    has_records: bool,
}

pub(super) struct Sources<'a> {
    /// The operator's backups, then the partial copies of each, and then the copies in their earlier runs.
    all: Vec<Source<'a>>,
    named: usize,
}

impl<'a> Sources<'a> {
    pub(super) fn with_last_resorts(mut backups: Vec<Source<'a>>) -> io::Result<Sources<'a>> {
        let named = backups.len();
        let partial: Vec<_> = backups.iter().map(Source::partial).collect::<io::Result<_>>()?;
        let moved_away: Vec<_> = backups.iter().map(Source::moved_away).collect::<io::Result<_>>()?;
        backups.extend(partial);
        backups.extend(moved_away);
        Ok(Sources { all: backups, named })
    }

    /// The operator's backups.
    pub(super) fn named(&self) -> &[Source<'a>] {
        self.all.split_at(self.named).0
    }

    pub(super) fn at(&self, places: &[usize]) -> impl Iterator<Item = &Source<'a>> {
        places.iter().filter_map(|place| self.all.get(*place))
    }

    /// The state of a log in the first of these sources.
    pub(super) fn state(&self, key: &str, places: Option<&Vec<usize>>) -> io::Result<State> {
        match places.and_then(|places| self.at(places).next()) {
            Some(source) => source.state(key),
            None => Ok(State::default()),
        }
    }

    pub(super) fn plan(&self, progress: &Progress) -> io::Result<RestorePlan> {
        let mut logs = self.find_copies(progress)?;
        let mut plan = RestorePlan::default();
        for (key, copies) in &mut logs {
            if let Some(offsets) = drop_lacking(&mut copies.all) {
                plan.left_out.insert(key.clone(), offsets);
            }
            plan.picks.insert(key.clone(), newest(&copies.all));
        }

        // The newest catalogue says which logs there must be.
        let catalogue = self.state(CATALOGUE, plan.picks.get(CATALOGUE))?.catalogue;
        for key in catalogue.logs.keys().map(String::as_str).chain([CATALOGUE]) {
            let placement = catalogue.placements.get(key).map(Arc::as_ref);
            let is_whole = logs.get(key).is_some_and(|copies| has_whole(&copies.all, placement));
            if !is_whole || plan.left_out.contains_key(key) {
                plan.lost.push(key.to_string());
            }
        }
        plan.left_out.retain(|key, offsets| catalogue.logs.contains_key(key) && !offsets.is_empty());
        plan.picks.retain(|key, _| !names::is_deleted(&catalogue.deletions, key));
        logs.retain(|key, _| catalogue.logs.contains_key(key));
        plan.catalogue = catalogue;

        self.hold_positions_back(&logs, &mut plan)?;
        debug_assert!(
            plan.catalogue.logs.keys().all(|key| plan.picks.contains_key(key) || plan.lost.contains(key))
        );
        Ok(plan)
    }

    fn find_copies(&self, progress: &Progress) -> io::Result<BTreeMap<String, Copies>> {
        let mut logs = BTreeMap::<String, Copies>::new();
        let has_choice = self.all.iter().filter(|source| !source.run.logs.is_empty()).count() > 1;
        for (place, source) in self.all.iter().enumerate() {
            let catalogue = source.state(CATALOGUE)?.catalogue;
            for (done, key) in source.run.logs.keys().enumerate() {
                progress.begin("comparing", key, done, source.run.logs.len());
                let kind = kind_of(source, &catalogue, key)?;
                let lacking = if kind == Kind::Partial { source.lacking(key)? } else { None };
                // Finding the end can unpack a whole log. Without a choice or a move, nothing needs it.
                let needs_end = has_choice || moving(&catalogue, key).is_some();
                let end = if needs_end { source.end(key)? } else { None };
                let copy = LogCopy {
                    source: place,
                    raft: source.identity.raft,
                    last: end.map(|(last, _)| last),
                    kind,
                    next_offset: end.map_or(0, |(_, next_offset)| next_offset),
                    lacking,
                };
                let copies = logs.entry(key.clone()).or_default();
                copies.all.push(copy);
                copies.has_records |= copy.next_offset > 0;
            }
        }
        Ok(logs)
    }

    /// Picks an older copy of each log whose positions could be ahead of the picked records.
    fn hold_positions_back(&self, logs: &BTreeMap<String, Copies>, plan: &mut RestorePlan) -> io::Result<()> {
        let mut with_positions = Vec::new();
        let mut record_backups: Vec<Vec<usize>> = Vec::new();
        for (key, copies) in logs {
            if self.may_have_positions(key, copies, plan)? {
                with_positions.push((key, &copies.all));
            } else {
                // A last resort is as old as the backup that it belongs to, or older.
                record_backups.push(newest(&copies.all).iter().map(|place| place % self.named).collect());
            }
        }
        let record_backups: Vec<&[usize]> = record_backups.iter().map(Vec::as_slice).collect();
        for (key, copies) in with_positions {
            let whole: Vec<LogCopy> =
                copies.iter().filter(|copy| copy.kind != Kind::Partial).copied().collect();
            let places = if whole.is_empty() { newest(copies) } else { not_ahead(&whole, &record_backups) };
            if places.first() != newest(copies).first() {
                plan.older.push(key.clone());
            }
            plan.picks.insert(key.clone(), places);
        }
        Ok(())
    }

    /// Whether the log has values but no records, is on every node, and offers a choice.
    fn may_have_positions(&self, key: &str, copies: &Copies, plan: &RestorePlan) -> io::Result<bool> {
        if copies.all.len() <= 1 || copies.has_records || plan.catalogue.placements.contains_key(key) {
            return Ok(false);
        }
        Ok(!self.state(key, plan.picks.get(key))?.values.is_empty())
    }
}

/// `catalogue` is that of the source.
fn kind_of(source: &Source<'_>, catalogue: &Catalogue, key: &str) -> io::Result<Kind> {
    if source.is_last_resort {
        return Ok(Kind::Partial);
    }
    let Some(placement) = moving(catalogue, key) else { return Ok(Kind::Current) };
    let is_current = is_current(placement, &source.state(key)?, source.identity.raft);
    Ok(if is_current { Kind::Current } else { Kind::Outdated })
}
