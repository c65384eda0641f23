//! What Stonelog's own commands need: a list that takes no lock, and openings that decide nothing.
//!
//! Invariant: none of them creates a queue, or changes its settings or its size. That for `log-repair` also
//! repairs nothing, and sets no job aside.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Queue;
use super::open::stored_settings;
use super::options::{QueueOptions, User};
use super::pages::Cursor;
use super::settings::WhenFull;
use super::stored::list::{self, JobInfo, JobState, PAGE_JOBS, Page, Query};
use super::stored::missing::MissingJobs;
use super::stored::recognise::read_if_queue;
use super::stored::replay::{Replayed, replay};
use super::stored::state::State;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::names;
use crate::log::Log;
use crate::options::{AutoRepair, Durability, Options};

/// The durable jobs of a queue at one moment.
struct View {
    log: Log,
    state: State,
    missing: Option<MissingJobs>,
}

/// Returns the view, and what `read` has found in it.
fn look<T>(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    read: impl Fn(&mut View) -> Result<T>,
) -> Result<(View, T)> {
    let found = read_if_queue(disk.clone(), directory, |log| {
        let Replayed { state, missing, .. } = replay(log)?;
        let mut view = View { log: log.clone(), state, missing };
        view.state.end_delays(disk.now_millis());
        read(&mut view).map(|found| (view, found))
    });
    if let Some(found) = found? {
        return Ok(found);
    }
    // A missing log or right has a better error.
    Options::new().disk(disk.clone()).open_read_only(directory)?;
    let why = "its log has no records of a queue. Check the path".to_string();
    Err(Error::NotAQueue { directory: directory.to_path_buf(), why })
}

/// The jobs of a queue that another process may have open, by their ids.
pub struct OutsideJobs {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    view: Option<View>,
    cursor: Cursor,
}

impl OutsideJobs {
    /// Without a state, it lists all jobs.
    pub fn new(disk: Arc<dyn Disk>, directory: &Path, state: Option<JobState>) -> OutsideJobs {
        let cursor = Cursor::new(Query { state, from_id: 0, most_jobs: PAGE_JOBS });
        OutsideJobs { disk, directory: directory.to_path_buf(), view: None, cursor }
    }

    /// Returns the job with this id, whatever its state.
    ///
    /// # Errors
    /// Those of [`Options::open_read_only`], and [`Error::NotAQueue`].
    pub fn get(&mut self, id: u64) -> Result<Option<JobInfo>> {
        let query = Query { state: None, from_id: id, most_jobs: 1 };
        Ok(page(&self.disk, &self.directory, &mut self.view, query)?.pop().filter(|job| job.id == id))
    }

    /// The jobs that were left out so far, because their records cannot be read.
    pub fn missing(&self) -> Option<&MissingJobs> {
        self.view.as_ref()?.missing.as_ref()
    }

    /// How many jobs the queue has ever lost, with the missing ones.
    pub fn lost(&self) -> u64 {
        self.view.as_ref().map_or(0, |view| view.state.totals.lost)
    }
}

fn page(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    view: &mut Option<View>,
    query: Query,
) -> Result<Vec<JobInfo>> {
    let read = |view: &mut View| {
        let front = view.log.offsets().start;
        let Page { jobs, damaged, .. } = list::page(&view.log, &view.state, query)?;
        MissingJobs::add_damaged(&mut view.missing, &view.log, &mut view.state, &damaged)?;
        match view.log.offsets() {
            offsets if offsets.start > front => Err(Error::out_of_range(front, offsets)),
            _ => Ok(jobs),
        }
    };
    match view.as_mut().map(read) {
        // The writer has deleted a segment meanwhile, and may have moved its jobs.
        None | Some(Err(Error::OutOfRange { .. })) => {}
        Some(jobs) => return jobs,
    }
    let (new, jobs) = look(disk, directory, read)?;
    *view = Some(new);
    Ok(jobs)
}

impl Iterator for OutsideJobs {
    type Item = Result<JobInfo>;

    fn next(&mut self) -> Option<Result<JobInfo>> {
        self.cursor.next(|query| page(&self.disk, &self.directory, &mut self.view, query))
    }
}

/// Opens an existing queue as its program last did: shared or not, and with the same size.
///
/// # Errors
/// Those of [`QueueOptions::open`], and [`Error::NoLog`] and [`Error::Damaged`].
pub fn open_for_operator(disk: Arc<dyn Disk>, directory: &Path) -> Result<Queue> {
    let (_, max_bytes) = look(&disk, directory, |view| Ok(view.state.totals.max_bytes))?;
    let is_shared = stored_settings(&disk, directory)?.is_some_and(|stored| stored.max_bytes() == max_bytes);
    let mut options = QueueOptions::new().disk(disk).shared(is_shared);
    options.log.creates = false;
    options.user = User::Operator;
    // It is 0 if damage has hidden all checkpoints.
    if !is_shared && max_bytes > 0 {
        options = options.max_bytes(max_bytes, WhenFull::Refuse);
    }
    options.open(directory)
}

/// A queue whose jobs go to a topic.
#[derive(Debug)]
pub struct Forwarded {
    /// It is shared.
    pub queue: Queue,
    /// The uuid of its log.
    pub identity: [u8; 16],
    /// Its size when it was opened.
    pub max_bytes: u64,
}

/// Opens a queue that its program shares. Only one process at a time can do that.
///
/// # Errors
/// Those of [`QueueOptions::open`], and [`Error::NoLog`].
pub fn open_for_forwarder(
    disk: Arc<dyn Disk>,
    directory: &Path,
    durability: Durability,
    auto_repair: AutoRepair,
) -> Result<Forwarded> {
    let is_shared = match look(&disk, directory, |_| Ok(())) {
        Ok(_) => stored_settings(&disk, directory)?.is_some(),
        // The opening repairs the queue, or says what to do. Without the settings, this folder must do as a proof.
        Err(Error::Damaged(_) | Error::RepairUnfinished { .. })
            if matches!(disk.exists(&directory.join(names::SHARING)), Ok(true)) =>
        {
            true
        }
        Err(error) => return Err(error),
    };
    if !is_shared {
        let why = "it has never been shared. Let its program open it with the option shared".to_string();
        return Err(Error::NotAQueue { directory: directory.to_path_buf(), why });
    }
    let mut options =
        QueueOptions::new().disk(disk.clone()).shared(true).durability(durability).auto_repair(auto_repair);
    options.log.creates = false;
    options.user = User::Forwarder;
    let queue = options.open(directory)?;
    let identity = queue.handle.lineage()?.uuid;
    let max_bytes = stored_settings(&disk, directory)?.unwrap_or_default().max_bytes();
    Ok(Forwarded { queue, identity, max_bytes })
}
