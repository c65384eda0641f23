//! Replaces damaged entries before the end of a log. A reader or the `scrub` finds one, `fetch` gets a copy,
//! and `mender` stores that.
//!
//! Invariant: nothing is cut, because the later entries may be the last good copies.

pub(crate) mod fetch;
pub(crate) mod mender;
pub(crate) mod scrub;
