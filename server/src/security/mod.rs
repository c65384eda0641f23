//! Who may connect. `tls` reads certificates, `users` keeps hashed passwords, and `sasl` checks them.
//! `renewal` loads renewed certificates, `authorities` tells clients from nodes, and `subject` finds their
//! user. What a user may do follows from `admins` and `acl`, and `rights` applies it.
//!
//! Invariant: no type here that holds a password or a key implements `Debug`, so none reaches a log.

pub mod acl;
pub mod admins;
pub mod audit;
pub mod authorities;
pub mod log_limit;
pub mod renewal;
pub mod rights;
pub mod sasl;
pub mod subject;
pub mod text;
pub mod tls;
pub mod users;
pub mod validity;
