//! Simulated runs with chosen faults, by feature.

mod broken_rules;
mod catching_up;
mod compaction;
mod in_sync;
mod joining;
mod journal;
pub(super) mod many_logs;
mod members;
mod messages;
mod moves;
mod reserve;
mod scaling;
mod scenarios;
