//! The data formats that nodes use on disk and on the network.
//!
//! An `entry` carries `operation`s, which change the `state` of a log. Invariant: everything here is
//! pure, with no disk, no network and no clock.

pub(crate) mod catalogue;
pub(crate) mod codec;
pub(crate) mod compacted;
pub(crate) mod entry;
pub(crate) mod ids;
pub(crate) mod kafka;
pub(crate) mod messages;
pub(crate) mod names;
pub(crate) mod operation;
pub(crate) mod outcome;
pub(crate) mod parts;
pub(crate) mod payloads;
pub(crate) mod recovery;
pub(crate) mod state;
pub(crate) mod types;
