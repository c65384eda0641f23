//! Tests the promises for repairs (G5, G7, G11). Every intact record can be read at its offset. A
//! record is lost only if the caller has accepted its loss. An interrupted repair can be finished.
//! An undo restores every byte.
#![allow(clippy::single_range_in_vec_init, reason = "a list of ranges can have one range")]

mod automatic;
mod busy;
mod carve;
mod changing_source;
mod crash;
mod first_store;
mod fragments;
mod full_and_damaged;
mod full_disk;
mod gaps;
mod golden;
mod guesses;
mod importer;
mod inspect;
mod life;
mod lost_truncation;
mod many_places;
mod mended;
mod messages;
mod misnamed;
mod mutants;
mod offline_journal;
mod only_a_snapshot;
mod ordinals;
mod random;
mod refused;
mod review;
mod searched;
mod snapshots;
mod strays;
