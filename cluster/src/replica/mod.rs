//! One replicated log on this node.
//!
//! `group` starts and stops the log. `proposer` appends entries on the leader. `store` keeps the
//! entries on disk, and `machine` applies the committed entries. `network` sends openraft's
//! messages. `expiry` finds the records that exceed the retention limits. `storage` connects
//! `store` to openraft, and `holes` holds its damaged entries. `duties` has the background tasks.
//! `recent` caches the newest entries, and `rest` stops the timers of an idle log. `search` finds the
//! entry of a record, with the help of `landmarks`. `admission` chooses what goes into an entry, and
//! `handover` moves the leadership. `growth` chooses the size of segments. `levels` knows what the
//! removed members can read. `times` finds the entry for a timestamp, with the help of `spans`.
//! `founding` begins a new log. `elections` runs the timers, by the rules of `trust`.
//!
//! `compactor` drives a `pass` of compaction, which maps `keys`. `view` reads the survivors.
//!
//! `planner` chooses the moves of placed logs, from the `layout` of the members. `map` knows where they
//! are, and `throttle` limits the rate of moves.

pub(crate) mod admission;
pub(crate) mod compactor;
pub(crate) mod duties;
pub(crate) mod elections;
pub(crate) mod expiry;
pub(crate) mod founding;
pub(crate) mod group;
pub(crate) mod growth;
pub(crate) mod handover;
pub(crate) mod holes;
pub(crate) mod keys;
pub(crate) mod landmarks;
pub(crate) mod layout;
pub(crate) mod levels;
pub(crate) mod machine;
pub(crate) mod map;
pub(crate) mod network;
pub(crate) mod pass;
pub(crate) mod planner;
pub(crate) mod proposer;
pub(crate) mod recent;
pub(crate) mod rest;
pub(crate) mod search;
pub(crate) mod spans;
pub(crate) mod storage;
pub(crate) mod store;
pub(crate) mod throttle;
pub(crate) mod times;
pub(crate) mod trust;
pub(crate) mod view;
