//! Reserves ports for the nodes of a test.
//!
//! A node that restarts needs its port again, so nothing else may take the port meanwhile. The
//! system hands out no port of this range by itself. Other tests, also in other processes, skip a
//! port whose UDP twin is bound.

use std::hash::{BuildHasher, RandomState};
use std::net::{TcpListener, UdpSocket};

/// Loopback addresses that stay reserved until the process ends.
pub fn addresses(count: usize) -> Vec<String> {
    let reserve = |port: u16| {
        let address = format!("127.0.0.1:{port}");
        let twin = UdpSocket::bind(&address).ok()?;
        TcpListener::bind(&address).ok()?;
        std::mem::forget(twin);
        Some(address)
    };
    let first = 20_000 + (RandomState::new().hash_one(()) % 10_000) as u16;
    let addresses: Vec<String> = (first..32_000).filter_map(reserve).take(count).collect();
    assert_eq!(addresses.len(), count, "too few ports are free");
    addresses
}
