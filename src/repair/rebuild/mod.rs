//! Computes the correct content of damaged frames, stores, and MANIFESTs.

pub(super) mod fix_frame;
pub(super) mod guessing;
pub(super) mod join_fragments;
pub(super) mod manifest;
pub(super) mod records;
pub(super) mod snapshots;
pub(super) mod store;
pub(crate) mod values;
