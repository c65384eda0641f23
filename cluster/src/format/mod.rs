//! The data formats that nodes use on disk and on the network.
//!
//! Everything here is pure: no disk, no network, no clock. `codec` reads and writes numbers and
//! bytes. `operation` and `entry` define the replicated data, and `state` defines the Raft state
//! machine. `wire` defines the messages between nodes. `types` declares the types for openraft, and
//! `ids` encodes openraft's ids. `health` defines the messages that healing needs, and `pulse` those
//! of parked logs. `names` defines the key of a log. `payloads` defines the bytes of records.
//! `kafka` defines the batches of Kafka producers. `senders`, `values` and `kept` are parts of the
//! state. `runs` defines the records that survive compaction, and `survivors` packs them.
//! `catalogue` is the state of the catalogue, with the `placement` of each log. `ages` keeps the times of
//! entries through a move. `inquiry` defines the messages of placement, and `outcome` the results.

pub(crate) mod ages;
pub(crate) mod catalogue;
pub(crate) mod codec;
pub(crate) mod entry;
pub(crate) mod health;
pub(crate) mod ids;
pub(crate) mod inquiry;
pub(crate) mod kafka;
pub(crate) mod kept;
pub(crate) mod names;
pub(crate) mod operation;
pub(crate) mod outcome;
pub(crate) mod payloads;
pub(crate) mod placement;
pub(crate) mod pulse;
pub(crate) mod runs;
pub(crate) mod senders;
pub(crate) mod state;
pub(crate) mod survivors;
pub(crate) mod types;
pub(crate) mod values;
pub(crate) mod wire;
