//! Runs `stonelogd` as a process. These tests need only cargo. `../clients` has those with other clients.
#![cfg(unix)]

mod limits;
#[path = "../../../cluster/tests/processes/ports.rs"]
mod ports;
mod raw;
mod records;
mod server;
