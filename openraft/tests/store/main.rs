//! The tests of the store. `STONELOG_FULL=1` runs the searches at full size.

mod calls;
mod crashes;
mod disk;
mod golden;
mod kills;
#[path = "../../examples/key-value/machine.rs"]
mod machine;
mod overlap;
#[path = "../../examples/key-value/processes.rs"]
mod processes;
mod refusals;
mod suite;
mod support;
mod types;
#[cfg(feature = "v0_9")]
mod v0_9;
