//! Tests the commands of `log-repair`, as an operator runs them.

mod audit_files;
mod backup;
mod batches;
mod beside_a_writer;
mod browser;
mod check;
#[cfg(target_os = "linux")]
mod crash_test;
mod demo;
mod explain;
mod follow;
mod golden;
mod guesses;
#[cfg(target_os = "linux")]
mod health;
mod hostile;
mod imports;
mod jobs;
mod journal;
mod kill;
mod long_plans;
mod manners;
mod map;
#[cfg(feature = "object-store")]
mod object_storage;
mod outside;
mod queue;
mod races;
mod repair;
mod restored_state;
mod root;
mod salvage;
mod saved_state;
mod schema;
mod shell;
mod snapshots;
mod stat_and_dump;
mod streams;
mod support;
mod untouched;
mod walkthroughs;
#[cfg(windows)]
mod windows;
