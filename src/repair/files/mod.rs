//! Reads the files that a repair works with. These modules never change a file.

pub(super) mod converted;
pub(super) mod corrected_view;
pub(super) mod journal_place;
pub(super) mod places;
pub(super) mod reserved_names;
pub(super) mod virtual_file;
pub(super) mod watched;
pub(super) mod zeros;
