//! `Core` holds the components of one open log, and leads each call through them.
//!
//! This folder owns the order of calls, and decides what each background task does. Invariant: no
//! component calls `Core`. A call that needs a higher component in the middle of a lower one is written here.

mod append;
mod background;
mod calls;
mod order;
pub(super) mod rounds;
pub(super) mod turns;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use crate::disk::{DiskFile, Origin, map_limit};
use crate::engine::changes::Changes;
use crate::engine::pool::Tasks;
use crate::engine::read::Reads;
use crate::engine::shared::Shared;
use crate::engine::shared::view::View;
use crate::engine::tail::Tail;
use crate::engine::upkeep::Upkeep;
use crate::engine::values::Values;
use crate::engine::wait::group::Group;
use crate::engine::write::Writer;
use crate::engine::write::member::{Member, Membership};
use crate::error::{Error, Result};
use crate::manifest::file::ManifestFile;
use crate::options::Options;
use crate::segment::Place;
use crate::support::sync::Mutex;

use turns::Turns;

/// What an opening found or created. [`Core::serve`] starts a log from it.
pub(crate) struct Parts {
    pub(super) place: Arc<Place>,
    pub(super) options: Options,
    /// `None` if the log is read-only.
    pub(super) manifest: Option<ManifestFile>,
    /// All records before the tail are durable.
    pub(super) tail: Tail,
    pub(super) view: View,
    pub(super) values: BTreeMap<String, Vec<u8>>,
    /// Files that a recovery has unlinked, but not closed yet.
    pub(super) unlinked: Vec<Arc<dyn DiskFile>>,
    /// Whether another process can write to the log.
    pub(super) is_live: bool,
}

/// One open log. All its handles, readers, tickets, and background tasks share it.
pub(crate) struct Core {
    pub(crate) shared: Arc<Shared>,
    pub(crate) values: Arc<Values>,
    pub(crate) reads: Arc<Reads>,
    writer: Arc<Writer>,
    upkeep: Arc<Upkeep>,
    changes: Changes,
    /// The calls that have returned, but have not taken effect yet.
    turns: Turns<Core>,
    /// If the log has no room for a batch, `try_submit` starts a background job to make room. This
    /// `Group` receives the result of the most recent job.
    room: Mutex<Option<Arc<Group>>>,
}

impl Core {
    fn new(parts: Parts, tasks: Tasks, membership: Option<Membership>) -> Core {
        let Parts { place, options, manifest, tail, view, values, unlinked, is_live } = parts;
        let shared =
            Arc::new(Shared::new(place, options, manifest.is_some(), view, tail.next_offset(), tasks));
        let values = Arc::new(Values::new(&values));
        let watermark = manifest.as_ref().map(|manifest| manifest.watermark().clone());
        let disk = &shared.place.disk;
        let member = membership.map(|membership| Member::new(membership, disk.clone(), watermark.clone()));
        let writer = Arc::new(Writer::new(&shared, &values, tail, member, watermark));
        let reads = Arc::new(Reads::new(&shared, &values, &writer, is_live));
        let upkeep = Arc::new(Upkeep::new(&shared, &values, &writer, manifest, unlinked));
        let changes = Changes::new(&shared, &values, &writer, &upkeep);
        Core { shared, values, reads, writer, upkeep, changes, turns: Turns::new(), room: Mutex::default() }
    }
}

/// A shared reference to `Core`, held by `Log`, readers, and tickets.
///
/// A forked child inherits each `CoreRef`, but must not use it. Any lock that was held during the
/// fork stays locked forever in the child. Always call [`CoreRef::check`] before using `Core`. In a
/// forked child, `check` returns an error. The child never frees `Core`.
#[derive(Debug, Clone)]
pub(crate) struct CoreRef {
    core: Arc<Core>,
    origin: Origin,
}

impl CoreRef {
    pub(crate) fn new(core: Arc<Core>) -> CoreRef {
        CoreRef { core, origin: Origin::here() }
    }

    /// Whether this process opened the log.
    #[inline]
    pub(crate) fn is_ours(&self) -> bool {
        self.origin.is_here()
    }

    /// Returns an error if called in a child process after `fork`.
    #[inline]
    pub(crate) fn check(&self) -> Result<&Arc<Core>> {
        if self.is_ours() { Ok(&self.core) } else { Err(self.forked()) }
    }

    #[cold]
    fn forked(&self) -> Error {
        Error::Forked { directory: self.core.shared.place.directory.clone() }
    }

    #[inline]
    pub(crate) fn downgrade(&self) -> WeakCore {
        WeakCore { core: Arc::downgrade(&self.core), origin: self.origin }
    }
}

/// A [`CoreRef`] that keeps no file open.
#[derive(Clone)]
pub(crate) struct WeakCore {
    core: std::sync::Weak<Core>,
    origin: Origin,
}

impl WeakCore {
    pub(crate) fn upgrade(&self) -> Option<CoreRef> {
        Some(CoreRef { core: self.core.upgrade()?, origin: self.origin })
    }
}

impl Deref for CoreRef {
    type Target = Arc<Core>;

    #[inline]
    fn deref(&self) -> &Arc<Core> {
        &self.core
    }
}

impl Drop for CoreRef {
    fn drop(&mut self) {
        if !self.is_ours() {
            std::mem::forget(self.core.clone());
        }
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Log").field("directory", &self.shared.place.directory).finish_non_exhaustive()
    }
}

impl map_limit::Owner for Core {
    fn close_unread(&self) {
        self.writer.free_window();
        self.shared.change_view(|view| view.with_unread_closed().unwrap_or_else(|| view.clone()));
    }
}
