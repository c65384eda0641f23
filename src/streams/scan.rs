//! Reads a page of events in their global order. That needs no index.
//!
//! Invariant: a page has one item for each of its offsets, so a follower can count its position.

use super::keeper::item_of;
use super::messages::{PageWriter, Window};
use crate::error::{Damage, Error, Result};
use crate::format::event::StoredEvent;
use crate::log::Log;

pub(super) fn page(log: &Log, window: &Window) -> Result<Vec<u8>> {
    let start = window.range.start.max(log.offsets().start);
    let mut rest = start..window.range.end.min(log.durable_end()).max(start);
    let mut records = log.records(rest.clone());
    let mut page = PageWriter::new(window.most);
    for _ in 0..window.most {
        let next = if window.is_backwards { records.next_back() } else { records.next() };
        match next {
            None => break,
            Some(Ok(record)) if StoredEvent::decode(&record).is_some() => page.add(&item_of(&record)),
            Some(Ok(record)) => page.add_error(&not_an_event(log, record.offset())),
            Some(Err(error)) if error.is_about_one_record() => page.add_error(&error),
            Some(Err(error)) => return Err(error),
        }
        rest = if window.is_backwards { rest.start..rest.end - 1 } else { rest.start + 1..rest.end };
        if page.is_full() {
            break;
        }
    }
    Ok(page.finish(&rest, log.position(0).epoch()))
}

fn not_an_event(log: &Log, offset: u64) -> Error {
    let damage = Damage::of(log.directory(), log.directory(), format!("record {offset} is not an event"));
    let damage = Damage { offsets: Some(offset..offset + 1), ..damage };
    damage.advise("It belongs to no stream. To see it, run log-repair dump").into()
}
