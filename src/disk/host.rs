//! What the processes that share a log need from their machine. It is for Stonelog's own simulation, and may
//! change in any release.
//!
//! Invariant: only the two waits, [`Host::join`] and [`Host::park`] block. So no other process can hold up this one.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::Disk;
pub use super::fork::Origin;
use super::raw::without_signals;
use crate::support::sync::{deadline, thread};

pub(super) const THREAD_NAME: &str = "stonelog-shared";

/// The machine, as one client of one directory sees it.
pub trait Host: Send + Sync + Debug {
    /// The disk on which the owner opens the log. Other disks get no lock while a client lives.
    fn disk(&self) -> Arc<dyn Disk>;

    /// The log's path, which stays right after a `chdir`, and when a symbolic link changes.
    fn directory(&self) -> &Path;

    /// What has become of a log that was open. Returns `None` if this host can never tell.
    fn fate(&self) -> Option<Fate> {
        None
    }

    /// Makes `client` count as living until it withdraws or dies. Returns `false` if it already does. Fails
    /// with `AlreadyExists` if another client has this number.
    fn enrol(&self, client: u32) -> io::Result<bool>;

    /// Undoes [`Host::enrol`].
    fn withdraw(&self);

    /// Looks at the lock files of all clients.
    fn census(&self) -> io::Result<Census>;

    /// Makes this client the owner until the listener is dropped. Returns `None` if there is one already. On a
    /// full disk, nobody may be able to reach the listener.
    fn elect(&self) -> io::Result<Option<Arc<dyn Socket>>>;

    /// Makes the owner's missing files. Returns a new listener if nobody could reach the given one.
    fn mend(&self, _listener: &dyn Socket) -> io::Result<Option<Arc<dyn Socket>>> {
        Ok(None)
    }

    /// Returns `None` if no owner listens. If it can, it then wakes an owner whose socket is missing.
    fn connect(&self) -> io::Result<Option<Arc<dyn Socket>>>;

    /// Only for messages.
    fn owner_process(&self) -> Option<u32>;

    /// Waits for a socket, for [`Host::ring`], or for the timeout. Returns which sockets may be ready.
    fn wait(&self, interests: &[Interest], timeout: Duration) -> Vec<bool>;

    /// Whether it has [`Host::wait_for_input`], and [`Host::wait`] reports the end of a connection that it
    /// watches for nothing.
    fn lets_callers_read(&self) -> bool {
        false
    }

    /// Says whether calls come back without a sync. Only then may a wait poll before it sleeps.
    fn expect_quick_calls(&self, _are_quick: bool) {}

    /// Lets a thread of the program wait for bytes, or for the end. Returns `false` after the timeout.
    fn wait_for_input(&self, _socket: &dyn Socket, _timeout: Duration) -> bool {
        false
    }

    /// Ends the current [`Host::wait`], or else the next one.
    fn ring(&self);

    /// The time of [`Host::wait`].
    fn steady_millis(&self) -> u64 {
        deadline::steady_millis()
    }

    /// The same time, more exactly.
    fn steady_micros(&self) -> u64 {
        deadline::steady_micros()
    }

    /// Calls `turn` in the background until it returns `false`.
    fn spawn(&self, mut turn: Box<dyn FnMut() -> bool + Send>) -> io::Result<()> {
        let thread = thread::Builder::new().name(THREAD_NAME.to_string());
        without_signals(|| thread.spawn(move || while turn() {})).map(drop)
    }

    /// Waits until the background has dropped `turn`, which keeps the directory open. Another thread calls this
    /// after the last turn.
    fn join(&self) {}

    /// Lets a thread of the program sleep until it is unparked.
    fn park(&self) {
        thread::park();
    }
}

/// See [`Host::fate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// Also after a move, while nothing has taken its place.
    Present,
    /// The directory is gone, or all files of the log are.
    Deleted,
    /// Its path leads to another directory.
    Replaced,
}

/// What the lock files say. A client without a file has withdrawn, or somebody has deleted its file.
#[derive(Debug, Default)]
pub struct Census {
    /// Also the frozen clients.
    pub living: BTreeSet<u32>,
    /// The clients that have died since the last census.
    pub dead: BTreeSet<u32>,
}

/// A listener, or one end of a connection. A call that would have to wait fails with `WouldBlock`.
pub trait Socket: Send + Sync + Debug + std::any::Any {
    /// Takes the next connection of a listener.
    fn accept(&self) -> io::Result<Arc<dyn Socket>> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// Returns 0 when the other end is closed, and all its bytes are read.
    fn read(&self, _buffer: &mut [u8]) -> io::Result<usize> {
        Err(io::ErrorKind::NotConnected.into())
    }

    /// Never raises a signal.
    fn write(&self, _bytes: &[u8]) -> io::Result<usize> {
        Err(io::ErrorKind::NotConnected.into())
    }
}

/// What a wait watches one socket for.
#[derive(Debug, Clone)]
pub struct Interest {
    /// A socket of the same host.
    pub socket: Arc<dyn Socket>,
    /// For bytes, the end, or a new connection.
    pub reads: bool,
    /// For room.
    pub writes: bool,
}

impl PartialEq for Interest {
    fn eq(&self, other: &Interest) -> bool {
        Arc::ptr_eq(&self.socket, &other.socket) && (self.reads, self.writes) == (other.reads, other.writes)
    }
}
