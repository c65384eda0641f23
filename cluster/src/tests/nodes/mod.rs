//! Tests of whole nodes in one process, connected over loopback.

mod blocking;
mod crashed;
pub(super) mod directory;
mod healing;
mod hostile;
mod promises;
mod protocols;
mod reading;
mod refusals;
mod space;
mod transactions;
#[cfg(target_os = "linux")]
mod users;
mod watching;
