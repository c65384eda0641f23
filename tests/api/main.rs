//! Tests the calls of the API against a model, and the real and simulated disks below it.

mod architecture;
mod bulk;
mod crash_test;
mod following;
#[path = "../layering/main.rs"]
mod layering;
mod lock_timeout;
mod model;
mod os_disk;
mod panicked_write;
mod queue_calls;
mod sim_devices;
mod sim_disk;
mod streams;
mod waiting;
#[cfg(windows)]
mod windows;
