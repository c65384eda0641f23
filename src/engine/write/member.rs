//! A log's side of a shared journal: which commits go there, and which stores still need their own sync.
//!
//! A shared commit writes its store as usual, but syncs only a copy of those bytes in the journal. The
//! store then waits in the [`Backlog`].
//!
//! Invariants: a commit is shared only after the MANIFEST names the journal. A store is in the backlog
//! before the journal has its bytes. Two syncs of the log's stores never overlap, because one could
//! report success for bytes whose error the other has taken.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use crate::disk::{Disk, Hold, OsDisk};
use crate::error::{Error, Result};
use crate::format::redo::Link;
use crate::manifest::watermark_file::WatermarkFile;
use crate::segment::store::Store;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, OnceLock, lock};

/// A larger commit syncs its own store, because the journal would write its bytes a second time.
pub(super) const LARGEST_SHARED_BYTES: u64 = 32 << 10;
/// After this many commits without one of another log in between, a log has nobody to share with.
const LONE_COMMITS: u32 = 8;

/// What a log asks of its journal.
pub(crate) trait SharedJournal: Send + Sync {
    /// Notes a small commit of `member`. Returns whether the last one was that of another log.
    fn note_commit(&self, member: u64) -> bool;

    /// Whether a log should join after its first small commit, and not wait for a second one.
    fn invites_early(&self) -> bool;

    /// Durably makes the log a member. `link` leads from the journal to the log.
    fn join(&self, link: Link, backlog: Arc<Backlog>) -> Result<()>;

    /// Forgets a member whose MANIFEST no longer names it.
    fn release(&self, member: u64);

    /// Takes room for `bytes`. Returns `false` if the journal has none, or takes no records now.
    fn reserve(&self, bytes: u64) -> bool;

    /// Makes records durable. Returns `false` if that has failed.
    fn append(&self, records: &[&[u8]]) -> bool;

    /// Does the journal's background work, if its disk has no threads for it.
    fn run_background(&self);
}

/// Counts the stores in the backlogs of all members. Each one keeps a file open.
pub(crate) struct Handles {
    used: AtomicUsize,
    most: usize,
}

impl Handles {
    pub(crate) fn of_process() -> Arc<Handles> {
        Arc::new(Handles { used: AtomicUsize::new(0), most: OsDisk::most_unsynced_files() })
    }
}

/// The stores of one log whose newest records are durable only in the journal.
pub(crate) struct Backlog {
    disk: Arc<dyn Disk>,
    /// Each file is held open. A large commit can sync it meanwhile, which would let the disk close it.
    /// A failure to open it again would then count as a failed sync, and poison the log.
    stores: Mutex<Vec<(Arc<Store>, Hold)>>,
    handles: Arc<Handles>,
    watermark: Option<Arc<WatermarkFile>>,
    /// A thread holds this lock while it syncs any store of the log.
    syncing: Mutex<()>,
    /// Why no sync can be trusted any more. The journal then keeps the log's writes until its recovery.
    failure: OnceLock<Error>,
}

impl Backlog {
    /// Returns `false` if the stores must be synced now.
    fn add(&self, dirty: &[Arc<Store>]) -> bool {
        let mut stores = lock(&self.stores);
        if self.failure.get().is_some() {
            return false;
        }
        for store in dirty {
            if stores.iter().any(|(known, _)| Arc::ptr_eq(known, store)) {
                continue;
            }
            if self.handles.used.load(Ordering::Relaxed) >= self.handles.most {
                return false;
            }
            let Ok(hold) = store.hold() else { return false };
            self.handles.used.fetch_add(1, Ordering::Relaxed);
            stores.push((store.clone(), hold));
        }
        true
    }

    fn take(&self) -> Vec<(Arc<Store>, Hold)> {
        let stores = std::mem::take(&mut *lock(&self.stores));
        self.handles.used.fetch_sub(stores.len(), Ordering::Relaxed);
        stores
    }

    /// Runs `sync`, unless an earlier sync has failed.
    pub(super) fn alone(&self, sync: impl FnOnce() -> Result<()>) -> Result<()> {
        let _syncing = lock(&self.syncing);
        let mut failure = self.failure.get();
        if mutant::on(Mutant::BacklogFailureForgotten) {
            failure = None;
        }
        if let Some(error) = failure {
            return Err(error.clone());
        }
        let outcome = sync();
        if let Err(error) = &outcome {
            self.failure.get_or_init(|| error.clone());
        }
        outcome
    }

