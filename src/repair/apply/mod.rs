//! Applies and undoes repairs. Beside `automatic`, no other part of `repair` changes a log's files.

pub(super) mod history;
pub(super) mod journal;
pub(super) mod session;
pub(super) mod stage;
