//! The file of users on a running node. It is read for each login, so changes need no restart.
//!
//! Invariant: a file with a fault changes nothing. Connections end only if two sweeps in a row miss
//! their user, because `cp` and editors leave the file empty for a moment.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Semaphore, watch};

use super::Users;

/// More checks of passwords at once would let strangers take the threads that the logs need.
const THREADS: usize = 2;

pub struct UsersFile {
    path: PathBuf,
    state: Mutex<State>,
    /// The users whose connections may stay.
    admitted: watch::Sender<BTreeSet<String>>,
    threads: Arc<Semaphore>,
}

#[derive(Default)]
struct State {
    /// The last good content.
    users: Arc<Users>,
    /// What the log has said about the file.
    fault: Option<String>,
    repeated: BTreeSet<String>,
    /// The admitted users whom the file has lacked since the last sweep.
    missing: BTreeSet<String>,
}

impl UsersFile {
    pub fn open(path: &Path) -> Result<UsersFile, String> {
        let users = Arc::new(Users::load(path)?);
        Ok(UsersFile {
            path: path.to_path_buf(),
            admitted: watch::Sender::new(users.names().map(String::from).collect()),
            state: Mutex::new(State { users, ..State::default() }),
            threads: Arc::new(Semaphore::new(THREADS)),
        })
    }

    /// The users, or the last good ones while the file has a fault. This call blocks.
    pub fn current(&self) -> Arc<Users> {
        self.reload().users.clone()
    }

    fn reload(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match Users::load(&self.path) {
            Ok(users) => {
                state.fault.take().inspect(|_| tracing::info!("the file of users is good again"));
                for user in users.repeated.difference(&state.repeated) {
                    tracing::warn!(user, file = %self.path.display(),
                        "a user has several passwords, and only the last counts. Delete the earlier lines");
                }
                // A new user ends no connection, so none has to wake.
                self.admitted.send_if_modified(|admitted| {
                    admitted.extend(users.names().map(String::from));
                    false
                });
                state.missing.retain(|name| !users.has(name));
                (state.repeated, state.users) = (users.repeated.clone(), Arc::new(users));
            }
            Err(why) if state.fault.as_ref() == Some(&why) => {}
            Err(why) => {
                tracing::warn!(why, "the file of users cannot be used, so the last good users stay");
                state.fault = Some(why);
            }
        }
        state
    }

    /// Ends the connections of removed users. Call it regularly. This call blocks.
    pub fn sweep(&self) {
        let mut state = self.reload();
        for user in &state.missing {
            self.admitted.send_if_modified(|admitted| admitted.remove(user));
            tracing::info!(user, "a user is removed, and that user's connections end");
        }
        state.missing =
            self.admitted.borrow().iter().filter(|name| !state.users.has(name)).cloned().collect();
    }

    /// Completes when the connections of this user must end.
    pub async fn removal(&self, user: &str) {
        let _ = self.admitted.subscribe().wait_for(|admitted| !admitted.contains(user)).await;
    }

    /// Runs the check of a password on a thread that may block.
    pub async fn check<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Users) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let (file, permit) = (self.clone(), self.threads.clone().acquire_owned().await);
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work(&file.current())
        });
        done.await.map_err(|error| error.to_string())?
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::security::users::edit;

    #[test]
    fn a_file_that_is_empty_for_a_moment_ends_no_connection() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("users");
        edit::add(&path, "anna", "sesame").unwrap();
        let (file, whole) = (UsersFile::open(&path).unwrap(), std::fs::read_to_string(&path).unwrap());
        let ended = ["", &whole, "typo", "typo", "", "", &whole].map(|text| {
            std::fs::write(&path, text).unwrap();
            file.sweep();
            file.removal("anna").now_or_never().is_some()
        });
        assert_eq!(ended, [false, false, false, false, false, true, false]);
    }
}
