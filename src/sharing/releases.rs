//! Tells whether an old client lives: one that speaks only the first version of the protocol. Each client may
//! become the owner, so the format must not rise above what that one reads.
//!
//! Invariant: a living client counts as old, unless its `Hello` or the mark on its lock file says otherwise.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::errors;
use super::frames::FIRST_VERSION;
use crate::disk::host::Host;
use crate::error::Result;
use crate::support::sync::{Mutex, lock};

/// What one owner knows of the releases of all clients.
#[derive(Clone)]
pub(crate) struct Releases {
    host: Arc<dyn Host>,
    /// The version of each connected client. Somebody can have deleted its lock file.
    greeted: Arc<Mutex<BTreeMap<u32, u32>>>,
}

impl Releases {
    pub(super) fn new(host: Arc<dyn Host>) -> Releases {
        Releases { host, greeted: Arc::default() }
    }

    pub(super) fn note_hello(&self, client: u32, version: u32) {
        lock(&self.greeted).insert(client, version);
    }

    pub(super) fn note_disconnection(&self, client: u32) {
        lock(&self.greeted).remove(&client);
    }

    /// Fails if an old client lives. It looks at all lock files, so it is not for each call.
    pub(crate) fn check_all_new(&self) -> Result<()> {
        let directory = self.host.directory();
        let living = self.host.census().map_err(|error| errors::of_host(directory, error))?.living;
        let greeted = lock(&self.greeted).clone();
        for client in living.iter().chain(greeted.keys()) {
            let is_old = match greeted.get(client) {
                Some(version) if *version > FIRST_VERSION => false,
                // A new client also greets in the old way, if it expects an old owner.
                _ if living.contains(client) => self.host.has_unmarked_file(*client),
                _ => true,
            };
            if is_old {
                return Err(errors::old_client(directory));
            }
        }
        Ok(())
    }
}
