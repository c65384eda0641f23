//! Runs `stonelogd` as a process. These tests need only cargo. `../clients` has those with other clients.
#![cfg(unix)]

mod certificates;
mod forwarding;
mod groups;
mod journal;
mod limits;
mod manual;
mod members;
mod monitoring;
mod old_copies;
mod operator;
mod permissions;
mod pipes;
mod producing;
mod raw;
mod records;
mod releases;
mod repair;
mod server;
mod strangers;
mod topics;

use nodekit::ports;
