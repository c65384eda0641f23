//! Applies and undoes repairs. No other part of `repair` changes files.

pub(super) mod history;
pub(super) mod journal;
pub(super) mod session;
pub(super) mod stage;
