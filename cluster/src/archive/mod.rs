//! Keeps a whole cluster in a bucket, and restores it. This is for `stonelogd`, and any release may change
//! it. `docs/FORMAT.md` describes the objects.
//!
//! | word | meaning |
//! |---|---|
//! | moment | where each log ended at one time |
//! | stream | the entries of one log without a hole. A gap or a repair begins a new one |
//! | base | a state of a log, from which a restore applies the later entries |
//! | piece | a base, or some consecutive entries |
//! | bundle | an object with pieces of any logs |
//! | journal | a numbered object that lists new bundles and moments |
//! | head | the part of a journal that sums up all earlier ones |
//! | checkpoint | a numbered object that replaces the expired journals |
//! | inventory | the names and the sizes of the bundles of many journals, for the audit |
//!
//! Invariant: no object is ever replaced. A bundle counts only once a journal or a checkpoint lists it.

mod bucket;
mod head;
mod journal;
mod pace;
mod reading;
mod upkeep;
mod writing;

pub use bucket::{Bucket, Listed, WHOLE, clusters};
pub use reading::choice::{Choice, Chosen, Gap, Label, MomentNumber, Objection, When};
pub use reading::index::{Archive, Damage};
pub use reading::lives::Life;
pub use reading::point::Point;
pub use reading::timeline::{Period, Timeline};
#[cfg(feature = "_sim")]
pub use upkeep::pruning::prune_as_rival;
pub use writing::archiver::{Archiver, Lag, LastCommit, Leftovers, Settings};
pub use writing::notes::{Alarm, NodeSettings, SETTINGS_VALUES, STATE_VALUE};
