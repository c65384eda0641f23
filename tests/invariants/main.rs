//! Tests the promises of docs/GUARANTEES.md. If the name of a module begins with `g01`, the module
//! tests promise G1, and so on. The first comment of the module contains the promise.

mod advice;
mod backup_moments;
mod backup_program;
mod backup_rules;
mod backup_snapshots;
mod backup_stories;
mod backups;
mod consumers;
mod damaged;

mod g01_acknowledged_is_there;
mod g02_prefix_of_what_was_submitted;
mod g03_batches_are_whole;
mod g04_truncations_stay;
mod g05_damage_is_no_tear;
mod g05_evidence;
mod g05_lying_device;
mod g06_failed_fsync;
mod g07_recovery_may_crash;
mod g08_beside_a_writer;
mod g08_followers;
mod g08_followers_beside;
mod g08_readers_see_durable_records;
mod g09_hostile_bytes;
mod g10_full_disk;
mod g11_destroys_nothing;
mod large_records;
mod manual_writes_behind;
mod metrics;
mod mutants;
mod no_error_is_dropped;
mod opening;
mod outside;
mod refusals;
mod retention;
mod saving_space;
mod scrub;
mod shelf;
mod snapshots;
mod space_ahead_and_behind;
mod times;
mod unsynced_bound;
mod values;
mod worlds;
