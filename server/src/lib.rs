//! `stonelogd`: Stonelog's replicated log, over the Kafka protocol. `docs/server/GUIDE.md` is the manual.
//!
//! **This library promises no Rust API.** It exists for the program and its tests.
//!
//! A partition is one log of `stonelog-cluster`. The server has no storage or consensus of its own.
//!
//! | module | what it does |
//! |---|---|
//! | `commands` | the arguments and the subcommands |
//! | `net` | connections, logins and HTTP |
//! | `page` | the web page |
//! | `api`, `status` | answers Kafka's requests; says what is wrong, and what to do |
//! | `broker` | what all connections share, and the first start after a recovery |
//! | `archive` | the archive of a running node, and the restore of one topic |
//! | `transactions` | their coordinator, and their recovery |
//! | `settings`, `groups` | the flags of a node; consumer groups and their offsets |
//! | `topics` | topics, their configs, and the logs of their partitions |
//! | `registry` | the log that stores groups, topics, ACLs and addresses |
//! | `budgets` | the limits that programs share, and who takes the most |
//! | `security` | passwords, certificates and the rules of ACLs |
//! | `protocol` | the encodings of requests and answers |
//! | `support` | limits, addresses, shared memory, and all that the simulation replaces |
//!
//! A module imports only from the rows below it. `tests/layering` checks that.

#![warn(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing)]
#![warn(clippy::disallowed_types, clippy::disallowed_methods)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing))]

mod api;
mod archive;
mod broker;
mod budgets;
mod commands;
mod groups;
mod net;
mod page;
mod protocol;
mod registry;
#[allow(clippy::disallowed_types, clippy::disallowed_methods, reason = "passwords and TLS are not simulated")]
mod security;
mod settings;
mod status;
mod support;
mod topics;
mod transactions;

#[doc(hidden)]
pub use commands::main;

#[cfg(test)]
mod tests;
