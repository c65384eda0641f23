//! Decides where the copies and the leader of each log should be, and moves them there.

pub(crate) mod balance;
pub(crate) mod dropping;
pub(crate) mod layout;
pub(crate) mod moves;
pub(crate) mod placing;
pub(crate) mod planner;