    /// Syncs the stores. Afterwards, the log needs nothing that the journal had before this call.
    pub(crate) fn sync(&self) -> Result<()> {
        self.alone(|| {
            self.take().iter().try_for_each(|(store, _)| store.sync_file(self.disk.as_ref()))?;
            // The journal may now drop the records that prove the log's end.
            if !mutant::on(Mutant::WatermarkBehindJournal) {
                self.watermark.iter().for_each(|watermark| watermark.catch_up());
            }
            Ok(())
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.stores).is_empty()
    }

    /// Whether no later sync can succeed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Lets go of the files, because another process may have the log next.
    fn end(&self) {
        let _syncing = lock(&self.syncing);
        self.failure.get_or_init(|| Error::Closed);
        self.take();
    }
}

/// What a log gets from the journal in its options.
pub(crate) struct Membership {
    pub(crate) journal: Arc<dyn SharedJournal>,
    /// The link for the log's MANIFEST.
    pub(crate) link: Link,
    /// The path from the journal to the log.
    pub(crate) path_back: String,
    pub(crate) handles: Arc<Handles>,
    /// For tests: whether the log shares its commits even if it is alone.
    pub(crate) is_eager: bool,
}

/// See the module's documentation. Its atomics only choose between two correct ways to commit.
pub(crate) struct Member {
    membership: Membership,
    pub(super) backlog: Arc<Backlog>,
    /// The log's number in the journal. It changes each time that the log joins.
    number: AtomicU64,
    is_linked: AtomicBool,
    /// The commits that could have been shared before the log was linked.
    missed_commits: AtomicU32,
    wants_link: AtomicBool,
    lone_commits: AtomicU32,
    /// Whether the last commit was shared.
    is_sharing: AtomicBool,
}

impl Member {
    pub(crate) fn new(
        membership: Membership,
        disk: Arc<dyn Disk>,
        watermark: Option<Arc<WatermarkFile>>,
    ) -> Member {
        let backlog = Backlog {
            disk,
            stores: Mutex::default(),
            handles: membership.handles.clone(),
            watermark,
            syncing: Mutex::default(),
            failure: OnceLock::new(),
        };
        Member {
            number: AtomicU64::new(membership.link.member),
            membership,
            backlog: Arc::new(backlog),
            is_linked: AtomicBool::new(false),
            missed_commits: AtomicU32::new(0),
            wants_link: AtomicBool::new(false),
            lone_commits: AtomicU32::new(LONE_COMMITS),
            is_sharing: AtomicBool::new(false),
        }
    }

    pub(crate) fn journal(&self) -> &Arc<dyn SharedJournal> {
        &self.membership.journal
    }

    pub(crate) fn number(&self) -> u64 {
        self.number.load(Ordering::Relaxed)
    }

    pub(crate) fn link(&self) -> Link {
        Link { member: self.number(), ..self.membership.link.clone() }
    }

    /// Lets an unlinked log join as soon as a new one would.
    pub(crate) fn forget_missed_commits(&self) {
        debug_assert!(!self.is_linked.load(Ordering::Relaxed));
        self.missed_commits.store(0, Ordering::Relaxed);
    }

    fn has_company(&self) -> bool {
        self.membership.is_eager || self.lone_commits.load(Ordering::Relaxed) < LONE_COMMITS
    }

    /// Whether a write should keep a copy of its bytes for the journal.
    pub(super) fn may_share(&self) -> bool {
        (self.is_linked.load(Ordering::Acquire) || mutant::on(Mutant::SharedUnlinked)) && self.has_company()
    }

    pub(super) fn is_sharing(&self) -> bool {
        self.is_sharing.load(Ordering::Relaxed)
    }

    /// Decides whether a commit of `bytes` to the stores `dirty` is shared. `is_copied` says whether the
    /// caller has all these bytes.
    pub(super) fn shares(&self, dirty: &[Arc<Store>], bytes: u64, is_copied: bool) -> bool {
        let is_small = bytes <= LARGEST_SHARED_BYTES;
        if is_small {
            self.note_small_commit();
        }
        let is_shared = is_small && is_copied && self.backlog.add(dirty) && self.journal().reserve(bytes);
        self.is_sharing.store(is_shared, Ordering::Relaxed);
        is_shared
    }

    fn note_small_commit(&self) {
        let follows_another = self.journal().note_commit(self.number());
        let lone_commits = self.lone_commits.load(Ordering::Relaxed);
        let lone_commits = if follows_another { 0 } else { LONE_COMMITS.min(lone_commits + 1) };
        self.lone_commits.store(lone_commits, Ordering::Relaxed);
        if self.is_linked.load(Ordering::Relaxed) || !self.has_company() {
            return;
        }
        // Linking costs several syncs. So one commit is seldom worth it, and failed attempts become rare.
        let missed = self.missed_commits.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        let is_due = match missed {
            1 => self.membership.is_eager || self.journal().invites_early(),
            _ => missed.is_power_of_two(),
        };
        if is_due {
            self.wants_link.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn wants_link(&self) -> bool {
        self.wants_link.load(Ordering::Relaxed)
    }

    /// Joins the journal, if the log wants to. Returns whether the MANIFEST must get the link now.
    pub(crate) fn join_if_wanted(&self) -> Result<bool> {
        let is_wanted = self.wants_link.swap(false, Ordering::Relaxed);
        if !is_wanted || self.is_linked.load(Ordering::Relaxed) || !self.journal().reserve(0) {
            return Ok(false);
        }
        // What the journal has under an earlier number is final.
        self.number.fetch_add(1, Ordering::Relaxed);
        let link_back = Link { path: self.membership.path_back.clone(), ..self.link() };
        self.journal().join(link_back, self.backlog.clone()).map(|()| true)
    }

    /// Call this when the link in the MANIFEST is durable.
    pub(crate) fn note_linked(&self) {
        self.is_linked.store(true, Ordering::Release);
    }

    /// Call this when no MANIFEST with the link can come back.
    pub(crate) fn note_unlinked(&self) {
        self.is_linked.store(false, Ordering::Release);
        self.journal().release(self.number());
    }

    /// See [`Backlog::sync`].
    #[track_caller]
    pub(crate) fn sync_backlog(&self) -> Result<()> {
        // `Backlog::sync` does not see the location of this function's caller.
        if mutant::skips_sync() {
            return Ok(());
        }
        self.backlog.sync()
    }

    /// Call this when the log is closed, cleanly or not.
    pub(crate) fn end(&self) {
        self.backlog.end();
    }
}
