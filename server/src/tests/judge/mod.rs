//! Judges a run by the invariants of `docs/internals/TESTING.md`.
//!
//! Invariant: what must exist follows from what users were told, and from the bytes on the disks. That
//! page lists each exemption, and the two places where the judge looks into a node.

pub mod audit;
pub mod losses;
pub mod model;
pub mod owners;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// Its number in `docs/internals/TESTING.md`.
    pub invariant: u8,
    pub why: String,
}

pub type Verdict<T = ()> = Result<T, Violation>;

pub fn violation<T>(invariant: u8, why: String) -> Verdict<T> {
    Err(Violation { invariant, why })
}
