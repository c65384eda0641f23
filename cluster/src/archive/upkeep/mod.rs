//! Looks after what is in the bucket. The coordinator runs these jobs beside its uploads.
//!
//! | module | what it does |
//! |---|---|
//! | `audit` | finds missing objects, from listings |
//! | `scrub` | finds damaged objects, by reading them slowly |
//! | `losses` | decides which logs must be uploaded again |
//! | `pruning`, `expiry`, `rewriter` | remove what has expired |
//!
//! Invariant: none of them writes a journal. They only report losses, and the coordinator acts.

pub(super) mod audit;
pub(super) mod expiry;
pub(super) mod losses;
pub(super) mod pruning;
mod rewriter;
pub(super) mod scrub;
