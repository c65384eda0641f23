//! Tells a queue from a plain log, because a queue can be restored to fewer points.
//!
//! Invariant: this reads only the start of a record in two stores, so it is cheap in object storage.

use std::collections::BTreeMap;

use super::bytes::Bytes;
use super::part::{Part, parts};
use super::vault::Vault;
use crate::error::Result;
use crate::format::frame::HEADER_BYTES;
use crate::format::queue;
use crate::format::scan::Source;
use crate::format::scan::window::{Ahead, Window};
use crate::manifest::State;
use crate::manifest::catalog::Catalog;
use crate::segment::store::FIRST_FRAME;

/// Who writes a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Queue,
}

/// The kind of each log that has shown one, by its id.
#[derive(Debug, Default)]
pub(super) struct Kinds(BTreeMap<[u8; 16], Kind>);

impl Kinds {
    /// `open` returns the bytes of a store. A log without a readable record counts as plain.
    pub(super) fn of(&mut self, state: &State, open: &dyn Fn(&Part) -> Result<Bytes>) -> Result<Kind> {
        if let Some(kind) = self.0.get(&state.uuid) {
            return Ok(*kind);
        }
        let kind = match first_shown(&mut parts(state), open)? {
            // Damage, or a record that was appended by mistake, can begin a store of a queue.
            Some(Kind::Plain) => first_shown(&mut parts(state).rev(), open)?,
            kind => kind,
        };
        self.0.extend(kind.map(|kind| (state.uuid, kind)));
        Ok(kind.unwrap_or(Kind::Plain))
    }

    /// The kind whose rule decides about the points of a backup.
    pub(super) fn of_backup(&mut self, vault: &dyn Vault, catalog: &Catalog) -> Result<Kind> {
        // A queue that has deleted nothing follows the rule of a plain log.
        if catalog.state.front == 0 {
            return Ok(Kind::Plain);
        }
        self.of(&catalog.state, &|part| vault.open(part.id, catalog.pieces(part.id)))
    }
}

fn first_shown(
    parts: &mut dyn Iterator<Item = Part>,
    open: &dyn Fn(&Part) -> Result<Bytes>,
) -> Result<Option<Kind>> {
    for part in parts {
        let store = open(&part)?;
        let kind = of_first_record(&store);
        store.failure()?;
        if kind.is_some() {
            return Ok(kind);
        }
    }
    Ok(None)
}

fn of_first_record(store: &Bytes) -> Option<Kind> {
    let mut window = Window::new(store, store.length(), queue::HEADER_BYTES, Ahead::No);
    let mut position = FIRST_FRAME;
    let length = loop {
        let header = window.header(position).ok()?;
        if header.kind.is_record() {
            break header.record_length() as usize;
        }
        position += header.frame_bytes();
    };
    let start = window.bytes(position + HEADER_BYTES, length.min(queue::HEADER_BYTES))?;
    Some(if queue::has_known_header(start) { Kind::Queue } else { Kind::Plain })
}
