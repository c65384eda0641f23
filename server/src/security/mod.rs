//! Who may connect. `tls` reads certificates, `users` keeps hashed passwords, and `sasl` checks them.
//! `renewal` loads renewed certificates.
//!
//! Invariant: no type here that holds a password or a key implements `Debug`, so none reaches a log.

pub mod renewal;
pub mod sasl;
pub mod tls;
pub mod users;
