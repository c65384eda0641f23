#![doc = include_str!("../README.md")]
#![warn(
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::disallowed_types,
    clippy::disallowed_methods
)]

#[cfg(not(any(feature = "v0_9", feature = "v0_10")))]
compile_error!("stonelog-openraft needs the feature `v0_10` or `v0_9`, for your version of openraft");

mod encoding;
mod errors;
mod fingerprint;
mod format;
mod open;
mod read;
mod shared;
mod store;
mod tail;
#[cfg(feature = "v0_10")]
mod v0_10;
#[cfg(feature = "v0_9")]
mod v0_9;

pub use encoding::{Encoding, MessagePack};
/// The log that the store is built on. It has `Options` and `Journal`.
pub use stonelog;
pub use store::LogStore;
