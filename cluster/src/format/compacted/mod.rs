//! The records that survive compaction, and how they are packed.

pub(crate) mod runs;
pub(crate) mod survivors;
