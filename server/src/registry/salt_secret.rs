//! The random secret from which SCRAM derives the salts of unknown users.
//!
//! A real user's salt is the same on each node and after each start. An unknown user's must be too, or
//! a stranger could tell them apart. Invariant: the stored secret never changes, and no client sees it.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use stonelog_cluster::Change;
use tokio::time::{sleep, timeout};

use super::Registry;
use crate::security::users::random;

/// Older releases never read this value, so it needs no format level.
const KEY: &str = "scram/secret";
/// A login waits this long for a secret that this node has not seen yet.
const PATIENCE: Duration = Duration::from_secs(2);

pub struct SaltSecret {
    registry: Registry,
    /// The stored secret, once this node has seen it. It stays while the node's registry heals.
    stored: tokio::sync::OnceCell<Vec<u8>>,
    /// What this node stores if there is no secret. Until it knows the stored one, it uses this one,
    /// because administrators must get in without a majority.
    proposed: Mutex<Option<Vec<u8>>>,
}

impl SaltSecret {
    pub fn new(registry: Registry) -> SaltSecret {
        SaltSecret { registry, stored: Default::default(), proposed: Mutex::default() }
    }

    pub async fn get(&self) -> Result<Vec<u8>, String> {
        timeout(PATIENCE, self.stored()).await.map_or_else(|_| self.proposed(), |secret| Ok(secret.to_vec()))
    }

    /// Waits until the cluster has a secret. One caller asks the cluster, however many wait.
    pub async fn stored(&self) -> &[u8] {
        let load = async || loop {
            match self.registry.log.value(KEY) {
                Ok(Some(secret)) => return secret,
                Ok(None) if Box::pin(self.propose()).await.is_some() => sleep(PATIENCE / 100).await,
                _ => sleep(PATIENCE / 4).await,
            }
        };
        self.stored.get_or_init(load).await
    }

    async fn propose(&self) -> Option<()> {
        self.registry.catch_up().await.ok()?;
        if self.registry.log.value(KEY).ok()?.is_none() {
            let change = Change::default().only_if(KEY, None).set(KEY, Some(self.proposed().ok()?));
            self.registry.log.change(change).await.ok()?;
        }
        Some(())
    }

    fn proposed(&self) -> Result<Vec<u8>, String> {
        let mut proposed = self.proposed.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(proposed.get_or_insert(random()?.to_vec()).clone())
    }
}
