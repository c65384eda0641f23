//! Tests the promises of docs/library/GUARANTEES.md. If the name of a module begins with `g01`, the module
//! tests promise G1, and so on. The first comment of the module contains the promise.
//!
//! These modules, here and in the other test binaries, check further promises:
//!
//! | test modules | promises |
//! |---|---|
//! | `worlds` | G1 to G8, G10, times, retention, backups |
//! | `batches` | readers of batches, and the times of records |
//! | `watermark` | G5, for the newest records and edits |
//! | `kill` | G1 to G4, G7, G10 |
//! | `concurrency` | G1, G6, G8, the order of calls |
//! | `model` | G2, G4, G8, the order of calls |
//! | `write_through`, `write_through_maps`, `kill::filesystems` | write-through and `flush` |
//! | `hostile`, and the fuzz targets | G9 |
//! | `following` | G8 |
//! | `freeing`, `small_disks`, `size_limit` | G10, disk space |
//! | `full_and_damaged` | an automatic repair on a full disk |
//! | `worlds::clocks` | retention under a wrong clock |
//! | `journal`, `journal_faults`, `journal_damage` | a shared journal |
//! | `queue` | a queue |
//! | `sharing` | several processes |
//! | `busy_files`, `windows` | busy files |
//! | `installing`, `foreign_files` | snapshots, opening |
//! | `order`, `times`, `retention`, `scrub`, `snapshots`, `outside`, `opening` | the promises with these names |
//! | `repair`, and the tests of `log-repair` | repairs |
//! | `backups`, `backup_cuts`, `backup_rules`, `backup_shares`, `backup_stories`, `objects` | backups |
//! | `backup_moments`, `backup_program` | the program's state after a restore |
//! | `races`, in the tests of `log-repair` | G8 and backups, beside a writer |

mod advice;
mod backup_cuts;
mod backup_moments;
mod backup_program;
mod backup_rules;
mod backup_shares;
mod backup_snapshots;
mod backup_stories;
mod backups;
mod backwards;
mod batches;
mod busy_files;
mod consumers;
mod damaged;
mod expiry;
mod foreign_files;
mod freeing;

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
mod installing;
mod journal;
mod journal_damage;
mod journal_faults;
mod large_records;
mod manual_writes_behind;
mod metrics;
mod mutants;
mod no_error_is_dropped;
mod opening;
mod outside;
mod queue;
mod queue_steps;
mod rare_syncs;
mod read_counts;
mod refusals;
mod retention;
mod saving_space;
mod scans;
mod scrub;
mod sharing;
mod shelf;
mod size_limit;
mod snapshots;
mod space_ahead_and_behind;
mod streams;
mod times;
mod unsynced_bound;
mod values;
mod watermark;
mod worlds;
mod write_through;
mod write_through_maps;
