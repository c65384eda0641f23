//! The tests of the store. `tests/searches/openraft.txt` in the repository lists its searches.

mod calls;
mod crashes;
mod disk;
mod encodings;
mod golden;
mod kills;
#[path = "../../examples/key-value/machine.rs"]
mod machine;
#[path = "../../examples/key-value/network.rs"]
mod network;
#[path = "../../examples/key-value/node.rs"]
mod node;
mod overlap;
#[path = "../../examples/key-value/processes.rs"]
mod processes;
mod refusals;
mod scans;
#[path = "../../../tests/support/search.rs"]
mod search;
mod shapes;
mod suite;
mod support;
mod types;
#[cfg(feature = "v0_9")]
mod v0_9;
