//! The steps that both ways to open a log share.
//!
//! Invariant: nothing here writes to the disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::DiskLock;
use crate::engine::core::Parts;
use crate::engine::shared::view::View;
use crate::error::{Error, Result};
use crate::manifest::{State, log_directory};
use crate::options::{Options, ReadMode};
use crate::recovery::Recovery;
use crate::segment::{Place, SealedEnd, Segment};

/// An opened log, before its background tasks start.
pub(crate) struct Opened {
    /// Boxed, because each function of an opening would otherwise have copies of it on the stack.
    pub(crate) parts: Box<Parts>,
    pub(crate) recovery: Recovery,
    pub(crate) lock: Option<Box<dyn DiskLock>>,
    /// Whether the log shows no records until its first refresh, because a writer was at work.
    pub(crate) needs_refresh: bool,
    /// The number that the log had in a shared journal, whose part it no longer needs.
    pub(crate) replayed: Option<u64>,
}

impl Opened {
    pub(crate) fn is_read_only(&self) -> bool {
        self.parts.manifest.is_none()
    }

    /// Whether the disk had no space for the next MANIFEST. The log could then soon store no change.
    pub(crate) fn lacks_ballast(&self) -> bool {
        self.parts
            .manifest
            .as_ref()
            .is_some_and(|manifest| !manifest.has_ballast() && manifest.shortage().is_no_space())
    }

    /// The size of all segments.
    pub(crate) fn bytes(&self) -> u64 {
        self.parts.view.bytes()
    }

    pub(crate) fn place(&self) -> &Place {
        &self.parts.place
    }
}

/// Opens `directory`, and creates a `Disk` that can access only this directory. Returns a copy of
/// `options` that uses the new `Disk`. Also returns the directory's path on that `Disk`.
pub(super) fn enter(options: &Options, directory: &Path) -> Result<(Options, PathBuf)> {
    let entered = log_directory::enter(&options.disk_to_use(), directory)?;
    Ok((Options { disk: entered.disk, ..options.clone() }, entered.directory))
}

pub(super) fn place(options: &Options, directory: &Path, uuid: [u8; 16], writable: bool) -> Arc<Place> {
    Arc::new(Place {
        disk: options.disk.clone(),
        directory: directory.to_path_buf(),
        uuid,
        writable,
        use_maps: writable && options.read_mode == ReadMode::Mapped,
    })
}

pub(super) fn check_first_offset(options: &Options, state: &State) -> Result<()> {
    match options.first_offset {
        Some(first) if first != state.first_offset => Err(Error::InvalidOption {
            option: "first_offset",
            why: format!("this log was created with first offset {}, not {first}", state.first_offset),
        }),
        _ => Ok(()),
    }
}

pub(super) fn sealed_view(place: &Arc<Place>, state: &State) -> View {
    let mut segments = Vec::new();
    let mut predecessor_end = state.front;
    for (id, segment, seal) in state.sealed() {
        let base = segment.base.unwrap_or(predecessor_end);
        let end = SealedEnd { next_offset: seal.next_offset, length: seal.length };
        segments.push(Arc::new(
            Segment::sealed(place.clone(), id, base, end, None)
                .with_times(seal.first_millis, seal.last_millis),
        ));
        predecessor_end = seal.next_offset;
    }
    let damaged = state.damaged.clone();
    let lost = state.lost.clone();
    View { segments, front: state.front, damaged, lost, history: Arc::new(state.history.clone()) }
}
