//! Connections between nodes.
//!
//! `transport` opens sockets (TCP, TLS, or a simulated network). `link` sends requests, and
//! `server` answers the requests of other nodes. `peers` knows the address of each node. Messages
//! are sent in frames of a limited length. `pulses` knows which nodes answer, and `clocks` their time.
//! `gate` keeps strangers out where there are no certificates, and `keys` is its handshake.
//! Where there is no credential at all, `users` keeps the other users of the machine out.

pub(crate) mod clocks;
pub(crate) mod frame;
pub(crate) mod gate;
pub(crate) mod keys;
pub(crate) mod link;
pub(crate) mod notices;
pub(crate) mod peers;
pub(crate) mod pulses;
pub(crate) mod server;
pub(crate) mod socket;
pub(crate) mod tls;
pub(crate) mod transport;
mod users;
